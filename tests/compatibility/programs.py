"""Finds the simulations among the notebooks, examples and manual pages of a source tree."""

import re
from itertools import dropwhile
from pathlib import Path

import nbformat

from tests.docs.first_job import blocks
from tests.notebooks.test_notebooks import code_cells

SIMULATES = re.compile(r"\b(Experiment|PaxosByHand)\b|lab\b.*\b(check|Node)\b|\bsimulate\w*\(")
NEEDS_RAY = re.compile(
    r'\b(import ray\b|raycons\.(start|connect|stop)\(|sweep\((?!(?s:.*)backend="simulated"))'
)
KILLS_ACTORS = re.compile(r"\bray\.kill\(")  # such a program cannot become a simulation
BACKEND = re.compile(r'(Experiment\((?:[^()]|\([^()]*\))*backend=)[\w"]+')

Cells = list[str]


def simulations(tree: Path, *patterns: str) -> dict[str, Cells]:
    """The code that runs in virtual time, by file. Experiments on Ray become simulated ones."""
    paths = sorted(path for pattern in patterns for path in tree.glob(pattern))
    found = {str(path.relative_to(tree)): _simulated(_cells(path)) for path in paths}
    return {
        name: cells
        for name, cells in found.items()
        if any(map(SIMULATES.search, cells)) and not any(map(KILLS_ACTORS.search, cells))
    }


def _cells(path: Path) -> Cells:
    if path.suffix == ".ipynb":
        return [cell.source for cell in code_cells(nbformat.read(path, as_version=4))]
    if path.suffix == ".md":
        return blocks(str(path), "python")
    return [path.read_text(encoding="utf-8")]


def _simulated(cells: Cells) -> Cells:
    if any(map(NEEDS_RAY.search, cells)):  # the cells before the first simulation use the cluster
        rest = dropwhile(lambda cell: not SIMULATES.search(cell), cells)
        cells = ["import raycons", *(cell for cell in rest if not NEEDS_RAY.search(cell))]
    return [BACKEND.sub(r'\1"simulated"', cell) for cell in cells]
