"""The checks between a stream of bytes and the handler of its messages."""

import asyncio
import logging
from collections.abc import Callable
from random import Random
from typing import Any

from raycons.runtime.transport.contract import Codec, Greeting, PeerId, UnknownKind
from raycons.runtime.transport.counters import Counters
from raycons.runtime.transport.network_filter import NetworkFilter
from raycons.runtime.transport.settings import TransportSettings
from raycons.runtime.transport.turn import ClientTurnBatcher, TurnBatcher
from raycons.runtime.transport.wire import FrameParser

Deliver = Callable[[int, Any], None]  # group, message


class TransportContext:
    """What all connections of one transport share; create it on the loop that will run them."""

    def __init__(
        self,
        greeting: Greeting,
        codec: Codec,
        random: Random,
        gate: NetworkFilter | None,
        settings: TransportSettings | None,
        turn_over: Callable[[], None] | None = None,
    ) -> None:
        """`turn_over` is that of a member's handler; a client has none."""
        self.incarnation = greeting.incarnation  # frames to this side must name it; 0 for a client
        self.versions = greeting.versions
        self.codec = codec
        self.random = random  # for the jitter between attempts to connect
        self.gate = gate or NetworkFilter()
        self.settings = settings or TransportSettings()
        self.loop = loop = asyncio.get_running_loop()
        self.turn = TurnBatcher(loop, turn_over) if turn_over else ClientTurnBatcher(loop)
        # In a client, the errors of operations give the reason for a rejection.
        self.counters = Counters(logging.WARNING if turn_over else logging.INFO)


class FrameReceiver:
    """Receives the bytes of one authenticated sender, and delivers the messages for this side."""

    __slots__ = (
        "_arrived",
        "_counters",
        "_decode",
        "_deliver",
        "_gate",
        "_incarnation",
        "_parser",
        "_read_over",
        "_sender",
        "version",
    )

    def __init__(self, common: TransportContext) -> None:
        self._counters = common.counters
        self._decode = common.codec.decode
        self._arrived = common.turn.arrived
        self._read_over = common.turn.read_finished
        self._gate = common.gate
        self._incarnation = common.incarnation
        self._parser = FrameParser(self._frame, common.settings.max_frame_bytes)
        self._sender: PeerId = 0
        self._deliver: Deliver | None = None
        self.version = 0  # the agreed version, which the sender's frames must have

    def open(self, sender: PeerId, version: int, deliver: Deliver) -> None:
        """Start to pass the messages of `sender` to `deliver`.

        `sender` is 0 for a client. `version` is the agreed protocol version.
        """
        self._sender = sender
        self.version = version
        self._deliver = deliver

    def stop(self) -> None:
        """Deliver nothing more, not even from the bytes being read."""
        self._deliver = None

    def feed(self, data: bytes) -> None:
        """Deliver the messages that `data` completes; Malformed ends the connection."""
        self._counters["bytes_received"] += len(data)
        try:
            self._parser.feed(data)
        finally:  # the messages before a malformed frame were delivered nonetheless
            self._read_over()

    def _frame(
        self, version: int, kind: int, group: int, incarnation: int, body: bytes | memoryview
    ) -> None:
        deliver = self._deliver
        if deliver is None:
            return
        counters = self._counters
        counters["frames_received"] += 1
        if incarnation != self._incarnation:
            counters["dropped_incarnation"] += 1
            return
        if version != self.version:
            counters["dropped_version"] += 1
            return
        if self._gate.closed and self._gate.drops_from(self._sender):
            counters["dropped_gate"] += 1
            return
        try:
            message = self._decode(kind, body)
        except UnknownKind:
            # A newer peer may send kinds that this version does not know; that is no error.
            counters["dropped_unknown_kind"] += 1
            return
        self._arrived()
        deliver(group, message)
