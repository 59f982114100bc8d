"""The places in which Python objects keep state: a durable actor stores each, or refuses it."""

import collections
import dataclasses
import itertools
import threading
from collections.abc import Callable, Iterator
from typing import Any, ClassVar

import attrs
import pydantic
import pydantic.v1
import pytest

from raycons.errors import BadArgument
from raycons.features.durable_actors import maps
from tests.features.durable_actors.program import Program
from tests.features.durable_actors.test_core import PREFIX


@pytest.fixture(autouse=True)
def _no_cache_remains() -> Iterator[None]:
    yield
    maps._cache = None


class Listed:
    """What all classes below can do with `items`, wherever they keep it."""

    items: Any

    def add(self, item: int) -> int:
        self.items.append(item)
        return len(self.items)

    def fail(self) -> None:
        self.items.append(0)
        raise ValueError("after a change")

    def look(self) -> list[int]:
        return list(self.items)


class Slotted:
    """As an imported parent."""

    __slots__ = ("items",)

    def __init__(self) -> None:
        self.items: list[int] = []


def of_the_class() -> type:
    class Basket(Listed):
        items: ClassVar[list[int]] = []

    return Basket


def of_the_class_by_its_name() -> type:
    class Basket(Listed):
        items: ClassVar[list[int]] = []

        def add(self, item: int) -> int:
            Basket.items = [*Basket.items, item]
            return len(Basket.items)

    return Basket


def of_a_parent() -> type:
    class Shop(Listed):
        items: ClassVar[Any] = collections.deque()

    class Basket(Shop):
        pass

    return Basket


def made_by_a_call() -> type:
    class Basket(Listed):
        def __init__(self) -> None:
            type(self).items = []

    return Basket


def slots_of_a_parent() -> type:
    return type("Basket", (Slotted, Listed), {})


def slots_alone() -> type:
    @attrs.define
    class Basket:
        items: list[int] = attrs.field(factory=list)
        add, fail, look = Listed.add, Listed.fail, Listed.look

    return Basket


def dataclass() -> type:
    @dataclasses.dataclass(slots=True)
    class Basket(Listed):
        items: list[int] = dataclasses.field(default_factory=list)

    return Basket


def pydantic_model() -> type:
    class Basket(pydantic.BaseModel):
        items: list[int] = pydantic.Field(default_factory=list)
        count: int = 0
        _lock: Any = pydantic.PrivateAttr(default_factory=threading.Lock)

        def __restore__(self) -> None:
            self._lock = threading.Lock()

        def add(self, item: int) -> int:
            with self._lock:
                self.count += 1  # which sets a slot, too
                return Listed.add(self, item)  # type: ignore[arg-type]

        fail, look = Listed.fail, Listed.look

    return Basket


def old_pydantic_model() -> type:
    class Basket(pydantic.v1.BaseModel):
        items: list[int] = []
        count: int = 0

        def add(self, item: int) -> int:
            self.count += 1
            return Listed.add(self, item)  # type: ignore[arg-type]

        fail, look = Listed.fail, Listed.look

    return Basket


def user_list() -> type:
    class Basket(collections.UserList[int]):
        def add(self, item: int) -> int:
            self.append(item)
            return len(self)

        fail = Listed.fail

        @property
        def items(self) -> Any:
            return self

        def look(self) -> list[int]:
            return list(self)

    return Basket


@pytest.mark.parametrize(
    "make",
    [
        of_the_class,
        of_the_class_by_its_name,
        of_a_parent,
        made_by_a_call,
        slots_of_a_parent,
        slots_alone,
        dataclass,
        pydantic_model,
        old_pydantic_model,
        user_list,
    ],
)
def test_state_outlives_the_process_wherever_the_class_keeps_it(make: Callable[[], type]) -> None:
    program = Program(make)
    assert [program.call("add", item) for item in (1, 2)] == [1, 2]
    with pytest.raises(ValueError, match="after a change"):
        program.call("fail")
    assert program.call("look") == [1, 2]
    program.restart()
    assert program.call("look") == [1, 2]
    assert program.call("add", 3) == 3
    with pytest.raises(ValueError, match="after a change"):
        program.call("fail")
    program.restart()
    assert program.call("look") == [1, 2, 3]


class Price:
    """Has constants, and things that no pickle holds."""

    prices: ClassVar[dict[str, int]] = {"tea": 3}
    rate = 1
    numbers = itertools.count()
    connections: ClassVar[dict[str, Any]] = {}

    def look(self) -> tuple[dict[str, int], int]:
        return self.prices, self.rate

    def number(self) -> int:
        return next(self.numbers)

    def connect(self) -> int:
        self.connections["a"] = threading.Lock()
        return len(self.connections)


def test_a_class_attribute_that_no_call_changed_is_that_of_the_program() -> None:
    program = Program(lambda: type("Shop", (Price,), {}))
    assert program.call("number") == 0
    assert program.disk.below(PREFIX + b"fields/") == [PREFIX + b"fields/_Price.numbers"]
    program.restart(lambda: type("Shop", (Price,), {"prices": {"tea": 4}, "rate": 2}))
    assert program.call("look") == ({"tea": 4}, 2)
    assert program.call("number") == 1


def test_names_with_dots_are_fields_of_the_object() -> None:
    class Options:
        rate = 1

        def __init__(self) -> None:
            vars(self).update({"Options.rate": 2, "model.rate": 3})

        def look(self) -> dict[str, int]:
            Options.rate += 1
            return {**vars(self), "of the class": Options.rate}

    program = Program(lambda: type("Options", (Options,), {}))
    program.call("look")
    Options.rate = 1
    program.restart()
    assert program.call("look") == {"Options.rate": 2, "model.rate": 3, "of the class": 3}


def test_a_call_that_keeps_a_connection_in_a_class_attribute_fails() -> None:
    program = Program(lambda: type("Shop", (Price,), {"connections": {}}))
    with pytest.raises(BadArgument, match=r"'Shop\.connections' .* cannot be stored .*__restore__"):
        program.call("connect")
    assert program.kind.connections == {}  # type: ignore[attr-defined]


class Module:
    """Keeps parameters as torch's class of this name does."""

    def __init__(self) -> None:
        self.__dict__["_parameters"] = {}

    def __getattr__(self, name: str) -> Any:
        if name in self.__dict__.get("_parameters", {}):
            return self._parameters[name]
        raise AttributeError(f"no attribute {name!r}")

    def __setattr__(self, name: str, value: Any) -> None:
        self._parameters[name] = value


def test_fields_that_a_class_hides_are_stored() -> None:
    class Net(Module):
        def __init__(self) -> None:
            super().__init__()
            self.weight = [0.5]

        def look(self) -> Any:
            return self.weight

    program = Program(lambda: Net)
    program.restart()
    assert program.call("look") == [0.5]


def test_a_method_that_changes_only_its_class_returns_anything() -> None:
    class Model:
        calls = 0

        def predict(self) -> bytes:
            type(self).calls += 1
            return bytes(900_000)

        def count(self) -> int:
            return self.calls

    program = Program(lambda: type("Model", (Model,), {"calls": 0}))
    assert len(program.call("predict")) == 900_000
    program.restart()
    assert program.call("count") == 1


def test_a_large_class_attribute_is_not_copied() -> None:
    pickled: list[int] = []

    class Row:
        def __reduce__(self) -> tuple[Any, ...]:
            pickled.append(1)
            return dict, ()

    class Table:
        rows: ClassVar[list[Row]] = [Row() for _ in range(100_000)]

        def look(self) -> int:
            return len(self.rows)

    assert Program(lambda: Table).call("look") == 100_000
    assert len(pickled) < 50_000  # the first 64 KiB


def test_an_object_may_raise_any_error_for_an_attribute_that_it_lacks() -> None:
    class Settings:
        def __init__(self) -> None:
            self.values = {"rate": 1}
            self._cache = {"sum": 2}

        def __getattr__(self, name: str) -> int:
            return self.__dict__["values"][name]  # type: ignore[no-any-return]

        def look(self) -> int:
            return self.rate

    assert Program(lambda: Settings).call("look") == 1


def test_a_pydantic_actor_of_the_first_release_can_be_changed_again() -> None:
    program = Program(pydantic_model)
    for key in program.disk.below(PREFIX + b"fields/__"):
        del program.disk.pairs[key]
    program.restart()
    assert program.call("add", 1) == 1


def test_a_large_class_attribute_is_stored_once_a_call_extends_it() -> None:
    program = Program(lambda: type("Prices", (Listed,), {"items": [*range(10_000)]}))
    with pytest.raises(ValueError, match="after a change"):
        program.call("fail")
    assert program.call("look") == [*range(10_000)]
    assert not program.disk.below(PREFIX + b"fields/")
    assert program.call("add", 1) == 10_001
    program.restart()
    assert program.call("add", 1) == 10_002
