"""Digests of a step's arguments, to notice a call that passes others than the stored one did.

Only plain data counts: any other object may hold a time or an address that differs in each run.
The digests are stored, so they must stay the same in every release and every version of Python.
"""

import dataclasses
import datetime
import inspect
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from functools import partial
from hashlib import blake2b
from numbers import Integral, Number
from pathlib import PurePath
from typing import Any
from uuid import UUID

from raycons.runtime.user_code.contents import array_bytes, is_array

ArgumentDigests = dict[str, bytes]  # by position from 1 on, or by keyword; b"": not plain data

_AS_TEXT = Number | Decimal | PurePath | UUID | datetime.date | datetime.time | datetime.timedelta
_skipped_changes: set[tuple[bytes | None, bytes | None]] = set()  # before, and after


def digest_arguments(
    step: Callable[..., Any], arguments: Sequence[Any], named: Mapping[str, Any]
) -> ArgumentDigests:
    """The digests of a call. Take them before the step runs, because it may change its arguments.

    >>> digest_arguments(round, [0.5, 1], {}) == digest_arguments(round, [0.5], {"ndigits": 1})
    True
    """
    if isinstance(step, partial):
        return digest_arguments(step.func, [*step.args, *arguments], {**step.keywords, **named})
    with suppress(TypeError, ValueError):  # it has no signature, or the call will fail
        bound = inspect.signature(step).bind(*arguments, **named)
        arguments, named = bound.args, bound.kwargs
    values = {str(at): each for at, each in enumerate(arguments, 1)} | dict(named)
    digests = dict.fromkeys(values, b"")
    for name, value in values.items():
        with suppress(TypeError, RecursionError):
            digests[name] = _digest(value)
    return digests


def differing_argument(stored: ArgumentDigests, given: ArgumentDigests) -> str:
    """The first argument that differs, or that only one of two calls has; "": there is none."""
    for name in given | stored:
        old, new = stored.get(name), given.get(name)
        if old != new and b"" not in (old, new) and (new, old) not in _skipped_changes:
            return name
    return ""


def note_skipped(given: ArgumentDigests, after: ArgumentDigests) -> None:
    """A step does not run again, which has changed its arguments. Later steps got those values."""
    _skipped_changes.update((given[name], after[name]) for name in given.keys() & after.keys())


def _digest(value: Any) -> bytes:
    """Equal for the same content, in whichever order a set or a dictionary has it."""
    data: Any
    if isinstance(value, Enum):
        kind, data = "enum", str(value.name)
    elif value is None or isinstance(value, bool):
        kind, data = "constant", str(value)
    elif isinstance(value, str):
        kind, data = "str", value
    elif isinstance(value, bytes | bytearray):
        kind, data = "bytes", value
    elif isinstance(value, Integral):  # also of numpy
        kind, data = "int", hex(int(value))
    elif isinstance(value, _AS_TEXT | range):
        kind, data = "text", str(value)
    elif is_array(value):
        kind, data = "array", _digest([str(value.dtype), value.shape, bytes(array_bytes(value))])
    elif isinstance(value, list | tuple):
        kind, data = "list", b"".join([_digest(each) for each in value])
    elif isinstance(value, set | frozenset | dict):
        items = value.items() if isinstance(value, dict) else value
        kind, data = "set", b"".join(sorted([_digest(each) for each in items]))
    elif dataclasses.is_dataclass(type(value)):
        names = [each.name for each in dataclasses.fields(value) if each.compare]
        return _digest({name: getattr(value, name, None) for name in names})
    else:
        raise TypeError("not plain data")
    data = data.encode(errors="surrogatepass") if isinstance(data, str) else data
    return blake2b(data, digest_size=8, person=kind.encode()).digest()
