"""Decides when a member with an object looks for cyclic garbage.

A full collection blocks the member for about 0.3 s per million entries. Python starts one whenever
the number of containers has grown by a quarter, so a large object of a steady size has none. But
Python does not count bytes, and a few cycles can hold many of them. So as long as a full collection
is fast, the member also runs one every few seconds.
"""

import gc
import time
from collections.abc import Iterator
from contextlib import contextmanager

# The young generations have at most twice this many objects, which takes a few milliseconds.
THRESHOLDS = 20_000, 0, 2
FAST_S = 0.01
INTERVAL_S = 2.0


class GarbageCollector:
    """Adds full collections to those of Python."""

    def __init__(self) -> None:
        self.is_wanted = False  # once, however long it takes
        self._began = self._took_s = self._last_at = 0.0  # of the last full collection

    def install(self) -> None:
        """Take over the collections of this process."""
        gc.set_threshold(*THRESHOLDS)
        if self._measure not in gc.callbacks:
            gc.callbacks.append(self._measure)

    def collect_if_due(self) -> None:
        """Call this regularly."""
        is_due = self._took_s < FAST_S and time.monotonic() > self._last_at + INTERVAL_S
        if gc.isenabled() and (self.is_wanted or is_due):
            self.is_wanted = False
            gc.collect()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Collect once after a block that copies the object, instead of each time it has grown."""
        was_enabled = gc.isenabled()
        gc.disable()
        try:
            yield
        finally:
            if gc.get_count()[0] > THRESHOLDS[0]:
                self.is_wanted = False
                gc.collect()
            if was_enabled:
                gc.enable()

    def _measure(self, phase: str, info: dict[str, int]) -> None:
        if info["generation"] == 2 and phase == "start":
            self._began = time.thread_time()
        elif info["generation"] == 2:
            self._took_s, self._last_at = time.thread_time() - self._began, time.monotonic()
