"""Makes programs of `idioms`, and compares their replicated object with a plain one.

A program goes through `STAGES`. In each, it is loaded again, and makes a few more calls. The plain
object makes all calls so far with that stage's code, so it shows what the stored names should mean.
"""

import contextlib
import decimal
import importlib
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from enum import Enum, Flag
from itertools import groupby
from pathlib import Path
from types import MethodType, ModuleType
from typing import Any
from unittest import mock

from tests.runtime.objects.idioms import IDIOMS, IMPORTS
from tests.runtime.objects.ordinary_idioms import ORDINARY

_ALL = IDIOMS | ORDINARY
FORMS = ("script", "notebook", "module", "installed")
UPGRADES = ("same", "edit", "add", "reorder", "move")
RAISING = ("exception", "error of pydantic")
STAGES = ("first", "restart", "new member", *UPGRADES)

SHOP = """
import raycons

class Shop({bases}):
    IDIOMS = {idioms}

    def __init__(self):
        self.kept = {{title: [make(0, self)] for title, (make, _) in self.IDIOMS.items()}}

    def put(self, title, n):
        self.kept[title].append(self.IDIOMS[title][0](n, self))

    def keep(self, title, value):
        self.kept[title].append(value)
        return value

    def fields(self, title):
        return self.kept[title]

    @raycons.query
    def use(self, title):
        return [self.IDIOMS[title][1](value, self) for value in self.kept[title]]
"""


def version_at(stage: str) -> int:
    return UPGRADES.index(stage) + 1 if stage in UPGRADES else 0


def sources(titles: Iterable[str], stage: str) -> tuple[str, str]:
    """The definitions of these idioms at a stage, and the class that uses them."""
    done = UPGRADES[: version_at(stage)]
    parts, bases, idioms = [IMPORTS], [], []
    for title in titles:
        suffix, source = [*_ALL].index(title), _ALL[title]
        parts.append(re.sub(r"\b(make|use|Base)\b", rf"\g<1>{suffix}", source))
        bases += [f"Base{suffix}"] * ("class Base" in source)
        idioms.append(f"{title!r}: (make{suffix}, use{suffix})")
    lines = "".join(parts).replace("EDIT", "2" if "edit" in done else "1").splitlines()
    text = []
    for is_marked, run in groupby(lines, lambda line: line.endswith("#~")):
        kept = [line for line in run if "add" in done or not line.endswith("#+")]
        text += reversed(kept) if is_marked and "reorder" in done else kept
    return "\n".join(text), SHOP.format(bases=", ".join(bases), idioms=f"{{{', '.join(idioms)}}}")


def write(folder: Path, form: str, titles: Iterable[str], stage: str) -> tuple[Path, str]:
    """Write a program's modules; returns their folder, and the text of the main program."""
    definitions, shop = sources(titles, stage)
    root = folder / stage.replace(" ", "-") / ("site-packages" if form == "installed" else "app")
    package = "shop_app" if form == "installed" else ""
    (root / package).mkdir(parents=True)
    prefix = f"{package}." if package else "shop_"
    files = {f"{package}/__init__": ""} if package else {}
    if stage == "move":
        files[f"{prefix}parts"], definitions = definitions, f"from {prefix}parts import *"
    main = definitions + shop
    if form in ("module", "installed"):
        files[f"{prefix}main"], main = main, f"from {prefix}main import Shop"
    for name, text in files.items():
        (root / f"{name.replace('.', '/')}.py").write_text(text)
    return root, main


@contextlib.contextmanager
def loaded(root: Path, main: str, form: str = "notebook") -> Iterator[ModuleType]:
    """Run a text as the main program of this process, with the modules in `root`."""
    module, file = ModuleType("__main__"), "<cell>"
    if form != "notebook":
        module.__file__ = file = str(root / "program.py")
        Path(file).write_text(main)
    else:
        vars(module)["_ih"] = ["", main]  # the cells, as IPython keeps them
    with without_program(module), mock.patch.object(sys, "path", [str(root), *sys.path]):
        importlib.invalidate_caches()
        exec(compile(main, file, "exec", dont_inherit=True), vars(module))
        yield module


@contextlib.contextmanager
def without_program(main: ModuleType | None = None) -> Iterator[None]:
    """Hide the program's modules and settings, as from a member's process."""

    def take() -> dict[str, ModuleType]:
        names = [name for name in sys.modules if name.startswith(("shop_", "__main__"))]
        return {name: sys.modules.pop(name) for name in names}

    hidden = take()
    sys.modules["__main__"] = main or ModuleType("__main__")
    path = [each for each in sys.path if not each.endswith("/app")]
    try:
        with decimal.localcontext(decimal.Context()), mock.patch.object(sys, "path", path):
            yield
    finally:
        take()
        sys.modules.update(hidden)


def compare(
    shop: Any, call: Callable[..., Any], stage: str, stages: Iterable[str] = STAGES
) -> None:
    """Make this stage's calls, and compare their outcomes with those of a plain object."""
    plain, last = shop(), [*stages].index(stage) + 1
    for title, (make, _) in shop.IDIOMS.items():
        for n in range(1, last + 1):
            steps = [("put", title, n), ("use", title), ("fields", title)]
            if not re.search(r"\bshop(\.| and)", IDIOMS[title]):
                steps.insert(1, ("keep", title, make(n, None)))
            for method, *arguments in steps:
                expected = outcome(getattr(plain, method), *arguments)
                assert (expected[0] == "raised") == (title in RAISING and method == "use"), expected
                if n == last:
                    found = outcome(call, method, *arguments)
                    assert found == expected, f"{title}, {stage}, {method}:\n{found}\n{expected}"


def outcome(function: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return describe(function(*arguments), ())
    except Exception as error:  # noqa: BLE001
        return "raised", type(error), str(error), describe(vars(error), ())


def describe(value: Any, within: tuple[int, ...]) -> Any:
    """Plain data that is equal for equal values. It includes their classes, by identity."""
    kind = type(value)
    if id(value) in within:
        return "cycle"
    within += (id(value),)
    if isinstance(value, type | int | float | str | Enum | decimal.Decimal | None):
        return kind, value, value.name if isinstance(value, Flag) else ""
    if kind is MethodType:
        return value.__name__, type(value.__self__)
    if hasattr(value, "__qualname__"):
        return value.__qualname__
    if hasattr(value, "__origin__"):
        return repr(value)
    if kind in (set, frozenset):
        return kind, sorted((describe(each, within) for each in value), key=repr)
    if kind in (list, tuple):
        return kind, [describe(each, within) for each in value]
    if kind is dict:
        return kind, sorted((describe(each, within) for each in value.items()), key=repr)
    _, *parts = value.__reduce_ex__(4)
    return kind, describe([[*it] if isinstance(it, Iterator) else it for it in parts], within)
