"""The import hook that applies the table in `moved`.

A former module is a second name of the present one, so both paths give the same objects. A package
takes its modules along. A former name is found by its module's `__getattr__`. The hook imports
nothing before a program asks for it.
"""

import sys
from collections.abc import Callable, Sequence
from functools import cache
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import CodeType, FunctionType, ModuleType
from typing import Any

from raycons.compatibility.classes import RELEASED_PATHS, Relocated
from raycons.compatibility.moved import MOVED, PICKLED, REGROUPED

_PREFIX = "raycons."
_FORMER = {present: former for former, present in REGROUPED.items()}


@cache
def present_path(former: str) -> str:
    """Where a released "module" or "module:name" is today; both without "raycons.".

    >>> present_path("errors:Closed")
    'errors:Closed'
    >>> present_path("chaos.run:ChaosPlan")
    'lab.chaos.run:ChaosPlan'
    >>> present_path("client.blocking:Kv")  # by way of "kv.blocking"
    'features.kv.blocking:Kv'
    """
    moved = _after_one_move(former)
    return former if moved == former else present_path(moved)


def _after_one_move(path: str) -> str:
    if path in MOVED:
        return MOVED[path]
    owner, separator, name = path.rpartition(":" if ":" in path else ".")
    return _after_one_move(owner) + separator + name if owner else path


def released_module_name(name: str) -> str:
    """Return the name that stored code versions have for any module.

    >>> released_module_name("raycons.features.jobs.maps.errors"), released_module_name("os.path")
    ('raycons.batches.errors', 'os.path')
    """
    if not name.startswith(_PREFIX):
        return name
    if former := _FORMER.get(name.removeprefix(_PREFIX)):
        return _PREFIX + former
    package, _, last = name.rpartition(".")
    return f"{released_module_name(package)}.{last}"


def resolve(former: str) -> Any:
    """The module or object that a release had under this path."""
    module, _, name = present_path(former).partition(":")
    found = import_module(_PREFIX + module)
    return getattr(found, name) if name else found


class Finder:
    """Finds former modules, and completes the present ones that the table names."""

    def __init__(self) -> None:
        self._attributes: dict[str, dict[str, str]] = {}  # present module: former names and paths
        self._pickled: dict[str, list[str]] = {}  # present module: former paths
        self._aliases: dict[str, set[str]] = {}  # present module: former ones that pickles name
        self._finding: set[str] = set()  # Python holds its import lock while it calls a finder
        for former in MOVED:
            module, _, name = former.partition(":") if ":" in former else former.rpartition(".")
            self._attributes.setdefault(present_path(module), {})[name] = former
        for former in PICKLED:
            if (present := present_path(former)) != former:
                self._pickled.setdefault(present.partition(":")[0], []).append(former)
            module = former.partition(":")[0]
            if (present := present_path(module)) != module:
                self._aliases.setdefault(present, set()).add(module)

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder`."""
        if not name.startswith(_PREFIX) or name in self._finding:
            return None
        inner = name.removeprefix(_PREFIX)
        if present_path(inner) != inner:
            return ModuleSpec(name, _AliasLoader())  # type: ignore[arg-type]  # not of the ABC
        if not any(inner in each for each in (self._attributes, self._pickled, self._aliases)):
            return None
        self._finding.add(name)  # another hook may ask all finders in turn, including this one
        try:
            others = (finder for finder in sys.meta_path if not isinstance(finder, Finder))
            spec = next(filter(None, (it.find_spec(name, path, target) for it in others)), None)
        finally:
            self._finding.remove(name)
        if spec:
            spec.loader = _CompletingLoader(spec, self.complete)  # type: ignore[assignment]
        return spec

    def complete(self, module: ModuleType) -> None:
        """Give a loaded module its former names, and its classes their released paths."""
        inner = module.__name__.removeprefix(_PREFIX)
        if inner in self._attributes:
            _offer(module, self._attributes[inner])
        # cloudpickle pickles by value whatever belongs to a module that is not imported.
        for former in self._aliases.get(inner, ()):
            sys.modules.setdefault(_PREFIX + former, module)
        for former in self._pickled.get(inner, ()):
            _pickle_as(getattr(module, present_path(former).partition(":")[2]), former)


class _AliasLoader:
    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def get_code(self, name: str) -> CodeType:
        """The code that `python -m` runs."""
        present = _PREFIX + present_path(name.removeprefix(_PREFIX))
        source = f"import runpy; runpy.run_module({present!r}, None, '__main__', alter_sys=True)"
        return compile(source, name, "exec")

    def exec_module(self, module: ModuleType) -> None:
        former = module.__name__.removeprefix(_PREFIX)
        # Another thread may have found this placeholder, and uses it when the import has ended.
        vars(module)["__getattr__"] = lambda name: (
            _missing(module, name) if name.startswith("__") else getattr(resolve(former), name)
        )
        # An import returns whatever its module has left in `sys.modules`.
        present = sys.modules[module.__name__] = resolve(former)
        if hasattr(present, "__path__"):
            module.__path__ = present.__path__


class _CompletingLoader:
    """The loader of `spec`, followed by a call of `complete`."""

    def __init__(self, spec: ModuleSpec, complete: Callable[[ModuleType], None]) -> None:
        self._spec = spec
        self._loader: Any = spec.loader
        self._complete = complete

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        module.__loader__ = self._spec.loader = self._loader
        self._loader.exec_module(module)
        self._complete(module)


def _offer(module: ModuleType, formers: dict[str, str]) -> None:
    """Give the module these former attributes, each of which is imported at its use."""
    own = vars(module).get("__getattr__")

    def attribute(name: str) -> Any:
        if name in formers:
            return resolve(formers[name])
        if own is not None:
            return own(name)
        return _missing(module, name)

    vars(module)["__getattr__"] = attribute


def _missing(module: ModuleType, name: str) -> Any:
    raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")


def _pickle_as(thing: Any, former: str) -> None:
    """Give a class or function its former path, which pickle stores and every release can import.

    Ray pickles the methods of an actor's class by their paths, too.
    """
    module, _, name = former.partition(":")
    for member in vars(thing).values():
        method = member.__func__ if isinstance(member, staticmethod | classmethod) else member
        if isinstance(method, FunctionType) and method.__module__ == thing.__module__:
            method.__module__, method.__qualname__ = _PREFIX + module, f"{name}.{method.__name__}"
    if isinstance(thing, Relocated):
        RELEASED_PATHS[thing] = _PREFIX + former
        return
    first_line = vars(thing).get("__firstlineno__")
    thing.__module__, thing.__qualname__ = _PREFIX + module, name
    if first_line is not None:  # `inspect` needs it, and a new `__module__` has deleted it
        thing.__firstlineno__ = first_line


def install() -> None:
    """Put the hook first: a former module's name may also be that of a folder with old bytecode."""
    finder = Finder()
    sys.meta_path.insert(0, finder)
    finder.complete(sys.modules[_PREFIX + "errors"])  # the package imports it before this hook
