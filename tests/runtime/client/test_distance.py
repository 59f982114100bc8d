"""The client's timeouts follow the measured latency, and news of a leader ends all waiting."""

import pytest

from raycons.runtime.client.requests.follower_reads import SESSION
from raycons.runtime.member.protocol import NO_LOG, RefusalCode
from tests.runtime.client.driver import Driver
from tests.runtime.client.test_without_leader import opened


@pytest.fixture
def driver() -> Driver:
    driver = Driver()
    driver.open()
    driver.now += 0.01  # the client times at most one request in a few milliseconds
    return driver


def attempts(driver: Driver, latency_s: float) -> int:
    """Answer the next request after this time; returns how often it was sent."""
    [(member, message)] = driver.turn()
    repeated = driver.tick(latency_s)
    driver.answer(member, message)
    return 1 + len(repeated)


def test_writes_to_a_distant_leader_are_soon_sent_only_once(driver: Driver) -> None:
    counts = []
    for name in "abcdef":
        driver.put(name)
        counts.append(attempts(driver, 1.2))
    assert counts == [2, 2, 2, 2, 1, 1]


def test_retries_do_not_add_to_a_lasting_congestion(driver: Driver) -> None:
    for name in "abcdefghij":
        driver.put(name)
        count = attempts(driver, 9.0)  # above `last_attempt_timeout_s`
    assert count == 1


@pytest.mark.parametrize(("idle_s", "count"), [(1.0, 1), (6.0, 2)])
def test_an_idle_client_forgets_a_slow_spell(driver: Driver, idle_s: float, count: int) -> None:
    for name in "abcdef":
        driver.put(name)
        attempts(driver, 2.2)
    driver.tick(idle_s)
    driver.put("g")
    assert attempts(driver, 1.1) == count


def test_two_outages_in_a_row_do_not_delay_the_next_retry(driver: Driver) -> None:
    for name in "ab":
        driver.put(name)
        attempts(driver, 0.9)
    driver.put("c")
    assert attempts(driver, 1.1) == 2


def test_a_read_does_not_overtake_writes_that_wait_for_a_late_leader(driver: Driver) -> None:
    for number in range(30):
        driver.put(f"key{number}")
        driver.tick(0.001)
    driver.get("a")
    assert [type(message).__name__ for _, message in driver.turn()] == ["Submit", "Read"]


def test_reads_from_a_distant_follower_are_soon_sent_only_once(driver: Driver) -> None:
    driver.now += 1.0
    counts = []
    for name in "abcd":
        driver.get(name, level=SESSION)
        counts.append(attempts(driver, 0.35))
    assert counts == [2, 2, 1, 1]


def test_distant_followers_get_more_time_to_learn_of_a_write(driver: Driver) -> None:
    for name in "abc":
        driver.put(name)
        attempts(driver, 0.3)
    driver.tick(0.12)
    driver.get("d", level=SESSION)
    assert [member for member, _ in driver.turn()] == [1]


def test_the_first_write_has_time_for_both_phases() -> None:
    driver = Driver()
    driver.connect(1, 2, 3)
    driver.lead(1, term=0, version=NO_LOG)
    driver.put("a")
    assert [attempts(driver, 0.3), attempts(driver, 0.9)] == [1, 1]  # the session, and the write


def test_all_frames_move_to_the_same_proposer() -> None:
    driver = opened()
    for name in "ab":
        driver.put(name)
        driver.turn()
    driver.lose(2)
    assert [member for member, _ in driver.turn() + driver.tick(0.1)] == [3, 3]


def test_a_write_leaves_a_paused_leader_though_a_refusal_named_the_next(driver: Driver) -> None:
    driver.put("a")
    driver.turn()
    driver.lead(0, term=2, by=3)
    driver.get("b")
    [(probed, read)] = driver.turn()
    driver.refuse(probed, read, RefusalCode.NOT_LEADER, leader=2)
    assert len(driver.turn()) == 1
    driver.lead(2, term=2)
    [(member, frame)] = driver.turn()
    driver.answer(member, frame)
    assert member == 2 and "a" in driver.results


@pytest.mark.parametrize("leader", [1, 2])
@pytest.mark.parametrize("code", [RefusalCode.UNAVAILABLE, RefusalCode.NOT_LEADER])
def test_an_announcement_ends_the_backoff(driver: Driver, code: RefusalCode, leader: int) -> None:
    driver.put("a")
    [(_, frame)] = driver.turn()
    driver.refuse(1, frame, code)
    assert driver.turn() == []
    driver.lead(leader, term=2)
    assert [member for member, _ in driver.turn()] == [leader]


def test_writes_to_a_paused_leader_reach_the_next_one_in_few_frames(driver: Driver) -> None:
    for number in range(100):
        driver.put(f"key{number}")
        driver.tick(0.001)
    assert driver.core.next_deadline() > driver.now
    driver.lead(2, term=2)
    frames = driver.turn()
    for member, frame in frames:
        driver.answer(member, frame)
    assert (len(frames), len(driver.results)) == (17, 100)
