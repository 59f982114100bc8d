"""The ticks of schedules, also on days with 23 and 25 hours."""

from __future__ import annotations

from datetime import datetime
from itertools import islice
from zoneinfo import ZoneInfo

import pytest

from raycons.client.queues.rules import Rule, time_of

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
    rule = Rule.read(Rule.of(cron, ZONE, "all").stored())
    last_us = microseconds(start)
    ticks = [*islice(rule.ticks(last_us), len(expected))]
    assert [f"{time_of(t).astimezone(ZoneInfo(ZONE)):%d %H:%M%z}" for t in ticks] == expected
    for tick_us in ticks:
        assert next(rule.ticks(last_us)) == next(rule.ticks(tick_us - 1)) == tick_us
        last_us = tick_us


def test_the_latest_of_millions_of_missed_ticks_is_found_without_counting_them() -> None:
    now_us = microseconds("2030-01-01T00:00:30+00:00")
    assert Rule.of("* * * * *", "UTC", "latest").due(0, now_us) == [now_us - 30 * 10**6]
    assert len(Rule.of(1, "UTC", "all").due(0, now_us)) == 1000
