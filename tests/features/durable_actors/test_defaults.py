"""Fields that a new version of a class has, and the stored actor has not."""

import dataclasses
from types import SimpleNamespace
from typing import Any

import attrs
import pydantic
import pytest

from raycons.features.durable_actors import maps
from tests.features.durable_actors.program import Program


class Old:
    """The first version."""

    def __init__(self, first: Any = 100) -> None:
        self.total = first

    def look(self) -> dict[str, Any]:
        return {
            name: getattr(self, name) for name in ("total", "rate", "names") if hasattr(self, name)
        }


def test_a_new_parameter_adds_a_field_also_if_a_parent_has_it() -> None:
    class Parent(Old):
        def __init__(self, first: Any = 100, rate: float = 0.5, names: Any = ()) -> None:
            super().__init__(first)
            self.total.debug = True  # no field of the actor
            self.rate = rate
            self._keep(names)

        def _keep(self, names: Any) -> None:
            self.names = names

    class New(Parent):
        def __init__(self, **others: Any) -> None:
            super().__init__(**others)

    total = SimpleNamespace()
    program = Program(lambda: Old, total)
    program.restart(lambda: New, version=1)
    assert program.call("look") == {
        "names": (),
        "rate": 0.5,
        "total": total,
    }


def test_a_new_parameter_without_a_slot_is_no_field() -> None:
    class Slotted:
        __slots__ = ("total",)

        def __init__(self, total: Any = (), count: int = 0) -> None:
            self.total = total * count

        def look(self) -> int:
            return self.total.count(1)  # type: ignore[no-any-return]

    program = Program(lambda: Old, (1, 1))
    program.restart(lambda: Slotted, version=1)
    assert program.call("look") == 2


@dataclasses.dataclass(frozen=True)
class Declared(Old):
    total: int = 1
    names: list[str] = dataclasses.field(default_factory=lambda: ["a"])


@attrs.define
class Defined(Old):
    total: int = 1
    names: list[str] = attrs.field(factory=lambda: ["a"])
    more: list[str] = attrs.Factory(lambda self: [*self.names, "b"], takes_self=True)


class Model(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(extra="allow")
    total: int = 1
    names: list[str] = pydantic.Field(default_factory=lambda: ["a"])

    look = Old.look


@pytest.mark.parametrize("kind", [Declared, Defined, Model])
def test_declared_fields_get_their_own_defaults(kind: type) -> None:
    program = Program(lambda: Old, 7)
    program.restart(lambda: kind, version=1)
    found = program.call("look")
    assert (found["total"], found["names"]) == (7, ["a"])


def test_an_error_says_where_a_missing_field_can_come_from() -> None:
    class New(Old):
        def __init__(self) -> None:
            self.log: list[str] = []

        def write(self) -> None:
            self.log.append("a")

    program = Program(lambda: Old)
    program.restart(lambda: New, version=1)
    with pytest.raises(AttributeError) as caught:
        program.call("write")
    assert "New was restored from its fields, without 'log'" in caught.value.__notes__[0]
    maps._cache = None
