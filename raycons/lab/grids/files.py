"""Reads a grid from TOML, whose keys are the arguments of `sweep`.

TOML has neither None nor classes: write "none", and name a class as "FILE.py:Class" or
"module:Class". Both are relative to the grid's folder.
"""

import tomllib
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from raycons.errors import BadArgument
from raycons.lab.bench.suite.plan import Plan
from raycons.lab.grids.classes import import_class
from raycons.lab.grids.planning import plan_grid


class GridFile(NamedTuple):
    """A valid grid."""

    text: str  # for a Ray job, whose folder has `code`
    plan: Plan
    code: dict[Path, Path]  # the Python files that its classes need, and their paths in that folder


def read_grid(file: BinaryIO) -> GridFile:
    """Read and check a grid. Raises BadArgument."""
    try:
        text = file.read().decode("utf-8-sig")
        grid = tomllib.loads(text)
    except ValueError as error:
        raise BadArgument(f"{file.name} is not valid TOML: {error}") from error
    folder = Path(file.name).absolute().parent.resolve()  # for stdin, the working directory
    if isinstance(settings := grid.get("settings"), dict):
        grid["settings"] = {name: _with_none(values) for name, values in settings.items()}
    given = grid.get("protocol", "raft")
    protocols = list(given) if isinstance(given, list) else [given]
    named: dict[str, Path] = {}  # the file of each "FILE.py:Class"
    roots: dict[Path, Path] = {}
    for place, name in enumerate(protocols):
        if isinstance(name, str) and ":" in name:
            if (source := name.rpartition(":")[0]).endswith(".py"):
                named[name] = (folder / source).resolve()
            path = named.get(name)
            protocols[place], files = import_class(name, path.parent if path else folder, path)
            roots |= files
    # In a job, each class keeps a folder of its own. Other modules go where any class finds them.
    homes = dict.fromkeys(path.parent for path in named.values() if path.parent != folder)
    is_spread = len({*roots.values()}) > 1
    apart = {home: Path(f"protocol-{n}") for n, home in enumerate(homes, 1) if is_spread}
    code = {path: apart.get(root, Path()) / path.relative_to(root) for path, root in roots.items()}
    for name, path in named.items():
        for quote in "\"'":
            uploaded = f"{code[path]}:{name.rpartition(':')[2]}"
            text = text.replace(quote + name + quote, quote + uploaded + quote)
    return GridFile(text, plan_grid(grid | {"protocol": protocols}), code)


def _with_none(value: Any) -> Any:
    if isinstance(value, list):
        return [*map(_with_none, value)]
    return None if value == "none" else value
