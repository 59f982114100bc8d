"""Handles the requests of clients in a CASPaxos cluster.

Clients use the same protocol as for other groups. Each operation of a frame is carried out on the
register of its key, and the member answers when all of them are decided. A session is only a number
here, higher than all forgotten sessions that this member has seen (see `machines.register`). Every
register stores its recent answers under these numbers.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.consensus.paxos.caspaxos.transition import Decided, GaveUp
from raycons.consensus.quorum import ReplicaId
from raycons.machines.kv.commands import DOUBTFUL, FORGOTTEN, Failed, Operations, Queries, Range
from raycons.machines.kv.mvcc.ranges import results_that_fit
from raycons.machines.kv.settings import invalid_failure
from raycons.machines.register import RegisterMachine, Request
from raycons.machines.sessions import commands as sessions
from raycons.member.caspaxos.probes import Probes
from raycons.member.contract import Addresses
from raycons.member.ports import EnginePorts
from raycons.member.protocol import NO_LOG, Answer, LeaderHint, Read, RefusalCode, Refused, Submit
from raycons.member.serving.applier import MACHINE
from raycons.transport.contract import ClientId

MAX_WAITING = 100_000  # operations that wait at one member

_encode = msgspec.msgpack.Encoder().encode
_decode_command = msgspec.msgpack.Decoder(sessions.SessionCommand).decode
_decode_operations = msgspec.msgpack.Decoder(Operations).decode
_decode_queries = msgspec.msgpack.Decoder(Queries).decode
# msgspec raises these for invalid bytes; RecursionError is for deep nesting.
_MALFORMED = (msgspec.DecodeError, RecursionError)


class OperationBatch:
    """Operations that arrived together and are answered together."""

    __slots__ = ("client", "left", "lost", "reads", "request", "results", "touched")

    def __init__(self, client: ClientId, request: int, size: int, reads: bool) -> None:
        self.client = client
        self.request = request
        self.results: list[Any] = [None] * size
        self.left = size
        self.reads = reads
        self.lost = False  # whether some operation has no outcome
        self.touched = False  # whether some operation was or may have been carried out


class RegisterService:
    """Handles clients' messages at one member."""

    def __init__(
        self,
        id: ReplicaId,
        proposer: Proposer,
        registry: RegisterMachine,
        ports: EnginePorts,
        incarnation: int,
        max_queries_bytes: int,
        size_of: Callable[[bytes], int],
    ) -> None:
        """`incarnation` counts the openings of this member's store.

        `size_of` estimates the size of a register's value.
        """
        self._size_of = size_of
        self._max_queries_bytes = max_queries_bytes
        self._id = id
        self._proposer = proposer
        self._registry = registry
        self._ports = ports
        self._clients: dict[ClientId, dict[OperationBatch, list[tuple[bytes, Request]]]] = {}
        self._addresses: Addresses = ()
        # Makes session numbers unique: no other process has both the same id and incarnation.
        self._process = (id % 2**12) << 14 | incarnation % 2**14
        self._stamp = 0  # of the last session
        self._count = 0  # the number of sessions with this stamp
        self.probes = Probes()
        self.serves = False  # whether this member is part of the cluster

    @property
    def clients(self) -> int:
        """The number of connected clients."""
        return len(self._clients)

    # --- connections ------------------------------------------------------------------------------

    def connected(self, client: ClientId) -> None:
        """A client connected; tell it that there is no leader, so it can use this member."""
        self._clients.setdefault(client, {})
        self._ports.respond(client, self._announcement())

    def disconnected(self, client: ClientId) -> None:
        """A client's connection ended; cancel its operations that have not begun."""
        self.probes.disconnected(client)
        for requests in self._clients.pop(client, {}).values():
            self._proposer.withdraw(requests)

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

    # --- requests ---------------------------------------------------------------------------------

    def submit(self, client: ClientId, message: Submit, now: float) -> None:
        """Handle a command of a session."""
        if not self._admit(client, message):
            return
        try:
            command = _decode_command(message.payload)
        except _MALFORMED as error:
            text = f"these bytes are no session command: {error}"
            self._answer(client, message.request, sessions.InvalidCommand(text))
            return
        match command:
            case sessions.Execute(session=0):
                self._answer(client, message.request, sessions.UnknownSession(0))
            case sessions.Execute(session, number, acknowledged, body):
                operations = self._operations(bytes(body))
                identity = (session, number, acknowledged)
                self._begin(client, message.request, operations, identity, now)
            case sessions.OpenSession(_, ttl_s):
                self._answer(
                    client, message.request, sessions.SessionOpened(self._new_session(), ttl_s)
                )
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
            queries: Sequence[Range | Failed] = self._that_fit(_decode_queries(message.payload))
        except _MALFORMED as error:
            queries = (invalid_failure(f"these bytes are no ranges: {error}"),)
        self._begin(client, message.request, queries, None, now)

    def _that_fit(self, queries: Sequence[Range]) -> Sequence[Range]:
        """The first queries, whose results will fill an answer; the client repeats the others."""
        room_bytes = self._max_queries_bytes
        for count, query in enumerate(queries[:-1], 1):
            room_bytes -= self._size_of(query.key)
            if room_bytes < 0:
                return queries[:count]
        return queries

    def _operations(self, body: bytes) -> Sequence[Any]:
        try:
            return _decode_operations(body)
        except _MALFORMED:
            return (invalid_failure("these bytes are no operations"),)

    def _admit(self, client: ClientId, message: Submit | Read) -> bool:
        if message.machine != MACHINE:
            text = f"there is no state machine {message.machine} in this group, only {MACHINE}"
            self._refuse(client, message.request, RefusalCode.INVALID, text)
        elif not self.serves:
            text = "this member has left the cluster, or has not joined it yet"
            self._refuse(client, message.request, RefusalCode.NOT_LEADER, text)
        elif self._proposer.waiting >= MAX_WAITING:
            text = f"its limit is {MAX_WAITING} waiting operations"
            self._refuse(client, message.request, RefusalCode.OVERLOADED, text)
        else:
            return True
        return False

    def _begin(
        self,
        client: ClientId,
        request: int,
        operations: Sequence[Any],
        identity: tuple[int, int, int] | None,
        now: float,
    ) -> None:
        """Pass each operation to the register of its key; `identity` is None for reads.

        Accept all operations or none, because the client retries the whole frame. So a frame can
        exceed the limit for one key, if there was any room.
        """
        frame = OperationBatch(client, request, len(operations), identity is None)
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
        else:
            self._finish(frame)

    # --- outcomes ---------------------------------------------------------------------------------

    def decided(self, effect: Decided) -> None:
        """A register carried out an operation, or refused it."""
        frame, place = effect.request.token
        outcome = effect.outcome
        if outcome == FORGOTTEN and effect.repeated:
            outcome = DOUBTFUL  # an earlier attempt of this member may have been chosen
        frame.touched = frame.touched or outcome != FORGOTTEN
        frame.results[place] = outcome
        self._count_down(frame)

    def gave_up(self, effect: GaveUp) -> None:
        """No quorum accepted an operation in time."""
        frame, _ = effect.request.token
        frame.lost = True
        frame.touched = frame.touched or not effect.harmless
        self._count_down(frame)

    def _count_down(self, frame: OperationBatch) -> None:
        frame.left -= 1
        if not frame.left:
            frames = self._clients.get(frame.client)
            if frames is not None:
                frames.pop(frame, None)
            self._finish(frame)

    def _finish(self, frame: OperationBatch) -> None:
        client, request = frame.client, frame.request
        if frame.lost and frame.touched and not frame.reads:
            self._refuse(client, request, RefusalCode.LEADERSHIP_LOST, "no quorum answered in time")
        elif frame.lost:
            self._refuse(client, request, RefusalCode.UNAVAILABLE, "no quorum answered in time")
        elif frame.reads:
            results = results_that_fit(frame.results, self._max_queries_bytes)
            self._ports.respond(client, Answer(request, _encode(results)))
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
