"""Handles the requests of clients in a CASPaxos cluster.

Clients use the same protocol as for other groups. Each operation of a frame is carried out on the
register of its key, and the member answers when all of them are decided. A session is only a number
here, higher than all forgotten sessions that this member has seen (see `state_machines.register`).
Every register stores its recent answers under these numbers.

A large read begins only when there is room for its answer (see `read_pacing`). If its values
turn out much larger than estimated, the member discards them, and the read waits for more room.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from raycons.config import MIB
from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.caspaxos.messages import SMALL_BYTES
from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.consensus.paxos.caspaxos.transition import Decided, GaveUp
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.caspaxos.probes import Probes
from raycons.runtime.member.caspaxos.read_pacing import (
    SMALL_ANSWER_BYTES,
    PendingRead,
    ReadPacer,
    queries_that_fit,
)
from raycons.runtime.member.contract import Addresses
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import (
    NO_LOG,
    Answer,
    LeaderHint,
    Read,
    RefusalCode,
    Refused,
    Submit,
)
from raycons.runtime.member.serving.applier import MACHINE
from raycons.runtime.state_machines.kv.commands import (
    DOUBTFUL,
    FORGOTTEN,
    Failed,
    Operations,
    Queries,
    Range,
    RangeDone,
)
from raycons.runtime.state_machines.kv.mvcc.ranges import results_that_fit
from raycons.runtime.state_machines.kv.settings import invalid_failure
from raycons.runtime.state_machines.register import RegisterMachine, Request
from raycons.runtime.state_machines.sessions import commands as sessions
from raycons.runtime.transport.contract import ClientId
from raycons.util.nesting import bounded_decoder

MAX_WAITING = 100_000  # operations that wait at one member
MAX_WAITING_BYTES = 32 * MIB  # of large commands; above this, only small ones are accepted
STALLED_S = 1.0  # without any decision, after which clients should try another member

_encode = msgspec.msgpack.Encoder().encode
_decode_command = bounded_decoder(msgspec.msgpack.Decoder(sessions.SessionCommand))
_decode_operations = bounded_decoder(msgspec.msgpack.Decoder(Operations))
_decode_queries = bounded_decoder(msgspec.msgpack.Decoder(Queries))


class OperationBatch(msgspec.Struct, eq=False):
    """Operations that arrived together and are answered together."""

    client: ClientId
    request: int
    since: float
    read: PendingRead | None = None  # None: a command
    reserved_bytes: int = 0  # for a large command, or for the answer to a large read
    found_bytes: int = 0  # of the large values among the results
    results: list[Any] = []
    left: int = 0  # operations without a result; 0: the frame has ended
    lost: bool = False  # whether some operation has no outcome
    touched: bool = False  # whether some operation was or may have been carried out


@dataclass(eq=False, repr=False)
class RegisterService:
    """Handles clients' messages at one member."""

    _id: ReplicaId
    _proposer: Proposer
    _registry: RegisterMachine
    _ports: EnginePorts
    _incarnation: int  # counts the openings of this member's store
    _max_queries_bytes: int
    _size_of: Callable[[bytes], int]  # estimates the size of a register's value

    def __post_init__(self) -> None:
        self._clients: dict[ClientId, dict[OperationBatch, list[tuple[bytes, Request]]]] = {}
        self._addresses: Addresses = ()
        # Makes session numbers unique: no other process has both the same id and incarnation.
        self._process = (self._id % 2**12) << 14 | self._incarnation % 2**14
        self._stamp = 0  # of the last session
        self._count = 0  # the number of sessions with this stamp
        self._command_bytes = 0  # of the large commands that wait
        self._decided_at = -NEVER
        self.read_pacer = ReadPacer(self._ports, self._begin_large_read)
        self.probes = Probes(self._queued_s, self._incarnation)
        self.serves = False  # whether this member is part of the cluster

    @property
    def clients(self) -> int:
        return len(self._clients)

    # --- connections ------------------------------------------------------------------------------

    def connected(self, client: ClientId) -> None:
        """A client connected; tell it that there is no leader, so it can use this member."""
        self._clients.setdefault(client, {})
        self._ports.respond(client, self._announcement())

    def disconnected(self, client: ClientId) -> None:
        """A client's connection ended; cancel its operations that have not begun."""
        self.probes.disconnected(client)
        self.read_pacer.forget(client)
        for frame in [*self._clients.get(client, ())]:
            self._proposer.withdraw(self._remove(frame))
        self._clients.pop(client, None)

    def update_addresses(self, addresses: Addresses) -> None:
        """Send the members' current addresses to all clients."""
        self._addresses = addresses
        self.announce()

    def announce(self) -> None:
        """Tell all clients that they can use this member."""
        for client in self._clients:
            self._ports.respond(client, self._announcement())

    def peer_lost(self, peer: ReplicaId) -> None:
        """Offer to take over the clients of `peer`.

        On one host, members notice a death several times sooner than clients do.
        """
        if self.serves:
            offer = msgspec.structs.replace(self._announcement(), lost=peer)
            for client in self._clients:
                self._ports.respond(client, offer)

    def _announcement(self) -> LeaderHint:
        return LeaderHint(0, self._id if self.serves else 0, self._addresses, NO_LOG)

    def _queued_s(self, client: ClientId, now: float) -> float:
        """How long `client` has been waiting behind large values; 0 if nothing makes progress."""
        is_busy = self._proposer.has_large_values or self.read_pacer.waiting
        if not is_busy or now > self._decided_at + STALLED_S:
            return 0.0
        begun = [frame.since for frame in self._clients.get(client, ())]
        return now - min([now, *begun, self.read_pacer.waiting_since(client)])

    # --- requests ---------------------------------------------------------------------------------

    def submit(self, client: ClientId, message: Submit, now: float) -> None:
        """Handle a command of a session."""
        if not self._admit(client, message):
            return
        try:
            command = _decode_command(message.payload)
        except msgspec.DecodeError as error:
            text = f"these bytes are no session command: {error}"
            self._answer(client, message.request, sessions.InvalidCommand(text))
            return
        match command:
            case sessions.Execute(session=0):
                self._answer(client, message.request, sessions.UnknownSession(0))
            case sessions.Execute(session, number, acknowledged, body):
                operations = self._operations(bytes(body))
                identity = (session, number, acknowledged)
                frame = OperationBatch(client, message.request, now)
                if len(message.payload) > SMALL_BYTES:
                    frame.reserved_bytes = len(message.payload)
                self._begin(frame, operations, identity, now)
            case sessions.OpenSession(_, ttl_s):
                opened = sessions.SessionOpened(self._new_session(), ttl_s)
                self._answer(client, message.request, opened)
            case sessions.KeepAlive() | sessions.CloseSession():
                self._answer(client, message.request, sessions.SessionOk())
            case _:
                text = "only a group with a log has commands of its own"
                self._answer(client, message.request, sessions.InvalidCommand(text))

    def read(self, client: ClientId, message: Read, now: float) -> None:
        """Handle reads. Stale reads are no different, because a member has no cheaper copy."""
        if not self._admit(client, message):
            return
        try:
            queries = _decode_queries(message.payload)
        except msgspec.DecodeError as error:
            failure = invalid_failure(f"these bytes are no ranges: {error}")
            self._ports.respond(client, Answer(message.request, _encode([failure])))
            return
        read = PendingRead(message, *queries_that_fit(queries, self._size_of), now)
        if read.size_bytes > SMALL_ANSWER_BYTES:
            self.read_pacer.submit(client, read, now)
        else:
            self._begin(OperationBatch(client, message.request, now, read), read.queries, None, now)

    def _begin_large_read(self, client: ClientId, read: PendingRead, now: float) -> None:
        message = read.message
        if self.read_pacer.sheds(client, message, now - read.since):
            return
        if self._admit(client, message):  # this member may have been removed meanwhile
            frame = OperationBatch(client, message.request, read.since, read, read.size_bytes)
            self._begin(frame, read.queries, None, now)

    def _operations(self, body: bytes) -> Sequence[Any]:
        try:
            return _decode_operations(body)
        except msgspec.DecodeError:
            return (invalid_failure("these bytes are no operations"),)

    def _admit(self, client: ClientId, message: Submit | Read) -> bool:
        if message.machine != MACHINE:
            text = f"there is no state machine {message.machine} in this group, only {MACHINE}"
            self._refuse(client, message.request, RefusalCode.INVALID, text)
        elif not self.serves:
            text = "this member has left the cluster, or has not joined it yet"
            self._refuse(client, message.request, RefusalCode.NOT_LEADER, text)
        elif self._proposer.waiting + self.read_pacer.waiting >= MAX_WAITING:
            text = f"its limit is {MAX_WAITING} waiting operations"
            self._refuse(client, message.request, RefusalCode.OVERLOADED, text)
        elif self._command_bytes >= MAX_WAITING_BYTES and len(message.payload) > SMALL_BYTES:
            text = f"its limit is {MAX_WAITING_BYTES} bytes of waiting commands"
            self._refuse(client, message.request, RefusalCode.OVERLOADED, text)
        else:
            return True
        return False

    def _begin(
        self,
        frame: OperationBatch,
        operations: Sequence[Any],
        identity: tuple[int, int, int] | None,
        now: float,
    ) -> None:
        """Pass each operation to the register of its key; `identity` is None for reads.

        Accept all operations or none, because the client retries the whole frame. So a frame can
        exceed the limit for one key, if there was any room.
        """
        client, request = frame.client, frame.request
        frame.left = len(operations)
        frame.results = [None] * frame.left
        session, number, acknowledged = identity or (0, 0, 0)
        begun: list[tuple[bytes, Request]] = []
        for place, operation in enumerate(operations):
            refusal = operation if type(operation) is Failed else self._registry.validate(operation)
            if refusal is not None:
                frame.results[place] = refusal
                frame.left -= 1
                continue
            own = 0 if type(operation) is Range else session
            asked = Request(operation, own, number, place, acknowledged, (frame, place))
            if self._proposer.crowded(operation.key, reads=not own):
                limit = self._proposer.settings.max_waiting
                text = f"its limit is {limit} waiting operations for one key"
                self._refuse(client, request, RefusalCode.OVERLOADED, text)
                return
            begun.append((operation.key, asked))
        for key, asked in begun:
            take = self._proposer.submit if asked.session else self._proposer.read
            take(key, asked, now)
        if frame.left:
            if session:  # one key of each frame is sample enough
                self.probes.note_write(client, begun[number % len(begun)][0], now)
            self._clients.setdefault(client, {})[frame] = begun
            if frame.reserved_bytes:
                self._reserve(frame, begun)
        else:
            self._finish(frame, now)

    def _reserve(self, frame: OperationBatch, begun: list[tuple[bytes, Request]]) -> None:
        if frame.read is not None:
            self.read_pacer.reserve(frame.reserved_bytes)
            return
        self._command_bytes += frame.reserved_bytes
        for key, asked in begun:
            size_bytes = len(getattr(asked.operation, "value", b""))
            if size_bytes > SMALL_BYTES:
                self._proposer.expect(key, max(size_bytes, self._size_of(key)))

    def _remove(self, frame: OperationBatch) -> list[tuple[bytes, Request]]:
        """End a frame, so that further outcomes are ignored; returns its requests."""
        frame.left = 0
        if frame.read is None:
            self._command_bytes -= frame.reserved_bytes
        elif frame.reserved_bytes:
            self.read_pacer.release(frame.reserved_bytes)
        return self._clients[frame.client].pop(frame)

    # --- outcomes ---------------------------------------------------------------------------------

    def decided(self, effect: Decided, now: float) -> None:
        """A register carried out an operation, or refused it."""
        frame, place = effect.request.token
        outcome, self._decided_at = effect.outcome, now
        if type(outcome) is RangeDone and outcome.pairs and frame.left:
            size_bytes = len(outcome.pairs[0].value or b"")
            if size_bytes > SMALL_BYTES and self._restarts(frame, size_bytes, now):
                return
        if outcome == FORGOTTEN and effect.repeated and effect.request.is_applied:
            outcome = DOUBTFUL  # an earlier attempt of this member may have been chosen
        if not frame.touched:
            frame.touched = outcome != FORGOTTEN
        frame.results[place] = outcome
        self._count_down(frame, now)

    def _restarts(self, frame: OperationBatch, size_bytes: int, now: float) -> bool:
        """Count a large result, and restart its read if there is no room; returns whether so."""
        read = frame.read
        frame.found_bytes += size_bytes
        if read is None or frame.found_bytes <= 2 * frame.reserved_bytes + SMALL_ANSWER_BYTES:
            return False
        if frame.left == 1 and self.read_pacer.has_room(frame.client):
            return False
        self._proposer.withdraw(self._remove(frame))
        # The estimate at least doubles, so a read restarts only a few times.
        queries, fit_bytes = queries_that_fit(read.queries, lambda key: size_bytes)
        read = PendingRead(read.message, queries, max(fit_bytes, frame.found_bytes), read.since)
        self.read_pacer.submit(frame.client, read, now)
        return True

    def gave_up(self, effect: GaveUp, now: float) -> None:
        """No quorum accepted an operation in time."""
        frame, _ = effect.request.token
        frame.lost = True
        frame.touched = frame.touched or (not effect.harmless and effect.request.is_applied)
        self._count_down(frame, now)

    def _count_down(self, frame: OperationBatch, now: float) -> None:
        if frame.left > 1:
            frame.left -= 1
        elif frame.left:
            self._remove(frame)
            self._finish(frame, now)

    def _finish(self, frame: OperationBatch, now: float) -> None:
        client, request = frame.client, frame.request
        if frame.lost and frame.touched and frame.read is None:
            self._refuse(client, request, RefusalCode.LEADERSHIP_LOST, "no quorum answered in time")
        elif frame.lost:
            self._refuse(client, request, RefusalCode.UNAVAILABLE, "no quorum answered in time")
        elif frame.read is not None:
            results = results_that_fit(frame.results, self._max_queries_bytes)
            self.read_pacer.send(client, Answer(request, _encode(results)), now)
        else:
            self._answer(client, request, sessions.Executed(msgspec.Raw(_encode(frame.results))))

    # --- helpers ----------------------------------------------------------------------------------

    def _new_session(self) -> int:
        """A new session number, higher than all forgotten sessions that this member has seen.

        It has 26 bits that increase, 26 bits for the process, and a counter of 12 bits.
        """
        self._count += 1
        full = bool(self._count >> 12)
        stamp = max((self._registry.highest >> 38) + 1, self._stamp + full)
        if stamp > self._stamp:
            self._stamp, self._count = stamp, 0
        return self._stamp << 38 | self._process << 12 | self._count

    def _answer(self, client: ClientId, request: int, answer: sessions.SessionAnswer) -> None:
        self._ports.respond(client, Answer(request, _encode(answer)))

    def _refuse(self, client: ClientId, request: int, code: RefusalCode, text: str) -> None:
        self._ports.respond(client, Refused(request, code, 0, text))
