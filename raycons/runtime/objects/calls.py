"""What the methods of a replicated class use: `raycons.query` and `raycons.current_call`."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Hashable
from datetime import timedelta
from functools import cached_property
from inspect import isfunction
from random import Random
from typing import TYPE_CHECKING, Any, cast

from raycons.errors import BadArgument, Unsupported
from raycons.runtime.objects.running.recursion import raise_limit, restore_limit
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP
from raycons.util.numeric import real_number

if TYPE_CHECKING:
    from raycons.runtime.objects.running.timers import Timers


QUERY_MARK = "__raycons_query__"
MAX_DELAY_S = 10**10


def query[F: Callable[..., Any]](method: F) -> F:
    """Mark a method of a replicated class that only reads.

    One member answers a query from its copy of the object, without writing to the log. If a query
    turns out to change the object, it goes through the log from then on. A property is a query
    without this mark.
    """
    if isinstance(cast(object, method), property):
        return method
    function = getattr(method, "__func__", method)  # of a static or class method
    if not isfunction(function):
        raise BadArgument(f"@raycons.query decorates a method, not {method!r}")
    setattr(function, QUERY_MARK, True)
    return method


class CurrentCall:
    """The call that a replicated object is running. Its values are the same on all members.

    A query sees the index of the last call or timer before it, and the present time.
    """

    def __init__(self, id: int, time_us: int, seed: int) -> None:
        """@private"""
        self._id = id
        self._time_us = time_us
        self._seed = seed

    @property
    def index(self) -> int:
        """The index of the call's log entry. Concurrent calls can share an entry."""
        return self._id // MAX_PER_STEP

    @property
    def time(self) -> float:
        """The cluster's replicated time, in seconds. It never decreases, and is not a date."""
        if (context := _running.context) is not None:
            context.has_read_time = True
        return self._time_us / 1e6

    @cached_property
    def random(self) -> Random:
        """A random number generator with a different seed for each call."""
        return Random(self._seed << 64 | self._id)

    def set_timer(
        self, method: Callable[..., object], seconds: float, *arguments: Hashable
    ) -> None:
        """Call a method of the object on all members, exactly once, and never before this delay.

        It replaces a timer with the same method and arguments. Timers are part of the state, and
        need no client. If the method raises an exception, `raycons status` shows it.

        Args:
            method: such as `self._expire`. It may be private, and its condition is skipped.
            seconds: counted from `time`. A deadline that has passed is due at once.
            arguments: hashable values for the method.

        Raises:
            BadArgument: one of these is not valid, or the object has a million timers. Or it should
                replace a timer, but has a caller's argument that does not equal its own copy.
            Unsupported: this is a query.
        """
        context, timers = _with_timers()
        given = context.given()
        due_us = context.time_us + delay_us(seconds, may_be_past=given is not None)
        timers.set(context.owner, method, due_us, arguments, given)

    def cancel_timer(self, method: Callable[..., object], *arguments: Hashable) -> None:
        """Remove the timer with exactly this method and these arguments, if there is one.

        Raises BadArgument for a caller's argument that does not equal its own copy.
        """
        context, timers = _with_timers()
        timers.cancel(context.owner, method, arguments, context.given())

    def __repr__(self) -> str:
        return f"CurrentCall(index={self.index}, time={self._time_us / 1e6})"


def delay_us(seconds: Any, *, may_be_past: bool = False) -> int:
    """A user's delay in microseconds. Raises BadArgument."""
    number = seconds.total_seconds() if isinstance(seconds, timedelta) else real_number(seconds)
    if may_be_past and number is not None and number < 0:
        return 0
    if number is None or not 0 <= number <= MAX_DELAY_S:
        raise BadArgument(
            f"expected a number of seconds from 0 to {MAX_DELAY_S:,}, not {seconds!r}"
        )
    return math.ceil(round(number * 1e6, 3))


def _with_timers() -> tuple[CallContext, Timers]:
    context = _running.context
    if context is None or context.timers is None:
        raise Unsupported(
            "only a method that goes through the log can set or cancel a timer, but not a query; "
            "and all members must run raycons 0.10.0 or later"
        )
    return context, context.timers


class CallContext:
    """Where an object is in the log. Inside `with`, `current_call` describes that position."""

    __slots__ = (
        "_limit",
        "arguments",
        "call",
        "has_read_time",
        "id",
        "in_condition",
        "is_deterministic",
        "owner",
        "seed",
        "time_us",
        "timers",
    )

    def __init__(self, id: int = 0, time_us: int = 0, seed: int = 0) -> None:
        self.id = id
        self.time_us = time_us
        self.seed = seed
        self.call: CurrentCall | None = None  # reset it for each call
        self.has_read_time = self.in_condition = self.is_deterministic = False
        self.arguments: Any = ()  # of the running call, unless they are plain data
        self.owner: Any = None
        self.timers: Timers | None = None

    def given(self) -> Any:
        """What the caller has sent; None under the rules before format 10."""
        return self.arguments if self.is_deterministic else None

    def allow_timers(self, owner: Any, timers: Timers | None) -> CallContext:
        """Let the next `with` block set timers for this object."""
        self.owner, self.timers = owner, timers
        return self

    def __enter__(self) -> None:
        self.call = None
        _running.context, self._limit = self, raise_limit()

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        _running.context = self.owner = self.timers = None
        self.in_condition, self.arguments = False, ()
        restore_limit(self._limit)


class _Running(threading.local):
    context: CallContext | None = None


_running = _Running()


def current_call() -> CurrentCall:
    """Return the call that this method of a replicated object is running.

    Raises RuntimeError outside such a method, including in `__init__`.
    """
    context = _running.context
    if context is None:
        raise RuntimeError(
            "raycons.current_call() works only in a method that was called through "
            "cluster.state_machine(), and in __upgrade__; in a test, use raycons.FakeClock"
        )
    if context.in_condition:
        raise Unsupported(
            "a condition cannot use raycons.current_call(), because it is checked only after the "
            "object has changed: have a timer change a field instead"
        )
    if context.call is None:
        context.call = CurrentCall(context.id, context.time_us, context.seed)
    return context.call


def refuse_inside_method() -> None:
    """Raise Unsupported in a method of a replicated object, which must not wait for a cluster."""
    if _running.context is not None:
        raise Unsupported(
            "a method of a replicated object cannot use a cluster: every member runs it, and "
            "serves nothing meanwhile; call other methods on self, or return what the caller "
            "should do"
        )
