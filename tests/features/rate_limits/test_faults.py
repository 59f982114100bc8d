"""No window of true time has more permits than the limit, and planted bugs break that."""

from collections.abc import Callable
from typing import Any

import pytest

from raycons.features.rate_limits.permit_pool import PermitPool
from raycons.runtime.state_machines.kv.rate_limits.sliding_window import RateLimit, SlidingWindow
from raycons.runtime.state_machines.kv.rate_limits.table import RateLimitTable
from raycons.selftest.mutants.patch import Patch

from .model import Process, run_with_faults


def exceeds(seed: int) -> bool:
    world, rules = run_with_faults(seed)
    return any(world.most_in_a_window(rule) > rule.limit for rule in rules)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds", [range(20), pytest.param(range(20, 600), marks=pytest.mark.long)], ids=["few", "many"]
)
def test_the_limit_holds_and_calls_are_served_again_after_the_faults(seeds: range) -> None:
    for seed in seeds:
        world, rules = run_with_faults(seed)
        limit, per_us = rules[0].limit, rules[0].per_us
        late = Process(world, limit, per_us / 1e6, rules[-1].limit)
        late.take(rules[-1].limit)
        for _ in range(20):  # at most 12 calls are before it, and each may need a window
            if not any(use.process is late for use in world.uses):
                world.run(1 + per_us / 1e6)
        assert any(use.process is late for use in world.uses), f"stormy({seed})"
        for rule in rules:
            assert world.most_in_a_window(rule) <= rule.limit, f"stormy({seed})"


# Each with a seed that shows it. If the worlds have changed, the test looks for another.
BUGS: dict[str, tuple[int, Callable[..., Any], str, str]] = {
    "permits outlast their loan": (29, PermitPool._use, "now >= self._ends or ", ""),
    "a loan runs from its answer": (
        29,
        PermitPool._add_loan,
        "_ends = self._drawn_at",
        "_ends = now",
    ),
    "a loan lasts too long": (29, PermitPool._add_loan, "loan_s * SLOWEST", "loan_s * 1.2"),
    "returned permits stay in stock": (
        14,
        PermitPool._borrow,
        "self._allowed = self._used + kept",
        "",
    ),
    "use during a draw is forgotten": (
        1,
        PermitPool._add_loan,
        "asked.used + drawn",
        "self._used + drawn",
    ),
    "an old answer counts": (30, PermitPool.answered, "asked is not self._unanswered", "False"),
    "use is dated back too far": (3, PermitPool._borrow, "* SLOWEST - RETURN_S", "* 1.1"),
    "a late draw counts": (3, RateLimit.is_outdated, "asked.number <= borrower.number", "False"),
    "loans do not count": (
        1,
        RateLimit._used_permits,
        "(*window.history, *loans)",
        "window.history",
    ),
    "a loan counts from its start": (
        10,
        RateLimit._used_permits,
        "each.ends_us,",
        "each.ends_us - 10**6,",
    ),
    "an ended loan is dropped": (5, RateLimit.expire, "ends_us <= since_us", "ends_us <= now_us"),
    "fixed windows": (
        1,
        SlidingWindow.record,
        "(time_us, permits)",
        "(time_us // 10**6 * 10**6, permits)",
    ),
    "time leaps at a failover": (84, RateLimitTable._advance, "self._term == clock.term", "True"),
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
