"""Encodes and decodes all messages that members and clients exchange.

Bodies are msgpack arrays, decoded directly into the message's type, which refuses invalid bodies.
Nothing from the network is ever unpickled.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

import msgspec

from raycons.consensus.paxos.caspaxos import messages as caspaxos
from raycons.consensus.paxos.multipaxos import messages as multipaxos
from raycons.consensus.raft import messages as raft
from raycons.runtime.member import protocol
from raycons.runtime.transport.contract import Malformed, UnknownKind


def _all_kinds() -> dict[type[msgspec.Struct], int]:
    kinds = {**raft.CODES, **multipaxos.CODES, **caspaxos.CODES, **protocol.CODES}
    if len(set(kinds.values())) != len(kinds) or not all(
        0 <= kind < 256 for kind in kinds.values()
    ):
        raise AssertionError("two messages share a code, or a code does not fit in a byte")
    return kinds


@cache  # a thousand clients with their own decoders would slow down garbage collection
def _decoder(type_: type[msgspec.Struct]) -> Callable[[memoryview | bytes], Any]:
    return msgspec.msgpack.Decoder(type_).decode


class MemberCodec:
    """Implements `transport.contract.Codec` for replicas' messages and the clients' protocol."""

    def __init__(self) -> None:
        self._kinds = _all_kinds()
        self._encode = msgspec.msgpack.Encoder().encode
        self._decoders = {kind: _decoder(type_) for type_, kind in self._kinds.items()}

    def encode(self, message: Any) -> tuple[int, bytes]:
        """The kind and the body; raises KeyError for a type that is not a message."""
        return self._kinds[type(message)], self._encode(message)

    def decode(self, kind: int, body: memoryview | bytes) -> Any:
        """The message; raises UnknownKind or Malformed."""
        decode = self._decoders.get(kind)
        if decode is None:
            raise UnknownKind(f"kind {kind} is unknown to this version")
        try:
            return decode(body)
        # msgspec raises ValueError for text that is not UTF-8.
        except (msgspec.MsgspecError, ValueError) as error:
            raise Malformed(f"a body of kind {kind}: {error}") from error
