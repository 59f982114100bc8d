"""What an upgrade does with names that are gone, with other packages, and with another Python."""

import decimal
import itertools
import sqlite3
import sys
import threading
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from textwrap import dedent
from typing import Any

import numpy as np
import pytest
from sortedcontainers import SortedDict, SortedList

import raycons
from raycons.errors import BadArgument, PythonMismatch, ResultGone
from raycons.runtime.objects import images
from raycons.runtime.objects.code import packages
from raycons.runtime.objects.code.bundles import manifest_of
from raycons.runtime.objects.code.definition import Definition
from raycons.runtime.objects.code.packages import PackageMismatch
from raycons.runtime.objects.process.host import Host
from raycons.runtime.serialization import bytecode
from raycons.runtime.state_machines.kv.objects import UNKNOWN_CLASS, Call, Status

from . import programs
from .group import Group, call_of

pytestmark = pytest.mark.slow

HEAD = "import collections, dataclasses, enum, typing\nfrom enum import Enum, auto\n"
SHOP = """
class Shop:
    def __init__(self):
        self.kept = self.other = None

    def keep(self, value):
        self.kept = value

    def run(self, function):
        return function(self.kept)
"""
Run = Callable[..., Any]


@pytest.fixture
def run(tmp_path: Path) -> Iterator[Run]:
    """Runs a main program that ends with the class `Shop`, and returns its module.

    `more` continues that class. Keywords are other modules.
    """
    numbers, running = itertools.count(), ExitStack()

    def run(source: str = "", more: str = "", folder: str = "app", **modules: str) -> Any:
        running.close()
        (root := tmp_path / str(next(numbers)) / folder).mkdir(parents=True)
        for name, text in modules.items():
            (root / f"{name}.py").write_text(HEAD + dedent(text))
        return running.enter_context(programs.loaded(root, HEAD + dedent(source) + SHOP + more))

    with running:
        yield run


def holding(shop: type, value: Any) -> Group:
    """One member has run the call, and one has restored it from a snapshot."""
    group = Group(shop)
    group.call("keep", value)
    group.idle()
    group.restart(1)
    return group


def kept(group: Group) -> str:
    [text] = {repr(each.kept) for each in group.objects}
    return text


def enum_of(*names: str) -> str:
    return "class State(Enum):\n" + "".join(f"    {name} = auto()\n" for name in names)


ITEM = "class Item:\n    def kind(self): return {!r}\n"

# --- names that are gone --------------------------------------------------------------------------


def test_a_member_becomes_another_one_only_through_an_alias(run: Run) -> None:
    old = run(enum_of("WAITING", "DONE"))
    group, source = holding(old.Shop, [old.State.DONE]), enum_of("WAITING", "FINISHED")
    with pytest.raises(BadArgument, match=r"Shop\.kept .* would become .* `DONE = FINISHED`"):
        group.install(run(source).Shop, 1)
    assert kept(group) == "[<State.DONE: 2>]"
    assert group.install(run(f"{source}    DONE = FINISHED\n").Shop, 1) == []
    assert kept(group) == "[<State.FINISHED: 2>]"


def test_an_upgrade_of_0_10_0_is_replayed_although_it_has_renamed_a_member(run: Run) -> None:
    old = run(enum_of("WAITING", "DONE"))
    group = Group(old.Shop, format=9)
    group.call("keep", [old.State.DONE])
    warnings = group.install(run(enum_of("WAITING", "FINISHED")).Shop, 1)
    assert warnings == ["Shop.kept holds State.DONE, which is now taken for FINISHED"]
    group.format = 10
    group.call("keep", group.objects[0].kept and None)
    group.restart(1)
    assert group.describe().info.version == group.machines[1].status()["version"] == 1  # type: ignore[union-attr]


@pytest.mark.parametrize(
    ("names", "reason"), [(("DONE",), "its value now means DONE"), ((), "and so is its value")]
)
def test_a_member_that_nothing_replaces_fails_the_upgrade(
    run: Run, names: tuple[str, ...], reason: str
) -> None:
    old = run(enum_of("NEW", "RUNNING", "DONE"))
    group, source = holding(old.Shop, old.State.RUNNING), enum_of("NEW", *names)
    with pytest.raises(BadArgument, match=rf"Shop\.kept .*State\.RUNNING is gone.*{reason}"):
        group.install(run(source).Shop, 1)
    assert kept(group) == "<State.RUNNING: 2>"
    assert group.install(run(f"{source}    RUNNING = NEW\n").Shop, 1) == []
    assert kept(group) == "<State.NEW: 1>"


def test_a_stored_combination_of_flags_gains_no_flag(run: Run) -> None:
    source = "class Can(enum.Flag):\n    READ, WRITE, RUN = 1, 2, 4\n    ALL = {}\n"
    old = run(source.format(3))
    group = holding(old.Shop, old.Can.ALL)
    group.install(run(source.format(7)).Shop, 1)
    assert kept(group) == "<Can.READ|WRITE: 3>"


RENAMED = 'class Row(collections.namedtuple("Row", "a c")):\n    {}'


@pytest.mark.parametrize(
    ("new", "result"),
    [
        (RENAMED.format("b = property(lambda it: it.c)"), "Row(a=1, c=2)"),
        ("@dataclasses.dataclass\nclass Row:\n    b: int\n    a: int", "Row(b=2, a=1)"),
    ],
)
def test_a_tuple_may_rename_a_field_or_become_a_dataclass(run: Run, new: str, result: str) -> None:
    old = run('Row = collections.namedtuple("Row", "a b")')
    group = holding(old.Shop, old.Row(1, 2))
    with pytest.raises(BadArgument, match=r"Row\.b is gone, and would become Row\.c"):
        group.install(run(RENAMED.format("pass")).Shop, 1)
    assert (group.install(run(new).Shop, 1), kept(group)) == ([], result)


def test_a_field_whose_position_another_one_has_fails_the_upgrade(run: Run) -> None:
    old = run('Row = collections.namedtuple("Row", "a b")')
    group = holding(old.Shop, old.Row(1, 2))
    with pytest.raises(BadArgument, match=r"Shop\.kept .*the field Row\.a is gone"):
        group.install(run('Row = collections.namedtuple("Row", "b c")').Shop, 1)


def test_a_frozen_dataclass_may_lose_a_field(run: Run) -> None:
    source = "@dataclasses.dataclass(frozen=True, slots=True)\nclass Row:\n    {}\n"
    old = run(source.format("a: int; b: int"))
    group = holding(old.Shop, old.Row(1, 2))
    warnings = group.install(run(source.format("b: int")).Shop, 1)
    assert (kept(group), warnings) == ("Row(b=2)", ["Shop.kept holds Row, which has lost a"])


def test_functions_of_one_name_stay_apart(run: Run) -> None:
    source = """
    import functools
    RULES = []
    for percent in (10, 20):
        def discount(percent=percent): return percent
        RULES.append(discount)
    def scaled(factor):
        return lambda function: functools.wraps(function)(lambda: factor * function())
    @scaled(2)
    def base(): return 1
    RULES += [base, scaled(5)(base)]
    """
    old = run(source)
    group = holding(old.Shop, old.RULES)
    group.install(run(source.replace("return 1", "return 3")).Shop, 1)
    assert group.call("run", lambda rules: [each() for each in rules]) == [10, 20, 6, 30]


def test_an_edited_default_of_a_named_function_takes_effect(run: Run) -> None:
    source, more = "def fee(amount={}): return amount", "    def pick(self): self.kept = fee"
    group = Group(run(source.format(1), more).Shop)
    group.call("pick")
    assert group.install(run(source.format(2), more).Shop, 1) == []
    assert group.call("run", lambda fee: fee()) == 2


def test_a_cache_in_a_class_constant_does_not_hide_its_edit(run: Run) -> None:
    more = """
    DAYS = pandas.DatetimeIndex(["{}-01-01"])
    @raycons.query
    def year(self): return (self.DAYS[0] in self.DAYS) * self.DAYS[0].year
    """
    group = Group(run("import pandas, raycons", more.format(2020)).Shop)
    assert group.query("year") == 2020
    group.install(run("import pandas, raycons", more.format(2021)).Shop, 1)
    assert [group.query("year", member=member) for member in (0, 1)] == [2021, 2021]


def test_a_class_that_a_library_makes_does_not_get_that_library_copied(run: Run) -> None:
    import pandas as pd

    table = pd.DataFrame({"a": [1]})
    group = holding(run().Shop, [next(table.itertuples()), table])
    assert group.call("run", lambda kept: kept[1]).equals(table)
    assert group.machines[0].status()["snapshot_problem"] == ""


def test_a_query_cannot_change_the_rules_for_decimals() -> None:
    group = Group(Holder)
    group.call("keep", None)
    group.query("read", lambda _: setattr(decimal.getcontext(), "prec", 2))
    assert group.call("run", lambda _: decimal.getcontext().prec) == 28


def test_a_deleted_factory_and_a_deleted_class_keep_their_code(run: Run) -> None:
    old = run(ITEM.format("old") + "def fresh(): return Item()")
    group = holding(old.Shop, old.collections.defaultdict(old.fresh))
    for version in (1, 2):
        assert group.install(run().Shop, version) == [
            "Shop.kept holds the class Item, which keeps its old code",
            "Shop.kept holds the function fresh, which keeps its old code",
        ]
        group.idle()
        group.restart(0)
        assert group.call("run", lambda items: items[0].kind()) == "old"


def test_a_deleted_class_that_the_upgrade_converts_gets_no_warning(run: Run) -> None:
    old = run(ITEM.format("old"))
    group = holding(old.Shop, old.Item())
    more = "    def __upgrade__(self, version): self.kept = self.kept.kind()"
    assert group.install(run(more=more).Shop, 1) == []
    group.install(run().Shop, 2)
    assert (kept(group), len(group.machines[0].instance.table.bundles)) == ("'old'", 1)


def test_classes_of_one_name_stay_apart(run: Run) -> None:
    modules = {"shop_orders": ITEM.format("orders"), "shop_stock": ITEM.format("stock")}
    uses = "    KINDS = Item, shop_stock.Item"
    old = run(f"import shop_orders, shop_stock\n{ITEM.format('main')}", uses, **modules)
    group = holding(old.Shop, [old.Item(), old.shop_orders.Item(), old.shop_stock.Item()])
    for version, imports in enumerate(["shop_stock, shop_orders", "shop_stock"], 1):
        new = run(f"import {imports}\n{ITEM.format('main')}", uses, **modules)
        assert len(group.install(new.Shop, version)) == version - 1
        group.idle()
        group.restart(0)
        kinds = group.call("run", lambda items: [each.kind() for each in items])
        assert kinds == ["main", "orders", "stock"]


def test_a_moved_class_is_found_unless_there_are_two(run: Run) -> None:
    old = run("import shop_a", shop_a=ITEM.format("a"))
    group = holding(old.Shop, old.shop_a.Item())
    modules = {"shop_b": ITEM.format("b"), "shop_c": ITEM.format("c")}
    with pytest.raises(BadArgument, match=r"Shop\.kept .*shop_a\.Item is gone, and it is unclear"):
        group.install(run("import shop_b, shop_c", "    K = shop_b, shop_c", **modules).Shop, 1)
    warnings = group.install(run("import shop_b", "    K = shop_b", **modules).Shop, 1)
    assert warnings == ["Shop.kept holds shop_a.Item, which is now shop_b.Item"]
    assert group.call("run", lambda item: item.kind()) == "b"


def test_callers_send_a_class_again_that_an_upgrade_has_dropped(run: Run) -> None:
    old = run(ITEM.format("old"))
    group = holding(old.Shop, old.Item())
    outdated = group.arguments("keep", (old.Item(),))
    [before] = group.commit(call_of("keep", None))
    group.install(run().Shop, 1)
    [refused] = group.commit(Call("keep", outdated))
    assert (refused.status, refused.value) == (Status.REFUSED, UNKNOWN_CLASS)
    assert refused.notices != before.notices
    group.call("keep", run(ITEM.format("new")).Item())
    assert group.call("run", lambda item: item.kind()) == "new"


def test_an_edit_of_a_class_that_arrived_as_an_argument_is_noticed(run: Run) -> None:
    old = run(ITEM.format("old"))
    group = holding(old.Shop, old.Item())
    assert not group.is_edited(run(ITEM.format("old")).Shop)
    assert group.is_edited(run(ITEM.format("new")).Shop)


def test_a_value_that_each_run_computes_is_no_edit(tmp_path: Path) -> None:
    source = "import uuid\nrun = uuid.uuid4()\nclass Shop:\n    def run(self): return run"
    with programs.loaded(tmp_path, source, "script") as main:
        group = Group(main.Shop)
    with programs.loaded(tmp_path, source, "script") as main:
        assert not group.is_edited(main.Shop)


def test_a_caller_with_the_old_enum_means_the_same_names(run: Run) -> None:
    group = Group(run(enum_of("NEW", "CLAIMED", "DONE"), "    K = State").Shop)
    old = run(enum_of("NEW", "DONE"))
    group.call("keep", old.State.DONE)
    assert kept(group) == "<State.DONE: 3>"
    assert group.call("run", lambda state: state) is old.State.DONE
    with pytest.raises(ResultGone, match="CLAIMED is gone, and its value now means DONE"):
        group.call("run", lambda state: type(state).CLAIMED)


def test_an_upgrade_can_shrink_an_object_that_is_too_large(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(images, "MAX_SNAPSHOT_BYTES", 2**17)
    group = holding(run().Shop, [bytes([n]) * 2**17 for n in range(3)])
    with pytest.raises(BadArgument, match="larger than"):
        group.install(run().Shop, 1)
    group.install(run(more="    def __upgrade__(self, version): self.kept = 0").Shop, 1)
    assert kept(group) == "0"


# --- format 8 -------------------------------------------------------------------------------------


def test_an_upgrade_is_replayed_under_the_rules_of_its_format(run: Run) -> None:
    old = run(enum_of("NEW", "DONE"), "    K = State")
    group = Group(old.Shop, format=8)
    group.call("keep", old.State.DONE)
    group.install(run(enum_of("NEW", "RUNNING", "DONE"), "    K = State").Shop, 1)
    group.format = 9
    group.install(run(enum_of("FIRST", "NEW", "RUNNING", "DONE"), "    K = State").Shop, 2)
    group.restart(1)
    assert kept(group) == "<State.RUNNING: 3>"


# --- snapshots ------------------------------------------------------------------------------------


class Holder:
    def keep(self, value: Any) -> None:
        self.kept = value

    def run(self, function: Callable[[Any], Any]) -> Any:
        return function(self.kept)

    @raycons.query
    def read(self, function: Callable[[Any], Any]) -> Any:
        return function(self.kept)


class Vector(np.ndarray):
    def mark(self) -> None:
        self.unit = "m"


class Prices(SortedDict):
    def mark(self) -> None:
        self[1], self.currency = 2, "EUR"


class Forgetful:
    def mark(self) -> None:
        self.count = 1

    def __reduce__(self) -> Any:
        return Forgetful, ()


class Guarded(Counter[str]):
    def mark(self) -> None:
        self.lock = threading.Lock()


class Cached(Counter[str]):
    def mark(self) -> None:
        self.cache = 1

    def __getstate__(self) -> None:
        return None


class Ordered(OrderedDict[str, int]):
    def mark(self) -> None:
        self.count = 1


@pytest.mark.parametrize(
    ("value", "name"),
    [
        (np.zeros(2).view(Vector), "unit"),
        (Prices(), "currency"),
        (Forgetful(), "count"),
        (Ordered(), "count"),
    ],
)
def test_an_attribute_that_pickling_leaves_out_is_stored(value: Any, name: str) -> None:
    group = Group(Holder)
    group.call("keep", value)
    group.call("run", lambda kept: kept.mark() or setattr(kept, "other", [kept]))
    group.idle()
    group.restart(1)
    live, restored = (each.kept for each in group.objects)
    assert getattr(restored, name) == getattr(live, name)
    assert restored.other[0] is restored
    status = group.machines[1].status()
    assert status["saved_through"] > status["last_call"]
    assert not group.describe().notices


def test_the_initial_object_keeps_the_attribute_of_an_array() -> None:
    holder = Holder()
    holder.kept = np.zeros(2).view(Vector)
    holder.kept.mark()
    assert Group(holder).objects[0].kept.unit == "m"


@pytest.mark.parametrize("value", [Guarded(), Cached()])
def test_a_snapshot_that_loses_a_field_never_replaces_the_journal(value: Any) -> None:
    group = Group(Holder)
    group.call("keep", value)
    group.call("run", lambda kept: kept.mark())
    group.idle()
    status, is_lost = group.machines[0].status(), type(value) is Guarded
    assert ("loses or changes Guarded.lock" in status["lost_fields"]) == is_lost
    assert (status["saved_through"] < status["last_call"]) == is_lost
    assert bool(group.describe().notices) == is_lost
    group.restart(0)
    assert hasattr(group.objects[0].kept, "lock") == is_lost


def test_a_class_attribute_may_be_replaced_by_a_function_or_deleted(run: Run) -> None:
    more = """
    rule, spare = first, 1
    def change(self):
        Shop.rule = second
        del Shop.spare
    def show(self): return self.rule(), hasattr(self, "spare")
    """
    group = Group(run("def first(_): return 1\ndef second(_): return 2", more).Shop)
    group.call("change")
    group.idle()
    group.restart(0)
    assert group.call("show") == (2, False)


class Table:
    def __init__(self) -> None:
        self.db = sqlite3.connect(":memory:", isolation_level=None)
        self.db.execute("create table notes(text)")

    def __getstate__(self) -> bytes:
        return self.db.serialize()

    def __setstate__(self, data: bytes) -> None:
        self.db = sqlite3.connect(":memory:", isolation_level=None)
        self.db.deserialize(data)

    def add(self) -> int | None:
        return self.db.execute("insert into notes values (1)").lastrowid


def test_a_connection_stays_on_the_thread_that_runs_the_calls() -> None:
    class ThreadHost(Host):
        def start(self, work: Callable[[], None]) -> None:
            (thread := threading.Thread(target=work)).start()
            thread.join()

    group = Group(Table, members=1)
    for row in (1, 2):  # from the journal, and from a snapshot
        group.restart(0, ThreadHost())
        assert group.call("add") == row
        group.idle()
        assert group.machines[0].snapshots.count == 1


# --- installed packages ---------------------------------------------------------------------------

INSTALLED = """
class Receipt:
    number = 7

class Shop:
    def __init__(self):
        self.kept = [Receipt()]
    def sell(self):
        return {result}, len(self.kept)
"""
UNSENDABLE = """
import threading
LOCK = threading.Lock()
{enum}
class Shop:
    def __init__(self):
        self.kept = State.DONE
    def __upgrade__(self, version):
        self.kept = [self.kept]
    def sell(self):
        with LOCK:
            return repr(self.kept)
    def fields(self):
        return self.kept
"""


def installed(run: Run, source: str) -> Any:
    return run("import shop_app", folder="site-packages", shop_app=source).shop_app.Shop


def test_a_class_that_0_9_imported_upgrades_without_its_old_code(run: Run) -> None:
    group = Group(installed(run, INSTALLED.format(result=1)), format=8)
    group.idle()
    source = """
    class Shop:
        def __init__(self, fee=5):
            self.kept, self.fee = [], fee
        def __upgrade__(self, version):
            self.kept = [type(each).__name__ for each in self.kept]
        def sell(self):
            return self.kept, self.fee
    """
    new, group.format = installed(run, source), 9
    group.restart(0)
    group.restart(1)
    assert group.install(new, 1) == []
    assert group.call("sell") == (["Receipt"], 5)


def test_a_package_that_cannot_be_copied_must_be_the_same(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(packages, "_imported", imported := {})
    old = installed(run, UNSENDABLE.format(enum=enum_of("DONE")))
    running, stopped = Group(old), Group(old, members=1)
    stopped.idle()
    new = installed(run, UNSENDABLE.format(enum=enum_of("NEW", "DONE")))
    with pytest.raises(PackageMismatch, match="another release of the package shop_app"):
        running.install(new, 1)
    imported.clear()
    stopped.restart(0)
    assert "shop_app" in stopped.describe().dormant_reason
    stopped.install(new, 1)
    assert stopped.call("sell") == "[<State.DONE: 2>]"
    stopped.install(new, 2)
    assert stopped.call("fields") == [[sys.modules["shop_app"].State.DONE]]


def test_the_first_object_of_such_a_package_keeps_its_attributes(run: Run) -> None:
    source = """
    import threading
    LOCK = threading.Lock()
    class Shop(collections.Counter):
        def label(self):
            with LOCK:
                return self.name
    """
    for name in ("first release", "second release"):
        (shop := installed(run, f"{source}# {name}")()).name = name
        definition = Definition(shop)  # although this process has seen the other release
        packages._imported.clear()
        assert (definition.imported, Group(shop).call("label")) == ("shop_app", name)


def test_a_package_that_is_built_on_the_copied_one_is_copied_too(run: Run) -> None:
    modules = {
        "shop_app": "class Rule: ...\nclass Shop:\n def has(it): return isinstance(it.rule, Rule)",
        "shop_rules": "from shop_app import Rule\nclass Vip(Rule): ...",
    }
    main = run("import shop_app, shop_rules", folder="site-packages", **modules)
    (shop := main.shop_app.Shop()).rule = main.shop_rules.Vip()
    group = Group(shop, format=8)
    group.format = 9
    for version in (1, 2):
        group.install(main.shop_app.Shop, version)
        assert group.call("has") and Group(shop).call("has")


@pytest.mark.parametrize("kind", [SortedList, Counter])
def test_a_class_of_a_library_can_be_the_state_machine(kind: type) -> None:
    group = Group(kind)
    group.call("update", [2, 1])
    group.idle()
    group.restart(0)
    assert group.install(kind, 1) == []
    assert group.call("copy") == kind([2, 1])


def test_a_package_of_pip_install_target_is_copied_only_if_members_lack_it(run: Run) -> None:
    main = run("", shop_lib="def fee(): return 3")
    record = Path(sys.path[0], "shop_lib-1.0.dist-info", "RECORD")
    record.parent.mkdir()
    record.write_text("shop_lib.py,,")
    exec("import shop_lib\nShop.fee = lambda self: shop_lib.fee()", vars(main))
    definition = Definition(main.Shop)
    assert "shop_lib" in definition.first.imports
    copied = definition.for_members(lacking=["shop_lib"])
    assert "shop_lib" not in copied.imports
    assert manifest_of(copied.operation.code).copied == ("shop_lib",)


def test_a_package_that_members_lack_is_named() -> None:
    with pytest.raises(BadArgument, match="Prices needs sortedcontainers, which the members"):
        Definition(Prices).for_members(lacking=["sortedcontainers"])


# --- another Python -------------------------------------------------------------------------------

MOVING = enum_of("NEW", "DONE") + ITEM.format("item") + "def fresh(): return 1\n"


def restart_under(version: str, group: Group, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bytecode, "PYTHON", version)
    for member in range(len(group.machines)):
        group.restart(member)


def test_a_new_python_takes_over_the_last_snapshot(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, python = run(MOVING), bytecode.PYTHON
    group = holding(old.Shop, [old.State.DONE, old.Item(), old.fresh, lambda: 5])
    source = MOVING.replace("NEW", "FIRST = auto()\n    NEW").replace("return 1", "return 2")
    restart_under("3.99", group, monkeypatch)
    assert group.describe().info is None
    with pytest.raises(BadArgument, match=r"Shop\.kept holds the function .*<lambda>.*assign"):
        group.install(run(source).Shop, 1)
    restart_under(python, group, monkeypatch)  # the attempt has changed nothing
    assert group.call("run", lambda kept: kept[3]()) == 5
    group.idle()

    restart_under("3.99", group, monkeypatch)
    more = "    def __upgrade__(self, version): self.kept[3] = lambda: 6"
    assert group.install(run(source, more).Shop, 1) == []
    for _ in range(2):  # from the old snapshot and the upgrade, and from a new snapshot
        group.restart(0)
        found = group.call("run", lambda it: (repr(it[0]), it[1].kind(), it[2](), it[3]()))
        assert found == ("<State.DONE: 3>", "item", 2, 6)
        group.idle()
    assert group.divergence() == ""


def test_a_new_python_gets_the_fields_of_a_deleted_class(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = run(MOVING)
    (item := old.Item()).state = old.State.DONE
    group = holding(old.Shop, item)
    restart_under("3.99", group, monkeypatch)
    with pytest.raises(BadArgument, match=r"Shop\.kept holds the class Item"):
        group.install(run().Shop, 1)
    group.install(
        run(more="    def __upgrade__(self, _): self.kept = self.kept.state.name").Shop, 1
    )
    assert kept(group) == "'DONE'"


@pytest.mark.parametrize("case", ["no snapshot", "a later call", "a snapshot of format 8"])
def test_a_new_python_never_replays_a_call(
    run: Run, monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    group, python = Group(run().Shop, 1, 8 if "8" in case else 9), bytecode.PYTHON
    group.call("keep", 1)
    if case != "no snapshot":
        group.idle()
    if case == "a later call":
        group.call("keep", 1)
    before = repr(group.states[0].tables)
    advice = rf"Nothing was changed: .* Python {python} and this version of raycons, and stop it"
    with pytest.raises(PythonMismatch, match=advice):
        restart_under("3.99", group, monkeypatch)
    assert repr(group.states[0].tables) == before
    restart_under(python, group, monkeypatch)
    assert kept(group) == "1"
