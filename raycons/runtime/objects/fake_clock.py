"""Lets a test run the methods and timers of a replicated class on a plain instance."""

from typing import Any, Self

import cloudpickle  # type: ignore[import-untyped]

from raycons.runtime.objects.calls import CallContext, delay_us
from raycons.runtime.objects.running.timers import MAX_TIMERS, Timers
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP

MAX_RUNS = 2 * MAX_TIMERS  # of timers, while the time stands still


class FakeClock:
    """Stands in for a cluster while you test a plain instance of a replicated class.

    Inside `with`, its methods can use `raycons.current_call()` and set timers. As for a call on
    `self`, conditions are skipped. The time begins at 0, and passes only in `advance`.

    >>> import raycons
    >>> class Alarm:
    ...     def start(self):
    ...         raycons.current_call().set_timer(self._ring, 10)
    ...
    ...     def _ring(self):
    ...         print("rang at", raycons.current_call().time)
    >>> with raycons.FakeClock(alarm := Alarm()) as clock:
    ...     alarm.start()
    ...     clock.advance(60)
    rang at 10.0

    Args:
        instance: the object whose methods set timers.
        seed: of `current_call().random`.
    """

    def __init__(self, instance: Any, *, seed: int = 0) -> None:
        self._instance = instance
        self._timers = Timers(cloudpickle.dumps)
        self._context = CallContext(MAX_PER_STEP, 0, seed)

    def __enter__(self) -> Self:
        self._context.allow_timers(self._instance, self._timers).__enter__()
        return self

    def __exit__(self, *exception: object) -> None:
        self._context.__exit__()

    def advance(self, seconds: float) -> None:
        """Let this time pass, and run each timer at its time. A timer's exception propagates."""
        end_us, runs = self._context.time_us + delay_us(seconds), 0
        while (timer := self._timers.take_due(end_us)) is not None:
            runs = runs + 1 if timer.due_us == self._context.time_us else 0
            if runs > MAX_RUNS:
                raise RuntimeError(f"the timer {timer.method} keeps setting itself without a delay")
            self._move_to(timer.due_us)
            getattr(self._instance, timer.method)(*timer.arguments)
        self._move_to(end_us)

    def _move_to(self, time_us: int) -> None:
        context = self._context
        context.id, context.time_us, context.call = context.id + MAX_PER_STEP, time_us, None
