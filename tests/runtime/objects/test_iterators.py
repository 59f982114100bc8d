"""The iterators of `itertools` in a replicated object."""

import itertools
from collections import defaultdict
from typing import Any

import pytest

from raycons.errors import BadArgument
from raycons.runtime.objects import images
from raycons.runtime.objects.classes import ClassTable
from raycons.runtime.objects.digests import digest_of
from raycons.runtime.state_machines.kv.objects import Call
from tests.runtime.serialization.old_iterators import stored

from .group import Group


class Shop:
    orders = itertools.count(1)
    next_invoice = itertools.count(10, 10).__next__

    def __init__(self) -> None:
        prices = itertools.count(0.5)
        self.price = lambda: next(prices)
        self.ids: dict[int, int] = defaultdict(itertools.count().__next__)
        self.tills: Any = None

    def order(self) -> tuple[float, ...]:
        number = next(self.orders)
        return number, self.next_invoice(), self.price(), self.ids[number]

    def open(self, tills: Any, *_: Any) -> None:
        self.tills = tills

    def till(self) -> Any:
        return next(self.tills)

    def cycle_in_field(self) -> None:
        self.tills = {"open": itertools.cycle("ab")}

    def cycle_in_class(self) -> None:
        type(self).orders = itertools.cycle([1])  # type: ignore[assignment]


@pytest.mark.slow
def test_counters_continue_after_a_restart_and_an_upgrade() -> None:
    group = Group(Shop)
    assert group.call("order") == (1, 10, 0.5, 0)
    group.idle()
    assert group.machines[0].status()["snapshot_problem"] == ""
    group.restart(0)
    assert group.call("order") == (2, 20, 1.5, 1)
    group.install(Shop, version=1)
    assert group.call("order") == (3, 30, 2.5, 2)
    group.idle()
    assert group.divergence() == ""


def test_counters_are_compared_by_their_positions() -> None:
    assert len({digest_of(itertools.count(start)) for start in (1, 1, 2)}) == 2


def test_a_snapshot_with_a_cycle_opens() -> None:
    assert next(images.load(stored('cycle("abc")', 4), ClassTable()).value) == "b"


def test_a_stored_cycle_prevents_neither_snapshots_nor_upgrades() -> None:
    group = Group(Shop)
    group.commit(Call("open", stored('cycle("abc")', 4)))
    assert group.call("till") == "b"
    group.idle()
    assert group.machines[0].status()["snapshot_problem"] == ""
    group.restart(0)
    group.install(Shop, version=1)
    assert [group.call("till"), group.call("till")] == ["c", "a"]


@pytest.mark.parametrize(
    ("method", "name"),
    [("cycle_in_field", 'Shop.tills["open"]'), ("cycle_in_class", "Shop.orders")],
)
def test_a_new_cycle_is_reported_with_its_field(method: str, name: str) -> None:
    group = Group(Shop)
    group.call(method)
    group.idle()
    assert f"{name} cannot be pickled" in str(group.machines[0].status()["snapshot_problem"])


def test_a_class_that_defines_a_cycle_is_refused() -> None:
    class Rota(Shop):
        turns = itertools.cycle("ab")

    with pytest.raises(BadArgument, match=r"because of Rota\.turns"):
        Group(Rota)
