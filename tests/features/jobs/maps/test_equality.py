"""The same content counts as the same, and nothing else does."""

import subprocess
import sys
from collections import OrderedDict, namedtuple
from dataclasses import dataclass, field
from datetime import date
from functools import cached_property
from typing import Any
from xml import dom
from xml.dom import minidom

import numpy
import pandas
import pytest

from raycons.features.jobs.maps.inputs.equality import first_difference, is_same
from raycons.runtime.serialization.pickles import loads


@dataclass(eq=False)
class Page:
    """An input whose class compares by identity."""

    number: int
    words: set[str] = field(default_factory=set)


class Careless(Page):
    """And one that compares too little."""

    __hash__ = None  # type: ignore[assignment]

    def __eq__(self, other: object) -> bool:
        return True


class Tags(set[int]):
    """Pickle has its members in a list."""


class Document:
    """An input that computes some of its attributes when they are read."""

    def __init__(self, text: str) -> None:
        self.text = text

    @cached_property
    def words(self) -> list[str]:
        """The words of the text."""
        return self.text.split()


@pytest.mark.parametrize(
    "make",
    [
        lambda: [1, 2.5, "text", b"bytes", None, float("nan"), 1 + 2j],
        lambda: {"a": {"x", "y", 3}, (1, "b"): frozenset({"q"})},
        lambda: Page(1, {"a", "b", "c"}),
        lambda: numpy.arange(6).reshape(2, 3),
        lambda: Careless(1),
        lambda: {Page(2), Page(1), frozenset({"a", "b", "c"}), (float("nan"), "d")},
        lambda: {float("nan"): 1, "a": complex("nan")},
    ],
)
def test_equal_content_is_the_same(make: Any) -> None:
    assert is_same(make(), make())


@pytest.mark.parametrize(
    ("left", "right"),
    [
        (1, True),
        (1, 1.0),
        ([1], (1,)),
        ([1], [1, 2]),
        ({"a": 1}, {"a": 2}),
        ({1: "a"}, {True: "a"}),
        ({1}, {True}),
        (0.0, -0.0),
        (OrderedDict(a=1, b=2), OrderedDict(b=2, a=1)),
        ({Page(1)}, {Page(2)}),
        (Page(1), Page(2)),
        (minidom.Node, dom.Node),
        (Tags([1]), Tags([2])),
        (Page(1), Careless(1)),
        (Careless(1), Careless(2)),
        (numpy.zeros(2), numpy.zeros(3)),
        (numpy.zeros(2), numpy.zeros(2, "float32")),
    ],
)
def test_other_content_is_not(left: Any, right: Any) -> None:
    assert not is_same(left, right)


def local_instance(value: int, factor: int = 1) -> Any:
    @dataclass
    class Local:
        number: int
        FACTOR = factor

    return Local(value)


def adder(amount: int) -> Any:
    return lambda number: number + amount


def row(fields: str, *values: Any) -> Any:
    return namedtuple("Row", fields)(*values)


def frame(**columns: Any) -> Any:
    """With one block for each column; the constructor joins those of one type."""
    table = pandas.DataFrame(index=[0, 1])
    for name, column in columns.items():
        table[name] = column
    return table


COLUMNS = {
    "a": [1, 2],
    "b": [3, 4],
    "text": ["x", None],
    "mixed": [[1], {"k"}],
    "nullable": pandas.array([1, None]),
    "kind": pandas.Categorical(["u", "v"]),
    "time": pandas.to_datetime(["2026-01-01", None], utc=True),
}
GRID = numpy.arange(6.0).reshape(2, 3)


@pytest.mark.parametrize(
    ("left", "right"),
    [
        (local_instance(1), local_instance(1)),
        ({row("a b", 1, 2)}, {row("a b", 1, 2)}),
        (adder(1), adder(1)),
        (Tags([0, 8]), Tags([8, 0])),
        (frame(**COLUMNS), pandas.DataFrame(COLUMNS)),
        (frame(**COLUMNS)["a"], pandas.Series([1, 2], name="a")),
        (GRID, numpy.asfortranarray(GRID)),
        (numpy.array([numpy.nan]), -numpy.array([numpy.nan])),
        (GRID.astype(object), numpy.asfortranarray(GRID.astype(object))),
    ],
)
def test_how_a_value_was_made_does_not_count(left: Any, right: Any) -> None:
    assert first_difference(left, right) is None


@pytest.mark.parametrize(
    ("left", "right", "shown"),
    [
        ([*range(99), 1], [*range(99), 2], ("[99]", "1", "2")),
        ([1], [1, 2], ("[1]", "missing", "2")),
        ({"a": 1}, {"b": 1}, ("['a']", "1", "missing")),
        ({1, 2}, {1, 3}, ("{...}", "2", "3")),
        ("x" * 99 + "a", "x" * 99 + "b", ("[79:119]", repr("x" * 20 + "a"), repr("x" * 20 + "b"))),
        ([Page(1)], [Page(2)], ("[0].number", "1", "2")),
        (local_instance(1), local_instance(2), (".number", "1", "2")),
        (row("a b", 1, 2), row("a b", 1, 3), (".b", "2", "3")),
        (row("a", 1), row("b", 1), ("", "Row(a=1)", "Row(b=1)")),
        ([date.min], [date.max], ("[0]", repr(date.min), repr(date.max))),
        (GRID, numpy.where(GRID == 5, 0, GRID), ("[1, 2]", "5.0", "0.0")),
        (GRID, GRID.T, (".shape[0]", "2", "3")),
        (frame(a=[1, 2], b=[3, 4]), frame(a=[1, 2], b=[3, 5]), ("['b'][1]", "4", "5")),
        (frame(a=[1, 2]), frame(a=[1.0, 2.0]), ("['a'].dtype", "'int64'", "'float64'")),
        (frame(a=[1, 2]), frame(b=[1, 2]), (".columns[0]", "'a'", "'b'")),
    ],
)
def test_a_difference_is_shown_at_its_place(left: Any, right: Any, shown: Any) -> None:
    assert first_difference(left, right) == shown


@pytest.mark.parametrize(
    ("left", "right"), [(local_instance(1), local_instance(1, factor=2)), (adder(1), adder(2))]
)
def test_values_that_look_the_same_are_not_shown_so(left: Any, right: Any) -> None:
    found = first_difference(left, right)
    assert found is not None
    assert found.left != found.right


def test_the_order_of_a_dictionary_does_not_count() -> None:
    assert is_same({"a": 1, "b": [2]}, {"b": [2], "a": 1})


def test_an_attribute_that_was_computed_is_no_difference() -> None:
    read, unread, other = Document("a b"), Document("a b"), Document("a b")
    assert read.words
    assert is_same(read, unread)
    other.words = ["c"]
    assert not is_same(read, other)


def test_a_value_can_contain_itself() -> None:
    left: list[Any] = [1]
    right: list[Any] = [1]
    left.append(left)
    right.append(right)
    assert is_same(left, right)


@pytest.mark.usefixtures("processes")
def test_two_runs_of_a_program_have_the_same_inputs() -> None:
    program = (
        "import pickle, sys; sys.stdout.buffer.write(pickle.dumps([{'a', 'b', 'c', 'd', 'e'}]))"
    )
    one, other = (
        subprocess.run(
            [sys.executable, "-c", program],
            env={"PYTHONHASHSEED": seed},
            check=True,
            capture_output=True,
        ).stdout
        for seed in ("1", "2")
    )
    assert one != other
    assert is_same(loads(one), loads(other))
