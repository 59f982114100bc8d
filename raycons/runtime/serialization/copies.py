"""Gives the arguments and answers of durable actors the classes of the program that receives them.

Ray sends a class of the main program with its definition. A durable actor outlives the program that
started it, so to the next run of that program its `State.DONE` would be a member of another enum.
The receiver therefore replaces such a copy by its own class of that name, as for stored values.
"""

import contextlib
import io
import pickle
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from raycons.runtime.serialization.classes import is_from_main, local_class_for, main_program_file

_PLAIN = frozenset({int, float, str, bytes, bool, type(None)})
_CONTAINERS = (dict, list, tuple, set, frozenset, deque)


def with_own_classes(value: Any, file: str = "") -> Any:
    """The value, or an equal one with this program's classes; `file` is the sender's main program.

    A value that does not fit these classes, such as a new member of an enum, stays as it is.
    """
    own = {
        copy: original
        for copy in _classes_in(value, is_from_main)
        if (original := local_class_for(copy, file)) is not copy
    }
    if own:
        with contextlib.suppress(Exception):  # the user's classes may raise anything
            return _replace_classes(value, own)
    return value


def portable_result(answer: Any, module: str) -> Any:
    """What to give Ray, so that `with_own_classes` runs where the answer arrives.

    `module` is that of the actor's class, which may be the main program of a caller.
    """
    if _classes_in(answer, lambda kind: kind.__module__ == module or is_from_main(kind)):
        return _PortableResult(answer, module)
    return answer


class _PortableResult:
    """An answer on its way. Ray takes it apart if the method has several results."""

    def __init__(self, answer: Any, module: str) -> None:
        self._answer = answer
        self._module = module

    def __len__(self) -> int:
        return len(self._answer)

    def __iter__(self) -> Iterator[Any]:
        return (portable_result(part, self._module) for part in self._answer)

    def __reduce__(self) -> tuple[Any, ...]:
        # Ray sends a local function with its code, so the receiver need not have raycons.
        def arrive(answer: Any, file: str) -> Any:
            try:
                from raycons.runtime.serialization.copies import with_own_classes
            except ImportError:
                return answer
            return with_own_classes(answer, file)

        return arrive, (self._answer, main_program_file())


class NullFile:
    """A file that keeps nothing."""

    def write(self, data: Any, /) -> None:
        """Discard the data."""


class _ClassScanner(pickle.Pickler):
    """Walks through containers at the speed of pickle, and into objects of wanted classes."""

    def __init__(self, is_wanted: Callable[[type], bool]) -> None:
        super().__init__(NullFile(), pickle.HIGHEST_PROTOCOL)
        self._is_wanted = is_wanted
        self.found: set[type] = set()

    def reducer_override(self, part: Any) -> Any:
        """See pickle.Pickler, which does not ask for numbers, texts and plain containers."""
        if part is int:
            return NotImplemented
        kind = part if isinstance(part, type) else type(part)
        if self._is_wanted(kind):
            self.found.add(kind)
        if part is not kind and (kind in self.found or issubclass(kind, _CONTAINERS)):
            return NotImplemented
        return int, ()  # arrays may be large, and Ray counts each pickle of a reference


def _classes_in(value: Any, is_wanted: Callable[[type], bool]) -> set[type]:
    if type(value) in _PLAIN:
        return set()
    search = _ClassScanner(is_wanted)
    with contextlib.suppress(Exception):  # only Ray's pickler can handle the rest
        search.dump(value)
    return search.found


def _replace_classes(value: Any, own: Mapping[type, type]) -> Any:
    """A copy of the value with the `own` classes. It shares all that `_ClassScanner` does not
    enter.
    """
    shared: list[Any] = []

    class Writer(pickle.Pickler):
        def persistent_id(self, part: Any) -> int | None:
            kind = type(part)
            if kind in _PLAIN or issubclass(kind, _CONTAINERS):
                return None
            if isinstance(part, type):
                part = own.get(part, part)
            elif is_from_main(kind):
                return None
            shared.append(part)
            return len(shared) - 1

    class Reader(pickle.Unpickler):
        def persistent_load(self, place: int) -> Any:
            return shared[place]

    file = io.BytesIO()
    Writer(file, pickle.HIGHEST_PROTOCOL).dump(value)
    file.seek(0)
    return Reader(file).load()
