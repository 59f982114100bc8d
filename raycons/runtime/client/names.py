"""The names that programs give to keys, locks, queues, steps and durable actors, as bytes.

Text stands for its UTF-8 bytes. The name of a file may have other bytes. `os.fsdecode` returns them
as lone surrogates, which stand for the same bytes here.
"""

from typing import Any
from urllib.parse import quote, unquote

from raycons.errors import BadArgument
from raycons.runtime.state_machines.kv.coordination import (
    Claim,
    GetQueueLengths,
    ListClaims,
    ListDeadLetters,
    Push,
    RetryOrDiscardAll,
    Take,
)
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated
from raycons.runtime.state_machines.kv.formats import AnyOperation, Question
from raycons.runtime.state_machines.kv.objects import AwaitCondition
from raycons.runtime.state_machines.kv.queues.messages import (
    Enqueue,
    GetItemState,
    ListItems,
    RetryOrDiscard,
    SetPaused,
)
from raycons.util.formatting import brief

INTERNAL = b"raycons/"  # begins the keys of durable actors, steps and transactions


def text_bytes(what: str, text: str) -> bytes:
    r"""The bytes that a text stands for; raises BadArgument. `what` begins the message.

    >>> text_bytes("a key", "caf\udce9.csv")
    b'caf\xe9.csv'
    """
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError as error:
        raise BadArgument(f"{what} is not valid text: {error}") from None


def key_bytes(key: str | bytes) -> bytes:
    """The bytes of a key; raises BadArgument for text that has none."""
    return text_bytes("a key", key) if isinstance(key, str) else key


def name_bytes(kind: str, name: Any) -> bytes:
    """The bytes of the name of a lock, for example; raises BadArgument."""
    if not isinstance(name, str) or not name:
        raise BadArgument(f"the name of {kind} must be a string, not {brief(name)}")
    return text_bytes(f"the name of {kind}", name)


def decode_name(data: bytes) -> str:
    """The name with these bytes."""
    return data.decode("utf-8", "surrogateescape")


def quoted(name: str) -> str:
    """The name as a part of a key, without "/".

    >>> quoted("load/7"), unquoted("load%2F7")
    ('load%2F7', 'load/7')
    """
    return quote(name, safe="", errors="surrogateescape")


def unquoted(part: str) -> str:
    """The name that `quoted` turned into `part`."""
    return unquote(part, errors="surrogateescape")


def check_quoted(kind: str, name: Any, most_bytes: int) -> None:
    """Raise BadArgument for a name that is invalid, or has more than `most_bytes` when quoted."""
    size_bytes = len(name_bytes(kind, name))
    if size_bytes <= most_bytes:  # otherwise quoting may take seconds
        size_bytes = len(quoted(name))
    check_length(name, size_bytes, most_bytes)


def check_length(name: str, size_bytes: int, most_bytes: int) -> None:
    """Raise BadArgument for a name that is too long."""
    if size_bytes > most_bytes:
        raise BadArgument(
            f"the name {brief(name)} has {size_bytes} bytes; at most {most_bytes} are allowed;"
            " shorten or hash it"
        )


def check_names(asked: AnyOperation | Question | AwaitCondition, most_bytes: int) -> None:
    """Raise BadArgument if the name in an operation or question is too long for the members."""
    match asked:
        case (
            Claim(_, _, name)
            | Take(_, _, name)
            | Push(name)
            | PushDeduplicated(name)
            | Enqueue(name)
            | RetryOrDiscardAll(name)
            | RetryOrDiscard(name)
            | SetPaused(name)
            | GetItemState(name)
            | ListItems(name)
            | ListDeadLetters(name)
            | ListClaims(name)
            | GetQueueLengths(name)
        ):
            check_length(decode_name(name), len(name), most_bytes)
    match asked:
        case PushDeduplicated(_, _, key):
            check_length(decode_name(key), len(key), most_bytes)
        case Enqueue(_, _, keys) if keys:
            key = max(keys, key=len)
            check_length(decode_name(key), len(key), most_bytes)
