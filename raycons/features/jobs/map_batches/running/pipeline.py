"""Keeps several shards of a run open, so that the function never waits for files.

The run's thread makes the calls. A second thread opens shards when `CallSlots` has room, and each
open shard has a thread that reads and writes.
"""

import math
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from raycons.features.jobs.map_batches.core.attempt import PART_BYTES
from raycons.features.jobs.map_batches.core.slots import CallSlots, OpenShard
from raycons.features.jobs.map_batches.running.calls import FunctionCalls
from raycons.features.jobs.maps.running.row_unit import RowRun
from raycons.util import thread_locks

LIMIT_S = 0.5  # between two looks at the scheduler's limit
# A run ends, so that Ray can give its resources to other tasks. Its calls then drain, so it lasts
# for at least so long, and for so many times its longest call or delay.
RUN_S, RUN_CALLS = 30.0, 20


class ShardPipeline:
    """The open shards of one run."""

    def __init__(
        self,
        run: RowRun,
        concurrency: int,
        new_calls: Callable[[], FunctionCalls],
        attempt: Callable[[Any, FunctionCalls, OpenShard], None],
    ) -> None:
        """`attempt` gets the input of a unit, and closes the shard."""
        self._run, self._new_calls, self._attempt = run, new_calls, attempt
        self._changed = thread_locks.Event()
        self._slots = CallSlots(concurrency, PART_BYTES, run.streak, run.lock, self._changed.set)
        self._calls: set[FunctionCalls] = set()  # of the units that have not ended
        self._began_at, self._limit_at = time.monotonic(), -math.inf
        self._longest_call_s = 0.0

    def run(self) -> None:
        """Open each shard in its time, and return when all have ended."""
        try:
            while self._step():
                pass
        except BaseException:  # the open shards still save their results
            self._slots.stop()
            while self._calls:
                self._wait()
            raise

    def interrupt(self) -> None:
        """End the open shards, because no thread makes their calls any more."""
        self._slots.stop()
        for calls in self._calls.copy():
            calls.interrupt()

    def _step(self) -> bool:
        run, slots = self._run, self._slots
        if run.has_failed:
            slots.stop()
        if slots.must_stop:
            run.give_back()
        elif time.monotonic() - self._limit_at >= LIMIT_S:
            slots.limit(run.follow_limit())
            self._limit_at = time.monotonic()
        given = run.next_input()
        if given is None and not self._calls:
            return False
        if given is not None and slots.has_room_for(given.shard):
            self._open(given)
        else:
            self._wait()
        return True

    def _wait(self) -> None:
        self._changed.wait(LIMIT_S)
        self._changed.clear()

    def _open(self, given: Any) -> None:
        self._calls.add(calls := self._new_calls())
        shard, end = self._slots.open(given.shard, calls.wake), partial(self._end, calls)
        has_started = False
        try:
            has_started = self._run.start(partial(self._attempt, given, calls, shard), end)
        finally:
            if not has_started:
                shard.close()
                end()
        if self._is_long():
            self._run.give_back()

    def _is_long(self) -> bool:
        call_s = max([self._longest_call_s, *(each.longest_s for each in self._calls.copy())])
        return time.monotonic() - self._began_at >= max(RUN_S, RUN_CALLS * call_s)

    def _end(self, calls: FunctionCalls) -> None:
        self._longest_call_s = max(self._longest_call_s, calls.longest_s)
        self._calls.remove(calls)
        self._changed.set()
