"""Marks pickles that contain bytecode with their version of Python.

Another version would run such code and crash. The mark follows the end of the pickle, where
`pickle` and earlier releases ignore it.
"""

import re
import sys

from raycons.errors import PythonMismatch

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"

_MARK = re.compile(rb"\n# Python (\d+\.\d+)\Z")
_MAX_MARK = 20


def with_python_version(pickled: bytes) -> bytes:
    """The pickle with the version of this Python."""
    return pickled + f"\n# Python {PYTHON}".encode()


def python_of(pickled: bytes) -> str:
    """The version in the pickle's mark, or that of this Python if it has none."""
    found = _MARK.search(pickled[-_MAX_MARK:])
    return found[1].decode() if found else PYTHON


def check_pickle_version(pickled: bytes) -> None:
    """Raise PythonMismatch if the pickle has the mark of another Python."""
    if pickled[-1:] != b".":
        check_python(python_of(pickled))


def check_python(version: str) -> None:
    """Raise PythonMismatch unless this Python runs the bytecode of that version."""
    if version != PYTHON:
        raise PythonMismatch(
            f"the code was stored by Python {version}, and cannot run in Python {PYTHON}"
        )
