"""Digests of the statements that give a name its value, in a file or in a notebook's cells.

`START = time.time()` has another value in each run, and so has a counter that calls change, but
their statements are the same. Manifests store these digests, so their form must not change.
"""

import ast
import copy
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from functools import cache, lru_cache
from hashlib import blake2b
from importlib.util import resolve_name
from pathlib import Path
from traceback import walk_stack
from types import FunctionType, ModuleType
from typing import Any, NamedTuple

from raycons.runtime.user_code.module_source import parsed
from raycons.runtime.user_code.module_text import compiled, defines
from raycons.runtime.user_code.program import is_user_module

_FUNCTIONS = ast.FunctionDef | ast.AsyncFunctionDef
_FILLERS = ("add", "append", "extend", "update")


class _Statement(NamedTuple):
    name: str  # that it assigns, qualified: "Bank.FEE"
    node: Any
    scope: str  # "", "Bank." or "main.<locals>."
    replaces: bool  # earlier statements have no effect on the name
    text: bytes  # of its file or cell


class _Use(NamedTuple):
    module: str
    name: str
    end: int = sys.maxsize  # only statements before this one count
    is_whole: bool = True  # whether the body of a `def` or `class` counts


class Statements:
    """Reads each module once. Its digests are "" if a module has no text, as after `exec`."""

    def __init__(self) -> None:
        self._of, self._follow = cache(_statements_of), cache(self._follow_once)

    def of_code(self, function: FunctionType) -> str:
        """The digest of a function's `def`, if that still compiles to this function."""
        code = function.__code__
        for name, node, _, _, text in reversed(self._of(function.__globals__.get("__name__", ""))):
            if name == code.co_qualname and isinstance(node, _FUNCTIONS):
                if [*node.decorator_list, node][0].lineno == code.co_firstlineno:
                    is_current = (whole := compiled(text)) and defines(whole, code)
                    return _digest({ast.dump(node)} if is_current else set())
        return ""

    def of_value(self, module: str, name: str) -> str:
        """The digest of the statements that assign a name, and of all that those depend on."""
        found: set[str] = set()
        seen, wanted = set[_Use](), {_Use(module, name, is_whole=False)}
        while wanted:
            seen |= wanted
            steps = [*map(self._follow, wanted)]
            found.update(*(digests for digests, _ in steps))
            wanted = {each for _, uses in steps for each in uses} - seen
        return _digest(found)

    def _follow_once(self, use: _Use) -> tuple[set[str], set[_Use]]:
        """The digests of the statements that assign one name, and the names that they read."""
        (module, name, end, is_whole), found, uses = use, set(), set()
        for at, (_, node, scope, _, _) in self._assigning(module, name, end):
            if isinstance(node, ast.ImportFrom) and (origin := _origin(node, module)):
                uses.add(_Use(origin, node.names[0].name.replace("*", name), is_whole=is_whole))
                continue
            parts = [node] if is_whole else _header(node)
            found.add(_digest({repr([name, *map(ast.dump, parts)])}))
            if is_whole and isinstance(node, _FUNCTIONS | ast.ClassDef):
                at = sys.maxsize  # a function reads its globals when it is called
            for path in {path for part in parts for path in _reads(part)}:
                uses.update(_Use(module, each, at) for each in _in_scopes(scope, path[0]))
                uses.update(_in_module(module, path))
        return found, uses

    def _assigning(self, module: str, name: str, end: int) -> Iterator[tuple[int, _Statement]]:
        """From the last one before `end` back to the one that has replaced the value."""
        variable = getattr(sys.modules.get(module), "__dict__", {}).get(name)
        has_parts = not issubclass(type(variable), ModuleType)  # `os.environ[...] = ` is no edit
        statements, starts = self._of(module), (name.partition(".")[0], "*")
        for at in reversed(range(min(end, len(statements)))):
            if not (each := statements[at]).name.startswith(starts):
                continue
            is_part = has_parts and each.name.startswith(f"{name}.") and name.startswith(each.scope)
            if each.name == name or is_part or (each.name == "*" and _origin(each.node, module)):
                yield at, each
            if each.replaces and f"{name}.".startswith(f"{each.name}."):
                return


def _statements_of(module: str) -> list[_Statement]:
    """Without those that running code has not reached yet."""
    variables = getattr(sys.modules.get(module), "__dict__", {})
    texts = [str(cell).encode(errors="replace") for cell in variables.get("_ih", ())]
    with suppress(OSError):  # IPython keeps the cells that it has run in `_ih`
        texts = texts or [Path(variables.get("__file__") or "").read_bytes()]
    lines = {
        f"{frame.f_code.co_qualname}.<locals>.".removeprefix("<module>.<locals>."): line
        for frame, line in walk_stack(sys._current_frames()[threading.main_thread().ident or 0])
        if frame.f_globals is variables and line
    }
    return [each for text in texts[:-1] for each in _statements(text)] + [
        each
        for each in _statements(texts[-1] if texts else b"")
        if each.node.lineno <= lines.get(function_scope(each.scope), sys.maxsize)
    ]


def _in_scopes(scope: str, name: str) -> list[str]:
    """The qualified names that a name may mean in a scope.

    >>> _in_scopes("Bank.", "FEE")
    ['FEE', 'Bank.FEE']
    """
    parts = scope.split(".")
    return [".".join([*parts[:length], name]) for length in range(len(parts))]


def function_scope(name: str) -> str:
    """The start of a qualified name, up to its last "<locals>."; "" if it has none."""
    return "".join(name.rpartition("<locals>.")[:2])


@lru_cache(maxsize=1024)
def _statements(text: bytes) -> list[_Statement]:
    return [_Statement(*each, text) for each in _flatten(parsed(text), "")]


def _flatten(outer: Any, scope: str) -> Iterator[tuple[str, Any, str, bool]]:
    is_certain = isinstance(outer, ast.Module | ast.ClassDef | _FUNCTIONS)
    if is_certain and ast.get_docstring(outer) is not None:
        del outer.body[0]
    for node in ast.iter_child_nodes(outer):
        if isinstance(node, ast.Import | ast.ImportFrom):
            for alias in node.names:
                one = copy.replace(node, names=[alias])
                yield scope + (alias.asname or alias.name), one, scope, is_certain
        elif isinstance(node, _FUNCTIONS | ast.ClassDef):
            is_update = any(path[0] == node.name for it in _header(node) for path in _reads(it))
            yield scope + node.name, node, scope, is_certain and not is_update
            inner = "." if isinstance(node, ast.ClassDef) else ".<locals>."
            yield from _flatten(node, scope + node.name + inner)
        elif isinstance(node, ast.Assign | ast.AnnAssign | ast.AugAssign | ast.Expr | ast.For):
            for name, is_whole in _targets(node):
                is_update = any(path[0] == name for path in _reads(node))
                yield scope + name, node, scope, is_certain and is_whole and not is_update
            yield from _flatten(node, scope) if isinstance(node, ast.For) else ()
        elif not isinstance(node, ast.expr):
            yield from _flatten(node, scope)


def _targets(node: Any) -> Iterator[tuple[str, bool]]:
    """The names that a statement changes, and whether each gets a whole new value."""
    match node:
        case ast.Expr(ast.Call(ast.Attribute(owner, method))) if method in _FILLERS:
            yield ast.unparse(owner).partition("[")[0], False
        case ast.Assign(at) | ast.AnnAssign(at) | ast.AugAssign(at) | ast.For(at):
            for target in at if isinstance(at, list) else [at]:
                for each in getattr(target, "elts", [target]):
                    name, item, _ = ast.unparse(each).partition("[")
                    yield name, not item and not isinstance(node, ast.AugAssign)


def _header(node: Any) -> list[ast.AST]:
    """A statement without its body. The order of a class's fields and enum members counts."""
    if isinstance(node, _FUNCTIONS):
        return [*node.decorator_list, *node.args.defaults, *filter(None, node.args.kw_defaults)]
    if isinstance(node, ast.ClassDef):
        names = [ast.Constant(name) for each in node.body for name, _ in _targets(each)]
        return [*node.decorator_list, *node.bases, *node.keywords, *names]
    return [node.target, node.iter] if isinstance(node, ast.For) else [node]


def _reads(node: ast.AST) -> Iterator[tuple[str, ...]]:
    """Each `a` and `a.b.c` that a statement reads."""
    for each in ast.walk(node):
        path: tuple[str, ...] = ()
        while isinstance(each, ast.Attribute):
            path, each = (each.attr, *path), each.value
        if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Load):
            yield each.id, *path


def _in_module(module: str, path: tuple[str, ...]) -> Iterator[_Use]:
    """`config.FEE`, if `config` is a module of the program."""
    owner: Any = sys.modules.get(module)
    for name in path[:-1]:
        owner = vars(owner).get(name) if is_user_module(owner) else None
    if len(path) > 1 and is_user_module(owner):
        yield _Use(owner.__name__, path[-1])


def _origin(node: ast.ImportFrom, module: str) -> str:
    """The module of the program from which a statement imports; "" for any other."""
    with suppress(ImportError):
        package = sys.modules[module].__package__
        name = resolve_name("." * node.level + (node.module or ""), package)
        return name if is_user_module(sys.modules.get(name)) else ""
    return ""


def _digest(parts: set[str]) -> str:
    return blake2b(ascii(sorted(parts)).encode(), digest_size=6).hexdigest() if parts else ""
