"""Corrections of estimates: a refund frees no permit but those of its own call."""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from raycons.features.rate_limits.permit_pool import PermitPool, PermitReceipt, PermitWaiter
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.commands import Failed
from raycons.runtime.state_machines.kv.formats import AnyResult
from raycons.runtime.state_machines.kv.rate_limits.messages import (
    MAX_PERMITS,
    BorrowPostponed,
    CorrectUsage,
    RateRule,
    UsageCorrected,
)
from raycons.runtime.state_machines.kv.rate_limits.sliding_window import (
    MAX_RULES,
    RateLimit,
    SlidingWindow,
)
from raycons.selftest.mutants.patch import Patch

from .model import Process, World, run_with_faults
from .test_machine import SECOND_US, TEN, Group, draw


def correct(group: Group, at_s: float, permits: int, **fields: Any) -> AnyResult:
    group.now_us = round(at_s * SECOND_US)
    asked = CorrectUsage(b"llm", TEN, permits, borrower=1, used=0, lent_us=0)
    return group.do(msgspec.structs.replace(asked, **fields))[0]


def use(group: Group, at_s: float, borrower: int, permits: int) -> bool:
    """Whether a new borrower gets the permits; it reports them at once."""
    return group.lent(at_s, borrower, permits) == permits and not group.lent(
        at_s, borrower, used=permits
    )


def test_a_surplus_is_free_once_its_permits_were_reported() -> None:
    group = Group()
    assert group.lent(0, 1, 10) == 10
    assert correct(group, 0.1, -4, used=10) == BorrowPostponed()
    group.lent(0.1, 1, used=10)
    assert correct(group, 0.2, -4, used=10) == UsageCorrected()
    assert use(group, 0.2, 2, 4)
    assert not use(group, 0.2, 3, 1)


def test_a_refund_leaves_the_permits_of_earlier_and_later_calls() -> None:
    group = Group()
    assert all([use(group, 0, 2, 3), use(group, 0.3, 1, 4), use(group, 0.6, 3, 3)])
    correct(group, 0.7, -4, lent_us=300_000)
    assert use(group, 1.1, 4, 7)
    assert not use(group, 1.5, 5, 1)


def test_a_refund_after_its_window_frees_nothing() -> None:
    group = Group()
    assert all([use(group, 0, 1, 10), use(group, 1.1, 2, 10)])
    assert correct(group, 1.2, -10) == UsageCorrected()
    assert not use(group, 1.2, 3, 1)


def test_a_refund_frees_nothing_under_a_rule_that_never_counted_the_permits() -> None:
    group, longer = Group(), (RateRule(10, 100 * SECOND_US),)
    assert use(group, 0, 1, 10)
    assert group.lent(1.5, 2, 10, rules=longer) == 10
    group.lent(1.5, 2, used=10, rules=longer)
    correct(group, 3, -10)
    assert group.lent(3, 3, 1, rules=longer) == 0


def test_an_excess_counts_for_a_window_even_above_the_limit() -> None:
    group = Group()
    assert correct(group, 5, 25) == UsageCorrected()  # the rate limit was deleted meanwhile
    assert not use(group, 5.9, 2, 1)
    assert use(group, 6.1, 2, 10)


def test_corrections_leave_nothing_behind() -> None:
    group = Group()
    assert correct(group, 0, -1) == UsageCorrected()
    assert not group.rate_limits()
    correct(group, 0, 1)
    group.now_us = 10 * SECOND_US
    group.index += 1
    body = group.machine.due_command(group.now_us)
    assert body is not None
    group.machine.apply(Command(group.index, group.term, group.now_us, 5, body))
    assert not group.rate_limits()


@pytest.mark.parametrize(
    ("permits", "fields"),
    [
        (0, {}),
        (MAX_PERMITS + 1, {}),
        (-(2**63), {}),
        (1, {"name": b""}),
        (-1, {"rules": ()}),
        (1, {"rules": (RateRule(0, 1),)}),
        (1, {"rules": tuple(RateRule(limit, SECOND_US) for limit in range(1, MAX_RULES + 2))}),
    ],
)
def test_a_bad_correction_is_refused(permits: int, fields: dict[str, Any]) -> None:
    group = Group()
    assert use(group, 0, 1, 1)
    assert isinstance(correct(group, 0, permits, **fields), Failed)
    assert use(group, 0, 2, 9)


def test_no_sum_of_corrections_overflows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raycons.runtime.state_machines.kv.rate_limits.table.MAX_PERMITS", 2**61)
    group = Group()
    assert correct(group, 0, 2**61) == UsageCorrected()
    assert isinstance(correct(group, 0, 2**61), Failed)


def test_the_answer_to_a_draw_of_format_4_has_the_released_bytes() -> None:
    answer = Group().machine.apply(Command(1, 1, 7, 4, msgspec.msgpack.encode((draw(1, 3),))))
    assert msgspec.msgpack.decode(answer) == [[101, 3, False, 0]]


def test_a_process_that_stops_calling_soon_returns_its_pool_of_a_long_window() -> None:
    world = World()
    worker = Process(world, 10_000, per=86_400)
    worker.keep_taking(10, gap_s=0.01, until=1.0)
    world.run(1.3)
    worker.kill()
    Process(world, 10_000, per=86_400).take(10_000 - world.used())
    world.run(1)
    assert world.used() == 10_000


def test_a_refund_after_a_failover_finds_the_permits_of_its_own_call() -> None:
    group, pool, receipt = Group(), PermitPool(b"llm", TEN, 1), PermitReceipt()
    pool.enqueue(call := PermitWaiter(5, 0.0, True, lambda: None))
    asked = pool.next_borrow(0.0)
    pool.answered(asked, group.do(asked)[0], 0.0)
    assert pool.claim(call, 0.0)
    pool.fill_receipt(receipt)
    group.do(pool.next_borrow(0.8))  # the group's time has stood still
    assert use(group, 0, 2, 5)
    correct(group, 0, -5, used=receipt.used, lent_us=receipt.lent_us)
    assert not use(group, 0.9, 3, 6)


def exceeds(seed: int) -> bool:
    world, rules = run_with_faults(seed, refunds=True)
    return any(world.most_in_a_window(rule) > rule.limit for rule in rules)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds", [range(6), pytest.param(range(6, 300), marks=pytest.mark.long)], ids=["few", "many"]
)
def test_no_window_has_more_corrected_permits_than_the_limit(seeds: range) -> None:
    assert [seed for seed in seeds if exceeds(seed)] == []


# Each with a seed that shows it. If the worlds have changed, the test looks for another.
BUGS: dict[str, tuple[int, Callable[..., Any], str, str]] = {
    "a late refund counts": (
        2,
        RateLimit.refund,
        "0 <= age_us < min(window.span_us, kept_us)",
        "True",
    ),
    "the latest permits are removed": (
        6,
        SlidingWindow.remove,
        "in self.history:",
        "in self.history[::-1]:",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_exceeds_the_limit(bug: str) -> None:
    known, *_ = BUGS[bug]
    with Patch() as patch:
        patch.edit(*BUGS[bug][1:])
        seed = next((seed for seed in (known, *range(400)) if exceeds(seed)), None)
    assert seed is not None
    assert not exceeds(seed)
