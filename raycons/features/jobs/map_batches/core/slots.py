"""Shares the call slots of a worker among its open shards, and decides when it opens the next.

    shard 1   read | calls ......... | publish
    shard 2          read |     | calls ......... | publish
    shard 3                       read |     | calls ......... | publish

Rules of this file
- The oldest shard that has batches left gets each free slot.
- One shard is read ahead. Several small files are, while the slots wait for them.
- A shard that has made no call can be recalled, so reading ahead keeps no other worker idle.
- No call begins while any shard cannot write, or while older shards hold too many results.
- A shard that looks for the cause of a crash or a hang has all slots to itself.
"""

import math
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import NamedTuple

from raycons.features.jobs.input_files.tables.formats import format_of, is_compressed
from raycons.features.jobs.input_files.tables.shards import Shard
from raycons.features.jobs.maps.core.streaks import Streak, Undecided

MAX_READ_AHEAD, SMALL_FILE_BYTES = 16, 1 << 20
MAX_OPEN = 256  # each shard takes a thread
MAX_DELAYED = 64  # batches, beyond those of the calls; the reader waits for them


class Recalled(Undecided):
    """A shard leaves before its first call, because another worker is idle."""


class Usage(NamedTuple):
    """What an open shard takes of its worker."""

    has_batches: bool = True  # that are ready, or unread
    calls: int = 0
    delayed: int = 0  # batches
    results_bytes: int = 0
    is_isolated: bool = False


class CallSlots:
    """Those of one run. Each shard has its own thread, so all methods take the `lock`."""

    def __init__(
        self,
        concurrency: int,
        max_bytes: int,
        streak: Streak,
        lock: AbstractContextManager[object],
        on_room: Callable[[], None],
    ) -> None:
        """`lock` also guards the streak. `on_room` is called when `has_room_for` may change."""
        self.lock = lock
        self.is_stuck = False  # a call is, so the shards save their results before the process ends
        self._concurrency, self._max_bytes = concurrency, max_bytes
        self._streak, self._on_room = streak, on_room
        self._open: list[OpenShard] = []  # the oldest first
        self._limit = math.inf
        self._read_ahead = 1  # grows with each shard that makes a call
        self._is_stopped = False

    @property
    def must_stop(self) -> bool:
        """Whether no more calls begin in this run."""
        return self._is_stopped or self._streak.must_stop

    @property
    def has_results(self) -> bool:
        """Whether the end of the process could lose the result of a call."""
        with self.lock:
            return any(each.has_called for each in self._open)

    def has_room_for(self, shard: Shard) -> bool:
        with self.lock:
            if self.must_stop or self._streak.write_error or self._is_full():
                return False
            waiting = [each for each in self._open if each.usage.has_batches]
            if any(it.usage.is_isolated or _continues(shard, it.shard) for it in waiting):
                return False
            ahead = [each.shard for each in waiting if not each.has_called]
            is_starved = len(ahead) == len(waiting) and self._has_free_slot()
            are_small = all(map(_is_small, [*ahead, shard]))
            return len(ahead) < (self._read_ahead if is_starved and are_small else 1)

    def open(self, shard: Shard, wake: Callable[[], None]) -> OpenShard:
        """Add a shard. `wake` ends its wait for calls."""
        with self.lock:
            self._open.append(opened := OpenShard(self, shard, wake))
        return opened

    def limit(self, shards: float) -> None:
        """Recall the shards beyond this number, unless they have made a call."""
        with self.lock:
            if shards != self._limit:
                self._limit = shards
                self._wake_all()

    def stop(self, *, is_stuck: bool = False) -> None:
        """Have all shards save their results, and end."""
        with self.lock:
            self.is_stuck |= is_stuck
            self._is_stopped = True
            self._wake_all()

    def _is_full(self) -> bool:
        delayed = sum(each.usage.delayed for each in self._open)
        most = min(self._concurrency + 2 * MAX_READ_AHEAD, MAX_OPEN)
        return len(self._open) >= most or delayed >= MAX_DELAYED

    def _has_free_slot(self) -> bool:
        return sum(each.usage.calls for each in self._open) < self._concurrency

    def _may_call(self, shard: OpenShard) -> bool:
        older = [each.usage for each in self._open[: self._open.index(shard)]]
        if any(it.has_batches or it.is_isolated or shard.usage.is_isolated for it in older):
            return False
        has_memory = sum(each.results_bytes for each in older) <= self._max_bytes
        is_blocked = self.must_stop or self._streak.write_error
        return has_memory and not is_blocked and self._has_free_slot()

    def _next(self) -> OpenShard | None:
        return next((each for each in self._open if each.usage.has_batches), None)

    def _wake_next(self, caller: OpenShard) -> None:
        if (first := self._next()) and first is not caller:
            if self.must_stop or self._may_call(first):
                first.wake()

    def _wake_all(self) -> None:
        for each in self._open:
            each.wake()


class OpenShard:
    """One shard's access to the slots."""

    def __init__(self, slots: CallSlots, shard: Shard, wake: Callable[[], None]) -> None:
        self.slots, self.shard, self.wake = slots, shard, wake
        self.usage = Usage()
        self.has_called = False

    def may_call(self) -> bool:
        """Whether `take_slot` would succeed now."""
        with self.slots.lock:
            return self.slots._may_call(self)

    def take_slot(self) -> bool:
        """Take a slot until the next `update`, if it is this shard's turn. Raises Recalled."""
        slots = self.slots
        with slots.lock:
            if not slots._may_call(self):
                if not self.has_called and slots._open.index(self) >= slots._limit:
                    raise Recalled
                return False
            self.usage = self.usage._replace(calls=self.usage.calls + 1)
            if not self.has_called:
                self.has_called = True
                slots._read_ahead = min(slots._read_ahead + 1, MAX_READ_AHEAD)
                slots._on_room()
            return True

    def update(self, usage: Usage) -> None:
        """Report what the shard takes now."""
        with self.slots.lock:
            before, self.usage = self.usage, usage
            if usage != before:
                self.slots._wake_next(self)
                if not usage.has_batches and (before.has_batches or not usage.calls):
                    self.slots._on_room()

    def expects_calls(self) -> bool:
        """Whether other shards have calls that will end while this one stays open."""
        slots = self.slots
        with slots.lock:
            first = slots._next()
            is_due = first is not None and first is not self and slots._may_call(first)
            return is_due or any(each.usage.calls for each in slots._open)

    def close(self) -> None:
        """The shard has no calls, and no results in memory."""
        with self.slots.lock:
            self.slots._open.remove(self)
            self.slots._wake_next(self)
            self.slots._on_room()


def _continues(shard: Shard, other: Shard) -> bool:
    """Whether its reader needs the place at which that of the other shard ends."""
    file = shard.file
    return file == other.file and format_of(file) != "jsonl" and not is_compressed(file)


def _is_small(shard: Shard) -> bool:
    return shard.total == 1 and shard.file.size <= SMALL_FILE_BYTES
