"""The iterators of `itertools` in a durable actor."""

import itertools
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

import pytest

from raycons.errors import BadArgument
from raycons.features.durable_actors import maps
from raycons.features.durable_actors.classes import naming_attribute
from raycons.runtime.serialization.pickles import dumps_by_value
from tests.features.durable_actors.program import Program
from tests.features.durable_actors.test_core import PREFIX
from tests.runtime.serialization.old_iterators import stored


@pytest.fixture(autouse=True)
def _no_cache_remains() -> Iterator[None]:
    yield
    maps._cache = None


def shop(**attributes: Any) -> type:
    class Shop:
        next_invoice = itertools.count(10, 10).__next__
        tills: Any

        def __init__(self) -> None:
            self.orders = itertools.count(1)
            self.ids: dict[int, int] = defaultdict(itertools.count().__next__)

        def order(self, fails: bool = False) -> tuple[int, ...]:
            number = next(self.orders)
            numbers = number, self.next_invoice(), self.ids[number]
            if fails:
                raise ValueError("after a change")
            return numbers

        def till(self) -> Any:
            return next(self.tills[0])

        def open(self, in_class: bool) -> None:
            (Shop if in_class else self).tills = [itertools.cycle("ab")]

    for name, value in attributes.items():
        setattr(Shop, name, value)
    return Shop


def test_counters_are_stored_and_rolled_back() -> None:
    program = Program(shop)
    assert program.call("order") == (1, 10, 0)
    with pytest.raises(ValueError, match="after a change"):
        program.call("order", True)
    assert program.call("order") == (2, 20, 1)
    program.restart()
    assert program.call("order") == (3, 30, 2)


@pytest.mark.parametrize("field", [b"tills", b"_Shop.tills"])
def test_a_stored_cycle_continues(field: bytes) -> None:
    program = Program(shop)
    program.disk.pairs[PREFIX + b"fields/" + field] = stored('cycle("abc")', 4)
    defined = {"tills": [itertools.cycle("abc")]} if b"." in field else {}
    for till in "bca":
        program.restart(lambda: shop(**defined))
        assert program.call("till") == till


@pytest.mark.parametrize(("in_class", "name"), [(False, "tills"), (True, "Shop.tills")])
def test_a_call_that_makes_a_cycle_fails_with_its_field(in_class: bool, name: str) -> None:
    program = Program(shop)
    with pytest.raises(BadArgument, match=f"field '{name}' of Shop cannot be stored"):
        program.call("open", in_class)
    assert program.call("order") == (1, 10, 0)


def test_a_class_that_defines_a_cycle_is_refused() -> None:
    kind = shop(tills=[itertools.cycle("ab")])
    with pytest.raises(BadArgument, match=r"field 'Shop\.tills' of Shop cannot be stored"):
        Program(lambda: kind)
    with pytest.raises(BadArgument, match=r"Shop\.tills cannot be sent"), naming_attribute(kind):
        dumps_by_value(kind)
