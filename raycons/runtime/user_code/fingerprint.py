"""A digest of a function with all that decides its results; the same in each run of a program.

It covers the instructions, and what they can reach: defaults, closures, global variables, the
arguments of a `partial`, the attributes of an instance, and the program's other functions and
classes. It leaves out what differs between two runs of an unchanged program:

- files, lines, comments and docstrings, and the folder of the program in paths from `__file__`
- the order of sets and dictionaries, and which equal values are one object
- the identity of references and handles, and the state of random generators
- the attributes of a variable that a function does not read, if it only reads plain attributes
- what the code itself writes: counters, caches, and values that it loads at the first call

Functions and classes of installed packages count by their names. Only the one that is called first
also counts by its instructions: the program itself may be installed.
"""

import inspect
import os
import sys
from array import array
from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterable, Mapping, MappingView
from contextlib import suppress
from enum import Enum
from functools import cache, cached_property, partial, partialmethod
from hashlib import blake2b
from pathlib import Path, PurePath
from types import BuiltinFunctionType, FunctionType, MappingProxyType, MethodType, ModuleType
from typing import Any, NamedTuple

from raycons.runtime.ray_internals.objects import unwrap_actor_class, unwrap_task
from raycons.runtime.serialization.origins import MAIN, main_file, module_of
from raycons.runtime.user_code.contents import (
    array_bytes,
    is_array,
    is_instance,
    library_parts,
    pickle_reduce,
)
from raycons.runtime.user_code.instructions import CodeAnalysis, analyze_code
from raycons.runtime.user_code.module_source import (
    VariableDefinition,
    definitions,
    source_of_import,
)
from raycons.runtime.user_code.program import is_user_class, is_user_module
from raycons.runtime.user_code.released_names import released_class, released_module_name
from raycons.runtime.user_code.side_effects import (
    METHODS,
    SideEffects,
    cell_value,
    closure_cells,
    functions_of,
)

DIGEST_BYTES = 16

_SCALARS = frozenset({int, float, complex, str, bytes, bytearray, bool, type(None)})
_CODE = (FunctionType, BuiltinFunctionType, type, ModuleType)
_LOCATION_VARIABLES = frozenset({"__file__", "__name__"})
_VOLATILE = {
    "os": ("_Environ",),
    "random": ("Random",),
    "numpy.random": ("Generator", "RandomState"),
    "logging": ("Logger", "LoggerAdapter"),
    "loguru._logger": ("Logger",),
    "itertools": ("count", "cycle"),
    "ray": ("ObjectRef",),
    "ray.actor": ("ActorHandle",),
}
_ADDRESS = "_stop_words_id"  # an attribute of scikit-learn's vectorizers
_NAMESPACES = {"argparse": "Namespace", "types": "SimpleNamespace"}


class _Unordered(NamedTuple):
    members: Iterable[Any]


class _GlobalVariable(NamedTuple):
    """A global variable of a module that workers import."""

    module: str
    name: str
    attributes: frozenset[str]  # that its reader names; they matter if it holds a module


def fingerprint(code: Any, hasher: Callable[[SideEffects], Hasher] | None = None) -> str:
    """The digest of a function, a class or any other value. It depends on the version of Python.

    >>> fingerprint(partial(round, ndigits=2)) == fingerprint(partial(round, ndigits=3))
    False
    """
    return _digest((code, _entry_instructions(code)), hasher or Hasher)


def data_fingerprint(code: Any) -> str:
    """A digest of only the plain data that a function reaches; the same in each version of Python.

    >>> data_fingerprint(lambda n: n + 1) == data_fingerprint(lambda n: n - 1)
    True
    """
    return _digest(code, _DataHasher)


def _entry_instructions(code: Any) -> list[Any]:
    """The instructions of a function, or of `__init__` and `__call__`, apart from what they use."""
    while isinstance(code, partial | MethodType):
        code = code.func if isinstance(code, partial) else code.__func__
    members = [code]
    if callable(code) and not isinstance(code, FunctionType):
        kind = code if isinstance(code, type) else type(code)
        members = [vars(kind).get(name) for name in ("__init__", "__call__")]
    functions = [inspect.unwrap(each) for each in members if isinstance(each, FunctionType)]
    return [
        analyze_code(each.__code__).instructions for each in functions if inspect.isfunction(each)
    ]


def _digest(code: Any, hasher: Callable[[SideEffects], Hasher]) -> str:
    written = SideEffects()
    digest = hasher(written).digest(code)
    if written:  # a function may write what was hashed before it
        digest = hasher(written).digest(code)
    return digest.hex()


class Hasher:
    """Hashes each value from the digests of its parts."""

    def __init__(self, written: SideEffects) -> None:
        self._written = written
        self._definitions: dict[str, dict[str, VariableDefinition]] = {}  # by module
        self._folder = _relative_folder()
        # A function may hold a million objects of one class.
        self._is_own: Callable[[type], bool] = cache(is_user_class)
        self._cached_properties: Callable[[type], set[str]] = cache(_cached_properties)
        self._ordinary: set[type] = set()  # whose instances count as pickle takes them apart

    def digest(self, root: Any) -> bytes:
        """The digest of any value."""
        known: dict[object, tuple[Any, bytes]] = {}  # keeps the values alive, and so their ids
        stack: list[tuple[object, Generator[Any, bytes, bytes]]] = []  # recursion has a limit
        value = root
        while True:
            identity: object = value if type(value) is _GlobalVariable else id(value)
            digest: Any = None
            if identity in known:
                digest = known[identity][1]
            else:
                known[identity] = value, b"cycle"
                stack.append((identity, self._hash(value)))
            while stack:
                identity, hashing = stack[-1]
                try:
                    value = hashing.send(digest)
                    break
                except StopIteration as end:
                    digest = end.value
                    known[identity] = known[identity][0], digest
                    stack.pop()
            else:
                return bytes(digest)

    def _hash(self, value: Any) -> Generator[Any, bytes, bytes]:
        """Yields the parts of a value, and receives their digests."""
        if type(value) in _SCALARS:
            return self._scalar(value)
        if is_array(value):
            hashed = blake2b(f"{value.dtype}{value.shape}".encode(), digest_size=DIGEST_BYTES)
            hashed.update(array_bytes(value))
            return hashed.digest()
        try:
            parts = [*(value.members if type(value) is _Unordered else self._parts(value))]
        except Exception:  # noqa: BLE001  a lock, for example; and users' classes raise anything
            parts = ["opaque", type(value)]
        digests = []
        for part in parts:
            digest = self._scalar(part) if type(part) in _SCALARS else (yield part)
            digests.append(digest)
        if type(value) is _Unordered:
            digests.sort()
        return blake2b(b"".join(digests), digest_size=DIGEST_BYTES).digest()

    def _scalar(self, value: Any) -> bytes:
        kind = type(value)
        if kind is str:
            if self._folder and (value + os.sep).startswith(self._folder):
                value = "\0" + value[len(self._folder) :]
            value = value.encode(errors="surrogatepass")
        elif kind not in (bytes, bytearray):
            value = (hex(value) if kind is int else repr(value)).encode()
        return blake2b(value, digest_size=DIGEST_BYTES, person=kind.__name__.encode()).digest()

    def _parts(self, value: Any) -> Iterable[Any]:
        kind = type(value)
        if kind is _GlobalVariable:
            return self._definition_parts(*value)
        if self._written.has(value):
            return ["written"]
        if kind in self._ordinary:
            return self._reduced_parts(value)
        if kind in (list, tuple):
            if value and type(value[0]) is float and {*map(type, value)} == {float}:
                return [kind.__name__, "floats", array("d", value).tobytes()]  # much faster
            return [kind.__name__, *value]
        if kind in (set, frozenset):
            return ["set", _Unordered(value)]
        if kind is dict:
            return ["dict", *self._items(self._written.without(value, value))]
        if kind is FunctionType:
            return self._function(value)
        if issubclass(kind, type):
            return self._class(value)
        if issubclass(kind, ModuleType):
            return ["module", released_module_name(object.__getattribute__(value, "__name__"))]
        if issubclass(kind, METHODS):
            return [kind, *functions_of(value), *self._arguments(value)]
        if kind is MethodType:
            if self._is_own(type(value.__self__)):
                self._written.add_method(value.__self__, value.__name__)
            return [value.__func__, value.__self__]
        if kind is BuiltinFunctionType:
            return [value.__qualname__, value.__self__]
        return self._object(value)

    def _items(self, items: Mapping[Any, Any]) -> list[Any]:
        # In a cycle, digests depend on where the walk enters. So its order is fixed, if it can be.
        if {*map(type, items)} in ({str}, {int}):
            return [part for key in sorted(items) for part in (key, items[key])]
        return [_Unordered(items.items())]

    def _arguments(self, value: Any) -> list[Any]:
        is_partial = isinstance(value, partial | partialmethod)
        return [value.args, value.keywords] if is_partial else []

    def _object(self, value: Any) -> Iterable[Any]:
        kind = type(value)
        if isinstance(value, partial):
            return ["partial", value.func, *self._arguments(value)]
        # Pickle refuses these, or has their content in the order of one run.
        if kind is MappingProxyType or is_instance(value, "rpds", "HashTrieMap"):
            return ["dict", *self._items(value)]
        if isinstance(value, MappingView) or is_instance(value, "rpds", "HashTrieSet"):
            return ["set", _Unordered(value)]
        if isinstance(value, PurePath):
            return ["path", str(value)]
        if isinstance(value, Enum):
            return [kind, value.name, value.value]
        if is_instance(value, "ray.remote_function", "RemoteFunction"):
            return [unwrap_task(value)[0]]
        if is_instance(value, "ray.actor", "ActorClass"):
            return [unwrap_actor_class(value)[0]]
        if is_instance(value, "numba.core.dispatcher", "Dispatcher"):  # has a random id
            return [value.py_func]
        if any(is_instance(value, module, *names) for module, names in _VOLATILE.items()):
            return [kind.__name__]
        if _package(kind) in ("raycons", "ray"):  # a handle, with the addresses of this run
            name = inspect.getattr_static(value, "name", None)
            return [kind.__name__, name if isinstance(name, str) else ""]
        if (content := library_parts(value)) is not None:
            return [kind, *(part for _, part in content)]
        if self._is_own(kind) and callable(value):
            self._written.add_method(value, "__call__")
        elif _package(kind) != "torch":  # another tensor may have `library_parts`
            self._ordinary.add(kind)
        return self._reduced_parts(value)

    def _reduced_parts(self, value: Any) -> Iterable[Any]:
        kind, parts = type(value), pickle_reduce(value)
        if isinstance(parts[0], str):  # pickled by its name, as a function with a cache is
            return [kind, parts[0], getattr(value, "__wrapped__", None)]
        make, arguments, state, elements, items, *_ = *parts, None, None, None
        if type(state) is tuple and len(state) == 2 and hasattr(kind, "__slots__"):
            state = (state[0] or {}) | state[1]
        if type(state) is dict:
            state = self._attributes(value, state)
        if isinstance(value, Counter | defaultdict):  # pickle has their items in their order
            arguments = getattr(value, "default_factory", None)
            items = self._written.without(value, value)
        return [kind, make, arguments, state or None, elements, items]

    def _attributes(self, value: Any, attributes: Mapping[Any, Any]) -> dict[Any, Any]:
        caches = self._cached_properties(type(value))
        return {
            name: each
            for name, each in self._written.without(value, attributes).items()
            if name not in caches and name != _ADDRESS
        }

    def _function(self, function: FunctionType) -> Iterable[Any]:
        if function.__name__ == "__annotate__":  # it refers to its class's line and caches
            return ()
        code, module = function.__code__, function.__globals__.get("__name__", MAIN)
        is_nested = "<" in code.co_qualname  # no module has it: it is pickled with its variables
        is_own = module not in sys.modules or module == MAIN or is_user_module(sys.modules[module])
        if not is_own:
            named = [module.partition(".")[0], code.co_qualname]
            if not is_nested:
                return named
            if hasattr(function, "__wrapped__"):  # the rest is the state of a decorator
                return [*named, function.__wrapped__]
            return [*named, *map(cell_value, closure_cells(function).values())]
        self._written.add_function(function)
        found = analyze_code(code)
        variables = {
            name: cell_value(cell)
            for name, cell in closure_cells(function).items()
            if not self._written.has(cell)
        }
        is_imported = (
            not is_nested
            and module != MAIN
            and function.__globals__ is getattr(sys.modules.get(module), "__dict__", None)
        )
        for name in (found.globals & function.__globals__.keys()) - _LOCATION_VARIABLES:
            is_written = self._written.has(function.__globals__, name)
            if is_imported and (not is_written or self._definition(module, name)):
                variables[name] = self._global(module, name, found.attributes)
            elif not is_written:
                variables[name] = function.__globals__[name]
        attributes = self._written.without(function, vars(function))
        return [
            self._code(found, function.__globals__.get("__package__")),
            function.__defaults__,
            function.__kwdefaults__,
            {name: self._read(name, value, found) for name, value in variables.items()},
            {name: value for name, value in attributes.items() if not name.startswith("__")},
        ]

    def _code(self, found: CodeAnalysis, package: str | None) -> Any:
        texts = (source_of_import(name, package) for name in sorted(found.imports))
        return found.instructions, *filter(None, texts)

    def _read(self, name: str, value: Any, found: CodeAnalysis) -> Any:
        """What the code reads of a variable: of `args` only `args.model`, and not `args.limit`."""
        kind = type(value)
        paths = [path for path in found.reads if path[0] == name]
        if paths and all(len(path) > 1 for path in paths) and self._has_data(value):
            names = {path[1] for path in paths if not self._written.has(value, path[1])}
            attributes = getattr(value, "__dict__", {})
            if names <= attributes.keys() and not any(
                hasattr(inspect.getattr_static(kind, each, None), "__get__") for each in names
            ):
                return {each: attributes[each] for each in names}
        return self._used_part(value, found.attributes)

    def _has_data(self, value: Any) -> bool:
        """Whether the attributes of this object are the program's, and not a package's."""
        if issubclass(type(value), type):
            return False
        return self._is_own(type(value)) or any(
            is_instance(value, *each) for each in _NAMESPACES.items()
        )

    def _used_part(self, value: Any, attributes: frozenset[str]) -> Any:
        """The value; for a module of the program, its variables with these names."""
        if not is_user_module(value):
            return value
        names = sorted(attributes & vars(value).keys())
        return {name: _variable(value.__name__, name, attributes) for name in names}

    def _global(self, module: str, name: str, attributes: frozenset[str]) -> Any:
        """What stands for a variable of an imported module.

        Code and literals stand for themselves, as they do when the file is the main program.
        """
        value = vars(sys.modules[module]).get(name)
        match self._definition(module, name):
            case None:
                return value
            case VariableDefinition([], _) if isinstance(value, _CODE):
                return value
            case VariableDefinition([literal], uses) if not uses:
                return value if self._is_registry(value) else literal
        return _variable(module, name, attributes)

    def _is_registry(self, value: Any) -> bool:
        """Whether this is a collection of functions or classes, as decorators fill them."""
        if type(value) not in (dict, list) or not value or self._written.has(value):
            return False
        return all(isinstance(v, _CODE) for v in (value.values() if type(value) is dict else value))

    def _definition_parts(
        self, module: str, name: str, attributes: frozenset[str]
    ) -> Iterable[Any]:
        if name in _LOCATION_VARIABLES or not is_user_module(sys.modules.get(module)):
            return [name]
        value, found = vars(sys.modules[module]).get(name), self._definition(module, name)
        if found is None:
            is_written = self._written.has(vars(sys.modules[module]), name)
            return [None if is_written else self._used_part(value, attributes)]
        is_code = isinstance(value, _CODE) or self._is_registry(value)
        code = self._used_part(value, attributes) if is_code else None
        uses = [_variable(*each, frozenset(found.attributes)) for each in sorted(found.uses)]
        return [code, found.statements, uses]

    def _definition(self, module: str, name: str) -> VariableDefinition | None:
        if module not in self._definitions:
            self._definitions[module] = definitions(sys.modules[module])
        return self._definitions[module].get(name)

    def _class(self, kind: type) -> Iterable[Any]:
        if not self._is_own(kind):
            return [_package(kind), *released_class(kind)]
        members = {
            name: member
            for name, member in self._written.without(kind, vars(kind)).items()
            if _is_defined_by_user(name, member)
        }
        if issubclass(kind, Enum):  # its members refer to it, and a set has them in any order
            members |= {name: each.value for name, each in kind.__members__.items()}
        fields = vars(kind).get("__pydantic_fields__", {})
        described = {name: (each.default, each.description) for name, each in fields.items()}
        annotations: dict[str, Any] = {}
        with suppress(Exception):  # they may be valid only for the type checker
            annotations = inspect.get_annotations(kind)
        return [kind.__name__, kind.__bases__, members, annotations, described]


class _DataHasher(Hasher):
    """Leaves out what Python and its library represent in their own ways."""

    def _code(self, found: CodeAnalysis, package: str | None) -> Any:
        return None

    def _global(self, module: str, name: str, attributes: frozenset[str]) -> Any:
        value = super()._global(module, name, attributes)
        return None if type(value) is _GlobalVariable else value

    def _definition_parts(
        self, module: str, name: str, attributes: frozenset[str]
    ) -> Iterable[Any]:
        return []

    def _class(self, kind: type) -> Iterable[Any]:
        return [kind.__name__] if self._is_own(kind) else []

    def _reduced_parts(self, value: Any) -> Iterable[Any]:
        has_data = self._has_data(value)
        return [self._attributes(value, getattr(value, "__dict__", {}))] if has_data else []


def _variable(module: str, name: str, attributes: frozenset[str]) -> _GlobalVariable:
    """With only the attributes that matter, so that all its readers share one digest."""
    value = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    return _GlobalVariable(module, name, attributes if is_user_module(value) else frozenset())


def _is_defined_by_user(name: str, member: Any) -> bool:
    """Whether an attribute of a class is no bookkeeping of Python or of a library."""
    if name == "__hash__":  # attrs writes the hash of a text into it, which differs in each process
        return False
    if inspect.isdatadescriptor(member) and not isinstance(member, property):
        return False
    is_special = name.startswith(("__", "_abc_")) or (name.startswith("_") and name.endswith("_"))
    return isinstance(member, METHODS) or not is_special


def _cached_properties(kind: type) -> set[str]:
    members = {name: each for base in reversed(kind.__mro__) for name, each in vars(base).items()}
    return {name for name, each in members.items() if isinstance(each, cached_property)}


def _package(kind: type) -> str:
    return module_of(kind).partition(".")[0]


def _relative_folder() -> str:
    """The folder of the main program if its paths come from `__file__`, with a slash; else ""."""
    folder = os.path.dirname(main_file())
    with suppress(OSError):
        text = Path(main_file()).read_bytes()
        if b"__file__" in text and os.fsencode(folder) not in text:
            return folder + os.sep
    return ""
