"""Records the inputs and outputs of a member or of a client's connection, in their order.

Recording must be cheap, so a record is four items of one flat list: an action, its time, a peer and
a subject. Members have positive ids. A client has a negative one, which on Ray differs from
member to member.
"""

from collections.abc import Callable
from typing import Any, NamedTuple
from zlib import crc32

import msgspec

from raycons.charts.events import Kind
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.monitoring.message_text import describe_message
from raycons.runtime.member.monitoring.trace_recorder import TraceRecorder, request_id

# The actions. Saved experiments contain these numbers.
RECEIVED, SYNCED, TIMER, LOST = 0, 1, 2, 3  # inputs
SENT, SYNC = 4, 5  # outputs
IGNORED = 6  # the last input has left no work for the end of the turn
TURN = 7  # the next outputs may follow from any input since the last turn
HELD, RELEASED = 8, 9  # the outputs of a step wait for the disk, and leave
BEGAN, ENDED = 10, 11  # an operation; the peer is its client, and the subject its start
STARTED = 12  # a new process

FIELDS = 4
CHUNK_ITEMS = 256 * FIELDS

Identity = tuple[int, str, int | None]  # the same at both ends: a key, the text, and the request
Identify = Callable[[Any], Identity]

_encode = msgspec.msgpack.Encoder().encode


class Chunk(NamedTuple):
    """Everything that a process recorded in a period of its own clock."""

    start_s: float
    end_s: float
    records: bytes


class Recording(msgspec.Struct):
    """The records of an experiment. Saved experiments contain this."""

    chunks: dict[int, list[bytes]] = {}  # by member, or by the address of a connection
    offsets_s: dict[int, float] = {}  # what to add to the times of a member on another host
    gaps: list[tuple[float, float]] = []  # periods from which some records were dropped


def identify(message: Any) -> Identity:
    """The identity of a message of raycons' own protocols."""
    return crc32(_encode(message)), describe_message(message), request_id(message)


class CauseLog:
    """The records of one process.

    Args:
        is_lazy: keep the messages, and identify them only if the records are needed. That is
            cheaper, but would stall a real process for as long as it takes.
    """

    def __init__(
        self, clock: Callable[[], float], identify: Identify = identify, *, is_lazy: bool = False
    ) -> None:
        self._clock, self._identify, self._is_lazy = clock, identify, is_lazy
        self._items: list[Any] = []
        self._chunks: list[Chunk] = []
        self._cut_s = clock()
        self.add(STARTED)

    def add(self, action: int, peer: int = 0, subject: object = None) -> None:
        """Record anything but a message."""
        self._items += action, self._clock(), peer, subject

    def message(self, action: int, peer: int, message: Any) -> None:
        """Record that a message was SENT or RECEIVED."""
        if self._is_lazy:
            self._items += action, self._clock(), peer, message
            return
        self._items += action, self._clock(), peer, self._identify(message)
        if len(self._items) >= CHUNK_ITEMS:
            self._cut()

    def take(self) -> list[Chunk]:
        """Remove and return the records."""
        if self._items:
            self._cut()
        chunks, self._chunks = self._chunks, []
        return chunks

    def _cut(self) -> None:
        items, self._items = self._items, []
        if self._is_lazy:
            for place in range(0, len(items), FIELDS):
                if items[place] in (SENT, RECEIVED):
                    items[place + 3] = self._identify(items[place + 3])
        start_s, self._cut_s = self._cut_s, self._clock()
        self._chunks.append(Chunk(start_s, self._cut_s, _encode(items)))

    def watch_engine(self, engine: Any) -> None:
        """Record the timers and turns of an engine, and the inputs that enable nothing."""
        add, tick, end_of_turn = self.add, engine.tick, engine.end_of_turn
        receive, handle_client, durable = engine.receive, engine.handle_client, engine.durable

        def on_tick(now: float) -> None:
            add(TIMER)
            tick(now)

        def on_end_of_turn(now: float) -> None:
            add(TURN)
            end_of_turn(now)

        def ignored() -> bool:
            add(IGNORED)
            return False

        engine.tick, engine.end_of_turn = on_tick, on_end_of_turn
        engine.receive = lambda peer, it, now: receive(peer, it, now) or ignored()
        engine.handle_client = lambda peer, it, now: handle_client(peer, it, now) or ignored()
        engine.durable = lambda number, now: durable(number, now) or ignored()

    def watch_operations(self, connection: Any) -> None:
        """Record the start and the end of each operation of a `workload.Connection`."""
        add, execute = self.add, connection.execute

        def on_execute(call: Any, timeout_s: float, done: Callable[[Any], None]) -> None:
            def on_done(outcome: object) -> None:
                add(ENDED, call.client, call.start_s)
                done(outcome)

            add(BEGAN, call.client, call.start_s)
            execute(call, timeout_s, on_done)

        connection.execute = on_execute


class CauseRecorder(TraceRecorder):
    """Also writes everything to a log, whatever the limit on the messages of a trace."""

    def __init__(
        self,
        id: ReplicaId,
        clock: Callable[[], float],
        log: CauseLog,
        describe: Callable[[Any], str] = describe_message,
    ) -> None:
        super().__init__(id, clock, describe)
        self.log = log

    def sent(self, to: ReplicaId, message: Any) -> None:
        self.log.message(SENT, to, message)
        self._message(Kind.SENT, to, message)

    def received(self, sender: ReplicaId, message: Any) -> None:
        self.log.message(RECEIVED, sender, message)
        self._message(Kind.RECEIVED, sender, message)

    def requested(self, client: int, message: Any) -> None:
        self.log.message(RECEIVED, -abs(client), message)
        self._client_message(Kind.REQUEST, client, message)

    def replied(self, client: int, message: Any) -> None:
        self.log.message(SENT, -abs(client), message)
        self._client_message(Kind.REPLY, client, message)

    def sync_requested(self, number: int) -> None:
        self.log.add(SYNC, 0, number)
        super().sync_requested(number)

    def synced(self, number: int) -> None:
        self.log.add(SYNCED, 0, number)
        super().synced(number)

    def lost(self, peer: ReplicaId) -> None:
        self.log.add(LOST, peer)
        super().lost(peer)

    def restarted(self) -> None:
        self.log.add(STARTED)
        super().restarted()
