"""Operation histories: one JSON object a line, one operation an object.

    {"client": 0, "op": "put", "key": "x", "value": "1", "old": null, "out": null,
     "call": 12000, "return": 15000}

`client` is a caller with one operation at a time. `call` and `return` are nanoseconds of one clock.
`return` is null if the outcome is unknown: the operation may have taken effect at any time after
its call, or never. Operations that certainly had no effect are left out. Null always means absent.

| op       | `value`       | `old`                          | `out`                             |
|----------|---------------|--------------------------------|-----------------------------------|
| `put`    | the new value |                                |                                   |
| `get`    |               |                                | the value; null: absent           |
| `cas`    | the new value | the expected one; null: absent | whether it succeeded              |
| `append` | what to add   |                                |                                   |
| `delete` |               |                                | whether it existed; null: unknown |

`append` joins strings and lists; anything else becomes the last item of a list. On an absent key it
sets what it adds. Other models (`raycons.verify.models`) have other operations in the same fields.

Intervals are closed: if an operation returns at the very instant at which another client calls one,
the two overlap. This can hide an error, but never invents one.
"""

import os
from collections.abc import Callable, Collection, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec

from raycons.errors import BadHistory
from raycons.util.nesting import decode_json
from raycons.verify.json_input import decode_fields, is_from_jepsen, normalize, read_objects

SHOWN_BYTES = 60  # the shown part of an invalid line
MAX_DEPTH = 400  # of a line; the checker needs two of Python's 1,000 frames for each level
FROM_JEPSEN = (
    "this is a Jepsen history. Convert each invocation and its completion to one line of JSON: "
    "'process' becomes 'client'; 'f' becomes 'op' (read is get, write is put); their two values of "
    "'time' become 'call' and 'return'; and 'value' becomes 'key' (any string for one register) "
    "and 'value', or 'out' for a read, or 'old' and 'value' with 'out': true for a cas. For the "
    "'type' info, set 'return' to null. Omit the 'type' fail, and the nemesis"
)


class Operation(msgspec.Struct, frozen=True, rename={"returned": "return"}):
    """One client operation, with its response and timestamps."""

    client: int
    op: str
    key: str
    call: int  # ns
    returned: int | None  # ns; None: the outcome is unknown
    value: Any = None
    old: Any = None
    out: Any = None

    @property
    def unknown(self) -> bool:
        """Whether the outcome is unknown: it took effect at some time after its call, or never."""
        return self.returned is None


_FIELDS = ("client", "op", "key", "value", "old", "out", "call", "return")
_encode = msgspec.json.Encoder().encode

# The fields that an operation of the key-value store needs; with an unknown outcome there is no
# `out`.
_REQUIRED_FIELDS = {
    "put": ("value",),
    "append": ("value",),
    "cas": ("value", "old"),
    "get": (),
    "delete": (),
}
_ANSWERS = {"get": ("out",), "cas": ("out",)}
KEY_VALUE_OPERATIONS = frozenset(_REQUIRED_FIELDS)


def encoded(operation: Operation) -> bytes:
    """Encode the operation as a line, including the newline."""
    line = {
        "client": operation.client,
        "op": operation.op,
        "key": operation.key,
        "value": operation.value,
        "old": operation.old,
        "out": operation.out,
        "call": operation.call,
        "return": operation.returned,
    }
    return _encode(line) + b"\n"


def read_history(
    path: str | os.PathLike[str],
    operations: Collection[str] = KEY_VALUE_OPERATIONS,
    objection: Callable[[Operation], str] = lambda operation: "",
) -> list[Operation]:
    """Read the operations from a file, in file order.

    Args:
        path: a JSON Lines file, or a variant produced by other tools (`raycons.verify.json_input`).
        operations: the allowed values of `op`, as defined by the model.
        objection: returns why an operation is invalid for the model (`Model.objection`).

    Raises:
        BadHistory: the file is unreadable, a line is not an operation, or one client's operations
            overlap.
    """
    try:
        data = Path(path).read_bytes()
    except OSError as error:
        raise BadHistory(f"the file cannot be read: {error.strerror}") from error
    lines = list(read_objects(data))
    try:
        history = [_parse_operation(number, line, operations) for number, line in lines]
    except BadHistory as error:
        if is_from_jepsen(data):
            raise BadHistory(FROM_JEPSEN) from error
        raise
    for (number, _), operation in zip(lines, history, strict=True):
        if text := objection(operation):
            raise BadHistory(f"line {number}: {text}")
    _check_clients(history, [number for number, _ in lines])
    return history


def _parse_operation(number: int, line: bytes, operations: Collection[str]) -> Operation:
    try:
        fields = decode_json(decode_fields, line, MAX_DEPTH)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        shown = line[:SHOWN_BYTES].decode(errors="backslashreplace")
        raise BadHistory(f"line {number}: not a JSON object ({error}): {shown!r}") from error
    except RecursionError as error:
        raise BadHistory(f"line {number}: {error}") from error
    try:
        _check_fields(fields, operations)
        normalize(fields)
        operation = msgspec.convert(fields, Operation)
        _check_times(operation)
        if operations == KEY_VALUE_OPERATIONS:
            _check_key_value(operation, fields)
    except (ValueError, msgspec.ValidationError) as error:
        raise BadHistory(f"line {number}: {error}") from error
    return operation


def _check_fields(fields: dict[str, Any], operations: Collection[str]) -> None:
    missing = [name for name in ("client", "op", "key", "call", "return") if name not in fields]
    if missing:
        raise ValueError(f"no {missing[0]!r}")
    if not isinstance(fields["op"], str) or fields["op"] not in operations:
        raise ValueError(f"op {fields['op']!r} is not one of {', '.join(sorted(operations))}")
    # Other tools add columns, which do no harm. But many models take a missing answer for success.
    strange = [name for name in fields if name not in _FIELDS]
    answered = fields["return"] is not None and fields["op"] not in ("put", "append")
    if strange and answered and "out" not in fields:
        raise ValueError(
            f"no 'out', but an unknown field {strange[0]!r}: the answer must be called 'out' (null:"
            " there is none)"
        )


def _check_times(operation: Operation) -> None:
    if operation.client < 0:
        raise ValueError(f"client {operation.client}: expected at least 0")
    if operation.returned is None:
        if operation.out is not None:
            raise ValueError("an answer ('out') without a 'return'")
    elif operation.returned < operation.call:
        raise ValueError(f"it returns at {operation.returned}, before its call at {operation.call}")


def _check_key_value(operation: Operation, fields: dict[str, Any]) -> None:
    name, out = operation.op, operation.out
    answers = () if operation.unknown else _ANSWERS.get(name, ())
    for field in (*_REQUIRED_FIELDS[name], *answers):
        if field not in fields:
            raise ValueError(f"a {name} without {field!r}")
    if name == "cas" and not operation.unknown and not isinstance(out, bool):
        raise ValueError(f"a cas returned {out!r}: expected true or false")
    if name == "delete" and out is not None and not isinstance(out, bool):
        raise ValueError(f"a delete returned {out!r}: expected true, false or null")
    if name in ("put", "append") and out is not None:
        raise ValueError(f"a {name} returned {out!r}: expected null")


def _check_clients(history: Sequence[Operation], lines: Sequence[int]) -> None:
    by_client = sorted(range(len(history)), key=lambda i: (history[i].client, history[i].call))
    for earlier, later in pairwise(by_client):
        first, second = history[earlier], history[later]
        if first.client != second.client:
            continue
        # An operation of unknown outcome has ended for its client, which gave up waiting at an
        # unknown time.
        end = first.call + 1 if first.returned is None else first.returned
        if second.call < end or second.call == first.call:
            raise BadHistory(
                f"line {lines[later]}: client {second.client} calls at {second.call}, while its"
                f" operation of line {lines[earlier]}, called at {first.call}, is still in"
                " progress; a client has one at a time"
            )
