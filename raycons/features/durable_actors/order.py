"""Runs the calls of each caller in the order in which it made them, as with any Ray actor.

Ray can start the calls of an actor with coroutines in any order. So each call names the previous
one and waits for it. The wait is short, because the previous call may never come: it may have been
cancelled, or have ended before the actor restarted.
"""

from collections import OrderedDict
from typing import NamedTuple

from raycons.features.durable_actors.results import CallId

# How long a call waits for the caller's previous one:
UNKNOWN_CALLER_S = 0.1  # if the actor has restarted, and no call of this caller has run since
MISSING_S = 2.0  # otherwise, because the previous call was sent to this process, too

_MAX_CALLERS = 10_000


class _EarlyCall[C](NamedTuple):
    number: int
    call: C


class CallSequencer[C]:
    """Puts arriving calls in order."""

    def __init__(self, *, restarted: bool = False) -> None:
        self._restarted = restarted
        self._last: OrderedDict[str, int] = OrderedDict()  # the last call of each caller that ran
        self._held: dict[str, dict[int, _EarlyCall[C]]] = {}  # by the number that each waits for
        self._newest: dict[str, int] = {}  # the newest call of each caller in `_held`
        self._gaps: dict[str, bool] = {}  # the results of `has_gaps` since the last change

    def is_late(self, id: CallId) -> bool:
        """Whether a newer call of the same caller has arrived before this one, and waits."""
        return id.number < self._newest.get(id.caller, 0)

    def has_gaps(self, caller: str) -> bool:
        """Whether calls are missing between those of this caller that wait."""
        if caller not in self._gaps:
            held = self._held.get(caller, {})
            missing = held.keys() - {each.number for each in held.values()}
            self._gaps[caller] = len(missing) > 1  # one is that before the first
        return self._gaps[caller]

    def arrived(self, id: CallId, previous: int, call: C) -> tuple[list[C], float]:
        """The calls that may run now; if there are none, the seconds until `release` is due."""
        self._gaps.pop(id.caller, None)
        last = self._last.get(id.caller)
        if previous > (last or 0):
            held = self._held.setdefault(id.caller, {})
            held.setdefault(previous, _EarlyCall(id.number, call))  # a retry changes nothing
            self._newest[id.caller] = max(id.number, self._newest.get(id.caller, 0))
            return [], UNKNOWN_CALLER_S if last is None and self._restarted else MISSING_S
        return [call, *self._successors(id.caller, id.number)], 0.0

    def is_awaited(self, caller: str, previous: int) -> bool:
        """Whether a call waits for this one of the same caller."""
        return previous in self._held.get(caller, ())

    def release(self, id: CallId, previous: int) -> list[C]:
        """The calls that can run, in order, after this one has waited long enough."""
        self._gaps.pop(id.caller, None)
        held = self._held.get(id.caller, {})
        if previous not in held:
            return []  # it has run already; later calls have their own timers
        due = [held.pop(before).call for before in sorted(held) if before <= previous]
        return [*due, *self._successors(id.caller, id.number)]

    def _successors(self, caller: str, number: int) -> list[C]:
        """The calls that waited for this one, directly or through each other."""
        ready: list[C] = []
        held = self._held.get(caller)
        while held is not None:
            following = held.pop(number, None)
            if not held:
                del self._held[caller], self._newest[caller]
                held = None
            if following is None:
                break
            number = following.number
            ready.append(following.call)
        self._mark_run(caller, number)
        return ready

    def _mark_run(self, caller: str, number: int) -> None:
        self._last[caller] = max(number, self._last.get(caller, 0))
        self._last.move_to_end(caller)
        if len(self._last) > _MAX_CALLERS:
            self._last.popitem(last=False)
