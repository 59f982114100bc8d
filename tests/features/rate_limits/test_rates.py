"""What processes get of a rate limit, when, in which order, and for how many entries of the log."""

from collections import Counter
from functools import partial

import pytest

from raycons import errors
from raycons.features.rate_limits.permit_pool import PermitPool, PermitWaiter
from raycons.runtime.state_machines.kv.rate_limits.messages import PermitsLent, RateRule
from raycons.runtime.state_machines.kv.rate_limits.sliding_window import MAX_BORROWERS
from tests.runtime.state_machines.dict_state import rows

from .model import Process, World

HOUR, DAY = 3600.0, 86_400.0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limit", "per", "burst", "permits", "windows", "share"),
    [
        (1, 1.0, None, 1, 30, 0.98),
        (5, 60.0, None, 1, 4, 1.0),
        (100, 1.0, None, 1, 30, 0.98),
        (100, 1.0, None, 10, 20, 0.97),
        (100, 1.0, 10, 1, 5, 0.95),
        (20, 1.0, 1, 1, 5, 0.95),
        (3000, 1.0, None, 1, 4, 0.98),
    ],
)
def test_processes_that_want_more_get_nearly_the_whole_limit(
    limit: int, per: float, burst: int | None, permits: int, windows: int, share: float
) -> None:
    world = World()
    processes = [Process(world, limit, per, burst) for _ in range(5)]
    for process in processes:
        process.keep_taking(permits)
    world.run(windows * per - 0.001)
    assert world.used() >= share * limit * windows
    assert all(world.most_in_a_window(rule) == rule.limit for rule in processes[0].rules)
    calls = Counter(use.process for use in world.uses)
    assert min(calls[process] for process in processes) >= 0.5 * max(calls.values())


@pytest.mark.slow
def test_a_busy_rate_limit_needs_few_entries() -> None:
    world = World()
    for _ in range(10):
        Process(world, 10_000).keep_taking()
    world.run(3.0)
    assert world.entries < world.used() / 20


def test_below_the_limit_calls_do_not_wait_for_the_cluster() -> None:
    world = World()
    processes = [Process(world, 1000) for _ in range(3)]
    for process, gap_s in zip(processes, (0.005, 0.05, 1.5), strict=True):
        process.keep_taking(gap_s=gap_s)
    world.run(5.0)
    waits, entries = [process.waits for process in processes], world.entries
    world.run(20.0)
    assert [process.waits for process in processes] == waits
    assert world.entries - entries < 20 * 3 * 3


def test_calls_of_all_processes_are_served_in_the_order_in_which_they_came() -> None:
    world = World()
    processes = [Process(world, 5, 10.0) for _ in range(4)]
    for _ in range(40):
        world.random.choice(processes).take(world.random.choice([1, 1, 1, 2, 5]))
        world.run(0.01)
    world.run(400.0)
    assert len(world.uses) == 40
    for use in world.uses:
        assert all(other.at < use.at + 0.1 for other in world.uses if other.since < use.since)


@pytest.mark.slow
def test_the_order_holds_among_more_processes_than_the_cluster_remembers() -> None:
    world = World()
    for _ in range(MAX_BORROWERS + 30):
        Process(world, 10, 2.0).take()
        world.run(0.002)
    world.run(6.0)
    first = sorted(use.since for use in world.uses)
    assert first == pytest.approx([0.002 * number for number in range(40)])


def test_a_large_call_is_not_starved_by_small_ones() -> None:
    world = World()
    for _ in range(3):
        Process(world, 100).keep_taking(gap_s=0.02)
    world.run(3.0)
    large = Process(world, 100)
    large.take(100)
    world.run(2.0)
    assert any(use.process is large for use in world.uses)


@pytest.mark.slow
def test_processes_that_take_one_permit_and_die_reserve_no_more() -> None:
    world = World()
    for _ in range(600):
        process = Process(world, 600, DAY)
        process.take(then=process.kill)
        world.run(0.01)
    assert world.used() == 600
    assert sum(len(value) for _, _, value in rows(world.state)) < 12_000


@pytest.mark.parametrize("how", ["idles", "closes", "is paused"])
def test_the_pool_of_a_process_returns_long_before_the_window_ends(how: str) -> None:
    world = World()
    first = Process(world, 1000, DAY)
    first.keep_taking(gap_s=0.01, until=1.0)
    world.run(1.0)
    if how == "closes":
        first.close()
    elif how == "is paused":
        first.pause(5.0)
    Process(world, 1000, DAY).keep_taking()
    world.run(10.0)
    assert world.used() == 1000


def test_a_process_that_dies_after_one_long_pause_holds_nobody_up_for_long() -> None:
    world = World()
    dying = Process(world, 1)
    dying.take(then=dying.kill)
    world.run(0.0001)
    dying.pause(15.0)  # a long call into C, with its draw on the way
    world.run(15.1)
    Process(world, 1).take()
    world.run(3.1)
    assert world.used() == 2


def test_loans_grow_until_they_outlast_slow_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World()
    monkeypatch.setattr(world, "delay_s", lambda: 1.5)
    Process(world, 100).take()
    world.run(10.0)
    assert world.used() == 1


def test_the_pool_of_a_dead_process_returns_a_window_after_its_loan() -> None:
    world = World()
    dying = Process(world, 1000, 5.0)
    dying.keep_taking(gap_s=0.01)
    world.run(1.0)
    dying.kill()
    Process(world, 1000, 5.0).take(1000)
    world.run(6.1)
    assert world.uses[-1].permits == 1000


@pytest.mark.parametrize("dies", [True, False], ids=["die", "give up"])
def test_calls_that_wait_no_more_lose_their_turn(dies: bool) -> None:
    world = World()
    Process(world, 5, 60.0).take(5)
    for _ in range(20):
        waiter = Process(world, 5, 60.0)
        waiter.after(1.0, partial(waiter.take, 5, timeout=None if dies else 10.0))
        if dies:
            world.after(11.0, waiter.kill)
    world.run(30.0)
    Process(world, 5, 60.0).take(5)
    world.run(30.1)
    assert world.used() == 10


def test_five_an_hour_wait_for_an_hour_and_a_failover_adds_seconds() -> None:
    world = World()
    process = Process(world, 5, HOUR)
    process.take(5)
    world.run(HOUR - 100)
    assert world.entries < HOUR / 2
    world.fail_over(1.0)
    process.take()
    world.run(120.0)
    assert HOUR < world.uses[1].at < HOUR + 10


@pytest.mark.slow
def test_a_limit_for_a_day_is_reached_and_its_history_stays_short() -> None:
    world = World()
    process = Process(world, 10_000, DAY)
    process.keep_taking(10, gap_s=2.5)
    world.run(2600.0)
    assert world.used() == 10_000
    assert sum(len(value) for _, _, value in rows(world.state)) < 2000


def test_the_limits_of_two_programs_both_hold_until_one_has_left() -> None:
    world = World()
    Process(world, 10, 1.0).keep_taking(until=20.0)
    Process(world, 30, 5.0).keep_taking()
    world.run(40.0)
    assert world.most_in_a_window(RateRule(10, 10**6), since=0.1, until=20.0) == 10
    assert world.most_in_a_window(RateRule(30, 5 * 10**6)) == 30
    assert world.used(since=30.0) == 60


def test_a_call_above_the_limit_of_another_program_is_refused_and_holds_nobody_up() -> None:
    world = World()
    Process(world, 5).keep_taking(gap_s=0.5)
    world.run(1.0)
    other = Process(world, 100)
    other.take(10)
    other.take(2)
    world.run(1.0)
    (refusal,) = other.refusals
    assert isinstance(refusal, errors.BadArgument)
    assert "of 'llm' are never available at once while another limit or burst of 5" in str(refusal)
    assert [use.permits for use in world.uses if use.process is other] == [2]


def test_calls_that_do_not_wait_are_told_whether_permits_are_free() -> None:
    world = World()
    process = Process(world, 3, HOUR)
    for _ in range(5):
        process.take(timeout=0)
    world.run(0.1)
    assert (world.used(), process.refusals) == (3, [True, True])


def test_a_call_is_not_refused_by_the_answer_to_a_draw_that_did_not_ask_for_it() -> None:
    pool = PermitPool(b"llm", (RateRule(100, 10**6),), borrower=1)
    first, second = (PermitWaiter(1, 0.0, False, lambda: None) for _ in range(2))
    pool.enqueue(first)
    asked = pool.next_borrow(0.001)
    pool.enqueue(second)  # its thread had to wait for the mutex
    assert pool.answered(asked, PermitsLent(1, False, 0), 0.002) == []


def test_an_unused_rate_limit_vanishes_and_costs_nothing() -> None:
    world = World()
    before = rows(world.state)
    for _ in range(3):
        Process(world, 100).keep_taking(until=3.0)
    world.run(12.0)
    entries = world.entries
    world.run(100.0)
    assert [row for row in rows(world.state) if row[1] >= b"\x40"] == before
    assert world.entries == entries
