"""Errors in a user's protocol, each with the line of the user's code that caused it."""

import difflib
import linecache
import os
import re
import sysconfig
import traceback
from functools import lru_cache
from typing import NamedTuple

from raycons.errors import RayconsError
from raycons.runtime.serialization import type_hints

_NOT_USER_CODE = (os.path.dirname(__file__) + os.sep, "<frozen")
_STANDARD_LIBRARY = sysconfig.get_path("stdlib")


class NodeError(RayconsError):
    """A handler of a `Node` raised an exception, or used the interface incorrectly."""

    invariant = "exception"
    """The kind of failure: "exception", "assertion" or "message storm"."""


class Line(NamedTuple):
    """A line of code, which prints as in a traceback."""

    file: str
    number: int
    function: str

    def __str__(self) -> str:
        source = linecache.getline(self.file, self.number).strip()
        return (
            f'  File "{self.file}", line {self.number}, in {self.function}\n    {source}'.rstrip()
        )


def user_error(context: str, cause: Exception) -> NodeError:
    """Describe an exception from the user's code, with the last of its lines in the traceback."""
    lines = [
        str(Line(file, number, frame.f_code.co_name))
        for frame, number in traceback.walk_tb(cause.__traceback__)
        if not (file := frame.f_code.co_filename).startswith(_NOT_USER_CODE)
        and os.path.dirname(file) != _STANDARD_LIBRARY
    ]
    if isinstance(cause, NodeError):
        text, invariant = str(cause), cause.invariant
    else:
        text = without_addresses(f"{type(cause).__name__}: {cause}").removesuffix(": ")
        invariant = "assertion" if isinstance(cause, AssertionError) else "exception"
    error = NodeError("\n".join([f"{context}: {text}", *lines[-3:]]))
    error.invariant = invariant
    return error


def without_addresses(text: str) -> str:
    """Remove the memory addresses of default reprs, which would differ in a replay."""
    return re.sub(r" at 0x[0-9a-f]+", "", text)


def storm_error(text: str) -> NodeError:
    """An error for a protocol that does not stop sending."""
    error = NodeError(text)
    error.invariant = "message storm"
    return error


@lru_cache(maxsize=1024)
def check_handler(
    protocol: type, what: str, name: str, fields: tuple[str, ...], *, partial: bool = False
) -> None:
    """Raise NodeError unless the class handles this "message" or "timer".

    With `partial`, the handler may need further fields.
    """
    if not (isinstance(name, str) and f"on_{name}".isidentifier()):  # type: ignore[redundant-expr]
        raise NodeError(f'the name of a {what} must be a string such as "ping", not {name!r}')
    if name in ("start", "request"):
        raise NodeError(f"only raycons calls on_{name}; give the {what} another name")
    positional = ["self"] if what == "timer" else ["self", "sender"]
    needed = f"on_{name}({', '.join([*positional, *fields])})"
    handler = getattr(protocol, f"on_{name}", None)
    if not callable(handler):
        known = [each[3:] for each in dir(protocol) if each.startswith("on_")]
        close = difflib.get_close_matches(name, set(known) - {"start", "request"}, n=1)
        hint = f' Or did you mean "{close[0]}"?' if close else ""
        raise NodeError(f'the {what} "{name}" has no handler. Define {needed}.{hint}')
    signature = type_hints.signature(handler)
    try:
        (signature.bind_partial if partial else signature.bind)(
            *positional, **dict.fromkeys(fields)
        )
    except TypeError as error:
        raise NodeError(
            f'the {what} "{name}" needs {needed}, but the handler is on_{name}{signature}: {error}'
        ) from None
