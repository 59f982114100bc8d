"""Classes from a program's own files, on members that lack those files."""

import importlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest

from raycons.errors import BadArgument
from raycons.runtime.objects.code.definition import installation

from .group import Group

Load = Callable[[str], Any]

FILES = {"shop_fees.py": "FEE = 3", "shop_parts/taxes.py": "import shop_parts\ndef tax(): return 4"}


def forget_modules() -> None:
    for name in [name for name in sys.modules if name.startswith("shop_")]:
        del sys.modules[name]


@pytest.fixture
def load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Load]:
    """Returns the class `Shop` of a source text, which is beside `FILES`."""

    def load(source: str) -> Any:
        (tmp_path / "shop_parts").mkdir()
        for name, text in {**FILES, "shop_main.py": dedent(source)}.items():
            (tmp_path / name).write_text(text)
        monkeypatch.syspath_prepend(tmp_path)
        return importlib.import_module("shop_main").Shop

    yield load
    forget_modules()


def test_a_package_needs_no_init_file_and_may_import_itself(
    load: Load, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = load("""
        import shop_parts.taxes

        class Shop:
            def price(self):
                return shop_parts.taxes.tax()
    """)
    group = Group(shop)
    monkeypatch.undo()
    forget_modules()
    group.restart(0)
    assert group.call("price") == 4


def test_the_members_of_an_enum_keep_their_attributes(load: Load) -> None:
    shop = load("""
        import enum

        class Size(enum.Enum):
            SMALL = "S", 2

            def __init__(self, label, price):
                self.price = price

        class Shop:
            def price(self, size=Size.SMALL):
                return size.price
    """)
    assert Group(shop).call("price") == 2


def test_a_class_may_have_a_cached_property(load: Load) -> None:
    shop = load("""
        import functools

        class Shop:
            @functools.cached_property
            def prices(self):
                return []

            def add(self, price):
                self.prices.append(price)
                return self.prices
    """)
    group = Group(shop)
    group.call("add", 1)
    group.snapshot()
    group.idle()
    group.restart(0)
    assert group.call("add", 2) == [1, 2]


@pytest.mark.parametrize("statement", ["import shop_fees", "from shop_parts.taxes import tax"])
def test_a_method_that_imports_a_file_of_the_program_is_refused(load: Load, statement: str) -> None:
    shop = load(f"""
        class Shop:
            def price(self):
                {statement}
    """)
    with pytest.raises(BadArgument, match=r"Shop\.price imports shop_.* top of the file"):
        installation(shop)


def test_other_imports_in_functions_are_allowed(load: Load) -> None:
    shop = load("""
        import shop_main

        def main():
            import shop_fees

        class Shop:
            def price(self):
                import json, msgspec.json, raycons
                try:
                    import not_installed
                except ImportError:
                    return shop_main.__name__
    """)
    assert Group(shop).call("price") == "shop_main"


def test_a_new_version_may_extend_the_class_in_another_module(load: Load) -> None:
    old = load("""
        class Shop:
            def price(self):
                return 1
    """)
    group = Group(old)

    class Shop(old):
        def __upgrade__(self, version: int) -> None:
            self.fee = 2

        def price(self) -> int:
            return super().price() + self.fee

    group.install(Shop, version=1)
    assert group.call("price") == 3
    group.snapshot()
    group.idle()
    group.restart(0)
    assert group.call("price") == 3
