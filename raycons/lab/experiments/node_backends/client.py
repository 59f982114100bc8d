"""The client of a user's protocol. It does no I/O.

A textbook protocol has no sessions, and would execute a repeated write twice. So the client only
tries a write again after a refusal. Otherwise its outcome is unknown once the connection ends,
another leader replaces the member, or the timeout passes.

A client without a location counts as next to the member that it asks. So a reply from another
member takes the delay between the two.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import count

from raycons.consensus.quorum import ReplicaId
from raycons.errors import OutcomeUnknown, Unavailable
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.explanations.recorder import RECEIVED, SENT, CauseLog
from raycons.lab.experiments.node_backends.messages import (
    ClientReply,
    ClientRequest,
    Elected,
    Hello,
)
from raycons.lab.experiments.workload import RETRY_PAUSE_S, Done, Scheduler, Workload
from raycons.lab.nodes.request import Request
from raycons.lab.variants.links import Link
from raycons.lab.variants.places import nearest_member


@dataclass
class _Operation:
    call: Call
    done: Done
    deadline: float
    member: ReplicaId = 0  # of the current attempt
    refusals: int = 0
    is_pinned: bool = False  # to its first member


class NodeClient:
    """Implements `workload.Connection` and the transport's `ClientHandler`."""

    send: Callable[[ReplicaId, object], None]  # set by the back end

    def __init__(
        self, number: int, workload: Workload, scheduler: Scheduler, log: CauseLog | None
    ) -> None:
        self.home = workload.locations[number]
        self.leader = self.home or 1
        self.delays_s: Mapping[Link, float] = {}  # between members; set by the back end
        self.has_delayed_replies = False  # from another member than the one that it asked
        self._number, self._scheduler = number, scheduler
        self._ids = count(number, len(workload.locations))
        self._connected: set[ReplicaId] = set()
        self._term, self._elected = 0, 0
        self._sent: dict[int, _Operation] = {}  # by the id of the request
        self._unsent: list[_Operation] = []
        self._is_ticking = False
        self._log = log
        if log is not None:
            log.watch_operations(self)

    def think_s(self) -> float:
        return 0.0

    def execute(self, call: Call, timeout_s: float, done: Done) -> None:
        self._attempt(_Operation(call, done, self._scheduler.now + timeout_s))
        self._start_ticking()

    def execute_at(self, member: ReplicaId, call: Call, timeout_s: float, done: Done) -> None:
        """The same at this member only, so a refusal ends the operation."""
        self._send(member, _Operation(call, done, self._scheduler.now + timeout_s, is_pinned=True))
        self._start_ticking()

    def prefer(self, member: ReplicaId) -> bool:
        """Turn to this member, unless a leader is known; returns whether it is connected."""
        if not self._elected:
            self.leader = member
        return member in self._connected

    def _start_ticking(self) -> None:
        if not self._is_ticking:
            self._is_ticking = True
            self._scheduler.after(RETRY_PAUSE_S, self._tick, None)

    def connected(self, member: ReplicaId) -> None:
        self._connected.add(member)
        self.send(member, Hello(self._number))
        if member == nearest_member(self.home, self.delays_s):
            self.prefer(member)

    def lost(self, member: ReplicaId) -> None:
        self._connected.discard(member)
        self._abandon(member)

    def received(self, member: ReplicaId, message: ClientReply | Elected) -> None:
        if isinstance(message, Elected):
            if message.term >= self._term:
                deposed = self._elected
                self._term, self._elected, self.leader = message.term, member, member
                if deposed != member:
                    self._abandon(deposed)
                self._retry()
        elif operation := self._sent.get(message.reply.request_id):
            if not self.home and (delay_s := self.delays_s.get((member, operation.member))):
                self.has_delayed_replies = True
                self._scheduler.after(delay_s, partial(self._answered, member), message)
            else:
                self._answered(member, message)

    def _answered(self, member: ReplicaId, message: ClientReply) -> None:
        if self._log is not None:
            self._log.message(RECEIVED, member, message)
        reply = message.reply
        operation = self._sent.pop(reply.request_id, None)
        if operation is None:
            return
        if not reply.refused:
            operation.done(reply.result)
        elif operation.is_pinned:
            operation.done(Unavailable("the member refused the request"))
        else:
            self._leave(operation.member)
            operation.refusals += 1
            if operation.refusals < len(self._connected):
                self._attempt(operation)
            else:
                self._unsent.append(operation)

    def _attempt(self, operation: _Operation) -> None:
        if not self._connected:
            self._unsent.append(operation)
            return
        if self.leader not in self._connected:
            self._leave(self.leader)
        self._send(self.leader, operation)

    def _send(self, member: ReplicaId, operation: _Operation) -> None:
        call, id = operation.call, next(self._ids)
        operation.member, self._sent[id] = member, operation
        message = ClientRequest(Request(id, call.op, call.key, call.value))
        if self._log is not None:
            self._log.message(SENT, member, message)
        self.send(member, message)

    def _leave(self, member: ReplicaId) -> None:
        """Turn to the next member by distance, and after the farthest to the nearest again."""

        def rank(id: ReplicaId) -> tuple[float, bool, ReplicaId]:
            return self.delays_s.get((self.home, id), 0.0), id < self.home, id

        if self.leader == member:
            left = rank(member)
            self.leader = min(
                self._connected, key=lambda id: (rank(id) <= left, rank(id)), default=member
            )

    def _abandon(self, member: ReplicaId) -> None:
        for id, operation in list(self._sent.items()):
            if operation.member == member:
                del self._sent[id]
                if operation.call.is_write:
                    operation.done(OutcomeUnknown("the member did not answer"))
                else:
                    self._attempt(operation)

    def _retry(self) -> None:
        unsent, self._unsent = self._unsent, []
        for operation in unsent:
            if operation.deadline <= self._scheduler.now:
                operation.done(Unavailable("no member accepted the request"))
            else:
                self._attempt(operation)

    def _tick(self, _: None) -> None:
        now = self._scheduler.now
        for id in [id for id, each in self._sent.items() if each.deadline <= now]:
            operation = self._sent.pop(id)
            self._leave(operation.member)
            operation.done(OutcomeUnknown("the request timed out"))
        self._retry()
        self._is_ticking = bool(self._sent or self._unsent)
        if self._is_ticking:
            self._scheduler.after(RETRY_PAUSE_S, self._tick, None)
