"""Fields that refer to their actor, cannot be loaded, or are private."""

import copy
import dataclasses
import email.message
import functools
import io
import pickle
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any, ClassVar
from urllib.error import HTTPError

import pydantic
import pytest

from raycons.errors import BadArgument
from raycons.features.durable_actors import maps
from raycons.runtime.serialization import load_check
from tests.features.durable_actors.program import Program
from tests.features.durable_actors.test_core import PREFIX
from tests.features.durable_actors.test_outcomes import Declined
from tests.work import counted_calls


@pytest.fixture(autouse=True)
def _no_cache_remains(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(maps, "_cache", None)


# --- links to the actor ---------------------------------------------------------------------------


class Child:
    def __init__(self, parent: Any) -> None:
        self.parent = parent

    def __call__(self, amount: int) -> Any:
        return self.parent.add(amount)

    def __setstate__(self, state: dict[str, Any]) -> None:
        assert state["parent"].total >= 0  # a field that is loaded later
        vars(self).update(state)


def tally() -> type:
    class Tally:
        shared: ClassVar[dict[str, Any]] = {}

        def __init__(self) -> None:
            self.total = 0
            self.handlers = {
                "method": self.add,
                "private method": self.__add,
                "partial": functools.partial(self.add),
                "closure": lambda amount: self.add(amount),  # noqa: PLW0108
                "object": Child(self),
            }
            self.entries = maps.Map({"in a map": self.add})
            self.shared["in the class"] = self.add

        def __restore__(self) -> None:
            self._lock = threading.Lock()  # a copy of the actor could not be pickled

        def add(self, amount: int) -> int:
            return self.__add(amount)

        def __add(self, amount: int) -> int:
            self.total += amount
            return self.total

        def apply(self, name: str) -> tuple[int, int]:
            return {**self.handlers, **self.entries, **self.shared}[name](1), self.total

        def fail(self) -> None:
            self.handlers.clear()
            self.shared.clear()
            raise ValueError("after a change")

    return Tally


@pytest.mark.parametrize(
    "name", ["method", "private method", "partial", "closure", "object", "in a map", "in the class"]
)
def test_a_link_to_the_actor_survives_a_rollback_and_a_restart(name: str) -> None:
    program = Program(tally)
    assert program.call("apply", name) == (1, 1)
    with pytest.raises(ValueError, match="after a change"):
        program.call("fail")
    assert program.call("apply", name) == (2, 2)
    program.restart()
    assert program.call("apply", name) == (3, 3)


class Box:
    """Its one field takes any value."""

    def __init__(self, first: Any = None) -> None:
        self.total, self.value = 7, first

    def put(self, value: Any) -> None:
        self.total, self.value = self.total + 1, value

    def put_in_map(self, value: Any) -> None:
        self.put(maps.Map({"error": value}))

    def append(self, value: Any) -> None:
        self.value.append(value)

    def keep_copy(self) -> None:
        self.value = copy.copy(self)

    def look(self) -> dict[str, Any]:
        return vars(self)

    def use(self) -> Any:
        return self.value()["total"]


def test_stored_links_and_copies_of_the_actor_open() -> None:
    program = Program(lambda: Box)
    link = b"craycons.features.durable_actors.codec\n_method\n(Vlook\ntR."
    older = Box()
    older.total, older.value = 1, older.look  # up to 0.8.0, the pickle had a copy of the actor
    for stored, total in (link, 7), (pickle.dumps(older.value), 1):
        program.disk.pairs[PREFIX + b"fields/value"] = stored
        program.restart()
        assert program.call("use") == total
    program.disk.pairs[PREFIX + b"fields/value"] = (
        b"craycons.features.durable_actors.codec\n_actor\n(tR."
    )
    program.restart()
    assert program.actor._object.value is program.actor._object


def test_another_object_of_the_class_is_no_link() -> None:
    program = Program(lambda: Box)
    program.call("keep_copy")
    program.restart()
    assert program.call("look")["value"].value is None


# --- values that cannot be loaded -----------------------------------------------------------------

HTTP_ERROR = HTTPError("url", 404, "Not Found", email.message.Message(), io.BytesIO())


@pytest.mark.parametrize("value", [HTTP_ERROR, [Declined("ann", "poor")]], ids=["HTTP", "own"])
def test_a_call_that_keeps_an_unloadable_value_fails_and_names_it(value: Any) -> None:
    program = Program(lambda: Box)
    with pytest.raises(BadArgument, match=r"field 'value' of Box .* pickled, but not loaded: Type"):
        program.call("put", value)
    with pytest.raises(BadArgument, match=r"'error' in a Map .* pickled, but not loaded"):
        program.call("put_in_map", value)
    program.restart()
    assert program.call("look") == {"total": 7, "value": None}


@dataclasses.dataclass(frozen=True)
class Row:
    number: int


class Picky:
    loads = 0

    def __init__(self, number: int) -> None:
        self.number = number

    def __setstate__(self, state: dict[str, int]) -> None:
        Picky.loads += 1
        self.number = 1 // state["number"]


def test_only_a_changed_value_is_loaded_on_trial() -> None:
    program = Program(lambda: Box, [Picky(1)])
    before = Picky.loads
    program.call("append", 1)
    assert Picky.loads == before + 1
    program.call("put", program.actor._object.value)
    assert Picky.loads == before + 1


def test_a_large_value_is_loaded_on_trial_only_if_its_classes_give_reason() -> None:
    program = Program(lambda: Box, [Row(number) for number in range(3000)])
    loaded: list[bytes] = []
    program.actor._cache.codec._load_check._load = loaded.append
    program.call("append", Row(0))
    program.call("put", [*range(30_000)])
    assert not loaded

    program = Program(lambda: Box, [bytes(100_000), Picky(1), KeyError()])
    for value in Picky(0), Declined("ann", "poor"):
        with pytest.raises(BadArgument, match="not loaded"):
            program.call("append", value)


class Predictor:
    """Its pickle lacks the model, which it reads again in one second."""

    seconds = 0

    def __init__(self) -> None:
        self.path = "model"

    def __setstate__(self, state: dict[str, str]) -> None:
        Predictor.seconds += 1
        vars(self).update(state)


def test_classes_that_load_slowly_are_not_tried_in_each_call(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Predictor, "seconds", 0)
    monkeypatch.setattr(load_check, "time", SimpleNamespace(monotonic=lambda: Predictor.seconds))
    program = Program(lambda: Box, [Predictor()])
    for number in range(5):
        program.call("append", number)
    assert Predictor.seconds == 2
    with pytest.raises(BadArgument, match="not loaded"):
        program.call("append", Picky(0))


class Scratch:
    def __init__(self, path: Path) -> None:
        self.path = path
        path.touch()

    def __del__(self) -> None:
        self.path.unlink(missing_ok=True)


def test_no_trial_releases_what_a_field_still_uses(tmp_path: Path) -> None:
    program = Program(lambda: Box, [])
    program.call("append", Scratch(tmp_path / "file"))
    assert (tmp_path / "file").exists()


def test_a_call_on_a_large_field_of_plain_values_calls_no_function_for_each() -> None:
    program = Program(lambda: Box, [{"id": number} for number in range(10_000)])
    with counted_calls() as calls:
        program.call("append", {})
    assert calls.count < 500


UNLOADABLE = {
    "an error": pickle.dumps([Declined("ann", "poor")]),
    "a removed class": b"ctests.actors.test_fields\nRemoved\n)\x81.",
    "a removed module": b"cremoved\nStamp\n)\x81.",
}


def box_with(upgrade: Any) -> Any:
    return lambda: type("NewBox", (Box,), {"__upgrade__": lambda self, version: upgrade(self)})


@pytest.mark.parametrize("stored", UNLOADABLE.values(), ids=UNLOADABLE)
def test_an_upgrade_deletes_or_replaces_a_field_that_does_not_load(stored: bytes) -> None:
    program = Program(lambda: Box)
    program.disk.pairs[PREFIX + b"fields/value"] = stored
    named = r"'value' of \w+ is stored, but cannot be loaded \(\w+Error: .* in __upgrade__"
    with pytest.raises(BadArgument, match=named):
        program.restart()
    for useless in (
        lambda self: None,
        lambda self: self.put(self.value or []),
        lambda self: self.put(isinstance(self.value, list)),
        lambda self: self.put([self.value]),
    ):
        with pytest.raises(BadArgument, match=named):
            program.restart(box_with(useless), version=1)

    program.restart(box_with(lambda self: self.put([])), version=1)
    program.restart()
    assert program.call("look") == {"total": 8, "value": []}
    program.disk.pairs[PREFIX + b"fields/value"] = stored
    program.restart(box_with(lambda self: delattr(self, "value")), version=1)
    program.restart()
    assert program.call("look") == {"total": 8}


def test_an_upgrade_replaces_a_class_attribute_that_does_not_load() -> None:
    program = Program(box_with(None))
    program.disk.pairs[PREFIX + b"fields/_NewBox.errors"] = UNLOADABLE["an error"]
    with pytest.raises(BadArgument, match=r"field 'NewBox\.errors' of NewBox is stored"):
        program.restart()
    program.restart(box_with(lambda self: setattr(type(self), "errors", [])), version=1)
    program.restart()
    assert program.kind.errors == []  # type: ignore[attr-defined]


def test_a_migration_that_is_too_large_says_so() -> None:
    program = Program(lambda: Box)
    large = box_with(lambda self: self.put(maps.Map(dict.fromkeys(range(4), bytes(900_000)))))
    with pytest.raises(BadArgument, match=r"migration in __upgrade__ is too large: .* 360\d{4} b"):
        program.restart(large, version=1)


# --- maps that leave the actor --------------------------------------------------------------------


class Stock:
    def __init__(self, counts: Any) -> None:
        self.counts = maps.Map(counts)

    def put(self, item: str, count: int) -> None:
        self.counts[item] = count

    def look(self) -> Any:
        return self.counts

    def snapshot(self) -> bytes:
        return pickle.dumps(self.counts)

    def restore(self, snapshot: bytes) -> tuple[int, dict[str, Any]]:
        self.counts = pickle.loads(snapshot)
        return len(self.counts), dict(self.counts)


@pytest.mark.parametrize("counts", [{"nails": [10]}, {}], ids=["entries", "empty"])
def test_a_map_that_leaves_its_actor_has_its_entries(counts: dict[str, Any]) -> None:
    program = Program(lambda: Stock, counts)
    program.restart()
    returned, snapshot = program.send("look"), program.send("snapshot")
    assert program.commit() == []
    program.call("put", "screws", 3)
    assert program.call("restore", snapshot.result) == (len(counts), counts)
    maps._cache = None  # as in the caller's process
    assert (len(returned.result), dict(returned.result)) == (len(counts), counts)


def test_an_actor_does_not_remember_the_maps_that_it_has_replaced() -> None:
    program = Program(lambda: Box)
    for number in range(3):
        program.call("put_in_map", number)
    assert not maps.restored


# --- private attributes ---------------------------------------------------------------------------


class InInit:
    def __init__(self) -> None:
        self._count = 0

    def add(self) -> int:
        self._count += 1
        return self._count


class InClass:
    _count = 0
    add = InInit.add


class InSlot:
    __slots__ = ("_count",)
    __init__, add = InInit.__init__, InInit.add


class BesideCache(InInit):
    def __restore__(self) -> None:
        self._cache: dict[str, int] = {}


class Mangled:
    __count = 0

    def add(self) -> int:
        self.__count += 1
        return self.__count


class InModel(pydantic.BaseModel):
    _count: int = 0
    add = InInit.add


class UsedByRestore(InInit):
    """`__restore__` reads and updates the field, and names methods that would assign it."""

    def __restore__(self) -> None:
        self._count += 0
        self._first, self._later = self._count, self.close
        io.BytesIO().close()

    def close(self) -> None:
        self._count = 0


class ResetInABranch(InInit):
    is_new_day = False

    def __restore__(self) -> None:
        self.roll_over()
        if not self.is_new_day:
            return
        self._count = 0

    def roll_over(self) -> None:
        if self.is_new_day:
            self._count = 0


def shared_by_the_class() -> type:
    class Shared:
        _counted: ClassVar[list[int]] = []

        def add(self) -> int:
            self._counted.append(1)
            return len(self._counted)

    return Shared


PRIVATE = [InInit, InClass, InSlot, BesideCache, Mangled, InModel, UsedByRestore, ResetInABranch]


@pytest.mark.parametrize("kind", [*PRIVATE, None])
def test_a_private_field_survives_a_restart(kind: type | None) -> None:
    program = Program(shared_by_the_class if kind is None else lambda: kind)
    assert [program.call("add"), program.call("add")] == [1, 2]
    program.restart()
    assert program.call("add") == 3


def open_in(actor: Any) -> None:
    actor._by_helper = type(actor)._of_class = threading.Lock()


class Restored(InInit):
    _of_class = None

    def __init__(self) -> None:
        self._count = 0
        open_in(self)

    def __restore__(self) -> None:
        self._reset()
        open_in(self)
        if self._count:
            self.connect()

    def _reset(self) -> None:
        self._count = 0  # the same object as in __init__

    def connect(self) -> None:
        self._connection = threading.Lock()


def test_the_private_fields_that_restore_creates_are_not_stored() -> None:
    program = Program(lambda: Restored)
    program.call("connect")
    assert program.call("add") == 1
    assert not program.disk.below(PREFIX + b"fields/")


def test_a_private_field_that_cannot_be_pickled_fails_the_call() -> None:
    program = Program(lambda: type("Client", (InInit,), {"connect": Restored.connect}))
    with pytest.raises(BadArgument, match=r"'_connection' .* in __restore__, as self\._connection"):
        program.call("connect")
    assert program.call("add") == 1


def test_a_record_without_private_fields_opens_and_an_upgrade_adds_them() -> None:
    program = Program(lambda: InInit)
    del program.disk.pairs[PREFIX + b"fields/_count"]
    program.restart()
    with pytest.raises(AttributeError, match="set it in __upgrade__"):
        program.call("add")
    upgrade = {"__upgrade__": lambda self, _: setattr(self, "_count", 5)}
    program.restart(lambda: type("InInit", (InInit,), upgrade), version=1)
    program.restart()
    assert program.call("add") == 6
