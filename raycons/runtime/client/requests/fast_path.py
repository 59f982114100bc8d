"""The fast path of an operation that is alone in its client.

Queues, attempts and deadlines exist for batches and failures, and cost more than the rest of a
request. So while the core has nothing else to do, an operation's first attempt is a `DirectCall`,
like that of a thread. It leaves at the end of its turn, so that those of one turn share a frame.

Only a plain answer ends the operation here. Before any other event, the core calls `close`. That
leaves the same state as if the operation had taken the normal path from its start, with the same
numbers. So retries, errors and late answers need no code here.
"""

import math
from dataclasses import dataclass
from typing import Any

from raycons.runtime.client.requests.attempts import InFlightAttempts
from raycons.runtime.client.requests.calls import (
    Call,
    CommandBatch,
    Done,
    OperationQueue,
    PendingOperation,
    ReadBatch,
    operation_bytes,
)
from raycons.runtime.client.requests.direct_calls import (
    MAX_BYTES,
    DirectCall,
    DirectCommand,
    DirectRead,
    allows_direct_calls,
)
from raycons.runtime.client.requests.follower_reads import ReadWatermark
from raycons.runtime.client.requests.outbox import Outbox, Output, Transmit
from raycons.runtime.client.requests.pending import NO_GROUP, Callback, PendingOperations
from raycons.runtime.client.requests.routing import Router
from raycons.runtime.client.requests.session import Session
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import Answer, ReadLevel
from raycons.runtime.transport.contract import PeerId


@dataclass(eq=False, repr=False)
class FastPath:
    """At most one operation, which the other parts of the core don't know until `close`."""

    _pending_ops: PendingOperations
    _attempts: InFlightAttempts
    _outbox: Outbox
    _routing: Router
    _seen: ReadWatermark
    _settings: ClientSettings
    _tell: Callback

    def __post_init__(self) -> None:
        self.is_open = False  # the other parts have no work
        self.pending: PendingOperation | None = None
        self._call: DirectCall | None = None  # its first attempt, once that has left
        self._queue = self._pending_ops.writes  # in which it would wait
        self._deadline = math.inf
        self._session: Session | None = None  # without one, only reads come here
        self._max_bytes = min(MAX_BYTES, self._settings.max_in_flight_bytes)

    def open(self, session: Session | None, now: float) -> None:
        """Take the next operation, if the leader has answered all calls."""
        routing = self._routing
        self._session = session
        self.is_open = (
            allows_direct_calls(routing)
            and routing.unserved_since == routing.waiting_since == math.inf
            and routing.held_until <= now
            and not self._attempts.sent_at
            and self._outbox.is_empty
            and not self._pending_ops.had_many
        )

    def admit(
        self, operation: Any, deadline: float, done: Done, queue: OperationQueue
    ) -> PendingOperation | None:
        """Take an operation for the leader; None: it must take the normal path."""
        if self.pending is None and (size_bytes := operation_bytes(operation)) <= self._max_bytes:
            self._queue, self._deadline = queue, deadline
            self.pending = PendingOperation(operation, size_bytes, NO_GROUP, None, done)
            return self.pending
        return None

    def send(self, now: float) -> list[Output] | None:
        """The effects at the end of a turn; None: the operation must take the normal path."""
        pending = self.pending
        if pending is None or self._call is not None:
            return []
        leader, operations = self._routing.leader, (pending.operation,)
        call: DirectCall
        if self._queue is self._pending_ops.linearizable:
            call = DirectRead(operations, self._seen.doubts, leader, now)
        elif self._session is not None:
            call = DirectCommand(operations, self._session, leader, now)
        else:
            return None
        self._call = call
        return [Transmit(leader, call.message(self._settings.machine, self._attempts.next_request))]

    def next_deadline(self) -> float:
        """When the operation or its attempt may time out."""
        if self._call is None:
            return math.inf
        due = self._call.sent_at + self._settings.attempt_timeout_s
        return min(self._deadline, due)

    def answered(self, member: PeerId, answer: Answer, now: float) -> bool:
        """End the operation, if this is a plain answer to it."""
        call, pending = self._call, self.pending
        if call is None or pending is None or answer.request != self._attempts.next_request:
            return False
        call.reply = answer
        if member != call.member or not call.decode_reply(self._seen, now):
            return False
        self._attempts.next_request += 1
        self._routing.note_latency(call.sent_at, now)
        done = pending.done
        self.pending = self._call = pending.done = pending.operation = None
        self._tell(done, call.results[0])
        return True

    def close(self) -> None:
        """Pass the operation to the other parts, with the attempt that it has had."""
        pending, first = self.pending, self._call
        self.is_open = False
        if pending is None:
            return
        self.pending = self._call = None
        self._pending_ops.adopt(pending, self._deadline, self._queue)
        if first is None:
            self._queue.members.append(pending)
            return
        call: Call
        if isinstance(first, DirectCommand):
            call = CommandBatch([pending], first.session, self._settings, first.number)
            first.session.finish(first)
        else:
            call = ReadBatch([pending], ReadLevel.LINEARIZABLE, self._settings)
            call.doubts = first.doubts
        self._outbox.note_sent(call, first.sent_at)
