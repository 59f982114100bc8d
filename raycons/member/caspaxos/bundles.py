"""Packs a turn's messages to one member into bundles."""

from __future__ import annotations

from raycons.consensus.paxos.caspaxos.messages import (
    Accept,
    Accepted,
    Bundle,
    CarryOn,
    Listed,
    Message,
    Outdated,
    Outgrow,
    Prepare,
    Promise,
    Query,
    Refusal,
    Told,
)

MAX_BUNDLE_BYTES = 2 * 1024 * 1024
MESSAGE_BYTES = 64  # the maximum size of a message without its keys and values


def pack_bundles(messages: list[Message]) -> list[Bundle]:
    """The messages in as few bundles as possible, each well below the transport's size limit."""
    if len(messages) == 1:
        return [Bundle(tuple(messages))]
    made: list[Bundle] = []
    begin, size = 0, 0
    for place, message in enumerate(messages):
        grows = _size_bytes(message)
        if size and size + grows > MAX_BUNDLE_BYTES:
            made.append(Bundle(tuple(messages[begin:place])))
            begin, size = place, 0
        size += grows
    made.append(Bundle(tuple(messages[begin:])))
    return made


def _size_bytes(message: Message) -> int:
    """The approximate size, which depends mostly on keys and values."""
    match message:
        case Accept() | Promise() | Told():
            return MESSAGE_BYTES + len(message.key) + len(message.value)
        case Prepare() | Accepted() | Refusal() | Outdated() | Query():
            return MESSAGE_BYTES + len(message.key)
        case Outgrow() | Listed():
            return MESSAGE_BYTES + sum(map(len, message.keys))
        case CarryOn():
            return MESSAGE_BYTES + sum(MESSAGE_BYTES + len(key) for key, _ in message.registers)
        case _:
            return MESSAGE_BYTES
