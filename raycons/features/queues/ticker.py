"""Proposes the ticks of all schedules, by this host's wall clock. A cluster's supervisor runs it.

A proposer stores nothing, and any number of them may run: the cluster admits each tick once
(`state_machines.kv.queues.schedules`).
"""

import asyncio
import logging
import math
from collections.abc import Callable

from raycons import errors
from raycons.features.queues.listings import queue_name
from raycons.features.queues.rules import LATE_US, ScheduleRule, tick_time
from raycons.runtime.client.names import decode_name
from raycons.runtime.client.shell import QUESTION_S, AsyncClient
from raycons.runtime.member.clock import time_of_day
from raycons.runtime.state_machines.kv.queues.messages import (
    ListSchedules,
    ScheduleRow,
    SchedulesListed,
    ScheduleState,
    StartSchedule,
    Tick,
)

_log = logging.getLogger(__name__)

POLL_S = 1.0  # the longest time between two looks at the wall clock, which may be set
RETRY_S = 0.5
MAX_SKEW_US = 1_000_000  # a provisional start stays if it is so close to this host's clock
MAX_AHEAD_US = 60_000_000  # the status reports a schedule that is further ahead of the clock


def wall_us() -> int:
    """Microseconds since 1970."""
    return int(time_of_day() * 1e6)


class _TrackedSchedule:
    """One schedule, as far as this proposer knows."""

    def __init__(self, scheduled: ScheduleRow) -> None:
        self.scheduled = scheduled
        self.rule = ScheduleRule.read(scheduled.rule)
        self.passed(scheduled.last_us)
        self.set_us = scheduled.set_us  # None: its start is not provisional
        if self.set_us is not None:
            self.next_us = -math.inf

    def passed(self, last_us: int) -> None:
        """No tick up to this time is left to propose."""
        self.last_us = last_us
        self.next_us = next(self.rule.ticks(last_us), math.inf)

    def tick(self, ticks_us: list[int], until_us: int = 0) -> Tick:
        """The operation that proposes these ticks."""
        scheduled = self.scheduled
        return Tick(scheduled.queue, scheduled.name, scheduled.id, tuple(ticks_us), until_us)


class ScheduleTicker:
    """A proposer; `now_us` is its wall clock."""

    def __init__(self, client: AsyncClient, now_us: Callable[[], int] = wall_us) -> None:
        self._client = client
        self._now_us = now_us
        self._followed: dict[int, _TrackedSchedule | None] = {}  # by id; None: paused or unreadable

    async def run(self) -> None:
        """Propose ticks until the client is closed."""
        while not self._client.closed:
            try:
                await self._wait_for_change(await self._client.ask(ListSchedules()))
            except errors.RayconsError as error:
                _log.debug("event=ticks-postponed error=%s", error)
                await asyncio.sleep(RETRY_S)

    def notes(self) -> tuple[str, ...]:
        """A warning if schedules wait for a clock that was set back, since no tick enters twice."""
        limit_us = self._now_us() + MAX_AHEAD_US
        started = (each for each in self._followed.values() if each and each.set_us is None)
        ahead = [each for each in started if each.last_us > limit_us]
        if not ahead:
            return ()
        first, *others = ahead
        name, queue = decode_name(first.scheduled.name), queue_name(first.scheduled.queue)
        until = tick_time(first.last_us)
        note = (
            f"schedule {name!r} of queue {queue!r} does not tick until {until:%Y-%m-%d %H:%M} UTC, "
            "because the head node's clock once showed that time; if the clock is right now, call "
            f"unschedule({name!r}) on the queue, and then every() again"
        )
        return (f"{note} (also affected: {len(others)} more)" if others else note,)

    async def _wait_for_change(self, listing: SchedulesListed) -> None:
        known = self._followed
        self._followed = {
            each.id: known[each.id] if each.id in known else _track(each)
            for each in listing.schedules
        }
        followed = [*filter(None, self._followed.values())]
        question = ListSchedules(tuple(self._followed))
        changed = asyncio.ensure_future(self._client.ask(question, QUESTION_S))
        try:
            while not changed.done():
                now_us = self._now_us()
                due = [self._propose(each) for each in followed if each.next_us <= now_us]
                for error in filter(None, await asyncio.gather(*due, return_exceptions=True)):
                    raise error
                next_us = min((each.next_us for each in followed), default=math.inf)
                left_s = min((next_us - self._now_us()) / 1e6, POLL_S) if followed else None
                await asyncio.wait([changed], timeout=left_s)
        finally:
            changed.cancel()
            await asyncio.gather(changed, return_exceptions=True)

    async def _propose(self, followed: _TrackedSchedule) -> None:
        if followed.set_us is not None:
            await self._start(followed, followed.set_us)
            return
        until_us = 0
        if followed.rule.missed == "skip":
            # If this process is paused after it has read its clock, the ticks must not enter late.
            before: ScheduleState = await self._client.submit(followed.tick([]))
            until_us = before.time_us + LATE_US
        now_us = self._now_us()
        ticks_us = followed.rule.due(followed.last_us, now_us)
        if not ticks_us:
            followed.passed(max(followed.last_us, now_us))
            return
        ticked: ScheduleState = await self._client.submit(followed.tick(ticks_us, until_us))
        if ticked.id == followed.scheduled.id:
            followed.passed(max(followed.last_us, ticked.last_us))
        else:  # it was changed or cancelled, and the next listing follows
            followed.next_us = math.inf

    async def _start(self, followed: _TrackedSchedule, set_us: int) -> None:
        """Start a schedule at the time that this host's clock showed when the schedule was set."""
        scheduled = followed.scheduled
        present: ScheduleState = await self._client.submit(followed.tick([]))
        since_us = self._now_us() - (present.time_us - set_us)
        if abs(since_us - scheduled.last_us) <= MAX_SKEW_US:
            since_us = scheduled.last_us  # keep the first tick that `every` has returned
        start = StartSchedule(scheduled.queue, scheduled.name, scheduled.id, since_us)
        started: ScheduleState = await self._client.submit(start)
        followed.set_us = None
        followed.passed(started.last_us)
        if started.id != scheduled.id:
            followed.next_us = math.inf


def _track(scheduled: ScheduleRow) -> _TrackedSchedule | None:
    if scheduled.paused:
        return None
    try:
        return _TrackedSchedule(scheduled)
    except (errors.BadArgument, OverflowError) as error:
        _log.error("event=schedule-unreadable name=%r error=%s", decode_name(scheduled.name), error)
        return None
