"""Packs a turn's messages to one member into bundles."""

from typing import Any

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
    TooLarge,
)

MAX_BUNDLE_BYTES = 2 * 1024 * 1024
MESSAGE_BYTES = 64  # the maximum size of a message without its keys and values

_WITH_VALUE = frozenset({Accept, Promise, Told})
_WITH_KEY = frozenset({Prepare, Accepted, Refusal, Outdated, Query, TooLarge})


def pack_bundles(messages: list[Message]) -> list[Bundle]:
    """The messages in as few bundles as possible, each well below the transport's size limit."""
    if len(messages) == 1:
        return [Bundle(tuple(messages))]
    made: list[Bundle] = []
    begin, size = 0, 0
    for place, message in enumerate(messages):
        grows = message_bytes(message)
        if size and size + grows > MAX_BUNDLE_BYTES:
            made.append(Bundle(tuple(messages[begin:place])))
            begin, size = place, 0
        size += grows
    made.append(Bundle(tuple(messages[begin:])))
    return made


def message_bytes(message: Any) -> int:
    """The approximate size, which depends mostly on keys and values."""
    kind = type(message)
    if kind in _WITH_VALUE:
        return MESSAGE_BYTES + len(message.key) + len(message.value)
    if kind in _WITH_KEY:
        return MESSAGE_BYTES + len(message.key)
    if kind in (Outgrow, Listed):
        return MESSAGE_BYTES + sum(map(len, message.keys))
    if kind is CarryOn:
        return MESSAGE_BYTES + sum(MESSAGE_BYTES + len(key) for key, _ in message.registers)
    return MESSAGE_BYTES
