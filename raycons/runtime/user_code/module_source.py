"""The statements that define the variables of a program's own modules.

Workers import these modules anew from their text. So what a variable holds in the program at the
moment, such as a connection or the time of the import, has no effect on results, unless the program
has assigned it: see `assignments`.
"""

import ast
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from importlib.machinery import PathFinder
from importlib.util import resolve_name
from types import CodeType, ModuleType
from typing import Any, NamedTuple

from raycons.runtime.user_code.module_text import python_text
from raycons.runtime.user_code.program import is_user_path

_DEFINITIONS = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef


class VariableDefinition(NamedTuple):
    """How a module computes a variable."""

    statements: list[Any]  # their text, or their value if it is a literal
    uses: set[tuple[str, str]]  # other variables, each after the name of its module
    attributes: set[str]  # that the statements name


def definitions(module: ModuleType) -> dict[str, VariableDefinition]:
    """The definitions of a module's variables, apart from `def` and `class`."""
    return _definitions(module.__name__, module.__package__, python_text(module.__spec__))


@lru_cache(maxsize=256)
def _definitions(module: str, package: str | None, text: bytes) -> dict[str, VariableDefinition]:
    found: defaultdict[str, VariableDefinition] = defaultdict(
        lambda: VariableDefinition([], set(), set())
    )
    for statement in _statements(parsed(text)):
        nodes = [*ast.walk(statement)]
        for node in nodes:
            if isinstance(node, ast.ImportFrom):
                with suppress(ImportError):
                    origin = resolve_name("." * node.level + (node.module or ""), package)
                    for alias in node.names:
                        found[alias.asname or alias.name].uses.add((origin, alias.name))
        read = {each.id for each in nodes if isinstance(each, ast.Name)}
        attributes = {each.attr for each in nodes if isinstance(each, ast.Attribute)}
        targets = {*_targets(nodes)}
        value = _value_or_text(statement) if targets else None
        for name in targets:
            found[name].statements.append(value)
            found[name].uses.update((module, each) for each in read - {name})
            found[name].attributes.update(attributes)
    return dict(found)


@lru_cache(maxsize=256)
def literals(text: bytes) -> dict[tuple[str, ...], Any]:
    r"""The variables, and attributes of classes, that a module defines by one literal alone.

    >>> literals(b"a = 1; b = [2]; b += [3]; c = a; f = {}; fill(f)\nclass D: e = ()")
    {('a',): 1, ('D', 'e'): ()}
    """
    found = {}
    module = parsed(text)
    nodes = [node for each in _statements(module) for node in ast.walk(each)]
    changed = {*_targets(nodes), *written_by_import(text)}
    imported = {each.asname or each.name for each in nodes if isinstance(each, ast.alias)}
    classes = [
        ((each.name,), each.body)
        for each in module.body
        if isinstance(each, ast.ClassDef) and each.name not in changed
    ]
    for path, body in [((), module.body), *classes]:
        statements = [*_statements(ast.Module(body, []))]
        counts = Counter(name for each in statements for name in {*_targets([*ast.walk(each)])})
        for statement in statements:
            match statement:
                case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(
                    ast.Name(name), _, ast.expr() as value
                ) if counts[name] == 1:
                    with suppress(ValueError, TypeError):
                        found[*path, name] = ast.literal_eval(value)
    for name in imported:
        found.pop((name,), None)
    for call in (each for each in nodes if isinstance(each, ast.Call)):  # it may fill its arguments
        for argument in (*call.args, *(each.value for each in call.keywords)):
            if isinstance(argument, ast.Name) and found.get((argument.id,)) in ({}, []):
                del found[argument.id,]
    return found


@lru_cache(maxsize=256)
def written_by_import(text: bytes) -> frozenset[str]:
    r"""The variables that a module's functions may write while it is imported.

    >>> written_by_import(b"def f(): a.add(1)\ndef g(): b.add(1)\nf()")
    frozenset({'a'})
    """
    module = parsed(text)
    defined = {each.name: each for each in module.body if isinstance(each, _DEFINITIONS)}
    running: list[ast.AST] = [*_statements(module)]
    for each in defined.values():
        running += [*each.decorator_list, *getattr(each, "bases", ())]
    found: set[str] = set()
    for node in running:  # the loop appends to it
        nodes = [*ast.walk(node)]
        names = {each.id for each in nodes if isinstance(each, ast.Name)}
        running += [defined.pop(name) for name in names & defined.keys()]
        found.update(_targets(nodes) if isinstance(node, _DEFINITIONS) else ())
    return frozenset(found)


@lru_cache(maxsize=256)
def top_level_code(text: bytes) -> CodeType:
    """What the import of a module runs, without its `def` and `class`."""
    return compile(ast.Module([*_statements(parsed(text))], []), "<import>", "exec")


def source_of_import(name: str, package: str | None) -> str:
    """The code of the own module that `import name` would load in `package`; "" for any other."""
    with suppress(ImportError):
        name = resolve_name(name, package)
    spec, folders, parts = None, None, name.split(".")
    if parts[0] in sys.builtin_module_names:
        return ""
    for part in parts:
        spec = PathFinder.find_spec(part, folders) if part else None
        if spec is None or not is_user_path(name, spec.origin or ""):
            return ""
        folders = [*(spec.submodule_search_locations or ())]
    return normalized(python_text(spec))


@lru_cache(maxsize=256)
def normalized(text: bytes) -> str:
    """The code without its comments and layout."""
    return ast.unparse(parsed(text))


def parsed(text: bytes) -> ast.Module:
    """The syntax tree of a text; an empty one if it has an error."""
    try:
        return ast.parse(text)
    except SyntaxError, ValueError:  # somebody is editing it
        return ast.Module([], [])


def _statements(module: ast.Module) -> Iterator[ast.stmt]:
    """Those that an import runs."""
    for statement in module.body:
        if isinstance(statement, ast.If) and "__name__ ==" in ast.unparse(statement.test):
            yield from statement.orelse
        elif not isinstance(statement, _DEFINITIONS):
            yield statement


def _targets(nodes: list[ast.AST]) -> Iterator[str]:
    """The variables that get a value, an item or an attribute, or whose method is a statement."""
    local = {
        id(name)
        for node in nodes
        if isinstance(node, ast.comprehension)
        for name in ast.walk(node.target)
    }
    for node in nodes:
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):
            target: ast.AST = node.value.func
        elif isinstance(getattr(node, "ctx", None), ast.Store) and id(node) not in local:
            target = node
        else:
            continue
        while isinstance(target, ast.Attribute | ast.Subscript):
            target = target.value
        if isinstance(target, ast.Name):
            yield target.id


def _value_or_text(statement: ast.stmt) -> Any:
    match statement:
        case ast.Assign([ast.Name()], value) | ast.AnnAssign(ast.Name(), _, ast.expr() as value):
            with suppress(ValueError, TypeError):
                return ast.literal_eval(value)
    return ast.unparse(statement)
