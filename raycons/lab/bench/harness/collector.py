"""Keeps a load generator's garbage collections out of the latencies that it measures.

A full collection stops a process that has imported Ray for over 100 ms. The loads do not need it,
because reference counting frees their operations.
"""

import contextlib
import gc
from collections.abc import Iterator

from raycons.util import thread_locks

# If other code does leave cycles behind, the collector still runs once this many objects have piled
# up, which take a few hundred MB. So a long run cannot exhaust the memory.
MAX_NEW_OBJECTS = 2_000_000

_lock = thread_locks.RLock()
_own_thresholds: list[int] = []  # the program's, once for each pause that is in effect


@contextlib.contextmanager
def collector_paused() -> Iterator[None]:
    """Pause automatic collections. Pauses can overlap, and the last one restores the settings."""
    with _lock:
        own = _own_thresholds[0] if _own_thresholds else gc.get_threshold()[0]
        _own_thresholds.append(own)
        if 0 < own < MAX_NEW_OBJECTS:  # 0 disables the collector
            gc.set_threshold(MAX_NEW_OBJECTS)
    try:
        yield
    finally:
        with _lock:
            _own_thresholds.pop()
            if not _own_thresholds and gc.get_threshold()[0] == MAX_NEW_OBJECTS:
                gc.set_threshold(own)
