"""The simulations that 0.10.0 published reach the same verdicts on this code.

Other tests run today's programs, so CI runs only those that have since been changed or removed.
The long variants run the rest.
"""

import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import nbformat
import pytest
from nbformat.v4 import new_code_cell, new_notebook

from tests import releases
from tests.compatibility.programs import Cells, simulations
from tests.docs.pages import section
from tests.docs.test_coordination import run
from tests.lab.nodes.test_examples import CORRECT
from tests.notebooks.execution import METADATA, execute

# The only edits that a released program may get: by file, the old text and the new one. Each is a
# conflict that the manual lists.
CONFLICTS = {"docs/guides/experiments.md": ("time.time_ns()", "id(self)")}
# Names from cells that are left out because they need a cluster.
PRELUDES = {
    "notebooks/05-side-by-side.ipynb": (
        "from statistics import median; protocols = 'raft', 'multipaxos', 'caspaxos'"
    ),
}
PROTOCOLS = {"abd": "ABD", "leaderless": "Leaderless", "paxos": "Paxos", "raft": "Raft", **CORRECT}
CHECK_PROTOCOL = """
import raycons, {module} as example
result = raycons.lab.check(example.{protocol}, seeds=24, **getattr(example, "PROMISES", dict()))
assert result, result
"""
# What the release's tests of the papers need from its `conftest.py`, which imports its internals.
FIXTURES = "import pytest\nprocesses = pytest.fixture(lambda: None, name='processes')"
WITHOUT_RAY = "import sys; sys.modules['ray'] = None"

pytestmark = pytest.mark.timeout(1200)


@dataclass(frozen=True)
class Release:
    tree: Path
    changed: bool  # selects the programs that differ from today's, or else the others

    def programs(self, *patterns: str, at_least: int) -> dict[str, Cells]:
        found, present = simulations(self.tree, *patterns), simulations(releases.ROOT, *patterns)
        assert len(found) >= at_least, f"simulations were overlooked: found only {[*found]}"
        return {
            name: [cell.replace(*CONFLICTS.get(name, ("", ""))) for cell in cells]
            for name, cells in found.items()
            if (cells not in present.values()) == self.changed  # under any name
        }


@pytest.fixture(params=["changed", pytest.param("same", marks=pytest.mark.long)])
def changed(request: pytest.FixtureRequest) -> bool:
    return request.param == "changed"


@pytest.fixture
def release(
    changed: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    processes: None,
) -> Release:
    """Its tree lacks the package, so that its programs can only import the present one."""
    tree = releases.check_out(releases.PROMISED, tmp_path / "release", ":!raycons")
    monkeypatch.chdir(tree)
    return Release(tree, changed)


@pytest.mark.long
def test_the_assertions_of_the_notebooks_hold(release: Release, tmp_path: Path) -> None:
    for name, cells in release.programs("notebooks/*.ipynb", at_least=8).items():
        assert any("assert " in cell for cell in cells), name
        guard = "" if any("sweep(" in cell for cell in cells) else WITHOUT_RAY  # it imports Ray
        code = [*map(new_code_cell, [guard, PRELUDES.get(name, ""), *cells])]
        nbformat.write(new_notebook(cells=code, metadata=METADATA), name)
        for cell in execute(release.tree / name, tmp_path).cells:
            # A picture that cannot be drawn does not fail its cell.
            assert not [it for it in cell.outputs if it.output_type == "error"], name


def test_the_guides_print_what_they_say(
    release: Release, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(release.tree / "examples/protocols")  # which the reader copies
    for module in PROTOCOLS:  # keeps the release's modules and those of other tests apart
        monkeypatch.setitem(sys.modules, module, None)
        del sys.modules[module]
    for name, cells in release.programs("README.md", "docs/**/*.md", at_least=5).items():
        run(name, "\n".join(cells), capsys)


def test_the_examples_keep_their_results(release: Release) -> None:
    programs = release.programs("examples/**/*.py", at_least=1)
    papers = {name for name in programs if name.startswith("examples/papers/")}
    if papers:  # the expected numbers are in the release's tests
        tests = "tests/lab/experiments/test_papers.py"
        Path("stubs.py").write_text(FIXTURES)
        pytest_alone = [sys.executable, "-m", "pytest", "--noconftest", "-p", "stubs"]
        subprocess.run([*pytest_alone, tests], check=True)
    for name in sorted(programs.keys() - papers):
        if name.startswith("examples/protocols/"):
            path = Path(name)
            program = CHECK_PROTOCOL.format(module=path.stem, protocol=PROTOCOLS[path.stem])
            subprocess.run([sys.executable, "-c", program], cwd=path.parent, check=True)
        else:
            (program,) = programs[name]
            assert "assert " in program, f"{name} asserts nothing: check its result here"
            subprocess.run([sys.executable, "-c", f"{WITHOUT_RAY}\n{program}"], check=True)


def test_the_manual_lists_each_conflict() -> None:
    listed = section("docs/guides/upgrading.md", "Conflicts between versions")
    for before, after in CONFLICTS.values():
        assert before in listed and after in listed
