"""Virtual time: a heap of events, seeded randomness, and a record of recent events.

Rules of this file
- A run depends only on its seed. Every random generator is derived from the seed and a purpose, so
  that a new draw in one place does not change the draws in another.
- Events at the same moment run in the order in which they were scheduled.
- Nothing may depend on the addresses or string hashes of objects: two processes with different hash
  seeds must take the same steps. Equal values of `trace` show that.
"""

import gc
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from heapq import heappop, heappush
from random import Random
from traceback import walk_tb
from typing import Any

Action = Callable[[Any], None]

# More events than this in one virtual second mean an endless loop of messages.
MAX_EVENTS_PER_SECOND = 200_000
EVENT_LOG_LENGTH = 400
DETAIL_LENGTH = 180  # characters shown of one detail; payloads are longer
GC_THRESHOLDS = (50_000, 20, 50)


@contextmanager
def rare_garbage_collections() -> Iterator[None]:
    """Python's garbage collector would take up to a fifth of a simulation's time for nothing."""
    before = gc.get_threshold()
    gc.set_threshold(*GC_THRESHOLDS)
    try:
        yield
    finally:
        gc.set_threshold(*before)


class Violation(Exception):
    """An invariant is violated. The world sets `step` and `time`."""

    def __init__(self, invariant: str, message: str) -> None:
        super().__init__(f"{invariant}: {message}")
        self.invariant = invariant
        self.message = message
        self.step = 0
        self.time = 0.0


class World:
    """The clock of a simulation, and its scheduled events.

    `now` is the virtual time in seconds since the start; `step` counts the executed events.
    """

    __slots__ = ("_heap", "_scheduled", "_story", "now", "seed", "step", "trace")

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.now = 0.0
        self.step = 0
        self.trace = 0  # a checksum over the times and order of events: equal for equal runs
        self._scheduled = 0
        self._heap: list[tuple[float, int, Action, Any]] = []
        self._story: deque[tuple[float, int, str, tuple[Any, ...]]] = deque(maxlen=EVENT_LOG_LENGTH)

    def random(self, purpose: str) -> Random:
        """Create the generator for `purpose`, which depends only on that and the seed.

        >>> World(7).random("disk").random() == World(7).random("disk").random()
        True
        """
        # `Random` hashes strings with SHA-512, which is the same in every process, unlike `hash`.
        return Random(f"{self.seed}/{purpose}")

    def at(self, time: float, action: Action, argument: Any = None) -> None:
        """Call `action(argument)` at virtual second `time`, or now if that is past."""
        self._scheduled += 1
        if time < self.now:
            time = self.now
        heappush(self._heap, (time, self._scheduled, action, argument))

    def after(self, delay_s: float, action: Action, argument: Any = None) -> None:
        """Call `action(argument)` in `delay_s` virtual seconds."""
        self._scheduled += 1
        heappush(self._heap, (self.now + delay_s, self._scheduled, action, argument))

    @property
    def next_event_s(self) -> float:
        """The time of the next scheduled call; infinity if there is none."""
        return self._heap[0][0] if self._heap else float("inf")

    @property
    def scheduled(self) -> int:
        return len(self._heap)

    def scheduled_arguments(self, action: Action) -> list[Any]:
        return [argument for _, _, each, argument in self._heap if each == action]

    def run(self, until: float, finished: Callable[[], bool] | None = None) -> None:
        """Run events up to virtual second `until`, or until `finished()` returns True.

        Raises Violation, see `catch_violations`.
        """
        with self.catch_violations():
            while self.now < until and (finished is None or not finished()):
                self._run_slice(min(until, self.now + 1.0 if finished is None else self.now + 0.05))

    @contextmanager
    def catch_violations(self) -> Iterator[None]:
        """A context for every call of simulated code.

        Raises Violation, with step and time, if an invariant is violated. Any other exception from
        the simulated code counts as a violation, too: an engine must not raise.
        """
        try:
            yield
        except Violation as violation:
            raise self.timestamp(violation) from None
        except Exception as error:
            raise self.timestamp(Violation("no-exception", _describe(error))) from error

    def _run_slice(self, until: float) -> None:
        heap, trace = self._heap, self.trace
        first = self.step + 1
        try:
            for step in range(first, first + MAX_EVENTS_PER_SECOND + 1):
                if not heap or heap[0][0] > until:
                    break
                time, sequence, action, argument = heappop(heap)
                # A tuple of numbers has the same hash in every process.
                trace = hash((trace, time, sequence))
                self.now = time
                self.step = step
                action(argument)
            else:
                raise Violation("no-livelock", f"{MAX_EVENTS_PER_SECOND} events in a second")
        finally:
            self.trace = trace
        self.now = until

    def timestamp(self, violation: Violation) -> Violation:
        """Set the violation's step and time to the current ones."""
        violation.step, violation.time = self.step, self.now
        return violation

    def log_event(self, kind: str, *details: Any) -> None:
        """Record an event for the story of a failed run; it is formatted only if needed."""
        self._story.append((self.now, self.step, kind, details))

    def event_log(self) -> list[str]:
        """The last recorded events, one per line."""
        return [
            f"{time:10.6f}  #{step:<7} {kind:<10} {' '.join(map(_shorten, details))}"
            for time, step, kind, details in self._story
        ]


def _shorten(detail: Any) -> str:
    """The detail as text, without the bulk of a large payload.

    >>> _shorten("to 3")
    'to 3'
    """
    text = str(detail)
    if len(text) <= DETAIL_LENGTH:
        return text
    return f"{text[:DETAIL_LENGTH]}... ({len(text)} characters)"


def _describe(error: Exception) -> str:
    """The error in one line, with file, line and function of the last frames."""
    frames = [
        f"{'/'.join(frame.f_code.co_filename.split('/')[-2:])}:{line} {frame.f_code.co_name}"
        for frame, line in walk_tb(error.__traceback__)
    ]
    return f"{type(error).__name__}: {error} at {' < '.join(reversed(frames[-5:]))}"
