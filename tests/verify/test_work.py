"""The work of a check grows with the length of its history, not faster."""

import pytest

from raycons.verify import check
from tests.work import counted_calls

from .histories import concurrent_history
from .steps import StepClock

SIZE, CLIENTS = 100_000, 10
MOST_STEPS = 40  # for an operation; about 12 are usual
MOST_CALLS = 800  # for an operation, all of them on one key; about 400 are usual


@pytest.mark.long
@pytest.mark.parametrize(("keys", "unknown"), [(10, 0.0), (10, 0.01), (1, 0.0), (1, 0.01)])
def test_a_hundred_thousand_operations_are_decided_in_few_steps(keys: int, unknown: float) -> None:
    history, steps = concurrent_history(1, SIZE, CLIENTS, keys, unknown=unknown), StepClock()
    verdict = check(history, timeout=steps.seconds(MOST_STEPS * SIZE), clock=steps)
    assert (verdict.answer, verdict.operations) == ("linearizable", SIZE)


@pytest.mark.slow
def test_a_step_takes_few_calls_in_a_long_history() -> None:
    history, steps = concurrent_history(1, SIZE // 10, CLIENTS, 1, unknown=0.01), StepClock()
    with counted_calls() as calls:
        verdict = check(history, timeout=steps.seconds(MOST_STEPS * len(history)), clock=steps)
    assert verdict.answer == "linearizable"
    assert calls.count < MOST_CALLS * len(history)
