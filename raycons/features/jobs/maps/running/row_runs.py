"""Gives a whole run to a function that overlaps its units, as that of `map_batches` does."""

import contextvars
import math
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from raycons.features.jobs.maps.core.execution import Call
from raycons.features.jobs.maps.core.planner import RunReport
from raycons.features.jobs.maps.core.streaks import Streak
from raycons.features.jobs.maps.running.lanes import ConcurrentCalls
from raycons.features.jobs.maps.running.monitor import retry_while_full


class RowFunction(ABC):
    """The function of a batch whose units have many rows."""

    @abstractmethod
    def __call__(self, run: RowRun) -> None:
        """Start or give back each unit of the run, and wait for those that were started."""


class RowRun(ConcurrentCalls):
    """The units of one run, each of which gets a thread."""

    def run(self) -> RunReport:
        self._function.call(self)
        self._monitor.wake()
        return self._monitor.outcome.result()

    @property
    def streak(self) -> Streak:
        """That of the run, which all its units share."""
        assert self._monitor.checkpoints.streak is not None
        return self._monitor.checkpoints.streak

    @property
    def lock(self) -> AbstractContextManager[object]:
        """Guards the streak. Its holder must not block."""
        return self._monitor.lock

    @property
    def has_failed(self) -> bool:
        """Whether the run has ended with an error, so that it stores no more results."""
        return self._monitor.outcome.done()

    def next_input(self) -> Any:
        """Return the input of the unit that `start` would begin; None if no unit waits."""
        with self.lock:
            offset = self._execution.next_offset
        return None if offset is None else self._input_at(offset)

    def start(self, work: Callable[[], None], on_end: Callable[[], None]) -> bool:
        """Run `work` as the next unit, in a new thread. Returns False if no unit waits any more."""
        context = contextvars.copy_context()
        if (call := context.run(self._next_call)) is not None:
            arguments = self._work, call, work, on_end
            threading.Thread(None, context.run, "raycons-shard", arguments, daemon=True).start()
        return call is not None

    def give_back(self) -> None:
        """Leave the units that have not started to other runs."""
        with self.lock:
            self._execution.give_back(time.monotonic())

    def follow_limit(self) -> float:
        """Give back the units beyond the scheduler's limit, and return it."""
        checkpoints = self._monitor.checkpoints
        if checkpoints.run.units.bit_count() == 1:
            return math.inf
        limit = self._client.run(lambda _: retry_while_full(checkpoints.records.runs.limit))
        if self.streak.health.id.node in limit.draining:
            self.give_back()
            return 1  # also recalls a shard that is only prefetched
        if limit.units:
            with self.lock:
                self._execution.limit(limit.units)
        return limit.units or math.inf

    def _work(self, call: Call, work: Callable[[], None], on_end: Callable[[], None]) -> None:
        try:
            work()
            self._returned(call, None)
        except BaseException as error:  # noqa: BLE001  it is the unit's result, or ends the run
            self._raised(call, error)
        finally:
            self._monitor.wake()
            on_end()
