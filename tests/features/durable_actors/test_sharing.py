"""A mutable object in two places stays one object, or the call that puts it there is refused."""

import collections
import copy
import dataclasses
import datetime
import decimal
import enum
import logging
import pathlib
import uuid
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, ClassVar

import attrs
import pydantic
import pytest

from raycons.errors import BadArgument
from raycons.features.durable_actors import maps
from tests.features.durable_actors.program import Program
from tests.features.durable_actors.test_core import PREFIX
from tests.work import counted_calls


@pytest.fixture(autouse=True)
def _no_cache_remains(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(maps, "_cache", None)


def scripted() -> Program:
    class Scripted:
        of_class: ClassVar[list[Any]] = []

        def __init__(self) -> None:
            self.entries: maps.Map[str, Any] = maps.Map()

        def run(self, source: str, value: Any = None) -> None:
            exec(source, {"self": self, "value": value, "Map": maps.Map, "copy": copy})

    return Program(lambda: Scripted)


@dataclasses.dataclass(frozen=True)
class Frozen:
    content: Any


@attrs.frozen
class FrozenAttrs:
    content: Any


class FrozenModel(pydantic.BaseModel, frozen=True):
    content: Any


@dataclasses.dataclass(slots=True, unsafe_hash=True)
class Hashed:
    content: Any


HOLDERS: dict[str, tuple[Callable[[Any], Any], Callable[[Any], Any]]] = {
    "itself": (lambda it: it, lambda it: it),
    "containers": (lambda it: {1: ([it],)}, lambda it: it[1][0][0]),
    "deque": (lambda it: collections.deque([it]), lambda it: it[0]),
    "defaultdict": (lambda it: collections.defaultdict(list, a=it), lambda it: it["a"]),
    "namespace": (lambda it: SimpleNamespace(a=it), lambda it: it.a),
    "frozen": (Frozen, lambda it: it.content),
    "slots": (Hashed, lambda it: it.content),
    "pydantic": (lambda it: FrozenModel(content=it), lambda it: it.content),
    "method": (lambda it: it.append, lambda it: it.__self__),
    "closure": (lambda it: lambda: it, lambda it: it()),
}


@pytest.mark.parametrize(("hold", "find"), HOLDERS.values(), ids=HOLDERS)
def test_an_object_that_fields_share_stays_one(hold: Any, find: Any) -> None:
    program = scripted()
    program.call("run", "self.a = [5]; self._b = value(self.a)", hold)
    with pytest.raises(ZeroDivisionError):
        program.call("run", "self.a.append(1); 1 / 0")
    program.call("run", "self.a[0] += 100")
    assert find(program.actor._object._b) == [105]
    program.restart()
    assert program.actor._object.a == [105]
    assert find(program.actor._object._b) is program.actor._object.a
    program.send("run", "")
    assert program.commit() == []


def test_fields_join_and_part_although_their_values_stay_equal() -> None:
    program = scripted()

    def distinct_after(source: str) -> int:
        program.call("run", source)
        for failing in "self.b = []", "self.b = self.c = self.a", "del self.a", "self.A = self.c":
            with pytest.raises(ZeroDivisionError):
                program.call("run", f"{failing}; 1 / 0")
        program.call("run", "")
        program.restart()
        return len({id(getattr(program.actor._object, name)) for name in "abc"})

    assert distinct_after("self.a, self.b, self.c = [], [], []") == 3
    assert distinct_after("self.c = self.b") == 2
    assert distinct_after("self.a = self.b") == 1
    assert distinct_after("self.a = 0") == 2
    assert distinct_after("self.b = []") == 3


def test_a_field_connects_two_others() -> None:
    program = scripted()
    program.call("run", "self.a, self.b = [], []; self.c = self.a, self.b")
    program.restart()
    program.call("run", "assert self.c[0] is self.a and self.c[1] is self.b")


def test_errors_name_the_fields_of_a_group() -> None:
    program = scripted()
    with pytest.raises(BadArgument, match=r"field 'b' of Scripted cannot be stored"):
        program.call("run", "self.a = []; self.b = [self.a, (n for n in ())]")
    with pytest.raises(BadArgument, match=r"field 'a' of Scripted .*shares objects with b"):
        program.call("run", "self.a = [bytes(600_000)]; self.b = [self.a, b'a' * 600_000]")
    program.call("run", "self.a = self.b = []")
    program.disk.pairs[PREFIX + b"fields/a"] = b"+cremoved\nStamp\n)\x81."
    with pytest.raises(BadArgument, match="'a' of Scripted is stored, but cannot be loaded"):
        program.restart()


@pytest.mark.parametrize(
    "source",
    [
        "self.entries['new'] = self.field",
        "self.field = [self.entries['old']]",
        "self.entries['new'] = self.entries['old']",
        "self.of_class.append(self.field)",
        "self.field = self.of_class[0]",
    ],
)
def test_sharing_with_a_map_or_a_class_attribute_is_refused(source: str) -> None:
    program = scripted()
    program.call("run", "self.field, self.entries['old'] = [], []; self.of_class.append([])")
    with pytest.raises(BadArgument, match=r"share a mutable object.* copy\.deepcopy"):
        program.call("run", source)
    program.call("run", "assert self.field == [] and dict(self.entries) == {'old': []}")


@pytest.mark.parametrize(
    "source",
    [
        "self.field = self.entries.pop('old')",
        "self.field = copy.deepcopy(self.entries['old'])",
        "self.field = self.entries['old']; self.entries.clear()",
        "self.field = dict(self.entries); del self.entries",
        "self.entries = Map(self.entries)",
        "self.field = self.entries",
    ],
)
def test_an_object_may_leave_a_map(source: str) -> None:
    program = scripted()
    program.call("run", "self.entries['old'] = []")
    program.call("run", source)


class Color(enum.Enum):
    RED = 1


def test_immutable_values_may_be_anywhere() -> None:
    values = [
        *(
            Frozen((1, "a")),
            FrozenAttrs(1),
            FrozenModel(content=1),
            Color.RED,
            Color,
            len,
            scripted,
        ),
        *(datetime.datetime.now(datetime.UTC), datetime.UTC, decimal.Decimal(1), uuid.uuid4()),
        *(pathlib.Path("a"), logging.getLogger("a"), KeyError("a"), frozenset({1}), range(2)),
    ]
    scripted().call("run", "self.a, self.entries['a'] = [*value], [*value]", values)


@pytest.mark.slow
def test_arrays_and_tables_count_as_a_whole() -> None:
    pandas = pytest.importorskip("pandas")
    program, table = scripted(), pandas.DataFrame({"a": [1.0], "b": ["x"]})
    program.call("run", "self.a, self.entries['a'] = value, copy.deepcopy(value)", table)
    for value in table, table.to_numpy():
        with pytest.raises(BadArgument, match="share a mutable object"):
            program.call("run", "self.a = self.entries['a'] = value", value)


def test_the_search_calls_no_function_for_each_container() -> None:
    program = scripted()
    program.call("run", "self.a = [{'id': [n]} for n in range(5000)]; self.b = self.a[:]")
    with counted_calls() as calls:
        program.call("run", "self.a.append({})")
    assert calls.count < 1000
