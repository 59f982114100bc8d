"""The rule of a schedule, and the ticks that follow from it; without a clock or I/O.

A tick is named by its time, in microseconds since 1970. All proposers compute the same names from
a rule, whenever they start. Cron expressions behave as in Debian's cron when clocks change: a fixed
time that is skipped ticks right after the gap, and one that occurs twice ticks the first time.
"""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import count, islice, takewhile
from typing import Any, Literal, NamedTuple, get_args
from zoneinfo import ZoneInfo

import msgspec

from raycons.arguments import check_choice
from raycons.errors import BadArgument
from raycons.features.queues import cron
from raycons.runtime.state_machines.kv.queues.messages import MAX_ITEMS
from raycons.util.formatting import brief
from raycons.util.numeric import real_number

Missed = Literal["latest", "all", "skip"]

LATE_US = 10_000_000  # a tick that could not enter for so long is missed
_MIN_INTERVAL_S, _MAX_INTERVAL_S = 0.01, 1e9  # of an interval
_MINUTE_US = 60_000_000
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_WINTER_AND_SUMMER = datetime(2026, 1, 1, tzinfo=UTC), datetime(2026, 7, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)


class _Schedule(NamedTuple):
    queue: str
    name: str
    when: str | float
    zone: str
    missed: Missed
    next: datetime | None  # the first tick that has not entered, in `zone`; None: there is no more


class Schedule(_Schedule):
    """A schedule of a queue: the tuple `queue`, `name`, `when`, `zone`, `missed`, `next`.

    See `queue.every` for the fields. The `paused` attribute is True in a cluster that was restored
    under a different name, until `queue.resume`; `next` is None until then.
    """

    paused = False

    def __repr__(self) -> str:
        plain = super().__repr__()
        return f"{plain[:-1]}, paused=True)" if self.paused else plain


class ScheduleRule(msgspec.Struct, frozen=True):
    """When a schedule ticks: by a cron expression, or at the multiples of an interval."""

    cron: str
    interval_us: int
    zone: str
    missed: Missed

    @classmethod
    def of(cls, when: Any, zone: Any, missed: Any) -> ScheduleRule:
        """The rule for the arguments of `every`; raises BadArgument."""
        check_choice("missed", missed, get_args(Missed))
        zone = str(zone) if isinstance(zone, tzinfo) else zone
        if isinstance(when, str):
            return cls._of_expression(" ".join(when.split()), zone, missed)
        seconds = _seconds(when)
        if seconds is None or not _MIN_INTERVAL_S <= seconds <= _MAX_INTERVAL_S:
            raise BadArgument(
                f"a schedule cannot tick every {brief(when)}; expected a cron expression such as "
                f'"*/5 * * * *", or at least {_MIN_INTERVAL_S:g} seconds'
            )
        return cls("", round(seconds * 1e6), zone, missed).checked()._in_zone()

    @classmethod
    def _of_expression(cls, typed: str, zone: Any, missed: Missed) -> ScheduleRule:
        expression, own_zone = cron.split_time_zone(typed)
        if own_zone is not None and zone not in ("UTC", own_zone):
            raise BadArgument(f"{brief(typed)} has a different time zone from zone={brief(zone)}")
        try:
            expression = cron.normalize(expression)
        except ValueError as error:
            raise _bad_expression(typed, str(error)) from None
        return cls(expression, 0, zone if own_zone is None else own_zone, missed).checked()

    def _in_zone(self) -> ScheduleRule:
        """This interval by the clocks of its zone: a cron expression, if its ticks differ."""
        offsets = (day.astimezone(ZoneInfo(self.zone)).utcoffset() for day in _WINTER_AND_SUMMER)
        if not any(offset and offset // _MICROSECOND % self.interval_us for offset in offsets):
            return self
        seconds = self.interval_us / 1e6
        if expression := cron.from_interval(seconds):
            return ScheduleRule(expression, 0, self.zone, self.missed)
        if seconds < 3600:  # it has no fixed times of day that anybody could rely on
            return self
        raise BadArgument(
            f"an interval of {seconds:.15g} s ticks at its multiples since 1970 in UTC, and "
            f'cannot follow the zone {self.zone!r}; use a cron expression such as "0 0 * * mon", '
            "or no zone"
        )

    @classmethod
    def read(cls, stored: bytes) -> ScheduleRule:
        """A stored rule; raises BadArgument if this release or this host cannot follow it."""
        try:
            return msgspec.json.decode(stored, type=cls).checked()
        except msgspec.DecodeError as error:
            raise BadArgument(f"this release cannot read the rule of a schedule: {error}") from None

    def checked(self) -> ScheduleRule:
        """This rule, if it has ticks; raises BadArgument."""
        from cronsim import CronSimError

        try:
            ZoneInfo(self.zone)
        except KeyError, ValueError, TypeError, OSError:
            raise BadArgument(
                f'there is no time zone {brief(self.zone)}; expected a name such as "Europe/Berlin"'
            ) from None
        try:
            if next(self.ticks(0), None) is not None:
                return self
            problem = "It never ticks"
        except CronSimError as error:
            problem = str(error)
        raise _bad_expression(self.cron, problem)

    def encode(self) -> bytes:
        """The bytes that the cluster keeps."""
        return msgspec.json.encode(self)

    @property
    def when(self) -> str | float:
        """The cron expression, or the interval in seconds."""
        return self.cron or self.interval_us / 1e6

    def schedule(self, queue: str, name: str, last_us: int) -> Schedule:
        """The schedule with this rule in readable form, if its last tick was `last_us`."""
        next_us = next(self.ticks(last_us), None)
        first = None if next_us is None else tick_time(next_us).astimezone(ZoneInfo(self.zone))
        return Schedule(queue, name, self.when, self.zone, self.missed, first)

    def ticks(self, after_us: int) -> Iterator[int]:
        """All ticks after a time, in order.

        >>> [*islice(ScheduleRule.of(2, "UTC", "all").ticks(3_000_000), 2)]
        [4000000, 6000000]
        """
        if self.interval_us > 0:
            return count((after_us // self.interval_us + 1) * self.interval_us, self.interval_us)
        from cronsim import CronSim

        # CronSim follows Debian only with five fields, so it gets these, and seconds are added.
        seconds = sorted(CronSim(self.cron, _EPOCH).seconds)
        start = tick_time(after_us - _MINUTE_US).astimezone(ZoneInfo(self.zone))
        minutes = CronSim(" ".join(self.cron.split()[-5:]), start)
        ticks = ((at - _EPOCH) // _MICROSECOND + s * 10**6 for at in minutes for s in seconds)
        return (tick_us for tick_us in ticks if tick_us > after_us)

    def due(self, last_us: int, now_us: int) -> list[int]:
        """The first ticks that should enter at `now_us`, after the tick `last_us`."""
        if self.missed == "all":
            return [*islice(self._between(last_us, now_us), MAX_ITEMS)]
        span_us = LATE_US
        ticks = [*islice(self._between(max(last_us, now_us - span_us), now_us), MAX_ITEMS)]
        while self.missed == "latest" and not ticks and now_us - span_us > last_us:
            span_us *= 2  # search backwards, because millions may be missed
            ticks = [*self._between(max(last_us, now_us - span_us), now_us)][-1:]
        return ticks

    def _between(self, after_us: int, until_us: int) -> Iterator[int]:
        return takewhile(lambda tick_us: tick_us <= until_us, self.ticks(after_us))


def default_name(when: Any) -> str:
    """The name of a schedule with a valid `when`, if the user gives none."""
    if isinstance(when, str):
        return " ".join(when.split())
    return f"{round((_seconds(when) or 0) * 1e6) / 1e6:.15g}"


def _seconds(when: Any) -> float | None:
    return when.total_seconds() if isinstance(when, timedelta) else real_number(when)


def _bad_expression(expression: str, problem: str) -> BadArgument:
    return BadArgument(
        f"{brief(expression)} is not a valid cron expression ({problem}); expected minute, hour, "
        'day, month and day of the week, as in "30 6 * * mon-fri", or an interval as a number of '
        "seconds"
    )


def tick_time(tick_us: int) -> datetime:
    """The time of a tick, in UTC."""
    return _EPOCH + tick_us * _MICROSECOND
