"""Digests of a step's arguments, to notice a call that passes others than the stored one did.

Only plain data counts: any other object may hold a time or an address that differs in each run.
The digests are stored, so they must stay the same in every release and every version of Python.
"""

import dataclasses
import datetime
import inspect
import json
from collections.abc import Buffer, Callable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import partial
from hashlib import sha256
from numbers import Integral, Number, Real
from pathlib import PurePath
from typing import Any
from uuid import UUID

from raycons.runtime.user_code.contents import array_bytes, is_array

ArgumentDigests = dict[str, bytes]  # by position from 1 on, or by keyword; b"": not plain data

_SCALARS = frozenset({str, int, float, bool, type(None)})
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
        with suppress(TypeError, ValueError, OverflowError, RecursionError):  # also huge numbers
            digests[name] = _digest(_as_json(value).encode())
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


def _as_json(value: Any) -> str:
    """Equal for the same content, in whichever order a set or a dictionary has it."""
    return json.dumps(_plain(value), sort_keys=True)


def _plain(value: Any) -> Any:
    """The value in JSON's types. An object with one key stands for each other kind of value."""
    if type(value) in _SCALARS:
        return value
    if isinstance(value, list | tuple):
        return value if _SCALARS.issuperset(map(type, value)) else [_plain(each) for each in value]
    if isinstance(value, dict) and all(isinstance(key, str) for key in value):
        return {"fields": {key: _plain(each) for key, each in value.items()}}
    if isinstance(value, set | frozenset | dict):
        return {"set": sorted(map(_as_json, value.items() if isinstance(value, dict) else value))}
    if isinstance(value, Enum):
        return {"enum": str(value.name)}
    if isinstance(value, str):
        return value
    if isinstance(value, bytes | bytearray):
        return {"bytes": _digest(value).hex()}
    if isinstance(value, Real) and not isinstance(value, Fraction):  # also of numpy
        return int(value) if isinstance(value, Integral) else float(value)
    if isinstance(value, _AS_TEXT | range):
        return {"text": str(value)}
    if is_array(value):
        return {"array": [str(value.dtype), value.shape, _digest(array_bytes(value)).hex()]}
    if dataclasses.is_dataclass(type(value)):
        names = [each.name for each in dataclasses.fields(value) if each.compare]
        return _plain({name: getattr(value, name, None) for name in names})
    raise TypeError("not plain data")


def _digest(data: Buffer) -> bytes:
    return sha256(data).digest()[:8]
