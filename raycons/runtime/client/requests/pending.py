"""The operations that have not ended: their limits, their deadlines, and the queues they wait in.

An operation in a queue had no effect: it was never sent, or every attempt was refused.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, get_args

from raycons import errors
from raycons.runtime.client.requests import outcome
from raycons.runtime.client.requests.calls import (
    Asked,
    CommandBatch,
    DeadlineGroup,
    Done,
    OperationQueue,
    PendingOperation,
    operation_bytes,
)
from raycons.runtime.client.requests.deadlines import DeadlineBuckets
from raycons.runtime.client.requests.follower_reads import SESSION, StalenessBound
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.disk_space import SpaceFreeingTxn
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv.commands import Operation
from raycons.runtime.state_machines.kv.formats import Coordination, Question, first_format
from raycons.runtime.state_machines.kv.objects import ObjectOperation

Callback = Callable[[Done, Any], None]

WORTH_HALVING = 64  # operations in flight; with fewer, a second message costs as much as it saves
NO_GROUP = DeadlineGroup(math.nan)  # no operation joins it, because no deadline equals NaN

# Groups accept these only if all members can decode them: see `Outbox._form_coordination`.
COORDINATION_TYPES = frozenset(get_args(Coordination))


class QueuesByReadLevel(dict[ReadLevel | StalenessBound, OperationQueue]):
    """The queue of each level; that of a `StalenessBound` is made at its first read."""

    def __init__(self, room: int) -> None:
        super().__init__()
        self._room = room
        self.bounded: dict[StalenessBound, OperationQueue] = {}

    def __missing__(self, bound: ReadLevel | StalenessBound) -> OperationQueue:
        assert isinstance(bound, StalenessBound)
        return self.bounded.setdefault(bound, OperationQueue(self._room))


class PendingOperations:
    """Admits a client's operations, queues them until they join a call, and ends each once."""

    def __init__(self, settings: ClientSettings, tell: Callback) -> None:
        self.operations = 0  # admitted and not yet ended
        self.size_bytes = 0
        self._max_operations = settings.max_in_flight_operations
        self._max_bytes = settings.max_in_flight_bytes
        room = settings.max_frame_operations
        self.writes = OperationQueue(room)  # operations that every member decodes
        self.coordination = OperationQueue(room)
        self.queue_of: dict[type, OperationQueue] = {
            **dict.fromkeys((*get_args(Operation), SpaceFreeingTxn), self.writes),
            **dict.fromkeys(get_args(ObjectOperation), self.writes),
            **dict.fromkeys(COORDINATION_TYPES, self.coordination),
        }
        self.questions = OperationQueue(room)
        self.queries = QueuesByReadLevel(room)
        self.linearizable = self.queries[ReadLevel.LINEARIZABLE] = OperationQueue(room)
        self.stale = self.queries[ReadLevel.STALE] = OperationQueue(room)
        self.bounded = self.queries.bounded
        self._in_flight: deque[int] = deque(maxlen=16)  # operations at the end of each recent turn
        self._most = 0  # the maximum of these, if that is worth halving
        self._settings = settings
        self._tell = tell
        self._deadlines = DeadlineBuckets[DeadlineGroup](settings.deadline_grain_s)
        self.next_deadline = self._deadlines.next  # the earliest one of an operation
        self._deadline_group = NO_GROUP  # of the operation that was admitted last

    @property
    def had_many(self) -> bool:
        """Whether many operations were in flight in one of the last turns."""
        return self._most >= WORTH_HALVING

    def admit(
        self, operation: Asked, deadline: float, done: Done, queue: OperationQueue | None
    ) -> PendingOperation:
        """Admit an operation, and append it to `queue` if there is one.

        Raises:
            Overloaded: the client is at its limit.
        """
        size_bytes = operation_bytes(operation)
        operations = self.operations + 1
        total_bytes = self.size_bytes + size_bytes
        if operations > self._max_operations or total_bytes > self._max_bytes:
            raise self._overloaded_error(size_bytes)
        self.operations = operations
        self.size_bytes = total_bytes
        deadline_group = self._deadline_group
        if deadline_group.deadline != deadline:
            deadline_group = self._deadline_group = DeadlineGroup(deadline)
            deadline_group.bucket = self._deadlines.add(deadline_group, deadline)
        pending = PendingOperation(operation, size_bytes, deadline_group, queue, done)
        deadline_group.live += 1
        deadline_group.members.append(pending)
        if queue is not None:
            queue.members.append(pending)
        return pending

    def adopt(self, pending: PendingOperation, deadline: float, queue: OperationQueue) -> None:
        """Admit the operation of the fast path, whose caller holds `pending`; don't queue it."""
        assert pending.operation is not None
        group = self.admit(pending.operation, deadline, pending.done, None).deadline_group
        group.members[-1] = pending
        pending.deadline_group, pending.queue = group, queue

    def extend_limits(self, operations: int, size_bytes: int) -> None:
        """Admit so much more; negative numbers undo that."""
        self._max_operations += operations
        self._max_bytes += size_bytes

    def finish(self, pending: PendingOperation, result: Any) -> None:
        """End an operation with its result or exception, unless it ended before."""
        done = self.remove(pending)
        if done is not None:
            self._tell(done, result)

    def finish_all(self, operations: Sequence[PendingOperation], results: Sequence[Any]) -> None:
        """As `finish`, for several operations and their results.

        It repeats the code of `remove`, because a call for each operation would cost too much.
        """
        tell = self._tell
        for pending, result in zip(operations, results):  # noqa: B905 - `strict` is slow
            done = pending.done
            if done is not None:
                pending.done = pending.operation = pending.call = None
                self.operations -= 1
                self.size_bytes -= pending.size_bytes
                deadline_group = pending.deadline_group
                deadline_group.live -= 1
                if not deadline_group.live:
                    self._remove_deadline_group(deadline_group)
                tell(done, result)

    def remove(self, pending: PendingOperation) -> Done:
        """End an operation without a result; returns its `done`, or None if it has ended before."""
        done = pending.done
        if done is not None:
            # Release its value and payload now: the deadline group keeps `pending` until all have
            # ended.
            pending.done = pending.operation = pending.call = None
            self.operations -= 1
            self.size_bytes -= pending.size_bytes
            deadline_group = pending.deadline_group
            deadline_group.live -= 1
            if not deadline_group.live:
                self._remove_deadline_group(deadline_group)
        return done

    def requeue(self, frame: CommandBatch, chosen: Sequence[bool]) -> None:
        """Put the chosen operations of `frame`, which had no effect, back into their queue."""
        kept = []
        for pending, back in zip(frame.operations, chosen, strict=True):
            if not back:
                kept.append(pending)
            elif pending.done is not None and pending.call is frame:
                pending.call = None
                if pending.queue is not None:
                    pending.queue.members.append(pending)
        frame.operations = kept

    def requeue_all(self, frame: CommandBatch) -> None:
        """As `requeue`, for all its operations, after the frame was removed from the outbox."""
        self.requeue(frame, [True] * len(frame.operations))

    def make_linearizable(self, reads: list[PendingOperation]) -> None:
        """Queue session reads, which were taken from their queue, as linearizable ones."""
        for pending in reads:
            pending.queue = self.linearizable
        self.linearizable.members += reads

    def reject_newer_formats(self, version: int) -> None:
        """End the queued operations and questions that some members cannot decode yet."""
        for queue in (self.coordination, self.questions):
            taken = queue.take()
            for pending in taken:
                asked = pending.operation
                assert isinstance(asked, Coordination | Question)
                if first_format(asked) > version:
                    self.finish(pending, outcome.unsupported_error(version))
            queue.members += [pending for pending in taken if pending.done is not None]

    def take_all(self) -> list[PendingOperation]:
        """Empty all queues; returns their operations."""
        reads = (*self.queries.values(), *self.bounded.values())
        queues = (self.writes, self.coordination, self.questions, *reads)
        return [pending for queue in queues for pending in queue.take()]

    def end_of_turn(self) -> None:
        """Decide how many reads fill a frame in the next turn."""
        self._in_flight.append(self.operations)
        # If one frame has room for all operations in flight, send reads in two halves, so that the
        # leader answers one while the client prepares the other. Use the maximum of the last turns,
        # because callers that were just answered may be about to ask again.
        if self.operations >= WORTH_HALVING or self._most >= WORTH_HALVING:
            most, room = max(self._in_flight), self._settings.max_frame_operations
            self.linearizable.full_at = (most + 1) // 2 if WORTH_HALVING <= most <= room else room
            self._most = most
        if self.bounded:
            self.queries[SESSION].full_at = self.linearizable.full_at

    def expired(self, now: float) -> list[PendingOperation]:
        """The operations whose deadline has passed."""
        deadline_groups = self._deadlines.expired(now)
        if deadline_groups:
            self._deadline_group = NO_GROUP  # no operation may join an expired deadline group
        return [
            pending
            for deadline_group in deadline_groups
            for pending in deadline_group.members
            if pending.done is not None
        ]

    def batches(
        self, queue: OperationQueue, at_most: int | None = None
    ) -> list[list[PendingOperation]]:
        """Take up to `at_most` batches (None: all) from the queue, each for one frame.

        A batch is within a frame's limits, unless it is a single operation that is larger.
        """
        waiting = queue.take()
        room = self._settings.max_frame_operations
        if self.size_bytes <= self._settings.max_frame_bytes:  # all operations together fit
            if 0 < len(waiting) <= room:
                return [waiting]
            batches = [waiting[i : i + room] for i in range(0, len(waiting), room)][:at_most]
        else:
            batches = self._split_by_size(waiting, at_most)
        queue.members = waiting[sum(map(len, batches)) :]
        return batches

    def _split_by_size(
        self, waiting: list[PendingOperation], at_most: int | None
    ) -> list[list[PendingOperation]]:
        settings = self._settings
        batches: list[list[PendingOperation]] = []
        batch: list[PendingOperation] = []
        size_bytes = 0
        for pending in waiting:
            full = len(batch) >= settings.max_frame_operations
            if batch and (full or size_bytes + pending.size_bytes > settings.max_frame_bytes):
                batches.append(batch)
                batch, size_bytes = [], 0
                if len(batches) == at_most:
                    return batches
            batch.append(pending)
            size_bytes += pending.size_bytes
        if batch:
            batches.append(batch)
        return batches

    def _remove_deadline_group(self, deadline_group: DeadlineGroup) -> None:
        """Remove a deadline group whose members have all ended."""
        deadline_group.bucket.pop(deadline_group, None)
        deadline_group.members.clear()
        if deadline_group is self._deadline_group:
            self._deadline_group = NO_GROUP

    def _overloaded_error(self, size_bytes: int) -> errors.Overloaded:
        if self.operations >= self._max_operations:
            return errors.Overloaded(
                f"{self.operations} operations are in flight, which is this client's limit;"
                " await some before you start more"
            )
        return errors.Overloaded(
            f"{self.size_bytes} bytes are in flight, and {size_bytes} more would exceed this"
            f" client's limit of {self._settings.max_in_flight_bytes};"
            " await some operations before you start more"
        )
