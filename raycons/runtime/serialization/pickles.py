"""Pickles nearly any Python object; the codec of steps and of the fields of durable actors.

Pickle stores only the name of a class. The next run of a program finds the class by this name, but
other processes cannot import the classes of the main program, for example. So their definition is
stored too, and is used if the program that reads the value has no class of this name.

Definitions of classes and functions are bytecode, which only their version of Python can load.

Ray's own references are refused. They end with their Ray, and an ObjectRef with its process.
"""

import functools
import io
import math
import operator
import pickle
import sys
from collections.abc import Callable
from types import CodeType
from typing import Any

import cloudpickle  # type: ignore[import-untyped]

from raycons.runtime.serialization import classes, iterators, legacy_handles, type_hints, views
from raycons.runtime.serialization.bytecode import check_pickle_version, with_python_version
from raycons.runtime.serialization.origins import MAIN, module_of

CACHED_FUNCTION = type(functools.cache(len))
_FILE = b"\n# of "  # precedes a file name after a definition, which `pickle` ignores there
_ATOMS = frozenset({int, float, str, bytes, bool, type(None)})


Definitions = dict[type, bytes]  # of classes, which are pickled once for several values
Reducer = Callable[[Any], Any]  # as `Pickler.reducer_override`


def dumps(value: Any, definitions: Definitions | None = None) -> bytes:
    """The value's bytes, for any process.

    Raises what the value's own methods raise, mostly TypeError or PicklingError.
    """
    try:
        data = _by_name(value)  # several times faster than cloudpickle
    except Exception:  # noqa: BLE001  if cloudpickle fails too, its error says what is wrong
        return _with_definitions(value, definitions)
    if b"_main__" in data or _may_contain_reference(data):
        return _with_definitions(value, definitions)
    return data


def dumps_local(value: Any, reduce: Reducer | None = None) -> bytes:
    """Like `dumps`, but faster: only for processes that have the same classes in `__main__`.

    `reduce` sees each object first, except numbers, strings and plain containers.
    """
    try:
        data = _by_name(value, reduce)
    except Exception:  # noqa: BLE001  as above
        return _with_definitions(value, reduce=reduce)
    return _with_definitions(value, reduce=reduce) if _may_contain_reference(data) else data


def loads(data: bytes) -> Any:
    """The value of these bytes; raises PythonMismatch if it needs code of another Python."""
    check_pickle_version(data)
    if iterators.may_contain_iterator(data):
        return iterators.loads(data, classes.Unpickler(io.BytesIO()).find_class)
    if classes.may_be_moved(data):
        return classes.Unpickler(io.BytesIO(data)).load()
    try:
        return pickle.loads(data)
    except Exception as error:
        if legacy_handles.may_contain_handle(data):
            return legacy_handles.loads(data)
        if isinstance(error, AttributeError | ImportError):  # the main program has other classes
            return classes.Unpickler(io.BytesIO(data)).load()
        raise


class PickleTooLong(Exception):
    """The pickle has more bytes than the caller can use."""


class _LimitedBuffer(io.BytesIO):
    """Raises PickleTooLong at the first byte after `most_bytes`."""

    def __init__(self, most_bytes: float) -> None:
        super().__init__()
        self._room_bytes = most_bytes

    def write(self, data: Any, /) -> int:
        self._room_bytes -= memoryview(data).nbytes
        if self._room_bytes < 0:
            raise PickleTooLong
        return super().write(data)


def dumps_with_references(value: Any, most_bytes: float = math.inf) -> bytes:
    """Like `dumps`, but also accepts references of Ray.

    Raises PickleTooLong for more than `most_bytes`, before it has copied a large value.
    """
    file = _LimitedBuffer(most_bytes)
    data: bytes = _pickler(cloud_pickler())(file).dumps(value)
    return data


def dumps_by_name(value: Any, most_bytes: int) -> bytes:
    """The value's bytes, with the names of its classes and functions alone.

    Raises PickleTooLong for more than `most_bytes`, before it has copied a large value.
    """
    file = _LimitedBuffer(most_bytes)
    pickle.Pickler(file, pickle.HIGHEST_PROTOCOL).dump(value)
    return file.getvalue()


def dumps_by_value(value: Any) -> bytes:
    """The value's bytes, with the definitions of classes and functions of the main program."""
    return with_python_version(_by_value(value))


class DeferredCall:
    """Its pickle loads as the result of a call."""

    def __init__(self, function: Callable[..., Any], *arguments: Any) -> None:
        self._reduced = function, arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return self._reduced


def reduce_cached(function: Any) -> tuple[Any, ...]:
    """A cached function by value, with an empty cache. cloudpickle stores only its name."""
    cache = DeferredCall(functools.partial(functools.lru_cache, **function.cache_parameters()))
    return operator.call, (cache, function.__wrapped__)


class ByValue:
    """An argument for Ray that arrives as `code`. Ray's own pickler fails on some annotations."""

    def __init__(self, code: Any) -> None:
        self._code = code

    def __reduce__(self) -> tuple[Any, ...]:
        return pickle.loads, (_by_value(self._code),)


def _by_name(value: Any, reduce: Reducer | None = None) -> bytes:
    if type(value) in _ATOMS or not (reduce or views.may_exist()):
        return pickle.dumps(value, pickle.HIGHEST_PROTOCOL)
    file = io.BytesIO()
    pickler: Any = views.Pickler(file, pickle.HIGHEST_PROTOCOL)
    if reduce is not None:
        pickler.reducer_override = _before_views(reduce) if views.may_exist() else reduce
    pickler.dump(value)
    return file.getvalue()


def _before_views(reduce: Reducer) -> Reducer:
    def both(part: Any) -> Any:
        reduced = reduce(part)
        return views.reduce_view(part) if reduced is NotImplemented else reduced

    return both


def _may_contain_reference(data: bytes) -> bool:
    """Whether there may be a reference of Ray in a pickled value."""
    return b"ObjectRef" in data or b"ActorHandle" in data


def reject_reference(part: Any) -> None:
    """Raise PicklingError for a reference of Ray."""
    ray: Any = sys.modules.get("ray")
    if ray is not None and isinstance(part, ray.ObjectRef | ray.actor.ActorHandle):
        raise pickle.PicklingError(
            f"it holds a Ray {type(part).__name__}, which is not valid after a restart"
        )


def cloud_pickler() -> Any:
    """The pickler class of cloudpickle; that of Ray's copy, if Ray is loaded.

    Ray pickles the functions of tasks with it. A class in such a function and in a value stays one
    class only if the same copy pickles both.
    """
    return _extended_pickler(sys.modules.get("ray.cloudpickle", cloudpickle).CloudPickler)


@functools.cache
def _extended_pickler(base: Any) -> Any:
    class Pickler(base):  # type: ignore[misc]
        def reducer_override(self, part: Any) -> Any:
            if isinstance(part, CACHED_FUNCTION) and classes.needs_definition(part):
                return reduce_cached(part)
            return type_hints.reduce_annotated(super().reducer_override, part)

    return Pickler


def _by_value(value: Any) -> bytes:
    cloud_pickler()(file := io.BytesIO()).dump(value)
    return file.getvalue()


def _with_definitions(
    value: Any, definitions: Definitions | None = None, reduce: Reducer | None = None
) -> bytes:
    kind = _pickler(cloud_pickler(), reject_reference)
    data: bytes = kind(io.BytesIO(), definitions, reduce).dumps(value)
    return data


@functools.cache
def _pickler(base: Any, check: Callable[[Any], None] | None = None) -> Any:
    class Pickler(base):  # type: ignore[misc]
        def __init__(
            self, file: io.BytesIO, known: Definitions | None = None, reduce: Reducer | None = None
        ) -> None:
            super().__init__(file)
            self.file = file
            self.definitions = {} if known is None else known
            self.reduce = reduce
            self.has_bytecode = False  # besides that in definitions, which have their own marks

        def dumps(self, value: Any) -> bytes:
            self.dump(value)
            data = self.file.getvalue()
            return with_python_version(data) if self.has_bytecode else data

        def reducer_override(self, part: Any) -> Any:
            if self.reduce is not None and (own := self.reduce(part)) is not NotImplemented:
                return own
            self.has_bytecode |= isinstance(part, CodeType)
            if isinstance(part, type) and classes.needs_definition(part):
                module, name = module_of(part), part.__qualname__
                if part not in self.definitions:
                    self.definitions[part] = _definition(part)
                definition = self.definitions[part]
                if module != MAIN:
                    return _class_named, (f"{module}:{name}", definition)
                file = _FILE + classes.main_program_file().encode()
                return _class_named, (name, definition + file)
            if check is not None:
                check(part)
            reduced = views.reduce_view(part)
            return super().reducer_override(part) if reduced is NotImplemented else reduced

    return Pickler


def _definition(kind: type) -> bytes:
    """The class by value. Any Python can load one without methods, such as most exceptions."""
    data = _by_value(kind)
    return with_python_version(data) if b"CodeType" in data else data


def has_definitions(data: bytes) -> bool:
    """Whether pickled values have the definition of a class."""
    return _class_named.__name__.encode() in data


def _class_named(name: str, definition: bytes) -> Any:
    """The program's class of this name, or else the one with this definition."""
    module, _, path = name.rpartition(":")
    pickled, has_file, file = definition.rpartition(_FILE)
    found = classes.find_class(module or MAIN, path, file.decode() if has_file else "")
    return found if isinstance(found, type) else loads(pickled if has_file else definition)
