"""The manual and `help(raycons)` list the public names, no more and no fewer."""

import importlib
import pydoc
import re

import raycons
from raycons import errors

from .pages import compare, quoted, read, rows, section

API = "docs/reference/api.md"
MODULES = [module for first, _ in rows(read(API), "module") for module in quoted(first)]


def exports(module: str) -> set[str]:
    """`__all__`, and the names that it leaves out because they need an optional package."""
    imported = importlib.import_module(module)
    return {*imported.__all__, *getattr(imported, "_MODULE_OF", ())}


def names_in(text: str) -> list[str]:
    return [name for _, listed in rows(text, "for") for name in quoted(listed)]


def test_the_public_modules_are_listed() -> None:
    real = ["raycons", *(f"raycons.{name}" for name in ("errors", *raycons._LATE_MODULES))]
    compare(f"the modules in {API}", MODULES, real)


def test_each_name_of_the_package_is_in_one_group() -> None:
    listed = names_in(read(API))
    assert len(listed) == len(set(listed)), f"{API} lists a name twice"
    elsewhere = {"__version__", "errors", "trace", *dir(errors)} - set(listed)
    compare(f"the tables in {API}", listed, exports("raycons") - elsewhere)


def test_the_reference_introduces_the_laboratory() -> None:
    listed = [name for _, cell in rows(read(API), "to") for name in quoted(cell)]
    compare(f"the laboratory in {API}", listed, exports("raycons.lab"))


def test_the_reference_begins_with_what_most_programs_need() -> None:
    first = names_in(section(API, "What most programs need"))
    assert first and first == names_in(read(API))[: len(first)]


def test_help_begins_with_the_same_groups() -> None:
    lists = pydoc.getdoc(raycons).partition("most programs need")[2].rpartition("\n\n")[0]
    listed = re.findall(r"(?<=[ ,] )\w+(?=,|$)", lists, re.MULTILINE)
    assert listed == names_in(read(API)), f"the docstring of raycons must follow {API}"
