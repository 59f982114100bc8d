"""Recognizes functions and classes, whether their file is the main program or an imported module.

`python jobs.py` calls its function `__main__.train`. A program that imports the same file calls it
`jobs.train`.
"""

import sys
import sysconfig
from inspect import isfunction, unwrap
from typing import Any, NamedTuple

MAIN = "__main__"
_MAINS = frozenset({MAIN, "__mp_main__"})  # as child processes of `multiprocessing` call it
_STANDARD = tuple(sysconfig.get_path(name) for name in ("stdlib", "platstdlib"))
_INSTALLED = ("/site-packages/", "/dist-packages/")


class CodeOrigin(NamedTuple):
    """Where a function or class is defined."""

    module: str
    name: str  # within the module
    file: str  # "": not known, as in a notebook

    def __str__(self) -> str:
        """The name without the file, as it is stored."""
        return f"{self.module}.{self.name}"

    def is_stored_as(self, label: str, file: str) -> bool:
        """Whether this is what was stored under the name `label`, from `file`."""
        if label == str(self):
            return True
        module, _, name = label.rpartition("." + self.name)
        if name or not module:
            return False
        if module in _MAINS:  # the first releases stored no file, and either name
            return not file or is_file_of(self.module, file)
        return is_file_of(module, self.file) or (file != "" and file == self.file)


def origin_of(code: Any) -> CodeOrigin:
    """Where a function, class or other callable is defined."""
    named = code if hasattr(code, "__qualname__") else type(code)
    return CodeOrigin(module_of(named), named.__qualname__, file_of(named))


def module_of(code: Any) -> str:
    """The module of a function or class."""
    module = getattr(code, "__module__", None)  # the methods of builtin types have none
    return MAIN if module in _MAINS else str(module)


def file_of(code: Any) -> str:
    """The source file of a function, or of a class' first method; "" if there is none."""
    # Other attributes of a class may pretend to have any attribute, and `unwrap` would follow them.
    functions = filter(isfunction, vars(code).values()) if isinstance(code, type) else [code]
    for function in map(unwrap, functions):
        if isfunction(function) and function.__code__.co_filename.endswith(".py"):
            return function.__code__.co_filename
    return ""


def is_file_of(module: str, file: str) -> bool:
    """Whether the module can be imported from this file, wherever its directory is now.

    >>> is_file_of("package.jobs", "/srv/package/jobs.py")
    True
    """
    return f"/{file}".endswith("/" + module.replace(".", "/") + ".py")


def is_user_file(path: str) -> bool:
    """Whether a file belongs to the program, and to no installed package."""
    return not path.startswith(_STANDARD) and not any(each in path for each in _INSTALLED)


def main_file() -> str:
    """The file of the main program; "" if it has none."""
    return getattr(sys.modules[MAIN], "__file__", None) or ""
