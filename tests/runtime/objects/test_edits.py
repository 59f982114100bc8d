"""`start` names each edit of a replicated class, and takes nothing else for one."""

import itertools
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import ray.cloudpickle

from raycons.runtime.objects.code.definition import Definition
from raycons.runtime.user_code.outline import Outline
from tests import releases

from . import programs
from .group import RemoteGroup

SOURCE = '''
import dataclasses, enum, os, time
from math import floor as rounded
from random import choice

import raycons
import shop_rates
from shop_rates import TAX

START = time.time_ns()
SEED = os.urandom(8).hex()
REGION = os.environ.get("SHOP_REGION", "eu")
BASE = 10
FEE = BASE * 2
PRICES = {"tea": 3}
PRICES["milk"] = 4
TAGS = {"a", "b", "c"}
UNUSED = 1
SERIAL, SEEN, HOOKS = 0, {}, []

def make_limits(): return [5]
LIMITS = make_limits()

def helper(amount, share=6): return amount - 7
def unused(): return 1

class State(enum.Enum):
    OPEN = enum.auto()
    DONE = enum.auto()

@dataclasses.dataclass
class Order:
    item: str = "none"
    tags: list = dataclasses.field(default_factory=list)

class Base:
    MOST = 8

class Shop(Base):
    """A shop."""
    count, BORN = 0, time.time_ns()
    RATE = 9

    def withdraw(self, amount, since=time.time_ns(), extra=11):
        """Take it."""
        self.total = max(amount, extra) + FEE + TAX + shop_rates.rate() + shop_rates.TIP
        return helper(amount), rounded(1.5), PRICES, LIMITS, State.OPEN, Order()

    def stamp(self):
        global SERIAL
        SERIAL += 1
        seen, kind = SEEN, type(self)
        seen[SERIAL] = kind.last = START, SEED, REGION, choice(sorted(TAGS))
        kind.count += 1
        HOOKS.append(lambda: SERIAL)

    def __hash__(self): return 12
'''
RATES = "import time\nTAX = 13\nTIP = 14\nAT = time.time_ns()\n"
RATES += "def rate(): return 15 + 0 * AT\ndef main(): return 16\n"
EDITS = [
    ("self.total =", "self.total +=", "Shop.withdraw was changed"),
    ("extra=11", "extra=1", "Shop.withdraw was changed"),
    ("    def withdraw", "    @raycons.query\n    def withdraw", "Shop.withdraw was changed"),
    ("return 12", "return 1", "Shop.__hash__ was changed"),
    ("def stamp", "def mark", "Shop.mark was added, Shop.stamp was removed"),
    ("amount - 7", "amount + 7", "helper was changed"),
    ("share=6", "share=1", "helper was changed"),
    ("BASE = 10", "BASE = 1", "FEE was changed"),
    ('"tea": 3', '"tea": 1', "PRICES was changed"),
    ('["milk"] = 4', '["milk"] = 1', "PRICES was changed"),
    ('"b", "c"', '"b"', "TAGS was changed"),
    ("[5]", "[1]", "LIMITS was changed"),
    ('"eu"', '"us"', "REGION was changed"),
    ("floor as", "ceil as", "rounded was changed"),
    ("RATE = 9", "RATE = 1", "Shop.RATE was changed"),
    ("RATE = 9", "RATE = 9; MOST = 1", "Shop.MOST was added"),
    ("MOST = 8", "MOST = 1", "Base.MOST was changed"),
    ("    OPEN =", "    NEW = enum.auto()\n    OPEN =", "State.NEW was added"),
    ("OPEN = enum.auto()\n    DONE", "DONE = enum.auto()\n    OPEN", "State was changed"),
    ('"none"', '"tea"', "Order.item was changed"),
    ("item: str", "name: str", "Order.item was removed, Order.name was added"),
    ("default_factory=list", "default_factory=set", "Order.tags was changed"),
    ("TAX = 13", "TAX = 1", "TAX was changed"),
    ("TIP = 14", "TIP = 1", "TIP was changed"),
    ("return 15", "return 1", "rate was changed"),
]
HARMLESS = [
    ("", ""),
    ("import dataclasses,", "# A comment.\n\nimport sys, dataclasses,"),
    ('"""A shop."""', ""),
    ("Take it.", "Take\n        it."),
    ("def helper(amount, share=6):", 'def helper(amount: int, share=6):\n    "Help."\n   '),
    ("max(amount, extra)", "max(\n amount,\n extra,\n)"),
    ("UNUSED = 1", "UNUSED = 2"),
    ("unused(): return 1", "unused(): return 2"),
    ("return 16", "return 1"),
    ("BASE * 2", "20"),
]
Load = Callable[..., Any]


@pytest.fixture
def load(tmp_path: Path) -> Load:
    numbers = itertools.count()

    @contextmanager
    def load(form: str, old: str = "", new: str = "", source: str = SOURCE) -> Iterator[Any]:
        root = tmp_path / str(next(numbers)) / "app"
        root.mkdir(parents=True)
        assert old in source + RATES
        main = source.replace(old, new)
        (root / "shop_rates.py").write_text(RATES.replace(old, new))
        if form == "module":
            (root / "shop_main.py").write_text(main)
            main = "from shop_main import Shop"
        with programs.loaded(root, main, form) as module:
            yield module

    return load


@pytest.mark.slow
@pytest.mark.parametrize("form", ["script", "notebook", "module"])
def test_each_edit_is_named(form: str, load: Load) -> None:
    with load(form) as main:
        group = RemoteGroup(main.Shop)
    for old, new, expected in EDITS:
        with load(form, old, new) as main:
            assert ", ".join(group.edits(main.Shop)) == expected


@pytest.mark.slow
@pytest.mark.parametrize("form", ["script", "notebook", "module"])
@pytest.mark.parametrize("calls", [0, 2])
def test_nothing_else_is_an_edit(
    form: str, calls: int, load: Load, monkeypatch: pytest.MonkeyPatch
) -> None:
    with load(form) as main:
        for _ in range(calls):
            main.Shop().stamp()
        group = RemoteGroup(main.Shop)
    monkeypatch.setenv("SHOP_REGION", "us")
    for old, new in HARMLESS:
        with load(form, old, new) as main:
            assert group.edits(main.Shop) == [], new
            main.Shop().stamp()
            assert group.edits(main.Shop) == [], new


@pytest.mark.slow
def test_a_script_may_run_as_a_module(load: Load) -> None:
    with load("script") as main:
        group = RemoteGroup(main.Shop)
    with load("module") as main:
        assert group.edits(main.Shop) == []
    with load("module", "RATE = 9", "RATE = 1") as main:
        assert group.edits(main.Shop) == ["Shop.RATE was changed"]


@pytest.mark.slow
def test_a_cell_that_runs_again_counts_only_if_it_was_edited(load: Load) -> None:
    def run(cell: str) -> list[str]:
        main._ih.append(cell)
        exec(cell, vars(main))
        return group.edits(main.Shop)

    with load("notebook") as main:
        group = RemoteGroup(main.Shop)
        assert run("START = time.time_ns()") == run("Shop().stamp()") == []
        assert run("os.environ.update({})") == run("SEED = os.urandom(8).hex()") == []
        assert run("FEE = 1") == ["FEE was changed"]
        assert run("FEE = 20") == []
        assert run("Shop.RATE = 1") == ["Shop.RATE was changed"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cell", "expected"),
    [
        ("class Shop(Shop):\n def stamp(self): ...", "Shop.stamp was changed"),
        ("Shop = type('Shop', (Shop,), {'stamp': lambda self: 1})", "Shop was changed"),
        ("HOOKS.append(helper)\ndef helper(amount, share=6): ...", "helper was changed"),
    ],
)
def test_an_earlier_definition_hides_no_edit(cell: str, expected: str, load: Load) -> None:
    with load("notebook") as main:
        group = RemoteGroup(main.Shop)
        exec(cell, vars(main))
        assert group.edits(main.Shop) == [expected]


@pytest.mark.parametrize("indent", ["", " "])
def test_a_program_may_edit_a_constant_between_two_starts(indent: str, load: Load) -> None:
    lines = ["FEE = 1", "class Shop:", " def fee(self): return FEE", "group = Group(Shop)"]
    lines += ["FEE = 2", "found.extend(group.edits(Shop))"]
    source = f"from {__package__}.group import Group\nfound = []\n" + "def main():\n" * len(indent)
    source += "".join(f"{indent}{line}\n" for line in lines) + "main()" * len(indent)
    with load("script", source=source) as main:
        assert main.found == ["main.<locals>." * len(indent) + "FEE was changed"]


@pytest.mark.slow
def test_a_file_that_was_edited_after_its_import_is_no_evidence(load: Load) -> None:
    edited = SOURCE.replace("amount - 7", "amount + 7").replace("RATE = 9", "RATE = 1")
    with load("script") as main:
        before = RemoteGroup(main.Shop)
        Path(main.__file__).write_text(edited)
        assert before.edits(main.Shop) == []
        after = RemoteGroup(main.Shop)
    with load("script", source=edited) as main:
        assert after.edits(main.Shop) == ["helper was changed"]


@pytest.mark.slow
def test_a_copy_that_ray_has_sent_is_no_edit(load: Load) -> None:
    def in_worker(shop: type, function: Callable[[type], Any]) -> Any:
        data = ray.cloudpickle.dumps(shop)
        ray.cloudpickle.cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID.clear()
        rates = sys.modules["shop_rates"]
        with programs.without_program():
            sys.modules["shop_rates"] = rates
            return function(ray.cloudpickle.loads(data))

    with load("script") as main:
        group = RemoteGroup(main.Shop)
        assert in_worker(main.Shop, group.edits) == []
        assert in_worker(main.Shop, RemoteGroup).edits(main.Shop) == []
    with load("script", "amount - 7", "amount + 7") as main:
        assert in_worker(main.Shop, group.edits) == ["helper was changed"]


def test_the_stored_digests_keep_their_form(load: Load) -> None:
    """Otherwise, each value from the clock would be an edit after an upgrade of raycons."""
    with load("script") as main:
        sources = Outline([main.Shop]).sources()
    names = ("START", "LIMITS", "TAX", "State", "Shop.BORN", "Shop.withdraw")
    assert " ".join(sources[name][0] for name in names) == (
        "5a65d3f77775 c2d6a8e517a7 ad115d6806db 79c8758b195e a99581584671 5426eea1f0e2"
    )


@pytest.mark.slow
@pytest.mark.usefixtures("processes")
def test_only_code_counts_if_0_10_0_has_installed_it(load: Load, tmp_path: Path) -> None:
    release = releases.check_out("bec55322", tmp_path / "release")
    install = "from raycons.runtime.objects.definition import installation\nimport sys\n"
    install += "Shop().stamp(); sys.stdout.buffer.write(installation(Shop).code)"
    (tmp_path / "old.py").write_text(SOURCE + install)
    (tmp_path / "shop_rates.py").write_text(RATES)
    environment = os.environ | {"PYTHONPATH": str(release), "SHOP_REGION": "us"}
    bundle = subprocess.check_output([sys.executable, tmp_path / "old.py"], env=environment)

    def edits(old: str, new: str) -> str:
        with load("script", old, new) as main:
            return ", ".join(Definition(main.Shop).edits([bundle], ""))

    assert {edits(*each) for each in HARMLESS} == {""}
    for old, new, expected in EDITS:
        is_code = old in ("self.total =", "def stamp", "amount - 7", "    OPEN =", "item: str")
        assert edits(old, new) == (expected if is_code or "return" in old else "")
