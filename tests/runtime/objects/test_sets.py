"""The sets of a replicated class have one order, and are sets in every other way."""

import copy
import operator
import pickle
from collections.abc import Callable, Set
from typing import Any

import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raycons.runtime.objects.determinism.sets import OrderedFrozenSet, OrderedSet

from .group import Group

ITEMS = st.lists(st.integers(0, 6) | st.sampled_from("ab"), max_size=6)
OPERATORS = "or", "and", "sub", "xor"
METHODS = "union", "intersection", "difference", "symmetric_difference"
UPDATES = "update", *(f"{name}_update" for name in METHODS[1:])
OPERATIONS: list[Callable[[Any, Any], Any]] = [
    *(getattr(operator, f"__{form}{name}__") for name in OPERATORS for form in ("", "i")),
    *(lambda a, b, name=name: getattr(a, name)(b) for name in (*METHODS, *UPDATES)),
    *(lambda a, b, name=name: getattr(a, name)(iter([*b])) for name in (*METHODS, *UPDATES)),
    *(lambda a, _, name=name: getattr(a, name)(a) for name in UPDATES),
    *(lambda a, _, name=name: getattr(a, name)(3) for name in ("add", "discard", "remove")),
    operator.le,
    operator.eq,
    lambda a, _: a | [1],
    lambda a, _: a.clear(),
    lambda a, _: a.copy(),
    lambda a, b: a.discard(b),
    lambda a, _: copy.deepcopy(a),
    lambda a, _: pickle.loads(pickle.dumps(a)),
]
KINDS = [(set, OrderedSet), (frozenset, OrderedFrozenSet)]


def outcome(operation: Callable[[Any, Any], Any], first: Any, second: Any) -> Any:
    try:
        result = operation(first, second)
    except (KeyError, TypeError, AttributeError) as error:
        result = type(error)
    for each in (first, second, result):
        if isinstance(each, Set):
            assert sorted(map(str, each)) == sorted(map(str, frozenset.union(frozenset(), each)))
    return result, type(result).__name__, result is first and isinstance(first, set), first, second


@pytest.mark.slow
@given(ITEMS, ITEMS)
def test_each_operation_has_the_result_of_the_builtin(first: list[Any], second: list[Any]) -> None:
    for operation in OPERATIONS:
        for left, ours in KINDS:
            for right, theirs in KINDS:
                expected = outcome(operation, left(first), right(second))
                for kinds in (ours, theirs), (ours, right), (left, theirs):
                    found = outcome(operation, kinds[0](first), kinds[1](second))
                    assert found == expected


def test_the_order_is_that_of_insertion_and_a_builtin_set_is_sorted() -> None:
    made = OrderedSet("cab") | {"z", "x", "y"}
    assert (made.pop(), "".join(made)) == ("c", "abxyz")
    assert "".join({"q", "p"} | OrderedSet("ba")) == "pqba"
    assert "".join(OrderedSet.union({"q", "p"}, "ba")) == "pqba"
    set.add(made, "d")  # as C code does
    assert repr([made, OrderedSet(), OrderedFrozenSet("ba")]) == (
        "[{'a', 'b', 'x', 'y', 'z', 'd'}, set(), frozenset({'b', 'a'})]"
    )


class Task:
    def __init__(self, number: int) -> None:
        self.number = number


class Tags(set[Task]):
    owner = ""


class Model(pydantic.BaseModel):
    numbers: set[int]


FREE = {"b", "c", "a"}


class Pool:
    def __init__(self) -> None:
        self.sets: list[Any] = [{Task(n) for n in range(20)}]

    def keep(self, value: Any) -> Any:
        self.sets.append(value)
        return value

    def tag(self) -> None:
        self.sets.append(tags := Tags(map(Task, range(20))))
        tags.owner = "ann"

    def orders(self) -> list[list[int]]:
        return [[task.number for task in each] for each in self.sets]

    def take(self) -> str:
        return FREE.pop()

    def kinds(self) -> list[bool]:
        made = set([2, 1])  # noqa: C405
        return [
            isinstance({1}, set),
            not isinstance({1}, frozenset | Tags),
            type({1}) == set,  # noqa: E721
            type(made) is set and type({1}) is set and isinstance(Pool, type),
            set.add(literal := {1}, 2) is set.update(literal, [3]) is None and literal == {1, 2, 3},
            isinstance(made, Set),
            Model(numbers=made).numbers == made,
            Model.model_validate({"numbers": made}, strict=True).numbers == made,
            pydantic.TypeAdapter(set[int]).validate_python(["1", 2]) == made,
            sorted({"b", "a"}) == ["a", "b"],
        ]


@pytest.mark.slow
def test_sets_of_objects_have_one_order_wherever_they_come_from() -> None:
    group = Group(Pool, members=3)
    group.call("keep", {Task(n) for n in range(20)})
    group.call("keep", frozenset(Task(n) for n in range(20)))
    group.call("tag")
    orders, taken = group.call("orders"), [group.call("take")]
    group.snapshot()
    group.restart(1)
    group.install(Pool, 1)
    assert [each.orders() for each in group.objects] == [orders] * 3
    assert [each.sets[-1].owner for each in group.objects] == ["ann"] * 3
    assert [*taken, group.call("take")] == ["a", "b"]


def test_they_are_sets_for_the_program_for_pydantic_and_for_the_caller() -> None:
    group = Group(Pool)
    assert group.call("kinds") == [True] * 10
    returned = group.call("keep", [{1}, frozenset({2})])
    assert returned[0].__class__ is set
    assert returned[1].__class__ is frozenset


class Member:
    reads = 0

    def __init__(self, name: str, group: set[Member]) -> None:
        self.name, self.group = name, group

    def __hash__(self) -> int:
        return hash(self.name)

    def __reduce_ex__(self, protocol: Any) -> Any:
        Member.reads += 1
        return super().__reduce_ex__(protocol)


def test_items_may_refer_to_their_set_and_sorting_them_does_not_follow_that() -> None:
    made: Any = OrderedSet()
    made.update(Member(name, made) for name in "cadb")
    Member.reads = 0
    orders = [[it.name for it in OrderedSet(set(each))] for each in (made, [*made][::-1])]
    assert (orders[0], Member.reads) == (orders[1], 0)
    loaded = pickle.loads(pickle.dumps(made))
    assert [(it.name, it.group is loaded) for it in loaded] == [(name, True) for name in "cadb"]
