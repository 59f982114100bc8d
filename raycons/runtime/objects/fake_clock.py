"""Lets a test run the methods and timers of a replicated class on a plain instance."""

import sys
import time
from contextlib import ExitStack
from random import Random
from types import FrameType
from typing import Any, Self

import cloudpickle  # type: ignore[import-untyped]

from raycons.runtime.objects.calls import CallContext, delay_us
from raycons.runtime.objects.determinism.plain_objects import make_deterministic
from raycons.runtime.objects.determinism.sources import Sources, StoredSources
from raycons.runtime.objects.determinism.substitutes import using
from raycons.runtime.objects.running.timers import MAX_TIMERS, Timers
from raycons.runtime.stamps import SEED_BYTES, make_stamp
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP

MAX_RUNS = 2 * MAX_TIMERS  # of timers, while the time stands still


class FakeClock:
    """Stands in for a cluster while you test a plain instance of a replicated class.

    Inside `with`, its methods can use `raycons.current_call()` and set timers. They get the clock,
    random numbers and sets of a member. As for a call on `self`, conditions are skipped.
    `current_call().time` begins at 0, and the date at the real one. Both pass only in `advance`.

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
        seed: of all random numbers and ids.
    """

    def __init__(self, instance: Any, *, seed: int = 0) -> None:
        self._instance = instance
        self._timers = Timers(cloudpickle.dumps)
        self._timers.gets_copies = False
        self._context = _Context(MAX_PER_STEP, 0, seed)
        self._context.is_deterministic = True
        self._seed = Random(seed).randbytes(SEED_BYTES)
        now_s = time.time_ns() / 1e9  # a test may have replaced `time.time`
        stored = StoredSources(
            round(now_s * 1e6), now_s - time.monotonic_ns() / 1e9, make_stamp(0, self._seed)
        )
        self._sources = Sources(self._context, stored)
        self._exits = ExitStack()

    def __enter__(self) -> Self:
        with ExitStack() as exits:
            exits.enter_context(using(self._sources))
            make_deterministic(self._instance, exits)
            exits.enter_context(self._context.allow_timers(self._instance, self._timers))
            self._exits = exits.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._exits.close()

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
        context, id = self._context, self._context.id + MAX_PER_STEP
        date_us = self._sources.date_us + time_us - context.time_us
        self._sources.advance(make_stamp(date_us, self._seed), id, time_us)
        context.id, context.time_us, context.call = id, time_us, None


class _Context(CallContext):
    __slots__ = ()

    def given(self) -> Any:
        """The arguments of the object's outermost method, unless a timer has called it."""
        frame: FrameType | None = sys._getframe()
        arguments: list[Any] = []
        while frame is not None and frame.f_code is not FakeClock.advance.__code__:
            code = frame.f_code
            names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
            if names and frame.f_locals.get(names[0]) is self.owner:
                arguments = [frame.f_locals.get(name) for name in names[1:]]
            frame = frame.f_back
        return arguments if frame is None else []
