"""Turns operations into messages: it queues them, forms calls, and picks a member for each call.

queues --form--> waiting calls --send--> attempts --answer--> done
  ^                   ^                     |
  |                   +---- try again ------+
  +------------- requeue (every attempt was refused)
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from raycons.client import outcome
from raycons.client.attempts import Attempts
from raycons.client.calls import Call, Done, Ending, Frame, Pending, Queries, Queue, Wait
from raycons.client.gathering import Gathering, Tell
from raycons.client.nearby import SESSION, Bound, BoundedQueries, Nearby
from raycons.client.registration import Registration
from raycons.client.routing import NOBODY, Routing
from raycons.client.settings import ClientSettings
from raycons.machines.contract import VERSION
from raycons.machines.kv.formats import first_format
from raycons.member.protocol import ReadLevel
from raycons.transport.contract import Address, PeerId

WORTH_HALVING = 64  # operations in flight; with fewer, a second message costs as much as it saves


class Transmit(NamedTuple):
    """Effect: send the message to the member."""

    member: PeerId
    message: msgspec.Struct


class KeepConnected(NamedTuple):
    """Effect: keep connections to these members."""

    addresses: Mapping[PeerId, Address]


class Search(NamedTuple):
    """Effect: find the members' addresses outside the group, for `ClientCore.update_addresses`."""


Output = Transmit | KeepConnected | Search


class QueueOfLevel(dict[ReadLevel | Bound, Queue]):
    """The queue of each level; that of a `Bound` is made at its first read."""

    def __init__(self, room: int) -> None:
        super().__init__()
        self._room = room
        self.bounded: dict[Bound, Queue] = {}

    def __missing__(self, bound: ReadLevel | Bound) -> Queue:
        assert isinstance(bound, Bound)
        return self.bounded.setdefault(bound, Queue(self._room))


class Outbox:
    """All operations that have not ended, and the messages to send for them.

    Four verbs: `cancel` ends an operation whose caller stopped waiting, `remove` ends a call,
    `requeue` takes operations that had no effect out of their call and back into the queue, and
    `split` replaces a frame without effect by two.
    """

    def __init__(
        self,
        routing: Routing,
        registration: Registration,
        nearby: Nearby,
        settings: ClientSettings,
        tell: Tell,
    ) -> None:
        self.gathering = Gathering(settings, tell)
        self.attempts = Attempts(settings)
        room = settings.max_frame_operations
        self.operations = Queue(room)  # for the next frame
        # Groups accept these only if all members run this release: see `_form_coordination`.
        self.coordination = Queue(room)
        self.questions = Queue(room)
        self.seen = nearby.seen
        self._linearizable, self._stale = Queue(room), Queue(room)
        self.queries = QueueOfLevel(room)
        self.queries[ReadLevel.LINEARIZABLE] = self._linearizable
        self.queries[ReadLevel.STALE] = self._stale
        self._bounded = self.queries.bounded
        self._nearby = nearby
        self._routing = routing
        self._registration = registration
        self._settings = settings
        self._for_leader: dict[Call, None] = {}
        self._for_others: dict[Call, None] = {}  # for any member, or for a particular one
        self._outputs: list[Output] = []
        self._in_flight: deque[int] = deque(maxlen=16)  # operations at the end of each recent turn

    # --- queueing ---------------------------------------------------------------------------------

    def wait(self, call: Call) -> None:
        """Queue `call` for its first or next attempt."""
        (self._for_leader if call.member is None else self._for_others)[call] = None

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        """Keep connections to these members."""
        self._outputs.append(KeepConnected(addresses))

    def report(self, member: PeerId, message: msgspec.Struct) -> None:
        """Send a message that has no answer."""
        self._outputs.append(Transmit(member, message))

    def search(self) -> None:
        """Start a search for the members."""
        self._outputs.append(Search())

    # --- removing ---------------------------------------------------------------------------------

    def cancel(self, pending: Pending) -> Done:
        """End an operation without a result; returns its `done`, or None if it has ended before."""
        call = pending.call
        done = self.gathering.remove(pending)
        if done is None:
            return None
        if call is not None:
            self._leave(call)
        elif pending.queue is not None:
            pending.queue.cancelled()
        return done

    def _leave(self, call: Call) -> None:
        """Account for a cancelled operation of `call`."""
        call.live -= 1
        if call.live == 0:
            self.remove(call)
        elif isinstance(call, Frame) and call.unresolved == 0:
            # The caller gets "not applied", so the client must not send this operation again.
            self.requeue_all(call)

    def remove(self, call: Call) -> None:
        """End `call`: it is not sent again, and answers to it are ignored."""
        self.attempts.remove(call)
        self._for_leader.pop(call, None)
        self._for_others.pop(call, None)
        if isinstance(call, Frame):
            call.session.settle(call.number)

    def requeue_all(self, frame: Frame) -> None:
        """Put the operations of `frame`, which had no effect, back into the queue.

        Its number is not used again, and the frame is left empty, so that no operation is in two
        places.
        """
        self.remove(frame)
        operations, frame.operations = frame.operations, []
        for pending in operations:
            if pending.done is not None and pending.call is frame:
                self._put_back(pending)

    def requeue(self, frame: Frame, chosen: Sequence[bool]) -> None:
        """Put the chosen operations of `frame`, which had no effect, back into the queue."""
        kept = []
        for pending, back in zip(frame.operations, chosen, strict=True):
            if not back:
                kept.append(pending)
            elif pending.done is not None and pending.call is frame:
                self._put_back(pending)
        frame.operations = kept

    def split(self, frame: Frame, chosen: Sequence[bool]) -> None:
        """Send the chosen operations of `frame`, which had no effect, apart from the others."""
        self.remove(frame)
        operations, frame.operations = frame.operations, []
        for part in (True, False):
            members = [
                pending
                for pending, is_chosen in zip(operations, chosen, strict=True)
                if is_chosen is part and pending.done is not None and pending.call is frame
            ]
            if members:
                self.wait(Frame(members, frame.session, self._settings))

    def _put_back(self, pending: Pending) -> None:
        pending.call = None
        if pending.queue is not None:
            pending.queue.members.append(pending)

    def waiting_frames(self) -> list[Frame]:
        """The frames that wait for an attempt."""
        return [call for call in self._for_leader if isinstance(call, Frame)]

    def take_everything(self) -> list[Pending]:
        """Empty all queues and remove all calls; returns their operations."""
        reads = (*self.queries.values(), *self._bounded.values())
        queues = (self.operations, self.coordination, self.questions, *reads)
        taken = [pending for queue in queues for pending in queue.take()]
        for call in [*self._for_leader, *self._for_others, *self.attempts.all()]:
            self.attempts.remove(call)
            taken += call.operations
        self._for_leader.clear()
        self._for_others.clear()
        return taken

    # --- sending ----------------------------------------------------------------------------------

    def send(self, now: float) -> None:
        """Send everything that may leave now."""
        if self._for_others or self._stale.members or self._bounded:
            self._send_to_others(now)
        if (self.coordination.members or self.questions.members) and self._routing.version is None:
            self._routing.unserved(now)  # the connected members have not said what they accept
        if now >= self._routing.held_until and self._has_work():
            leader = self._routing.reachable_leader
            if leader != NOBODY:
                self._send_to_leader(leader, now)
            else:
                self._ask_around(now)
        self._in_flight.append(self.gathering.operations)
        # If one frame has room for all operations in flight, send reads in two halves, so that the
        # leader answers one while the client prepares the other. Use the maximum of the last turns,
        # because callers that were just answered may be about to ask again.
        most, room = max(self._in_flight), self._settings.max_frame_operations
        self._linearizable.full_at = (most + 1) // 2 if WORTH_HALVING <= most <= room else room
        if self._bounded:
            self.queries[SESSION].full_at = self._linearizable.full_at

    def send_frame(self, queue: Queue, now: float) -> None:
        """Send one frame of `queue`, unless its reads or writes have to wait."""
        if queue is self._bounded.get(SESSION):
            self._send_to_others(now)
            return
        leader = self._routing.reachable_leader
        if leader == NOBODY or now < self._routing.held_until:
            return
        if queue is self._linearizable:
            self._form_queries(ReadLevel.LINEARIZABLE, 1)
        elif queue is self.operations and self._registration.session is not None:
            self._form_frames(queue, 1)
        self._transmit_waiting(leader, now)

    def send_ending(self, ending: Ending, now: float) -> None:
        """Send the last call, if the leader is reachable; the client ignores the answer."""
        if self._routing.reachable_leader != NOBODY:
            self._transmit(ending, self._routing.reachable_leader, now, ending.wait_s)
            self.attempts.remove(ending)

    def drain(self) -> list[Output]:
        """Remove and return the effects since the last call."""
        outputs, self._outputs = self._outputs, []
        return outputs

    def next_deadline(self, now: float) -> float:
        """When something can be sent next, or times out; infinity: never."""
        due = min(self.gathering.next_deadline(), self.attempts.next_deadline())
        if self._has_work():
            # Calls that still wait after a turn wait for a back-off to end, or for a connection.
            due = min(due, max(self._routing.may_send_at(), now))
        for call in self._for_others:
            if self._destination(call, now) != NOBODY:
                due = min(due, call.not_before)
        return due

    def _has_work(self) -> bool:
        """Whether there is anything to send to a leader."""
        if self._for_leader or self._linearizable.members:
            return True
        if self.operations.members:
            return not self._registration.under_way
        if self.coordination.members and not self._registration.under_way:
            return self._routing.version is not None
        return bool(self.questions.members) and self._routing.version is not None

    def _send_to_leader(self, leader: PeerId, now: float) -> None:
        if self.operations.members:
            self._form_frames(self.operations, len(self.operations))
        if self.coordination.members or self.questions.members:
            self._form_coordination()
        if self._linearizable.members:
            self._form_queries(ReadLevel.LINEARIZABLE)
        self._transmit_waiting(leader, now)

    def _transmit_waiting(self, leader: PeerId, now: float) -> None:
        calls, self._for_leader = self._for_leader, {}
        for call in calls:
            self._transmit(call, leader, now, call.wait_s)

    def _ask_around(self, now: float) -> None:
        """Find the leader by sending one of the calls to some member; the others wait.

        A question comes last, and no call waits for its answer: a member that serves holds it
        without a word, while the client's leases would run out.
        """
        member = self._routing.next_to_ask(now)
        if member == NOBODY:
            return
        if self._first_prompt() is None and self.operations:
            self._form_frames(self.operations, 1)
        if self._first_prompt() is None:
            self._form_coordination()
        # Add reads to calls that only a leader accepts, because a follower may be able to answer
        # reads.
        self._form_queries(ReadLevel.LINEARIZABLE)
        if not self._for_leader:
            return
        call = self._first_prompt() or next(iter(self._for_leader))
        del self._for_leader[call]
        # A live member that is not the leader refuses at once, so the timeout need not grow.
        self._transmit(call, member, now, self._settings.attempt_timeout_s)
        if not call.prompt():
            self._routing.may_probe(member)
        self._routing.hold(now)

    def _first_prompt(self) -> Call | None:
        """The first waiting call that a working leader answers at once."""
        return next((call for call in self._for_leader if call.prompt()), None)

    def _send_to_others(self, now: float) -> None:
        self._form_queries(ReadLevel.STALE)
        for bound in [*self._bounded]:
            self._form_bounded(bound)
        for call in [*self._for_others]:
            member = self._destination(call, now)
            if member != NOBODY and now >= call.not_before:
                del self._for_others[call]
                self._transmit(call, member, now, call.wait_s)
                if isinstance(call, Queries):
                    self._nearby.asked(call, member, now)

    def _destination(self, call: Call, now: float) -> PeerId:
        """The member for a call that is not for the leader; NOBODY: it waits for a connection."""
        if type(call) is BoundedQueries:
            return self._nearby.destination(call, now)
        if type(call) is Queries:
            return self._nearby.any_member(call.attempts, now)
        member = call.member or self._routing.anyone(call.attempts)
        return member if member in self._routing.connected else NOBODY

    def _form_coordination(self) -> None:
        """Form calls from leases, claims and questions, or refuse them, once the version is known.

        They have their own frames, because a member of the first release would refuse the whole
        frame.
        """
        version = self._routing.version
        if version is None:
            return
        if version < VERSION:
            self._refuse_later(self.coordination, version)
            self._refuse_later(self.questions, version)
        if self.coordination.members:
            self._form_frames(self.coordination, len(self.coordination))
        for pending in self.questions.take():
            self.wait(Wait(pending, self._settings))

    def _refuse_later(self, queue: Queue, version: int) -> None:
        """Refuse what some members of the group cannot decode yet."""
        taken = queue.take()
        for pending in taken:
            if first_format(pending.operation) > version:
                self.gathering.finish(pending, outcome.unsupported(version))
        queue.members += [pending for pending in taken if pending.done is not None]

    def _form_frames(self, queue: Queue, at_most: int) -> None:
        """Form frames of the session from the queue, or register a session first."""
        session = self._registration.session
        if session is not None:
            for operations in self.gathering.batches(queue, at_most):
                self.wait(Frame(operations, session, self._settings))
            return
        opening = self._registration.begin()
        if opening is not None:
            self.wait(opening)

    def _form_queries(self, level: ReadLevel, at_most: int | None = None) -> None:
        queue = self.queries[level]
        for operations in self.gathering.batches(queue, at_most or len(queue)):
            queries = Queries(operations, level, self._settings)
            queries.doubts = self.seen.doubts
            self.wait(queries)

    def _form_bounded(self, bound: Bound) -> None:
        """Form calls from session reads, or linearizable reads where any member may not do."""
        queue, seen = self._bounded[bound], self.seen
        if not queue.members:
            if bound != SESSION:
                del self._bounded[bound]  # a program may compute each limit anew
            return
        certain = not seen.in_doubt and self._routing.has_log
        for operations in self.gathering.batches(queue, len(queue)):
            # A member that is behind would refuse a revision that only others have.
            if certain and all(each.operation.revision <= seen.revision for each in operations):
                self.wait(BoundedQueries(operations, bound, seen.revision, self._settings))
                continue
            for pending in operations:
                pending.queue = self._linearizable
            self._linearizable.members += operations

    def _transmit(self, call: Call, member: PeerId, now: float, wait_s: float) -> None:
        if call.member is None and call.prompt():
            self._routing.sent(member, now)
        self._outputs.append(Transmit(member, self.attempts.begin(call, member, now, wait_s)))
