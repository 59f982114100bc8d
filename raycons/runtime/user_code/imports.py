"""Finds the program's own modules that an import would load, without importing any."""

import ast
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import resolve_name

from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.user_code.module_source import literals, parsed
from raycons.runtime.user_code.module_text import loaded_spec, python_text
from raycons.runtime.user_code.program import is_user_path

IMPORT_FUNCTIONS = frozenset({"import_module", "__import__"})


def imported_modules(names: Iterable[str]) -> dict[str, ModuleSpec]:
    """The own modules with these names, with their packages and all that they import."""
    found: dict[str, ModuleSpec | None] = {}

    def add(name: str) -> ModuleSpec | None:
        if name not in found:
            package = name.rpartition(".")[0]
            folders = getattr(add(package), "submodule_search_locations", None) if package else None
            spec = found[name] = None if package and not folders else _own_spec(name, folders)
            if spec is not None:
                inside = package if spec.submodule_search_locations is None else name
                waiting.extend(absolute_names(_imports(python_text(spec)), inside))
                if inside == name:  # `import *` loads the modules that a package lists
                    listed = literals(python_text(spec)).get(("__all__",)) or ()
                    waiting.extend(absolute_names((f".{each}" for each in listed), name))
        return found[name]

    waiting = [*names]
    while waiting:
        add(waiting.pop())
    return {name: spec for name, spec in found.items() if spec is not None}


def absolute_names(names: Iterable[str], package: str | None) -> Iterator[str]:
    """The names of what a module of this package imports, without those that no module can have.

    >>> list(absolute_names(["a.b", ".c", "...d", "e f"], "p"))
    ['a.b', 'p.c']
    """
    for name in names:
        with suppress(ImportError):
            if all(map(str.isidentifier, (absolute := resolve_name(name, package)).split("."))):
                yield absolute


def _own_spec(name: str, folders: Iterable[str] | None) -> ModuleSpec | None:
    if name == MAIN:
        return None
    spec = loaded_spec(name) or _find_spec(name, None if folders is None else [*folders])
    if spec is None or (spec.origin is not None and not spec.origin.endswith(".py")):
        return None
    places = [spec.origin] if spec.origin else [*(spec.submodule_search_locations or ())]
    return spec if places and all(is_user_path(name, each) for each in places) else None


def _find_spec(name: str, folders: list[str] | None) -> ModuleSpec | None:
    for finder in sys.meta_path:  # as for `pip install -e`, and for the stored modules in a worker
        if finder is PathFinder:  # by its whole name, a folder needs its package in `sys.modules`
            spec = PathFinder.find_spec(name.rpartition(".")[2], folders)
        elif name in sys.stdlib_module_names or name == "pip":  # setuptools' finder acts on these
            continue
        else:
            try:
                spec = finder.find_spec(name, folders)
            except Exception:  # noqa: BLE001  the finders of packages may raise anything
                continue
        if spec is not None:
            return spec
    return None


@lru_cache(maxsize=1024)
def _imports(text: bytes) -> frozenset[str]:
    """The names of what may be modules, anywhere in a text; relative ones begin with a dot."""
    found: set[str] = set()
    nodes: list[ast.AST] = [parsed(text)]
    while nodes:
        match node := nodes.pop():
            case ast.Import(aliases):
                found.update(each.name for each in aliases)
            case ast.ImportFrom(module, aliases, level):
                origin = "." * level + (module or "")
                found.add(origin)
                found.update(f"{origin}{'.' * bool(module)}{each.name}" for each in aliases)
            case ast.Call(ast.Name(name) | ast.Attribute(_, name), [ast.Constant(str(first)), *_]):
                if name in IMPORT_FUNCTIONS:
                    found.add(first)
                    for each in (*node.args[1:], *(each.value for each in node.keywords)):
                        if isinstance(each, ast.Constant) and isinstance(each.value, str):
                            found.update(absolute_names([first], each.value))
            case ast.If(test, _, otherwise) if _is_never_true(test):
                nodes += otherwise
                continue
        nodes += ast.iter_child_nodes(node)
    return frozenset(found)


def _is_never_true(test: ast.expr) -> bool:
    """In a module that a worker imports."""
    return ast.unparse(test) in ("__name__ == '__main__'", "TYPE_CHECKING", "typing.TYPE_CHECKING")


@lru_cache(maxsize=256)
def names_in(text: bytes) -> frozenset[str]:
    """The attributes that a text names, and what it imports from modules."""
    nodes = [*ast.walk(parsed(text))]
    attributes = {each.attr for each in nodes if isinstance(each, ast.Attribute)}
    return frozenset(attributes | {each.name for each in nodes if isinstance(each, ast.alias)})
