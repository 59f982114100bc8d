"""An error of the function costs its own input an attempt, in a map as in a queue."""

import asyncio
from collections import Counter
from typing import Any

import pytest

from raycons import GiveUp, RetryAfter

from .ways import WORKERS, Failed

pytestmark = pytest.mark.parametrize("way", WORKERS)

calls: Counter[Any] = Counter()


@pytest.fixture(autouse=True)
def _without_calls() -> None:
    calls.clear()


async def awaits_a_cancelled_task(number: int) -> int:
    if number == 1:
        helper = asyncio.create_task(asyncio.sleep(60))
        helper.cancel()
        await helper
    return number


async def cancels_its_own_task(number: int) -> int:
    if number == 1 and (task := asyncio.current_task()):
        task.cancel()
    return await asyncio.sleep(0, number)


def raises_without_a_task(number: int) -> int:
    if number == 1:
        raise asyncio.CancelledError
    return number


@pytest.mark.slow
@pytest.mark.parametrize(
    "function", [awaits_a_cancelled_task, cancels_its_own_task, raises_without_a_task]
)
def test_a_calls_own_cancellation_fails_only_its_input(way: str, function: Any) -> None:
    first, failed, last = WORKERS[way](function, range(3))
    assert (first, last) == (0, 2)
    assert "CancelledError" in failed.error


async def raises(error: Exception) -> None:
    raise error


async def in_a_task_group(*errors: Exception) -> None:
    async with asyncio.TaskGroup() as group:
        for error in errors:
            group.create_task(raises(error))


async def fails_in_groups(how: str) -> str:
    calls[how] += 1
    async with asyncio.TaskGroup() as group:
        if how == "gives up":
            group.create_task(in_a_task_group(KeyError("page"), GiveUp("no such user")))
        elif how == "is limited" and calls[how] < 5:
            group.create_task(in_a_task_group(RetryAfter(0), RetryAfter(0)))
        elif how == "is broken":
            group.create_task(in_a_task_group(KeyError("page"), RetryAfter(0)))
    return "done"


@pytest.mark.slow
def test_errors_count_inside_task_groups(way: str) -> None:
    inputs = ["gives up", "is limited", "is broken"]
    hopeless, limited, broken = WORKERS[way](fails_in_groups, inputs, attempts=2)
    assert calls == {"gives up": 1, "is limited": 5, "is broken": 2}
    assert hopeless.error.endswith("GiveUp: no such user")
    assert limited == "done"
    assert broken.error.startswith("KeyError: 'page'; ")


async def doubles_lists(numbers: list[int]) -> list[int]:
    if 2 in numbers:
        await in_a_task_group(KeyError(2))
    return [number * 2 for number in numbers if number != 5]


def test_the_bad_inputs_of_a_list_fail_alone(way: str) -> None:
    options = {"attempts": 2} if "work" in way else {}  # with one, a queue fails the whole list
    found = WORKERS[way](doubles_lists, range(8), batch_size=8, **options)
    assert "it returned 0 for 1" in found.pop(5).error
    assert found == [0, 2, Failed("KeyError: 2"), 6, 8, 12, 14]
