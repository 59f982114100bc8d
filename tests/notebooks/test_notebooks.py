"""The notebooks run, and their saved output contains nothing about the host that ran them."""

import ast
import copy
import re
from pathlib import Path

import nbformat
import pytest
from nbformat import NotebookNode

from tests.docs.test_public_names import MODULES, exports
from tests.notebooks.execution import NOTEBOOKS, cleaned, execute

README = (Path(__file__).parents[2] / "notebooks" / "README.md").read_text()
PICTURE = re.compile(r"data:image/[^\"]+")
# An address, a port after a name, an absolute path, an object's place in memory.
TRACES = re.compile(
    r"\d+\.\d+\.\d+\.\d+|localhost|[\s'\"(]/(home|root|tmp|usr|var)/|at 0x[0-9a-f]+"
)
PURE = "03-paxos-by-hand"  # gives the same each time


def by_name(path: Path) -> str:
    return path.stem


def code_cells(notebook: NotebookNode) -> list[NotebookNode]:
    return [cell for cell in notebook.cells if cell.cell_type == "code"]


def imported(source: str) -> set[str]:
    """What the code takes from raycons, by full names."""
    names = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("raycons"):
            names |= {f"{node.module}.{alias.name}" for alias in node.names}
    return names


@pytest.mark.slow
@pytest.mark.parametrize("path", NOTEBOOKS, ids=by_name)
def test_what_is_kept_is_whole_and_clean(path: Path) -> None:
    notebook = nbformat.read(path, as_version=4)
    nbformat.validate(notebook)
    assert cleaned(copy.deepcopy(notebook)) == notebook, "run `make notebooks`"
    cells = code_cells(notebook)
    assert [cell.execution_count for cell in cells] == list(range(1, len(cells) + 1))
    outputs = [output for cell in cells for output in cell.outputs]
    assert {output.output_type for output in outputs} <= {"execute_result", "stream"}
    assert not TRACES.search(PICTURE.sub("", nbformat.writes(notebook)))
    assert path.stat().st_size < 1_000_000


def test_the_files_sort_in_the_order_of_the_readme() -> None:
    assert re.findall(r"^- \[.*\]\((\d\d-.*\.ipynb)\)", README, re.MULTILINE) == [
        path.name for path in NOTEBOOKS
    ]


@pytest.mark.parametrize("path", NOTEBOOKS, ids=by_name)
def test_the_code_imports_only_public_names_and_asserts_its_story(path: Path) -> None:
    source = "\n".join(cell.source for cell in code_cells(nbformat.read(path, as_version=4)))
    for name in imported(source):
        module, _, member = name.rpartition(".")
        assert module in MODULES and member in exports(module), name
    assert "assert " in source


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("path", NOTEBOOKS, ids=by_name)
def test_it_runs(path: Path, tmp_path: Path) -> None:
    done = cleaned(execute(path, tmp_path))
    if path.stem == PURE:
        assert done == nbformat.read(path, as_version=4), "run `make notebooks`"


@pytest.mark.usefixtures("processes")
def test_a_progress_bar_uses_no_widget_and_disappears(tmp_path: Path) -> None:
    cells = (
        "from raycons.lab.bench.suite.progress import Console, progress_bar",
        "with progress_bar(3, Console()) as show:\n    show(1, 'finished', '')",
        "bar = progress_bar(3, Console())\nbar.__enter__()(2, '<running>', 'about 0:05 left')",
    )
    path = tmp_path / "bars.ipynb"
    nbformat.write(nbformat.v4.new_notebook(cells=[*map(nbformat.v4.new_code_cell, cells)]), path)
    done = execute(path, tmp_path)
    assert "widgets" not in done.metadata
    _, finished, [running] = (cell.outputs for cell in cleaned(done).cells)
    assert finished == []
    assert running.data["text/html"] == (
        '<progress value="2" max="3"></progress> 2/3 about 0:05 left  &lt;running&gt;'
    )
