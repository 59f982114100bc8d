"""The callers that wait at this member for a condition. They are not replicated state.

A call whose condition is false has no effect. Its caller then asks the leader for news, as a watch
does, and tries again when the leader finds the condition true. That is only a hint, because another
call may come first. So a lost or needless hint costs time or an attempt, but never correctness.

- A condition is checked when its caller arrives, and after each change. So no change is missed
  between the caller's attempt and its question.
- Checking gets a bounded share of the time, and a pass over the waiters may take several turns.
- All callers of a query are woken together. A call may use up what it has waited for, so at first
  only one caller of each method is woken. More follow as long as their attempts succeed, and also
  if a woken caller makes no attempt, because it may have died.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from raycons.config import MIB
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.state_machines.contract import Ticket
from raycons.runtime.state_machines.kv.objects import AwaitCondition, Call, CallOutcome, is_waiting

MAX_WAITERS = 10_000
MAX_WAITER_BYTES = 64 * MIB  # of their arguments
TOO_MANY = (
    f"the cluster has {MAX_WAITERS:,} waiting calls, or {MAX_WAITER_BYTES // MIB} MiB of their "
    "arguments, which is the limit"
)
SLICE_S = 0.001  # of checking in one turn
PAUSE_RATIO = 4  # the time between two slices, as a multiple of the time that one takes
GROWTH = 4  # how many callers are woken after each one that succeeds
PATIENCE_S = 0.05  # for the attempt of a woken caller, unless attempts usually take longer


@dataclass(slots=True)
class _Waiter:
    asked: AwaitCondition
    holds: Callable[[], bool] | None = None  # for the present copy


@dataclass
class _Group:
    """The waiters of one method."""

    waiters: dict[Ticket, _Waiter] = field(default_factory=dict)  # the oldest first
    unchecked: deque[Ticket] = field(default_factory=deque)  # the rest of this pass
    is_stale: bool = False  # the object has changed since this pass began
    woken_at: deque[float] = field(default_factory=deque)  # of those whose attempt is awaited
    window: int = 1  # how many of these there may be


class Waiters:
    """Decides which waiters to wake. It calls `rebuild` if a condition has changed the object."""

    def __init__(self, host: Host, rebuild: Callable[[], None]) -> None:
        self._host, self._rebuild = host, rebuild
        self._groups: dict[str, _Group] = {}
        self._asked: dict[Ticket, AwaitCondition] = {}  # also the woken ones, until they are told
        self._tickets: dict[int, Ticket] = {}  # by the caller's id
        self._size_bytes = 0
        self._woken: list[Ticket] = []
        self._instance: Instance | None = None
        self._now = self._resume_at = self._attempt_s = 0.0

    def __len__(self) -> int:
        return len(self._asked)

    def __contains__(self, ticket: Ticket) -> bool:
        return ticket in self._asked

    @property
    def in_use(self) -> bool:
        """Whether to call `note_calls` and `note_change`."""
        return bool(self._groups)

    def add(self, ticket: Ticket, asked: AwaitCondition) -> bool:
        """Let a caller wait; False if this member is at its limit."""
        size_bytes = self._size_bytes + len(asked.arguments) + len(asked.keywords)
        if len(self._asked) >= MAX_WAITERS or size_bytes > MAX_WAITER_BYTES:
            return False
        self._asked[ticket], self._tickets[asked.id], self._size_bytes = asked, ticket, size_bytes
        group = self._groups.setdefault(asked.method, _Group())
        group.waiters[ticket] = _Waiter(asked)
        group.unchecked.append(ticket)
        return True

    def remove(self, ticket: Ticket) -> None:
        """A question has ended."""
        if (asked := self._asked.pop(ticket, None)) is not None:
            self._size_bytes -= len(asked.arguments) + len(asked.keywords)
            if self._tickets.get(asked.id) == ticket:
                del self._tickets[asked.id]
            if (group := self._groups.get(asked.method)) is not None:
                group.waiters.pop(ticket, None)

    def cancel(self, id: int) -> None:
        """A caller has given up, so answer its question."""
        if (ticket := self._tickets.get(id)) is not None:
            group = self._groups.get(self._asked[ticket].method)
            if group is not None and group.waiters.pop(ticket, None) is not None:
                self._woken.append(ticket)

    def wake_all(self) -> None:
        """Let all callers try again."""
        for group in self._groups.values():
            self._woken += group.waiters
            group.waiters.clear()

    def take_woken(self) -> list[Ticket]:
        """The tickets of the callers that should try again."""
        woken, self._woken = self._woken, []
        return [ticket for ticket in woken if ticket in self._asked]

    def note_calls(self, calls: Sequence[Call], outcomes: Sequence[CallOutcome]) -> None:
        """The log has had these calls. Any call of a method stands for a woken caller's attempt."""
        for call, outcome in zip(calls, outcomes, strict=True):
            if (group := self._groups.get(call.method)) is not None and group.woken_at:
                self._attempt_s += (self._now - group.woken_at.popleft() - self._attempt_s) / 8
                group.window = 1 if is_waiting(outcome) else group.window + GROWTH - 1
        if not all(map(is_waiting, outcomes)):
            self.note_change()

    def note_change(self) -> None:
        """The object may have changed."""
        for group in self._groups.values():
            group.is_stale = True

    def check(self, instance: Instance, now: float) -> float:
        """Check some conditions; returns when to call this again, unless there is an entry."""
        self._now = now
        if instance is not self._instance:
            self._use(instance)
        if now >= self._resume_at and any(map(self._has_work, self._groups.values())):
            began = self._host.now()
            instance.mutations.begin({*self._groups})
            with instance.checking_conditions():
                for method in [*self._groups]:
                    self._check(instance, method, began + SLICE_S)
            if instance.mutations.has_changed():
                self._rebuild()
                self.wake_all()  # an attempt makes the same change on all members
            first = next(iter(self._groups))
            self._groups[first] = self._groups.pop(first)  # another one begins the next slice
            self._resume_at = now + PAUSE_RATIO * (self._host.now() - began)
        for method in [
            name for name, it in self._groups.items() if not (it.waiters or it.woken_at)
        ]:
            del self._groups[method]
        return min(map(self._next_at, [*self._groups.values()]), default=math.inf)

    def _use(self, instance: Instance) -> None:
        """After an upgrade or a transfer."""
        self._instance = instance
        self.note_change()
        for group in self._groups.values():
            for waiter in group.waiters.values():
                waiter.holds = None

    def _has_work(self, group: _Group) -> bool:
        while group.woken_at and group.woken_at[0] + self._patience_s <= self._now:
            group.woken_at.popleft()
            group.window += 1
        has_room = len(group.woken_at) < group.window
        return has_room and bool(group.waiters) and (group.is_stale or bool(group.unchecked))

    @property
    def _patience_s(self) -> float:
        return max(PATIENCE_S, 3 * self._attempt_s)

    def _next_at(self, group: _Group) -> float:
        if self._has_work(group):
            return max(self._now, self._resume_at)
        return group.woken_at[0] + self._patience_s if group.woken_at else math.inf

    def _check(self, instance: Instance, method: str, until: float) -> None:
        group, now = self._groups[method], self._host.now
        condition = instance.interface.conditions.get(method)
        self._host.note_method(method)
        while len(group.woken_at) < group.window:
            if not group.unchecked:
                if not (group.is_stale and group.waiters):
                    group.window = max(1, len(group.woken_at))  # nobody else is ready
                    return
                group.unchecked, group.is_stale = deque(group.waiters), False
            if (waiter := group.waiters.get(ticket := group.unchecked.popleft())) is None:
                continue
            try:
                waiter.holds = waiter.holds or instance.condition_of(waiter.asked)
                holds = waiter.holds()
            except self._host.interrupts:
                raise
            except BaseException:  # noqa: BLE001  the caller's attempt will raise it
                holds = True
            if holds:
                del group.waiters[ticket]
                self._woken.append(ticket)
                if method not in instance.query_names:
                    group.woken_at.append(self._now)
            elif condition is not None and condition.ignores_arguments:
                group.unchecked, group.is_stale = deque(), False
            if now() > until:
                return
