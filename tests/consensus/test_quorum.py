"""Quorum arithmetic compared with a search over all subsets."""

from collections.abc import Callable, Collection
from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raycons.consensus.quorum import (
    Flexible,
    Grid,
    Joint,
    Majority,
    Weighted,
    can_still_win,
    committed_index,
    disjoint,
    has_quorum,
    majority,
    quorum_time,
)
from raycons.errors import BadArgument

IDS = range(1, 8)
half = st.frozensets(st.sampled_from(IDS), max_size=7)
halves = st.tuples(half, half).filter(lambda pair: pair[0] or pair[1])
some = st.frozensets(st.sampled_from(IDS))
indexes = st.dictionaries(st.sampled_from(IDS), st.integers(1, 9))


def quorums(pair: tuple[frozenset[int], frozenset[int]]) -> list[frozenset[int]]:
    """Every set that contains more than half of each non-empty half."""
    everyone = sorted(pair[0] | pair[1])
    subsets = [
        frozenset(chosen)
        for size in range(len(everyone) + 1)
        for chosen in combinations(everyone, size)
    ]
    return [
        subset
        for subset in subsets
        if all(not half or 2 * len(half & subset) > len(half) for half in pair)
    ]


def test_majority_is_the_least_number_that_two_disjoint_sets_cannot_both_reach() -> None:
    for size in range(1, 50):
        assert 2 * majority(size) > size
        assert 2 * (majority(size) - 1) <= size


@given(halves, some)
def test_has_quorum(pair: tuple[frozenset[int], frozenset[int]], granted: frozenset[int]) -> None:
    assert has_quorum(pair, granted) == any(quorum <= granted for quorum in quorums(pair))


@given(halves, some)
def test_can_still_win(pair: tuple[frozenset[int], frozenset[int]], no: frozenset[int]) -> None:
    assert can_still_win(pair, no) == any(not quorum & no for quorum in quorums(pair))


@given(halves, indexes)
def test_committed_index(
    pair: tuple[frozenset[int], frozenset[int]], durable: dict[int, int]
) -> None:
    best = max(min(durable.get(id, 0) for id in quorum) for quorum in quorums(pair))
    assert committed_index(pair, durable) == best


@given(halves, st.dictionaries(st.sampled_from(IDS), st.floats(0.5, 9.0)))
def test_quorum_time(pair: tuple[frozenset[int], frozenset[int]], until: dict[int, float]) -> None:
    best = max(min(until.get(id, 0.0) for id in quorum) for quorum in quorums(pair))
    assert quorum_time(pair, until) == best


@given(halves)
def test_two_quorums_always_meet(pair: tuple[frozenset[int], frozenset[int]]) -> None:
    found = quorums(pair)
    assert all(left & right for left in found for right in found)


def test_systems_are_values() -> None:
    ids = range(1, 4)
    systems = [
        Flexible(ids, prepare=3, accept=1),
        Flexible(ids, prepare=2, accept=2),
        Majority(ids),
        Grid([[1, 2, 3]]),
        Weighted({1: 1, 2: 1, 3: 1}),
        Joint([Majority(ids)]),
    ]
    assert len(set(systems)) == len(systems)
    assert Flexible([3, 2, 1], prepare=3, accept=1) == systems[0]
    assert hash(Joint([Majority([3, 2, 1])])) == hash(systems[-1])
    assert "prepare=3, accept=1" in repr(systems[0])


def test_a_member_that_is_no_acceptor_has_no_weight() -> None:
    assert not Weighted({1: 1, 2: 1, 3: 1}).prepares({1, 4})


def test_the_promise_of_a_minority_grants_no_lease() -> None:
    assert quorum_time([{1, 2, 3}], {1: 9.0}) == 0.0


def test_an_empty_half_needs_no_votes() -> None:
    assert committed_index([{1, 2, 3}, set()], {1: 12, 2: 5}) == 5
    assert quorum_time([{1, 2, 3}, set()], {1: 9.0, 2: 4.0}) == 4.0


def test_a_joint_system_prepares_only_with_both_halves() -> None:
    joint = Joint([Grid([[1, 2], [3, 4]]), Majority({5})])
    assert joint.prepares({1, 2, 5})
    assert not joint.prepares({1, 2}) and not joint.prepares({1, 3, 5})


def test_quorums_that_do_not_intersect_are_found() -> None:
    class OnePromise(Majority):
        def prepares(self, granted: Collection[int]) -> bool:
            return bool(granted)

    assert disjoint(OnePromise({1, 2, 3})) == ({1}, {2, 3})


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: Flexible({1, 2, 3}, prepare=4, accept=1), "each must be from 1 to 3"),
        (lambda: Flexible({1, 2, 3}, prepare=2.5, accept=2), "2.5: expected a whole number"),
        (lambda: Grid([[1, 2], [3]]), "rows of equal length"),
        (lambda: Grid([[1, 2], [2, 3]]), "each acceptor appears once"),
        (lambda: Weighted({1: 2, 2: -1}), "must not be negative"),
        (lambda: Weighted([2, 1, 1]), "expected a dictionary"),  # type: ignore[arg-type]
        (lambda: Joint([]), "at least one acceptor"),
    ],
)
def test_an_impossible_system_is_refused(make: Callable[[], object], message: str) -> None:
    with pytest.raises(BadArgument, match=message):
        make()
