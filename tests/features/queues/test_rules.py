"""The ticks of schedules, also on days with 23 and 25 hours."""

from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from raycons.errors import BadArgument
from raycons.features.queues.rules import ScheduleRule, tick_time

ZONE = "Europe/Berlin"


def microseconds(text: str) -> int:
    return round(datetime.fromisoformat(text).timestamp()) * 10**6


@pytest.mark.parametrize(
    ("cron", "start", "expected"),
    [
        ("30 2 * * *", "2026-03-28T12:00+01:00", ["29 03:00+0200", "30 02:30+0200"]),
        ("30 2 * * *", "2026-10-24T12:00+02:00", ["25 02:30+0200", "26 02:30+0100"]),
        ("30 2 * * *", "2026-10-25T02:10+01:00", ["26 02:30+0100"]),
        ("15 30 2 * * *", "2026-03-28T12:00+01:00", ["29 03:00+0200", "30 02:30+0200"]),
        ("15 30 2 * * *", "2026-10-24T12:00+02:00", ["25 02:30+0200", "26 02:30+0100"]),
        ("*/30 30 2 * * *", "2026-10-25T02:30:10+02:00", ["25 02:30+0200", "26 02:30+0100"]),
        ("30 * * * *", "2026-03-29T01:00+01:00", ["29 01:30+0100", "29 03:30+0200"]),
        (
            "30 * * * *",
            "2026-10-25T02:00+02:00",
            ["25 02:30+0200", "25 02:30+0100", "25 03:30+0100"],
        ),
    ],
)
def test_ticks_are_the_same_when_clocks_change_wherever_a_proposer_begins(
    cron: str, start: str, expected: list[str]
) -> None:
    rule = ScheduleRule.read(ScheduleRule.of(cron, ZONE, "all").encode())
    last_us = microseconds(start)
    ticks = [*islice(rule.ticks(last_us), len(expected))]
    assert [f"{tick_time(t).astimezone(ZoneInfo(ZONE)):%d %H:%M%z}" for t in ticks] == expected
    for tick_us in ticks:
        assert next(rule.ticks(last_us)) == next(rule.ticks(tick_us - 1)) == tick_us
        last_us = tick_us


def test_the_latest_of_millions_of_missed_ticks_is_found_without_counting_them() -> None:
    now_us = microseconds("2030-01-01T00:00:30+00:00")
    assert ScheduleRule.of("* * * * *", "UTC", "latest").due(0, now_us) == [now_us - 30 * 10**6]
    assert len(ScheduleRule.of(1, "UTC", "all").due(0, now_us)) == 1000


@pytest.mark.parametrize(
    ("typed", "plain"),
    [
        ("@daily", "0 0 * * *"),
        ("@WEEKLY", "0 0 * * 0"),
        ("0 9 * * sat-sun", "0 9 * * 6,0"),
        ("0 9 * * mon-sun", "0 9 * * 1,2,3,4,5,6,0"),
        ("0 9 * * 7-2", "0 9 * * 0,1,2"),
        ("0 22-4/2 30-2 nov-February Tues,thursday#2", "0 22,0,2,4 30,31,1,2 11,12,1,2 Tue,thu#2"),
        ("0 0 12 * * ?", "0 0 12 * * *"),
        ("0 0 12 ? * MON#2 *", "0 0 12 * * MON#2"),
        ("0 12 ? * 1", "0 12 * * 1"),
        *(
            (each, each)
            for each in ("*/60 */24 L * 5L", "*/45 1-5/2 LW jan-Mar 0-7", "0 0 * * sun")
        ),
    ],
)
def test_a_clear_spelling_is_stored_as_earlier_releases_read_it(typed: str, plain: str) -> None:
    assert ScheduleRule.of(typed, "UTC", "all").cron == plain


@pytest.mark.parametrize(
    ("when", "cause"),
    [
        ("*/90 * * * *", "would not tick every 90 minutes"),
        ("0 0 1,*/45 * *", "would not tick every 45 days"),
        ("@reboot", "the names with @ are"),
        ("60", "needs 5 fields.*a number of seconds"),
        ("0 0 12 * * ? 2030", "but has 7"),
        ("0 12 * * ? *", "6 fields begin with seconds"),
        ("0 0 12 ? * 2-6", "number the days of the week differently"),
        ("0 0 28-3/2 * *", "across the end of a month"),
        ("70-5 * * * *", "Bad minute"),
        ("0 9 * * mo", "Bad day-of-week"),
        ("TZ=Asia/Tokyo 0 6 * * *", "a different time zone"),
        (7 * 86_400, "cannot follow the zone"),
    ],
)
def test_an_unclear_schedule_is_refused_with_its_cause(when: Any, cause: str) -> None:
    with pytest.raises(BadArgument, match=cause):
        ScheduleRule.of(when, ZONE, "all")


def test_a_stored_rule_that_is_refused_today_goes_on_ticking() -> None:
    stored = ScheduleRule("*/90 * * * *", 0, "UTC", "all").encode()
    assert next(ScheduleRule.read(stored).ticks(0)) == 3600 * 10**6


@pytest.mark.parametrize(
    ("when", "zone", "expected"),
    [
        (86_400, ZONE, ["29 00:00+0100", "30 00:00+0200"]),
        (timedelta(hours=12), ZoneInfo("Asia/Tokyo"), ["29 00:00+0900", "29 12:00+0900"]),
        (3600, "Asia/Kolkata", ["28 18:00+0530", "28 19:00+0530"]),
        (7 * 86_400, UTC, ["02 00:00+0000", "09 00:00+0000"]),
        ("CRON_TZ=Asia/Tokyo @daily", "UTC", ["29 00:00+0900", "30 00:00+0900"]),
    ],
)
def test_a_schedule_follows_its_zone(when: Any, zone: Any, expected: list[str]) -> None:
    rule = ScheduleRule.of(when, zone, "all")
    ticks = islice(rule.ticks(microseconds("2026-03-28T12:00+00:00")), 2)
    local = [tick_time(each).astimezone(ZoneInfo(rule.zone)) for each in ticks]
    assert [f"{each:%d %H:%M%z}" for each in local] == expected


@pytest.mark.parametrize("seconds", [7, 60, 3600])
def test_an_interval_that_its_zone_does_not_move_keeps_its_rule(seconds: int) -> None:
    assert ScheduleRule.of(seconds, ZONE, "all") == ScheduleRule("", seconds * 10**6, ZONE, "all")
