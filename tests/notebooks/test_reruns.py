"""A reader can stop after any cell, and run the notebook again from the top.

A whole run after each prefix would take hours. So the long test runs the prefixes one after the
other, each on what all shorter ones have left behind, until it has run the whole notebook twice.
"""

import re
from itertools import chain
from pathlib import Path

import nbformat
import pytest

from tests.notebooks.execution import METADATA, NOTEBOOKS, execute
from tests.notebooks.test_notebooks import code_cells

CELLS = {
    path.stem: [cell.source for cell in code_cells(nbformat.read(path, as_version=4))]
    for path in NOTEBOOKS
}
STARTS = r'raycons\.(start|synod)\(|PostgresServer\(|"ray"'

pytestmark = [pytest.mark.usefixtures("processes"), pytest.mark.timeout(3600)]


def prefixes(name: str, pattern: str) -> list[list[str]]:
    """Those that include a cell with this pattern, shortest first."""
    cells = CELLS[name]
    every = (cells[:count] for count in range(1, len(cells) + 1))
    return [prefix for prefix in every if re.search(pattern, "\n".join(prefix))]


def run(runs: list[list[str]], home: Path, *, restarts: bool) -> None:
    """Run these lists of cells, each in a new kernel, or all in one."""
    path = home / "notebooks" / "cells.ipynb"
    path.parent.mkdir()
    (home / "examples").symlink_to(NOTEBOOKS[0].parents[1] / "examples")  # which cells may load
    for cells in runs if restarts else [[*chain(*runs)]]:
        code = [*map(nbformat.v4.new_code_cell, cells)]
        nbformat.write(nbformat.v4.new_notebook(cells=code, metadata=METADATA), path)
        execute(path, home)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "last", "restarts"),
    [
        ("04-cap", "isolate=True", False),
        pytest.param("11-your-own-class", "version=1", True, marks=pytest.mark.long),
        pytest.param("12-two-databases", "def kill_in_the_middle", False, marks=pytest.mark.long),
    ],
)
def test_it_runs_after_the_prefix_that_leaves_the_most_behind(
    name: str, last: str, restarts: bool, tmp_path: Path
) -> None:
    run([prefixes(name, last)[0], CELLS[name]], tmp_path, restarts=restarts)


@pytest.mark.long
@pytest.mark.parametrize("kernel", ["kept", "restarted"])
@pytest.mark.parametrize("name", [name for name in CELLS if prefixes(name, STARTS)])
def test_it_runs_after_each_prefix(name: str, kernel: str, tmp_path: Path) -> None:
    run([*prefixes(name, STARTS), CELLS[name]], tmp_path, restarts=kernel == "restarted")
