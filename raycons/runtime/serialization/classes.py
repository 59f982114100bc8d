"""Finds the classes that other processes cannot import by their names.

These are classes of the main program, classes in functions, and those in the class of a durable
actor, which runs a copy. A stored value has their definitions, too, for programs without a class of
this name. But only a program's own class is equal to what that program compares with.

The same file can be the main program of one process, and an imported module of another.
"""

import contextlib
import pickle
import sys
from collections.abc import Iterator
from inspect import getmembers, isfunction
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

from raycons.runtime.serialization.origins import MAIN, file_of, is_file_of, main_file, module_of

_HEAP_TYPE = 1 << 9  # a flag of all classes that Python code defines

# Classes that no module has under their qualified names. The latest class of a name counts.
_known: WeakValueDictionary[str, type] = WeakValueDictionary()
_sender = ""  # the file of the main program that sent its functions to this process
_modules: set[str] = set()  # those of the functions that use stored values
_module = b""  # the end of the name of this file as a module, as pickled values have it


def needs_definition(code: Any) -> bool:
    """Whether other processes cannot import the class, or the cached function."""
    module, name = module_of(code), getattr(code, "__qualname__", "")
    is_python = not isinstance(code, type) or bool(code.__flags__ & _HEAP_TYPE)
    return module == MAIN or (is_python and resolve_qualname(module, name) is not code)


def find_class(module: str, name: str, file: str = "") -> Any:
    """The class with this qualified name; for `__main__`, `file` is the main program's file."""
    found = _find_in([*_module_names(module, file)], name)
    if found is None and module == MAIN and not file:  # any of these may have been the main program
        return _find_in([*_modules], name)
    return found


def _find_in(places: list[str], name: str) -> Any:
    known = _known.get(name)
    if known is not None and module_of(known) in places:
        return known
    return next(
        (found for place in places if (found := resolve_qualname(place, name)) is not None), None
    )


def is_from_main(kind: type) -> bool:
    """Whether the class is from a main program, or from this one's file as a module."""
    module = module_of(kind)
    return module == MAIN or is_file_of(module, main_program_file())


def local_class_for(copy: type, file: str) -> type:
    """This program's class for one that `is_from_main` and that Ray sent; without any, the copy.

    `file` is the main program of the sender, if it is known.
    """
    name = _name_by_methods(copy)
    if "<locals>" in name:  # each call of a function has its own
        return copy
    # If Ray has imported the main program's file as a module, `find_class` may know that one's
    # classes.
    found = resolve_qualname(MAIN, name) or find_class(MAIN, name, file)
    return found if isinstance(found, type) and found.__name__ == copy.__name__ else copy


def may_be_moved(data: bytes) -> bool:
    """Whether there may be a class in a pickled value whose module is the main program here."""
    return _module in data and _module != b""


class Unpickler(pickle.Unpickler):
    """Finds classes also if their file was the main program, and is not here, or vice versa."""

    def find_class(self, module: str, name: str) -> Any:
        found = (
            find_class(module, name) if module == MAIN or _is_main_program_file(module) else None
        )
        return super().find_class(module, name) if found is None else found


def main_program_file() -> str:
    """The file of the main program, or of the one that this process works for."""
    return _sender or main_file()


def register_class(kind: type) -> None:
    """Have `find_class` return this class, and those in it."""
    _known[kind.__qualname__] = kind
    for name, part in vars(kind).items():
        if isinstance(part, type) and part.__qualname__ == f"{kind.__qualname__}.{name}":
            register_class(part)


def register_classes_of(function: Any) -> None:
    """Have `find_class` return the classes of a function's module, and those around the
    function.
    """
    if isfunction(function):
        _modules.add(module_of(function))
    for kind in _closure_classes(function):
        register_class(kind)


def adopt_classes(code: Any) -> None:
    """Give this process the classes of a function, or of a durable actor's class, that Ray sent.

    They are in `__main__` if they were there in the program that sent them.
    """
    if isinstance(code, type):
        _rename(code, _name_by_methods(code))
        _adopt_class(code)
        for _, method in getmembers(code, isfunction):
            adopt_classes(method)
        return
    _note_sender(code)
    for name, value in getattr(code, "__globals__", {}).items():
        if isinstance(value, type) and value.__module__ == MAIN:
            _rename(value, value.__name__)
            _adopt_class(value)
            setattr(sys.modules[MAIN], name, value)
    scope = getattr(code, "__qualname__", "").rpartition(".")[0]
    for kind in _closure_classes(code):
        if scope.endswith("<locals>"):
            _rename(kind, f"{scope}.{kind.__name__}")
        register_class(kind)


def _note_sender(function: Any) -> None:
    global _sender
    module, file = getattr(function, "__module__", None), file_of(function)
    if module == MAIN and file:
        _sender = file
        _note_main()
    elif module:
        _modules.add(module)


def _note_main() -> None:
    global _module
    if main_program_file().endswith(".py"):
        _module = Path(main_program_file()).stem.encode() + pickle.MEMOIZE


_note_main()


def _adopt_class(kind: type) -> None:
    if kind.__module__ == MAIN and "." not in kind.__qualname__:
        setattr(sys.modules[MAIN], kind.__qualname__, kind)
    register_class(kind)


def _rename(kind: type, name: str) -> None:
    """Restore a qualified name, and those of the classes inside, which pickling by value loses."""
    if kind.__qualname__ == kind.__name__ != name:
        kind.__qualname__ = name
    for attribute, part in vars(kind).items():
        if isinstance(part, type) and part.__name__ == attribute and part is not kind:
            if part.__module__ == kind.__module__ and part.__qualname__ == attribute:
                _rename(part, f"{name}.{attribute}")


def _name_by_methods(kind: type) -> str:
    """The qualified name of a class, which its methods keep."""
    for name, function in vars(kind).items():
        if isfunction(function) and function.__qualname__.endswith(f".{name}"):
            place = function.__qualname__.removesuffix(f".{name}")
            if place.rpartition(".")[2] == kind.__name__:  # else the method is from another class
                return place
    return kind.__qualname__


def _closure_classes(function: Any) -> Iterator[type]:
    """The classes from the functions around this one that it uses, also by other functions."""
    functions = [function]
    for each in functions:  # the loop appends to it
        for cell in getattr(each, "__closure__", None) or ():
            with contextlib.suppress(ValueError):  # the cell is empty
                if isinstance(cell.cell_contents, type):
                    yield cell.cell_contents
                elif isfunction(cell.cell_contents) and cell.cell_contents not in functions:
                    functions.append(cell.cell_contents)


def _module_names(module: str, file: str) -> Iterator[str]:
    """The names that this module may have in this process."""
    yield module
    if module == MAIN:
        parts = file.removesuffix(".py").split("/")
        for start in range(len(parts) - 1, 0, -1):
            yield ".".join(parts[start:])
    elif _is_main_program_file(module):
        yield MAIN


def _is_main_program_file(module: str) -> bool:
    """Whether the main program is the file of this module, which has not been imported as well."""
    return module not in sys.modules and is_file_of(module, main_program_file())


def resolve_qualname(module: str, name: str) -> Any:
    """What an imported module has under this qualified name, or None."""
    found: Any = sys.modules.get(module)
    for part in name.split("."):
        found = getattr(found, part, None)
    return found
