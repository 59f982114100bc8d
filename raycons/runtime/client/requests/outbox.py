"""Forms calls from the queued operations, and picks a member for each attempt of a call."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from raycons.runtime.client.requests import query_retries
from raycons.runtime.client.requests.attempts import InFlightAttempts
from raycons.runtime.client.requests.calls import (
    Call,
    CloseSessionCall,
    CommandBatch,
    LongPoll,
    OperationQueue,
    PendingOperation,
    ReadBatch,
)
from raycons.runtime.client.requests.follower_reads import (
    SESSION,
    ReadRouter,
    SessionReadBatch,
    StalenessBound,
)
from raycons.runtime.client.requests.pending import PendingOperations
from raycons.runtime.client.requests.routing import NO_MEMBER, Router
from raycons.runtime.client.requests.session_keeper import SessionKeeper
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import ReadLevel, spacing_s
from raycons.runtime.state_machines.kv.formats import ALL_OPERATIONS
from raycons.runtime.transport.contract import Address, PeerId

MAX_LATE_FRAMES = 16  # see `Outbox._may_write`


class Transmit(msgspec.Struct, frozen=True, gc=False):
    """Effect: send the message to the member."""

    member: PeerId
    message: msgspec.Struct


class KeepConnected(NamedTuple):
    """Effect: keep connections to these members."""

    addresses: Mapping[PeerId, Address]


class DiscoverMembers(NamedTuple):
    """Effect: find the members' addresses outside the group, for `ClientCore.update_addresses`."""


Output = Transmit | KeepConnected | DiscoverMembers


@dataclass(eq=False, repr=False)
class Outbox:
    """The calls that wait for an attempt, and the effects that have not been carried out."""

    _pending_ops: PendingOperations
    _attempts: InFlightAttempts
    _routing: Router
    _registration: SessionKeeper
    _read_router: ReadRouter
    _settings: ClientSettings

    def __post_init__(self) -> None:
        self._for_leader: dict[Call, None] = {}
        self._for_others: dict[Call, None] = {}  # for any member, or for a particular one
        self._outputs: list[Output] = []
        self.spacing = FrameSpacing()

    @property
    def is_empty(self) -> bool:
        """Whether no call waits for an attempt, and no effect for the end of the turn."""
        return not (self._for_leader or self._for_others or self._outputs)

    # --- queueing ---------------------------------------------------------------------------------

    def wait(self, call: Call) -> None:
        """Queue `call` for its first or next attempt."""
        (self._for_leader if call.member is None else self._for_others)[call] = None

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        """Keep connections to these members."""
        self._outputs.append(KeepConnected(addresses))

    def report(self, member: PeerId, message: msgspec.Struct) -> None:
        """Send a message that belongs to no call."""
        self._outputs.append(Transmit(member, message))

    def start_discovery(self) -> None:
        self._outputs.append(DiscoverMembers())

    # --- removing ---------------------------------------------------------------------------------

    def remove(self, call: Call) -> None:
        """End `call`: it is not sent again, and answers to it are ignored."""
        self._attempts.remove(call)
        if self._for_leader or self._for_others:
            self._for_leader.pop(call, None)
            self._for_others.pop(call, None)
        if type(call) is CommandBatch:
            call.session.finish(call)
            self.spacing.sent_at.pop(call, None)

    def waiting_frames(self) -> list[CommandBatch]:
        return [call for call in self._for_leader if isinstance(call, CommandBatch)]

    def take_all(self) -> list[PendingOperation]:
        """Remove all calls; returns their operations."""
        taken: list[PendingOperation] = []
        for call in [*self._for_leader, *self._for_others, *self._attempts.all()]:
            self._attempts.remove(call)
            taken += call.operations
        self._for_leader.clear()
        self._for_others.clear()
        self.spacing.sent_at.clear()
        return taken

    # --- sending ----------------------------------------------------------------------------------

    def send(self, now: float) -> None:
        """Send everything that may leave now."""
        pending_ops = self._pending_ops
        if self._for_others or pending_ops.stale.members or pending_ops.bounded:
            self._send_to_others(now)
        needs_version = pending_ops.coordination.members or pending_ops.questions.members
        if needs_version and self._routing.version is None:
            self._routing.note_waiting(now)  # the connected members have not said what they accept
        if now >= self._routing.held_until and self._has_work(now):
            if self.spacing.limit and now < self._spaced_until():
                return
            leader = self._routing.choose_leader(now)
            if leader != NO_MEMBER:
                self._send_to_leader(leader, now)
            else:
                self._probe_for_leader(now)

    def send_frame(self, queue: OperationQueue, now: float) -> None:
        """Send one frame of `queue`, unless its reads or writes have to wait."""
        pending_ops = self._pending_ops
        if queue is pending_ops.bounded.get(SESSION):
            self._send_to_others(now)
            return
        leader = self._routing.reachable_leader
        if leader == NO_MEMBER or now < self._routing.held_until:
            return
        if queue is pending_ops.linearizable:
            self._form_queries(ReadLevel.LINEARIZABLE, 1)
        elif queue is pending_ops.writes and self._registration.session is not None:
            self._form_frames(queue, 1)
        self._transmit_waiting(leader, now)

    def send_close_session(self, ending: CloseSessionCall, now: float) -> None:
        """Send the last call, if the leader is reachable; the client ignores the answer."""
        if self._routing.reachable_leader != NO_MEMBER:
            self._transmit(ending, self._routing.reachable_leader, now, ending.wait_s)
            self._attempts.remove(ending)

    def note_sent(self, call: Call, sent_at: float) -> None:
        """The fast path has sent the first attempt of `call`, and nothing has happened since."""
        if type(call) is CommandBatch:
            self.spacing.emptied_at = sent_at
        self.wait(call)
        self._transmit_waiting(self._routing.choose_leader(sent_at), sent_at)
        self._outputs.pop()

    def drain(self) -> list[Output]:
        """Remove and return the effects since the last call."""
        outputs, self._outputs = self._outputs, []
        return outputs

    def next_deadline(self, now: float) -> float:
        """When something can be sent next; infinity: never."""
        due = math.inf
        if self._has_work(now):
            # Calls that still wait after a turn wait for a back-off to end, or for a connection.
            due = max(self._routing.may_send_at(), self._spaced_until(), now)
        for call in self._for_others:
            if self._destination(call, now) != NO_MEMBER:
                due = min(due, call.not_before)
        return due

    def _spaced_until(self) -> float:
        """Until when new writes wait, and the reads that must not overtake them."""
        pending_ops = self._pending_ops
        if self._for_leader or not (pending_ops.writes.members or pending_ops.coordination.members):
            return -math.inf
        return self.spacing.next_frame_at(self._routing.latency.smoothed_s)

    def _may_write(self, now: float) -> bool:
        """Whether to form frames from the queued writes, of which there are some.

        While the leader is late, writes wait for a full frame. Otherwise a pause would leave
        hundreds of small frames, which the next leader has to apply one by one.
        """
        pending_ops = self._pending_ops
        if pending_ops.coordination.members or pending_ops.linearizable.members:
            return True  # they must not overtake the writes
        session = self._registration.session
        has_room = session is None or len(session.open) < MAX_LATE_FRAMES
        return has_room or not self._routing.is_leader_late(now)

    def _has_work(self, now: float) -> bool:
        """Whether there is anything to send to a leader."""
        pending_ops = self._pending_ops
        if self._for_leader or pending_ops.linearizable.members:
            return True
        if pending_ops.writes.members and self._may_write(now):
            return not self._registration.is_opening
        if pending_ops.coordination.members and not self._registration.is_opening:
            return self._routing.version is not None
        return bool(pending_ops.questions.members) and self._routing.version is not None

    def _send_to_leader(self, leader: PeerId, now: float) -> None:
        pending_ops = self._pending_ops
        if pending_ops.writes.members or pending_ops.coordination.members:
            self.spacing.emptied_at = now
        if pending_ops.writes.members and self._may_write(now):
            self._form_frames(pending_ops.writes)
        if pending_ops.coordination.members or pending_ops.questions.members:
            self._form_coordination()
        if pending_ops.linearizable.members:
            self._form_queries(ReadLevel.LINEARIZABLE)
        self._transmit_waiting(leader, now)

    def _transmit_waiting(self, leader: PeerId, now: float) -> None:
        calls, self._for_leader = self._for_leader, {}
        floor_s = self._routing.attempt_timeout_s
        for call in calls:
            self._transmit(call, leader, now, max(call.wait_s, floor_s))

    def _probe_for_leader(self, now: float) -> None:
        """Find the leader by sending one of the calls to some member; the others wait.

        A question comes last, and no call waits for its answer: a member that serves holds it
        without a word, while the client's leases would run out.
        """
        member = self._routing.next_to_probe(now)
        if member == NO_MEMBER:
            return
        if self._first_fast_call() is None and self._pending_ops.writes:
            self._form_frames(self._pending_ops.writes, 1)
        if self._first_fast_call() is None:
            self._form_coordination()
        # Add reads to calls that only a leader accepts, because a follower may be able to answer
        # reads.
        self._form_queries(ReadLevel.LINEARIZABLE)
        if not self._for_leader:
            return
        call = self._first_fast_call() or next(iter(self._for_leader))
        del self._for_leader[call]
        # A live member that is not the leader refuses at once, so the timeout need not grow.
        self._transmit(call, member, now, self._routing.attempt_timeout_s)
        if not call.expects_fast_reply():
            self._routing.may_probe(member)
        self._routing.back_off(now)

    def _first_fast_call(self) -> Call | None:
        """The first waiting call that a working leader answers at once."""
        return next((call for call in self._for_leader if call.expects_fast_reply()), None)

    def _send_to_others(self, now: float) -> None:
        self._form_queries(ReadLevel.STALE)
        for bound in [*self._pending_ops.bounded]:
            self._form_session_reads(bound)
        for call in [*self._for_others]:
            member = self._destination(call, now)
            if member != NO_MEMBER and now >= call.not_before:
                del self._for_others[call]
                self._transmit(call, member, now, call.wait_s)
                if isinstance(call, ReadBatch):
                    self._read_router.asked(call, member, now)

    def _destination(self, call: Call, now: float) -> PeerId:
        """The member for a call that is not for the leader; NO_MEMBER: none is connected."""
        if type(call) is SessionReadBatch:
            return self._read_router.destination(call, now)
        if type(call) is ReadBatch:
            return self._read_router.any_member(call.attempts, now)
        member = call.member or self._routing.any_connected(call.attempts)
        return member if member in self._routing.connected else NO_MEMBER

    def _form_coordination(self) -> None:
        """Form calls from leases, claims and questions, or refuse them, once the version is known.

        They have their own frames, so that a member that refuses them does not refuse plain writes.
        """
        pending_ops = self._pending_ops
        version = self._routing.version
        if version is None:
            return
        if version < ALL_OPERATIONS:
            pending_ops.reject_newer_formats(version)
        if pending_ops.coordination.members:
            self._form_frames(pending_ops.coordination)
        for pending in pending_ops.questions.take():
            self.wait(LongPoll(pending, self._settings))

    def _form_frames(self, queue: OperationQueue, at_most: int | None = None) -> None:
        """Form frames of the session from the queue, or register a session first."""
        session = self._registration.session
        if session is not None:
            for operations in self._pending_ops.batches(queue, at_most):
                self._for_leader[CommandBatch(operations, session, self._settings)] = None
            return
        opening = self._registration.begin()
        if opening is not None:
            self.wait(opening)

    def _form_queries(self, level: ReadLevel, at_most: int | None = None) -> None:
        queue = self._pending_ops.queries[level]
        for operations in self._pending_ops.batches(queue, at_most):
            queries = ReadBatch(operations, level, self._settings)
            queries.doubts = self._read_router.seen.doubts
            self.wait(queries)

    def _form_session_reads(self, bound: StalenessBound) -> None:
        """Form calls from session reads, or linearizable reads where any member may not do."""
        pending_ops = self._pending_ops
        queue, seen = pending_ops.bounded[bound], self._read_router.seen
        if not queue.members:
            if bound != SESSION:
                del pending_ops.bounded[bound]  # a program may compute each limit anew
            return
        certain = not seen.needs_linearizable and self._routing.has_log
        for operations in pending_ops.batches(queue):
            # A member that is behind would refuse a revision that only others have.
            queries = (query for each in operations if (query := each.query) is not None)
            if certain and all(query.revision <= seen.revision for query in queries):
                self.wait(SessionReadBatch(operations, bound, seen.revision, self._settings))
            else:
                pending_ops.make_linearizable(operations)

    def _transmit(self, call: Call, member: PeerId, now: float, wait_s: float) -> None:
        if call.unresolved and not self._may_repeat(call, member, now):
            return
        if self.spacing.limit and type(call) is CommandBatch:
            self.spacing.sent_at.setdefault(call, now)
        if call.member is None and call.expects_fast_reply():
            self._routing.sent(member, now)
        self._outputs.append(Transmit(member, self._attempts.begin(call, member, now, wait_s)))

    def _may_repeat(self, call: Call, member: PeerId, now: float) -> bool:
        """Whether to send a call again that may have begun; if not, it waits or ends."""
        if query_retries.awaits_condition(call):
            self.remove(call)
            self._pending_ops.finish_all(call.operations, [query_retries.TRY_AGAIN])
            return False
        if not (isinstance(call, ReadBatch) and query_retries.runs_user_code(call)):
            return True
        if not query_retries.has_had_last_attempt(call):
            if query_retries.waits_at(call, member, self._attempts, now):
                return False
            query_retries.mark_retries(call)
            return True
        if (others := query_retries.split_off_others(call, self._settings)) is not None:
            others.doubts = call.doubts
            self.wait(others)
        if not call.requests:
            self.remove(call)
            errors = [*map(query_retries.unanswered_error, call.operations)]
            self._pending_ops.finish_all(call.operations, errors)
        return False


class FrameSpacing:
    """Spaces the frames if the group has too few slots for them (see `LeaderHint.max_frames`).

    Each frame takes a slot of MultiPaxos' window. Near `limit` frames in flight, the next one waits
    for a fraction of their latency, and takes all the writes that arrive in between. A full
    frame leaves at once. It does not restart the wait, or a stream of them would hold up lease
    renewals and reads.
    """

    def __init__(self) -> None:
        self.limit = 0  # 0: none
        self.sent_at: dict[CommandBatch, float] = {}  # of the unfinished frames, the oldest first
        self.emptied_at = -math.inf  # when the queues were last emptied into frames

    def next_frame_at(self, usual_latency_s: float) -> float:
        """The earliest time for a frame that is not full."""
        if not (self.limit and self.sent_at):
            return -math.inf
        latency_s = max(usual_latency_s, self.emptied_at - next(iter(self.sent_at.values())))
        return self.emptied_at + spacing_s(len(self.sent_at), self.limit, latency_s)
