"""The stored form of queues and their items.

    CURRENT  08 length (2) name                the queue, with its numbers of items, and its pause
    CURRENT  08 length (2) name id (8)      an item without a priority, free or taken
    CURRENT  09 length (2) name id (8)      an item that was dead-lettered
    CURRENT  30 length (2) name id (8)      any other item: it has a priority, or is delayed
    CURRENT  33 length (2) name id (8)      the end of an item, for as long as it is kept

Records end after the fields of earlier formats if the later ones have their defaults, so commands
in these formats store the same bytes as the releases that wrote them.
"""

from collections.abc import Iterable

import msgspec
from msgspec.structs import astuple

from raycons.runtime.state_machines.kv.queues.attempts import is_suspect
from raycons.runtime.state_machines.kv.queues.messages import ItemState

PLAIN = b"\x08"
DEAD_LETTER = b"\x09"
SPECIAL = b"\x30"
ENDED = b"\x33"

ID_BYTES = 8
MAX_ID = 2**64 - 1  # no item has it

_encode = msgspec.msgpack.Encoder().encode


class StoredItem(msgspec.Struct, array_like=True, gc=False):
    """An item. Its times are replicated times."""

    deliveries: int  # how often it was taken and returned
    value: bytes
    key: bytes = b""
    priority: int = 0
    due_us: int = 0  # when it becomes free; 0: it is not delayed
    expires_us: int = 0  # by the `expiry_clock` instead; 0: never
    keep_us: int = 0  # for how long its end is kept
    error: str = ""  # of its last attempt
    tick_us: int = 0  # the tick of a schedule that has put it
    free_us: int = 0  # when it was put, became due or was retried; 0: before format 5
    excused: int = 0  # its returns that are not among the `deliveries`; see `TakeShared`

    @property
    def has_returned(self) -> bool:
        """Whether it was taken before; it is then taken without others."""
        return bool(self.deliveries or self.excused)

    @property
    def is_suspect(self) -> bool:
        """Whether no further return is excused."""
        return is_suspect(self.excused)

    def encode(self) -> bytes:
        if self.free_us or self.excused:
            return _encode(self)
        has_options = self.priority or self.due_us or self.expires_us or self.keep_us
        if has_options or self.error or self.tick_us:
            return _encode(astuple(self)[:-2])
        if self.key:
            return _encode((self.deliveries, self.value, self.key))
        return _encode((self.deliveries, self.value))


class QueueCounts(msgspec.Struct, array_like=True):
    """The numbers of a queue's items, and whether it is paused."""

    items: int = 0  # free and taken
    aside: int = 0
    delayed: int = 0
    paused: bool = False

    def encode(self) -> bytes:
        if self.paused:
            return _encode(self)
        return _encode(astuple(self)[: 3 if self.delayed else 2])


class ItemOutcome(msgspec.Struct, array_like=True, gc=False):
    """How an item has left its queue."""

    stage: ItemState
    result: bytes | None
    error: str

    def encode(self) -> bytes:
        return _encode(self)


read_item = msgspec.msgpack.Decoder(StoredItem).decode
read_counts = msgspec.msgpack.Decoder(QueueCounts).decode
read_outcome = msgspec.msgpack.Decoder(ItemOutcome).decode


def plain_records(values: Iterable[bytes], free_us: int) -> list[bytes]:
    """The records of new items that have nothing but their values and their time."""
    if free_us:
        return [_encode(StoredItem(0, value, free_us=free_us)) for value in values]
    return [_encode((0, value)) for value in values]


def stored_key(kind: bytes, name: bytes, item_id: int | None = None) -> bytes:
    """The stored key of a queue or an item; the queue itself sorts before its items."""
    key = kind + len(name).to_bytes(2) + name
    return key if item_id is None else key + item_id.to_bytes(ID_BYTES)
