"""The in-flight window grows with the distance of a peer, but not with its slowness."""

import heapq

import pytest

from raycons.config import SMALL_WINDOW, RaftSettings
from raycons.consensus.common.window import SAMPLES, InflightWindow

DEFAULT = RaftSettings()
STEP_S = 0.001  # between two entries


def measured(rtt_s: float, settings: RaftSettings = DEFAULT) -> InflightWindow:
    window = InflightWindow(settings)
    window.note_round_trip(rtt_s)
    return window


def fill(window: InflightWindow, size_bytes: int = 100) -> int:
    """Offer entries for ten seconds without an answer; return the number of messages."""
    for index in range(10_000):
        if window.has_room(index * STEP_S):
            window.add(index, size_bytes, index * STEP_S)
    return len(window.messages)


def in_flight(window: InflightWindow, rtt_s: float, work_s: float, disk_s: float) -> list[int]:
    """The messages in flight at each step, to a peer that handles one in `work_s`."""
    answers: list[tuple[float, int, float]] = []  # arrival, index or 0 for a heartbeat, time sent
    free_at, counts = 0.0, []
    for index in range(1, 10_000):
        now = index * STEP_S
        while answers and answers[0][0] <= now:
            _, acknowledged, sent_at = heapq.heappop(answers)
            if acknowledged:
                window.acknowledge(acknowledged, now)
            else:
                window.note_round_trip(now - sent_at)
        if index % 60 == 0:
            heapq.heappush(answers, (max(free_at, now) + rtt_s, 0, now))
        if window.has_room(now):
            window.add(index, 100, now)
            free_at = max(free_at, now) + work_s
            heapq.heappush(answers, (free_at + rtt_s + disk_s, index, now))
        counts.append(len(window.messages))
    return counts


@pytest.mark.parametrize("rtt_s", [0.0, 0.0002, 0.005])
def test_a_near_peer_has_the_small_window(rtt_s: float) -> None:
    assert fill(measured(rtt_s)) == SMALL_WINDOW


def test_a_silent_distant_peer_gets_the_messages_of_two_round_trips() -> None:
    assert fill(measured(0.1)) == 200


def test_the_limit_in_bytes_holds_at_any_distance() -> None:
    assert fill(measured(0.3), DEFAULT.max_inflight_bytes // 20 + 1) == 20


@pytest.mark.parametrize("limit", [1, 8, 64])
@pytest.mark.parametrize("rtt_s", [0.0002, 0.3])
def test_an_explicit_limit_is_fixed(limit: int, rtt_s: float) -> None:
    assert fill(measured(rtt_s, RaftSettings(max_inflight_messages=limit))) == limit


def test_late_heartbeats_are_no_distance_unless_they_last() -> None:
    window = measured(0.0002)
    for _ in range(SAMPLES - 1):
        window.note_round_trip(0.1)
    assert fill(window) == SMALL_WINDOW


@pytest.mark.parametrize("before_s", [0.0002, 0.02, 0.09, 0.3])
def test_the_window_follows_a_link_that_changes(before_s: float) -> None:
    assert min(in_flight(measured(before_s), 0.2, 0.0, 0.0)[2000:]) >= 200


def test_a_distant_peer_with_a_slow_disk_has_the_small_window() -> None:
    assert max(in_flight(measured(0.05), 0.05, 0.0, 0.6)[1000:]) == SMALL_WINDOW


def test_the_queue_at_an_overloaded_peer_does_not_feed_on_itself() -> None:
    assert max(in_flight(measured(0.05), 0.05, 0.003, 0.0)) <= 2 * (50 + SMALL_WINDOW * 3)


@pytest.mark.parametrize("work_s", [0.003, 0.01, 0.05])
def test_a_near_peer_that_is_slow_at_each_message_gets_few(work_s: float) -> None:
    assert max(in_flight(measured(0.0002), 0.0002, work_s, 0.0)) <= 5 * SMALL_WINDOW


def test_an_overdue_answer_makes_room_for_one_message_in_a_grown_window() -> None:
    window = measured(0.1)
    fill(window)
    window.make_room(10.0)
    assert len(window.messages) == SMALL_WINDOW - 1
    assert window.size_bytes == 100 * (SMALL_WINDOW - 1)
