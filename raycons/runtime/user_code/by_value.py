"""Pickles a program's classes and functions with their bytecode, for processes without its files.

cloudpickle does most of this. `CodePickler` chooses the modules for one pickle instead of for the
whole process, and completes what cloudpickle would refuse or lose.
"""

import contextlib
import dataclasses
import functools
import sys
from collections.abc import Callable, Iterator
from enum import Enum
from types import CodeType, FunctionType, ModuleType
from typing import Any

import cloudpickle  # type: ignore[import-untyped]

from raycons.runtime.serialization import type_hints
from raycons.runtime.serialization.classes import resolve_qualname
from raycons.runtime.serialization.origins import MAIN, module_of
from raycons.runtime.serialization.pickles import CACHED_FUNCTION, reduce_cached
from raycons.util import thread_locks

PROTOCOL = 5
FUNCTIONS = (FunctionType, CACHED_FUNCTION)
CODE = (type, ModuleType, *FUNCTIONS)

_FILE_NAME = 10  # its position in the arguments of `CodeType`
_DISPATCHER = functools.singledispatch(len).__code__  # type: ignore[attr-defined]
_registering = thread_locks.RLock()


def in_modules(is_wanted: Callable[[str], bool]) -> Callable[[Any], bool]:
    """A test whether a class, function or module is from one of the wanted modules."""
    return lambda code: is_wanted(_module_name(code))


def _module_name(code: Any) -> str:
    return code.__name__ if isinstance(code, ModuleType) else str(code.__module__)


class CodePickler(cloudpickle.Pickler):  # type: ignore[misc]
    """Pickles the code of the main program, and the code that `by_value` selects, by value."""

    sends_lazy_annotations = True

    def __init__(self, file: Any, by_value: Callable[[Any], bool]) -> None:
        super().__init__(file, PROTOCOL)
        self.imports: set[str] = set()  # the modules that a reader must have
        self._by_value = by_value
        self._reducers: dict[type, Callable[[Any], Any] | None] = {}

    def reducer_override(self, part: Any) -> Any:
        try:
            reduce = self._reducers[type(part)]
        except KeyError:
            reduce = self._reducers[type(part)] = self.reducer_for(part)
        return NotImplemented if reduce is None else reduce(part)

    def reducer_for(self, part: Any) -> Callable[[Any], Any] | None:
        """What reduces all values with the type of `part`; None: pickle does."""
        kind = type(part)
        if issubclass(kind, CODE):
            return self.reduce_code
        if type_hints.is_named_type(part):
            return self._reduce_named_type
        if type_hints.reduce_reference(part) is not NotImplemented:
            return type_hints.reduce_reference
        return _REDUCERS.get(kind)

    def reduce_code(self, part: Any) -> Any:
        """Reduce a class, a function or a module."""
        name, is_own = _module_name(part), self._by_value(part)
        if isinstance(part, CACHED_FUNCTION) and (is_own or name == MAIN):
            return reduce_cached(part)
        with _pickled_by_value(name) if is_own else contextlib.nullcontext():
            if isinstance(part, ModuleType):
                make, (_, *contents) = self.dispatch_table[ModuleType](part)
                if contents:  # as its state, they may refer back to the module
                    return make, (name, {}), *contents
                self.imports.add(name)
                return make, (name,)
            if type(part) is FunctionType and self._is_copied(part, part.__qualname__):
                return self._reduce_function(part)
            reduced = super().reducer_override(part)
        if reduced is NotImplemented:
            self.imports.add(name)
        elif isinstance(part, type) and type_hints.is_definition(reduced):
            arguments, (attributes, _) = reduced[1:3]
            _complete_class(part, arguments, attributes)
            if self.sends_lazy_annotations:
                type_hints.add_annotations(part, attributes)
        return reduced

    def _reduce_function(self, function: Any) -> Any:
        if function.__code__ is _DISPATCHER:  # its cache has weak references
            default, overloads = function.__wrapped__, dict(function.registry)
            return functools.singledispatch, (default,), overloads, None, None, _register
        return super().reducer_override(type_hints.with_annotations(function))

    def _reduce_named_type(self, part: Any) -> Any:
        is_copied = self._is_copied(part, part.__name__)
        return type_hints.reduce_named_type(part) if is_copied else NotImplemented

    def _is_copied(self, part: Any, name: str) -> bool:
        module = module_of(part)
        return resolve_qualname(module, name) is not part or module == MAIN or self._by_value(part)


def _complete_class(kind: type, arguments: tuple[Any, ...], attributes: dict[str, Any]) -> None:
    """Add to cloudpickle's definition of a class what it leaves out."""
    if issubclass(kind, Enum):  # aliases, and the names of zero and of combined flags
        arguments[3].update({name: each.value for name, each in kind.__members__.items()})
        for name in kind.__members__:
            attributes.pop(name, None)
    elif vars(kind).get("__slots__"):
        arguments[3]["__slots__"] = kind.__slots__  # type: ignore[attr-defined]


def _reduce_bytecode(code: CodeType) -> tuple[Any, ...]:
    """Keep the file name, which cloudpickle drops. Tracebacks and `file_of` need it."""
    make, arguments = cloudpickle.Pickler.dispatch_table[CodeType](code)
    return make, (*arguments[:_FILE_NAME], code.co_filename, *arguments[_FILE_NAME + 1 :])


_REDUCERS: dict[type, Callable[[Any], Any]] = {
    CodeType: _reduce_bytecode,
    functools.singledispatchmethod: lambda it: (
        type(it),
        (it.func,),
        {"dispatcher": it.dispatcher},
    ),
    type(dataclasses.MISSING): lambda _: (getattr, (dataclasses, "MISSING")),
}


@contextlib.contextmanager
def _pickled_by_value(name: str) -> Iterator[None]:
    with _registering, contextlib.ExitStack() as stack:
        module = sys.modules.get(name)
        if module is not None and name not in cloudpickle.list_registry_pickle_by_value():
            cloudpickle.register_pickle_by_value(module)
            stack.callback(cloudpickle.unregister_pickle_by_value, module)
        yield


def _register(dispatcher: Any, overloads: dict[type, Any]) -> None:
    """Stored pickles have the name of this function."""
    for kind, function in overloads.items():
        dispatcher.register(kind, function)
