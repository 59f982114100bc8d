"""The client without clock, tasks or I/O: it finds the leader, batches, retries, reports errors.

Rules of this file
- Events are method calls with `now`, in seconds of a clock that counts suspension. After one or
  several events, and at the latest when the turn of the loop ends, call `end_of_turn(now)`. It
  returns the effects to carry out (`Transmit`, `KeepConnected`, `DiscoverMembers`). `submit` and
  `read` only queue operations, so that those of one turn leave in one frame. If `fills_frame` is
  true there are enough of them for a frame, which `send_frame` sends at once.
- Call `tick(now)` when `next_deadline()` has passed, and `end_of_turn` after it. Any event can
  change the deadline, so ask again after each turn.
- An operation ends exactly once, with `tell(done, result or exception)`, unless it was cancelled.
  There is one `tell` for all operations, and a `done` for each, which the core only passes to
  `tell`. The default `tell` calls `done` with the result. `tell` may call `submit` and `read`,
  nothing else, and must not raise. Results are those of
  `raycons.runtime.state_machines.kv.commands`, including `Failed`; `StaleResult` for stale reads;
  `MembershipChanged` and `StatusReply` for the rest. Exceptions are those of `raycons.errors`.
- Every operation has its own deadline, but not its own timer: operations of one turn with the same
  deadline share an entry (see `calls.DeadlineGroup`), and entries share timers (see `deadlines`).
- Randomness is injected: the same events with the same `Random` give the same outputs.
- Single-threaded: no two calls overlap.

The core builds its parts. An operation passes through them in this order:

    PendingOperations --form--> Outbox --send--> InFlightAttempts --answer--> ReplyHandler --> tell
    (queues)                    (waiting calls)  (sent calls)                      |
        ^                           ^                                              |
        |                           +----------------- try again ------------------+
        +--------------------- requeue (every attempt was refused) ----------------+

`Router` and `ReadRouter` know which member to ask, `SessionKeeper` has the session, and
`DiscoverySchedule` decides when to look for the members outside the group. An operation that is
alone skips all of these (`FastPath`), so every event that uses them closes that path first.

Exactly-once: operations become frames, and a frame becomes command number n of the session. Every
retry repeats the number and the bytes, so the group can distinguish it from a new command.
`outcome` decides what an error says about the outcome, from the number of attempts that were not
refused.

Known limits: concurrent operations have no defined order. A change of the group's members has no
session, so its outcome is unknown if the connection ends.
"""

import math
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

import msgspec

from raycons import errors
from raycons.runtime.client.requests import outcome
from raycons.runtime.client.requests.attempts import InFlightAttempts
from raycons.runtime.client.requests.calls import (
    Asked,
    Call,
    CloseSessionCall,
    CommandBatch,
    Done,
    LongPoll,
    MembershipCall,
    OperationQueue,
    PendingOperation,
    ReadBatch,
    StatusCall,
)
from raycons.runtime.client.requests.direct_calls import DirectCommand
from raycons.runtime.client.requests.discovery_schedule import DiscoverySchedule
from raycons.runtime.client.requests.fast_path import FastPath
from raycons.runtime.client.requests.follower_reads import (
    ReadRouter,
    SessionReadBatch,
    StalenessBound,
)
from raycons.runtime.client.requests.outbox import (
    DiscoverMembers,
    KeepConnected,
    Outbox,
    Output,
    Transmit,
)
from raycons.runtime.client.requests.pending import Callback, PendingOperations
from raycons.runtime.client.requests.probing import Prober
from raycons.runtime.client.requests.replies import ReplyHandler, StaleResult
from raycons.runtime.client.requests.routing import Router
from raycons.runtime.client.requests.session import Session
from raycons.runtime.client.requests.session_keeper import SessionKeeper
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import (
    Action,
    Answer,
    GetStatus,
    HeldLeases,
    LeaderHint,
    MembershipChanged,
    ReadLevel,
    Refused,
    StatusReply,
)
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.kv.formats import AnyOperation, Question
from raycons.runtime.state_machines.kv.objects import AwaitCondition
from raycons.runtime.transport.contract import Address, PeerId

__all__ = ["ClientCore", "DiscoverMembers", "KeepConnected", "Output", "StaleResult", "Transmit"]


def _call(done: Done, result: Any) -> None:
    done(result)


class ClientCore:
    """One client of one group; see the rules at the head of this file."""

    def __init__(
        self,
        random: Random,
        settings: ClientSettings,
        now: float,
        tell: Callback = _call,
        home: str | None = None,
    ) -> None:
        """`home`: this host, as in the members' addresses; its member answers session reads."""
        self.routing = routing = Router(random, settings)
        self._registration = registration = SessionKeeper(random, settings)
        self._read_router = read_router = ReadRouter(routing, random, settings, home)
        self._pending_ops = pending_ops = PendingOperations(settings, tell)
        self._attempts = attempts = InFlightAttempts(settings)
        self._outbox = outbox = Outbox(
            pending_ops, attempts, routing, registration, read_router, settings
        )
        self._replies = ReplyHandler(
            pending_ops, attempts, outbox, routing, registration, read_router, settings
        )
        on_move = self._replies.move_long_polls
        self._prober = Prober(routing, attempts, outbox, random, on_move, home)
        self._searching = DiscoverySchedule(random, settings, now)
        self.seen = read_router.seen
        self._fast = FastPath(pending_ops, attempts, outbox, routing, self.seen, settings, tell)
        self._settings = settings
        self._now = now
        self._tell = tell
        self.extend_limits = pending_ops.extend_limits
        self._admit = pending_ops.admit  # until the client is closed
        self.absence = ""  # why the last search found no member, if it failed
        self._holds = b""  # what the members should know that this client holds

    @property
    def in_flight(self) -> int:
        """The number of operations that have not ended."""
        return self._pending_ops.operations + (self._fast.pending is not None)

    @property
    def session(self) -> Session | None:
        """The session, if one is open."""
        return self._registration.session

    # --- operations -------------------------------------------------------------------------------

    def submit(self, operation: AnyOperation, deadline: float, done: Done) -> PendingOperation:
        """Carry out `operation` exactly once, in the log; its type decides which queue it joins.

        Raises:
            Overloaded: the client is at its limit; nothing was sent.
            Closed: the client was closed.
        """
        queue, fast = self._pending_ops.queue_of[type(operation)], self._fast
        if fast.is_open:
            if (pending := fast.admit(operation, deadline, done, queue)) is not None:
                return pending
            fast.close()
        return self._admit(operation, deadline, done, queue)

    def read(
        self, query: commands.Range, level: ReadLevel | StalenessBound, deadline: float, done: Done
    ) -> PendingOperation:
        """Read, with as many attempts as necessary; raises the same as `submit`."""
        queue, fast = self._pending_ops.queries[level], self._fast
        if fast.is_open:
            is_for_leader = queue is self._pending_ops.linearizable
            if is_for_leader and (pending := fast.admit(query, deadline, done, queue)) is not None:
                return pending
            fast.close()
        return self._admit(query, deadline, done, queue)

    def ask(
        self, question: Question | AwaitCondition, deadline: float, done: Done
    ) -> PendingOperation:
        """Ask a question that a member answers when there is news; raises the same as `submit`."""
        self._fast.close()
        return self._admit(question, deadline, done, self._pending_ops.questions)

    def adopt(
        self, command: DirectCommand, deadline: float, dones: Sequence[Done], now: float
    ) -> list[PendingOperation]:
        """Go on with a command whose first attempt a thread has sent; raises as `submit`."""
        self._fast.close()
        member = command.member
        adopted: list[PendingOperation] = []
        try:
            for operation, done in zip(command.operations, dones, strict=True):
                adopted.append(self._admit(operation, deadline, done, None))
                adopted[-1].queue = self._pending_ops.queue_of[type(operation)]
        except errors.Overloaded:
            for pending in adopted:
                self._pending_ops.remove(pending)
            raise
        call = CommandBatch([*adopted], command.session, self._settings, command.number)
        self._attempts.begin(call, member, now, call.wait_s)
        self.routing.sent(member, command.sent_at)
        if command.reply is None:
            self._attempts.unanswered(call.latest)
            self.routing.note_failure(member, now)
            self._replies.retry(call, now)
        else:
            self.received(member, msgspec.structs.replace(command.reply, request=call.latest), now)
        return adopted

    def report_held_leases(self, data: bytes) -> None:
        """Report what this client holds to all members, now and when they connect."""
        self._fast.close()
        self._holds = data
        for member in self.routing.connected:
            self._outbox.report(member, HeldLeases(self._settings.machine, data))

    def fills_frame(self, pending: PendingOperation) -> bool:
        """Whether the queue of `pending`, the newest operation, now has enough for a full frame."""
        queue = pending.queue
        return queue is not None and not len(queue.members) % queue.full_at

    def change_members(
        self, action: Action, based_on: int, deadline: float, done: Done
    ) -> PendingOperation:
        """Change the members, unless the configuration has changed since index `based_on`.

        Raises the same as `submit`.
        """
        self._fast.close()
        pending = self._admit(action, deadline, done, None)
        self._outbox.wait(MembershipCall(pending, action, based_on, self._settings))
        return pending

    def inspect(
        self,
        member: PeerId | None,
        asked: GetStatus,
        deadline: float,
        done: Done,
    ) -> PendingOperation:
        """Ask `member` (None: the leader; 0: any) for its status; raises the same as `submit`."""
        self._fast.close()
        pending = self._admit(asked, deadline, done, None)
        self._outbox.wait(StatusCall(pending, member, asked, self._settings))
        return pending

    def cancel(self, pending: PendingOperation) -> None:
        """Stop waiting for an operation, which may still take effect; `tell` is not called."""
        self._fast.close()
        if not (outcome.has_no_effect(pending.call) or _is_read_only(pending)):
            self.seen.doubts += 1
        self._remove(pending)

    # --- events -----------------------------------------------------------------------------------

    def update_addresses(self, addresses: Mapping[PeerId, Address], now: float) -> None:
        """Set the members' addresses, found at the start or by a search."""
        self._now = now
        self._fast.close()
        self.routing.update_addresses(addresses)
        self._outbox.update_addresses(self.routing.addresses)

    def postpone_discovery(self, now: float) -> None:
        """The first addresses are fresh, so give their connections time to open before a search."""
        self._searching.note_started(now)

    def discovery_failed(self, now: float) -> None:
        """No member can be found, as `absence` says, and waiting does not change that.

        Without a connection, all operations end now, as if their time had run out. A later one
        begins another search.
        """
        self._now = now
        if self.routing.connected:
            return  # these may have a leader soon
        self._searching.note_failure(now)
        waiting = self._pending_ops.expired(math.inf)
        for pending, error in [(pending, self._timeout_error(pending)) for pending in waiting]:
            if isinstance(error, errors.NotApplied):  # an earlier refusal does not matter any more
                error = errors.Unreachable(f"{self.absence}; nothing was done")
            self._give_up(pending, error)

    def connected(self, member: PeerId, now: float) -> None:
        self._now = now
        self._fast.close()
        self.absence = ""
        self.routing.connect(member)
        self._prober.connected(member)
        if self._holds:
            self._outbox.report(member, HeldLeases(self._settings.machine, self._holds))

    def lost(self, member: PeerId, now: float) -> None:
        """The connection to `member` ended, so the attempts sent over it will get no answer."""
        self._now = now
        self._fast.close()
        self.routing.disconnect(member)
        for call in self._attempts.lost(member):
            self._replies.retry(call, now)

    def received(self, member: PeerId, message: Any, now: float) -> None:
        """Handle a message from `member`; answers to finished calls are ignored."""
        self._now = now
        if (fast := self._fast).is_open:
            if type(message) is Answer and fast.answered(member, message, now):
                return
            fast.close()
        self.routing.note_message(member, now)
        if type(message) is Answer:  # faster than `match`
            self._replies.answered(member, message, now)
            if not self._pending_ops.operations:  # its caller may ask again in this turn
                self._open_fast_path(now)
            return
        match message:
            case Refused():
                self._replies.refused(member, message, now)
            case LeaderHint():
                self._replies.update_leader(member, message)
            case StatusReply() if message.request < 0:
                self._prober.received(member, message, now)
            case MembershipChanged() | StatusReply():
                self.routing.answered(member)
                call = self._attempts.find(message.request)
                if call is not None:
                    self._replies.complete(call, (message,))
            case _:
                pass  # a newer member sent it, and the client does not need it

    def tick(self, now: float) -> None:
        """Handle the deadlines that have passed."""
        self._now = now
        self._fast.close()
        # Decide all errors first, because a cancellation can take the others out of their frame.
        late = [
            (pending, self._timeout_error(pending)) for pending in self._pending_ops.expired(now)
        ]
        for pending, error in late:
            call = pending.call
            if call is not None and call.member is None:
                for member in [*call.requests.values()]:
                    self.routing.note_failure(member, now)
            elif isinstance(call, ReadBatch) and call.latest in call.requests:
                self._read_router.avoid(call.requests[call.latest], now)
            self._give_up(pending, error)
        for call in self._attempts.timed_out(now):
            self._replies.handle_timeout(call, now)
        if self.routing.timeout_at() <= now:
            silent = self.routing.switch_member()
            for call in self._attempts.sent_to(silent):
                self._replies.handle_timeout(call, now)
        if self._registration.renewal_due <= now:
            self._replies.renew()

    def next_deadline(self) -> float:
        """When to call `tick` if no event comes first; infinity: never."""
        if self._fast.is_open:
            return min(self._fast.next_deadline(), self._registration.renewal_due)
        due = min(
            self._pending_ops.next_deadline(),
            self._attempts.next_deadline(),
            self._outbox.next_deadline(self._now),
            self._registration.renewal_due,
        )
        if not self.routing.term:
            due = min(due, self.routing.timeout_at())
            if self._pending_ops.operations:
                due = min(due, self._prober.next_deadline())
        if not self.routing.connected and self._pending_ops.operations:
            # While members are connected, an attempt times out before a search is due.
            due = min(due, self._searching.due(self.routing))
        return due

    def end_of_turn(self, now: float) -> list[Output]:
        """Send everything that can leave now; returns the effects to carry out, in order."""
        self._now = now
        if (fast := self._fast).is_open:
            if (outputs := fast.send(now)) is not None:
                return outputs
            fast.close()
        routing, searching = self.routing, self._searching
        if not routing.term and self._pending_ops.operations:
            self._prober.end_of_turn(now)
        self._outbox.send(now)
        self._pending_ops.end_of_turn()
        if not routing.connected or now >= routing.unserved_since + searching.patience_s:
            if self._pending_ops.operations and now >= searching.due(routing):
                searching.note_started(now)
                self._outbox.start_discovery()
        outputs = self._outbox.drain()
        if not self._pending_ops.operations:
            self._open_fast_path(now)
        return outputs

    def send_frame(self, pending: PendingOperation, now: float) -> list[Output]:
        """Send one frame from the queue of `pending`; the rest waits for the end of the turn."""
        self._now = now
        if pending.queue is not None:
            self._outbox.send_frame(pending.queue, now)
        return self._outbox.drain()

    def close(self, now: float) -> list[Output]:
        """End every operation and the session; later calls raise Closed."""
        self._now = now
        self._fast.close()
        self._admit = _reject
        for pending in self._pending_ops.take_all() + self._outbox.take_all():
            error = outcome.closed_error(pending.call, _is_read_only(pending))
            self.seen.note_error(error)
            self._pending_ops.finish(pending, error)
        session = self._registration.end()
        if session is not None:
            self._outbox.send_close_session(CloseSessionCall(session, self._settings), now)
        return self._outbox.drain()

    def _open_fast_path(self, now: float) -> None:
        if self._replies.last_refusal is None and self._admit is not _reject:
            self._fast.open(self._registration.session, now)

    def _remove(self, pending: PendingOperation) -> Done:
        """End an operation without a result; returns its `done`, or None if it has ended before."""
        call = pending.call
        done = self._pending_ops.remove(pending)
        if done is None:
            return None
        if call is not None:
            self._note_cancelled(call)
        elif pending.queue is not None:
            pending.queue.cancelled()
        return done

    def _note_cancelled(self, call: Call) -> None:
        """Account for a cancelled operation of `call`."""
        call.live -= 1
        if call.live == 0:
            self._outbox.remove(call)
        elif isinstance(call, CommandBatch) and call.unresolved == 0:
            # The caller gets "not applied", so the client must not send this operation again. The
            # others join a frame with a new number.
            self._outbox.remove(call)
            self._pending_ops.requeue_all(call)

    def _give_up(self, pending: PendingOperation, error: Exception) -> None:
        done = self._remove(pending)
        if done is not None:
            self.seen.note_error(error)
            self._tell(done, error)

    def _timeout_error(self, pending: PendingOperation) -> Exception:
        """The error for an operation whose deadline has passed."""
        call = pending.call
        if type(call) is SessionReadBatch and call.shortfalls:
            return outcome.too_stale_error(call.shortfalls, [*self.routing.connected])
        # Prefer its own refusal: other operations may have been refused for other reasons.
        refusal = (call.refusal if call is not None else None) or self._replies.last_refusal
        connected = [*self.routing.connected]
        return outcome.timeout_error(call, _is_read_only(pending), refusal, connected, self.absence)


def _reject(
    operation: Asked, deadline: float, done: Done, queue: OperationQueue | None
) -> PendingOperation:
    raise errors.Closed("the handle is closed; nothing was sent; connect again")


def _is_read_only(pending: PendingOperation) -> bool:
    """Whether the operation only reads, so that its outcome is never unknown."""
    return pending.query is not None or isinstance(pending.call, StatusCall | LongPoll)
