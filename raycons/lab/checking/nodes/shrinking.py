"""Removes the steps that a violation does not need (delta debugging).

A replay skips the steps that have become impossible, so removing one also removes what depended on
it. The result is a local minimum.
"""

from collections.abc import Callable, Iterator
from itertools import combinations, pairwise

from msgspec.structs import replace

from raycons.lab.checking.nodes.cluster import Step

MAX_STEPS_FOR_PAIRS = 40  # trying all pairs takes cubic time


def shrink(steps: list[Step], attempt: Callable[[list[Step]], list[Step] | None]) -> list[Step]:
    """`attempt` returns the steps that it executed if they still violate the property."""

    def accept(candidate: list[Step]) -> bool:
        nonlocal steps
        if (executed := attempt(candidate)) is not None:
            steps = executed
        return executed is not None

    accept([replace(step, at_s=0.0) for step in steps])
    while True:
        before = size = len(steps)
        while size:
            start = len(steps) - size  # from the end, where fewer steps depend on the removed ones
            while start >= 0:
                removed = accept(steps[:start] + steps[start + size :])
                start = min(start - (size if removed else max(1, size // 2)), len(steps) - size)
            size = size // 2 if size > 7 else size - 1
        if len(steps) == before and not any(map(accept, _scattered_removals(steps))):
            break
    for step in steps:  # bisect for the fewest ticks
        low, high = 0, step.max_calls
        while low + 1 < high:
            fewer = replace(step, max_calls=(low + high) // 2 if low else 1)
            if accept([fewer if each.id == step.id else each for each in steps]):
                high = fewer.max_calls
            else:
                low = fewer.max_calls
    for step in steps:  # keep only the times that matter, and round them
        for at_s in (0.0, round(step.at_s, 2), round(step.at_s, 3)) if step.at_s else ():
            if accept([replace(each, at_s=at_s) if each.id == step.id else each for each in steps]):
                break
    return steps


def _scattered_removals(steps: list[Step]) -> Iterator[list[Step]]:
    """Some steps can only be removed together, such as one timeout each of two candidates."""
    for index, (first, second) in enumerate(pairwise(steps)):  # ticks that add up
        is_same_timer = (first.member, first.handler) == (second.member, second.handler)
        if first.action == "fire" and is_same_timer:
            both = replace(first, max_calls=first.max_calls + second.max_calls)
            yield [*steps[:index], both, *steps[index + 2 :]]
    for member in sorted({step.member for step in steps}):
        yield [step for step in steps if step.member != member]
    if len(steps) <= MAX_STEPS_FOR_PAIRS:
        for pair in combinations(steps, 2):
            yield [step for step in steps if step not in pair]
