"""Python 3.14 pickles no iterator of `itertools`, but programs have stored them."""

import itertools
import pickle
import sys
from collections import defaultdict
from collections.abc import Iterator
from decimal import Decimal
from fractions import Fraction
from typing import Any

import cloudpickle  # type: ignore[import-untyped]
import pytest

from raycons.runtime.serialization.pickles import dumps, loads

from .old_iterators import EXPRESSIONS, STEPS, advanced, stored


def take(iterator: Iterator[Any], number: int) -> list[Any]:
    """The next items, each with the members of its group if it has one."""
    return [
        (item[0], [*item[1]]) if type(item) is tuple and isinstance(item[1], Iterator) else item
        for item in itertools.islice(iterator, number)
    ]


@pytest.mark.parametrize(
    "numbers",
    [
        *[(), (-3,), (1, 3), (5, 0), (0.1, 0.2), (1, 1.0), (0.5,), (1j, 2)],
        *[(sys.maxsize - 1,), (2**70,), (Decimal("0.1"), Decimal(2)), (Fraction(1, 3),)],
    ],
    ids=str,
)
def test_a_counter_continues(numbers: tuple[Any, ...]) -> None:
    counter = itertools.count(*numbers)
    for _ in range(3):
        copy = loads(dumps(counter))
        assert repr(copy) == repr(counter)
        assert repr(next(copy)) == repr(next(counter))


def test_any_pickler_takes_a_counter_along() -> None:
    numbers = itertools.count(1)
    ids: dict[str, int] = defaultdict(numbers.__next__)
    assert ids["ada"] == 1
    copy, function = pickle.loads(cloudpickle.dumps((ids, lambda: next(numbers))))
    assert (copy["bob"], function(), copy["ada"]) == (2, 3, 1)


def test_a_counter_has_the_bytes_that_it_had() -> None:
    assert dumps((itertools.count(7), {})) == stored("count(5)", 2)


@pytest.mark.slow
@pytest.mark.parametrize("expression", EXPRESSIONS)
def test_a_stored_iterator_continues_and_can_be_stored_again(expression: str) -> None:
    for steps in STEPS:
        expected = take(advanced(expression, steps), 130)
        assert take(loads(stored(expression, steps))[0], 130) == expected
        iterator, found = loads(stored(expression, steps))[0], []
        for _ in range(min(len(expected) + 1, 60)):
            found += take(iterator, 1)
            iterator = loads(dumps(iterator))
        assert found == expected[:60]


def test_the_classes_of_itertools_stay_what_they_are() -> None:
    assert loads(dumps([itertools.chain, itertools.cycle])) == [itertools.chain, itertools.cycle]


def test_the_reducers_of_a_program_still_work() -> None:
    class Reduced:
        def __init__(self, kind: type, *arguments: Any) -> None:
            self.reduced = kind, arguments

        def __reduce__(self) -> tuple[Any, ...]:
            return self.reduced

    values = [Reduced(itertools.cycle, [1, 2]), Reduced(itertools.chain, [1], [2, 1])]
    assert [take(each, 3) for each in loads(dumps(values))] == [[1, 2, 1]] * 2
