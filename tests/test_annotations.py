"""Python evaluates annotations on demand, so some are valid only for the type checker."""

import inspect
import multiprocessing
import pkgutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

import raycons
from raycons.features.jobs.maps.inputs.iterables import parameter_names
from raycons.lab import Node, Raft
from raycons.lab.checking.nodes.specification import Predicate
from raycons.lab.nodes.host import check_class
from raycons.lab.nodes.mistakes import check_handler
from raycons.lab.variants.rules import check_variant
from raycons.runtime.objects.code.checks import instantiate
from raycons.runtime.serialization import pickles
from raycons.runtime.serialization.defaults import default_parameters

if TYPE_CHECKING:
    from decimal import Decimal


def definitions(owner: Any, seen: set[Any]) -> Iterator[Any]:
    """A module or class, and the package's functions and classes in it."""
    yield owner
    for value in [*vars(owner).values()]:
        if isinstance(value, classmethod | staticmethod | property):
            value = value.fget if isinstance(value, property) else value.__func__
        is_code = inspect.isfunction(value) or isinstance(value, type)
        if is_code and value not in seen and str(value.__module__).startswith("raycons"):
            seen.add(value)
            yield from definitions(value, seen) if isinstance(value, type) else [value]


@pytest.mark.slow
def test_all_annotations_of_the_package_can_be_read() -> None:
    """`inspect.signature`, cloudpickle and `ray.remote` read them."""
    seen: set[Any] = set()
    unreadable = []
    for _, name, _ in pkgutil.walk_packages(raycons.__path__, "raycons."):
        for each in [] if name.endswith("__main__") else definitions(import_module(name), seen):
            try:
                inspect.get_annotations(each)
            except Exception as error:  # noqa: BLE001
                unreadable.append(f"{name}: {each}: {error!r}")
    assert not unreadable, "add `from __future__ import annotations`:\n" + "\n".join(unreadable)


def test_a_replicated_class_may_have_annotations_for_the_type_checker() -> None:
    def has_enough(self: Account, amount: Decimal) -> bool:
        return self.balance >= amount

    class Account:
        def __init__(self, balance: Decimal | int = 0) -> None:
            self.balance = balance

        @raycons.when(has_enough)
        def withdraw(self, amount: Decimal) -> None:
            self.balance -= amount

        def deposit_later(self) -> None:
            raycons.current_call().set_timer(self.deposit, 1, 5)

        def deposit(self, amount: Decimal, *logs: multiprocessing.Queue[int]) -> None:
            self.balance += amount

    with raycons.FakeClock(account := instantiate(Account)) as clock:
        account.deposit_later()
        clock.advance(1)
    assert account.balance == 5
    assert default_parameters(Account) == ["balance"]


def test_so_may_the_protocols_and_predicates_of_the_laboratory() -> None:
    class Mine(Node):
        def on_request(self, request: Decimal) -> None: ...
        def on_ping(self, sender: str, amount: Decimal) -> None: ...

    class Variant(Raft):
        def may_commit(self, *arguments: Decimal) -> bool: ...

    def agree(nodes: dict[str, Decimal]) -> bool: ...

    check_class(Mine)
    check_handler(Mine, "message", "ping", ("amount",))
    with pytest.raises(Exception, match=r"on_ping\(self, sender: str, amount: Decimal\)"):
        check_handler(Mine, "message", "ping", ("other",))
    check_variant(Variant)
    Predicate("always", agree)


def test_so_may_the_function_of_a_map() -> None:
    def add(price: Decimal, tax: Decimal) -> Decimal: ...

    assert parameter_names(add, 2) == ("price", "tax")


SCRIPT = """
import dataclasses, multiprocessing, pathlib, typing
import ray
from raycons.features.jobs.maps.code.functions import serialize_function
from raycons.runtime.serialization import pickles

if typing.TYPE_CHECKING:
    from decimal import Decimal

type Tree[T] = T | list[Tree[T]]

class Answer(typing.TypedDict):
    text: str

class Pair(typing.NamedTuple):
    price: Decimal

@dataclasses.dataclass
class Order:
    price: Decimal
    def doubled(self, *logs: multiprocessing.Queue[int]) -> Decimal: return self.price * 2

def unit[T, **P](price: Decimal, tree: Tree[T] = (), call: typing.Callable[P, T] = print):
    return Order(Pair(price).price).doubled(), typing.get_type_hints(Answer)

pathlib.Path("function").write_bytes(serialize_function(unit).data)
pathlib.Path("value").write_bytes(pickles.dumps((unit, Order(2))))
"""
READER = """
import pathlib
from raycons.features.jobs.maps.code.functions import load_function
from raycons.runtime.serialization import pickles

unit, order = pickles.loads(pathlib.Path("value").read_bytes())
print(unit(order.doubled()), load_function(pathlib.Path("function").read_bytes())(4))
"""


@pytest.mark.usefixtures("processes")
def test_another_process_loads_such_code_of_a_script_with_its_annotations(tmp_path: Path) -> None:
    for text in (SCRIPT, READER):
        (tmp_path / "main.py").write_text(text)
        printed = subprocess.check_output([sys.executable, "main.py"], cwd=tmp_path, text=True)
    assert printed.split(") ") == ["(8, {'text': <class 'str'>}", "(8, {'text': <class 'str'>})\n"]


def test_a_value_does_not_depend_on_what_its_annotations_name() -> None:
    lock = threading.Lock()

    class Database:
        def query(self) -> bool:
            return lock.locked()

    class Result:
        source: Database | None = None

    assert pickles.loads(pickles.dumps(Result())).source is None
    assert "__annotations_cache__" not in vars(Result)  # which Ray's pickler would send
