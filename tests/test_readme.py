"""Every code block of the README and of the pages in docs/ is run, as a reader would run it.

The python blocks of the pages in `ONE_PROGRAM` are one program: one process, one Ray and one
cluster. Each console block is run line by line; the lines below a command are its expected output.
`make` lines are only checked to be targets: a test that runs `make test` would never end.
Commands in text blocks, which need hosts that a test does not have, are checked by the parsers of
the commands. Links must lead to pages and headings that exist, and paths in docstrings to files.

Some pages have tests of their own: `OTHER_PAGES` says where.
"""

import importlib
import json
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from raycons.lab.bench.suite.bare_hosts import JOB_CONFIG_VARIABLE
from tests.cli.console import Console
from tests.cli.sandbox import Runner, Sandbox
from tests.deploy import commands as command_lines
from tests.docs import pages, source_paths, test_coordination

ROOT = Path(__file__).parent.parent
PAGES = {page: pages.read(page) for page in pages.PAGES}
ONE_PROGRAM = ("docs/guides/clusters.md",)  # destroys the cluster at its end
JOB_PAGES = ("docs/guides/files.md", "docs/guides/maps.md")
OTHER_PAGES = {
    "README.md": "tests/test_distribution.py",
    "docs/consensus-tutorial.md": "tests/docs/test_consensus.py",
    "docs/job-tutorial.md": "tests/docs/test_job_tutorial.py",
    "docs/guides/archive.md": "tests/features/archive/test_programs.py",
    "docs/guides/slurm.md": "tests/docs/test_slurm_guide.py",
    "docs/guides/histories.md": "tests/verify/test_docs.py",
    "docs/guides/choose-a-setup.md": "tests/lab/report/test_search.py",
    "docs/guides/compare-protocols.md": "tests/lab/grids/test_docs.py",
    "docs/guides/testing.md": "tests/features/api/test_pytest_plugin.py",
    "docs/guides/transactions.md": "tests/features/transactions/test_docs.py",
    "docs/guides/paxos.md": "tests/test_protocols.py",
    "docs/internals/protocols.md": "tests/test_protocols.py",
    **dict.fromkeys(JOB_PAGES, "tests/docs/test_job_guides.py"),
    **dict.fromkeys(test_coordination.PAGES, "tests/docs/test_coordination.py"),
    **dict.fromkeys(pages.OPERATIONS, "tests/deploy/test_operations.py"),
}
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
LINK = re.compile(r"\]\((?!https?:)([^)#\s]*)(?:#([^)\s]*))?\)")
TIMEOUT_S = 240.0


class Command(NamedTuple):
    """A line of a console block, and the lines that it is shown to print."""

    line: str
    output: list[str]


def blocks(page: str, language: str) -> list[str]:
    return [content for kind, content in BLOCK.findall(PAGES[page]) if kind == language]


def commands(block: str) -> list[Command]:
    found: list[Command] = []
    for line in block.splitlines():
        if line.startswith("$ "):
            found.append(Command(line.removeprefix("$ "), []))
        elif line:
            found[-1].output.append(line)
    return found


def measures(block: str) -> bool:
    return "$ raycons bench" in block


def takes_long(block: str) -> bool:
    """Whether it starts a Ray; `tests/cli/test_commands.py` has the commands on one that runs."""
    return measures(block) or "$ raycons up" in block


@pytest.fixture
def runner(sandbox: Sandbox) -> Iterator[Callable[[str], Runner]]:
    """By what a command runs: those that only ask a cluster share a process."""
    consoles: list[Console] = []

    def choose(command: str) -> Runner:
        if command in ("kv", "members", "status"):
            consoles[:] = consoles or [Console(sandbox)]
            return consoles[0]
        while consoles:  # its Ray may end with this command
            consoles.pop().close()
        return sandbox

    yield choose
    while consoles:
        consoles.pop().close()


def share_ray(sandbox: Sandbox) -> None:
    """One Ray for all benches: each would make its own, which takes longer than to measure."""
    sandbox.json("up", "--name", "keeper", "--replicas", "1", "--storage", "memory")
    record = json.loads((sandbox.root / "data" / "local-ray.json").read_bytes())
    sandbox.environment["RAY_ADDRESS"] = record["address"]
    sandbox.environment[JOB_CONFIG_VARIABLE] = "{}"  # only a job's benches follow the address
    sandbox.environment["RAY_AUTH_MODE"] = "token"  # as `raycons up` asks


def check_figures(arguments: list[str], report: dict[str, Any]) -> None:
    """What a bench gives as JSON has the promised fields, with what was asked for in them."""
    asked = dict(pairwise(arguments))
    if arguments[1] != "bound":  # which has no members
        assert (report["replicas"], report["storage"], report["transport"]) == (3, "disk", "tcp")
    if arguments[1] == "failover":
        failovers = report["failover_ms"]
        assert report["fault"] == asked["--fault"]
        assert len(failovers["samples"]) == report["trials"] == int(asked["--trials"])
        assert 0 < min(failovers["samples"]) <= failovers["p50"] <= failovers["max"]
        assert failovers["max"] == max(failovers["samples"])
        parts = [report[f"{part}_ms"] for part in ("detection", "election", "first_commit")]
        for whole, *split in zip(
            failovers["samples"], *(part["samples"] for part in parts), strict=True
        ):
            assert sum(split) == pytest.approx(whole, abs=0.3)  # each is rounded
    else:
        assert report["clients"] == int(asked["--clients"])
        assert report["operations_per_second"] > 0
        assert 0 < report["p50_ms"] <= report["p99_ms"]


def test_no_block_is_left_out() -> None:
    for page, text in PAGES.items():
        languages = {kind for kind, _ in BLOCK.findall(text)}
        if page in OTHER_PAGES:
            assert page in pages.OPERATIONS or page in pages.read(OTHER_PAGES[page])
        else:
            # A "py" block needs a package that the tests don't install, such as Ray Serve.
            assert languages <= {"python", "py", "console", "text"}, page
            assert "python" not in languages or page in ONE_PROGRAM, page


def test_the_python_blocks_run(sandbox: Sandbox, tmp_path: Path) -> None:
    program = tmp_path / "readme.py"
    program.write_text("\n".join(block for page in ONE_PROGRAM for block in blocks(page, "python")))
    done = subprocess.run(
        [sys.executable, str(program)],
        env=sandbox.environment,
        cwd=tmp_path,
        capture_output=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    assert b"members" not in done.stderr  # a program that ends leaves in silence


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES)
def test_commands_in_text_blocks_exist(page: str) -> None:
    for block in blocks(page, "text"):
        for line in command_lines.mentioned(block):
            command_lines.check(re.split(r" {3,}", line)[0])  # an explanation may stand beside it


@pytest.mark.parametrize("page", PAGES)
def test_links_lead_somewhere(page: str) -> None:
    check_links((ROOT / page).parent, PAGES[page])


@pytest.mark.parametrize(
    "path", sorted((ROOT / "notebooks").glob("*.[im]*")), ids=lambda path: path.name
)
def test_links_of_notebooks_lead_somewhere(path: Path) -> None:
    check_links(path.parent, path.read_text())


@pytest.mark.slow
def test_paths_in_docstrings_and_comments_lead_somewhere() -> None:
    assert not [
        f"{file.relative_to(ROOT)}: {path}"
        for top in ("raycons", "benchmarks", "examples", "tools")
        for file in (ROOT / top).rglob("*.py")
        for path in source_paths.broken(file.read_text())
    ]


@pytest.mark.slow
def test_a_former_path_in_a_docstring_or_comment_is_found() -> None:
    source = """
def f():
    "As `databases/commit.py`, unlike `transactions/commit.py`. See docs/gone.md and `kv.put`."
    # `member.runtime.raylet`, `member.ray_support.raylet`, `raycons.kv.codecs`, `gone.py`
    return "not/checked.py"
"""
    assert {*source_paths.broken(source)} == {
        "databases/commit.py",
        "docs/gone.md",
        "gone.py",
        "member.runtime.raylet",
        "raycons.kv.codecs",
    }


def test_jupyter_serves_the_manual_that_the_notebooks_link_to() -> None:
    # Given only a notebook, Jupyter serves nothing outside of that notebook's folder.
    [command] = re.findall("jupyter lab.*", (ROOT / "README.md").read_text())
    assert "--notebook-dir=." in command.split()


def check_links(folder: Path, text: str) -> None:
    for path, anchor in LINK.findall(text):
        assert not path or (folder / path).exists(), path
        if anchor:
            linked = (folder / path).read_text() if path else text
            assert anchor in anchors(linked), (path, anchor)


def anchors(text: str) -> set[str]:
    """The anchors that GitHub gives the headings of a page."""
    found: set[str] = set()
    for heading in re.findall(r"^#+ (.*)$", text, re.MULTILINE):
        name = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
        repeated = 0
        while name + f"-{repeated}" * bool(repeated) in found:
            repeated += 1
        found.add(name + f"-{repeated}" * bool(repeated))
    return found


def test_the_paths_of_calls_lead_through_functions_that_exist() -> None:
    page = PAGES["CONTRIBUTING.md"]
    hops = re.findall(r"\| `raycons/(\S+)\.py` \| `(\w+)\.(\w+)` \|", page)
    assert len(hops) == 13
    for module, owner, function in hops:
        found = importlib.import_module(f"raycons.{module.replace('/', '.')}")
        assert callable(getattr(getattr(found, owner), function))


@pytest.mark.parametrize(
    "block",
    [
        pytest.param(
            block, id=f"{page}-{number}", marks=pytest.mark.long if takes_long(block) else ()
        )
        for page in PAGES
        if page not in OTHER_PAGES or page == "README.md"
        for number, block in enumerate(blocks(page, "console"), 1)
    ],
)
@pytest.mark.timeout(600)
def test_a_console_block_runs(
    sandbox: Sandbox, runner: Callable[[str], Runner], block: str
) -> None:
    if measures(block):
        share_ray(sandbox)
    measured: set[str] = set()
    for line, output in commands(block):
        program, *arguments = shlex.split(line, comments=True)
        if program == "make":
            planned = subprocess.run(
                ["make", "-n", *arguments], cwd=ROOT, capture_output=True, timeout=60, check=False
            )
            assert planned.returncode == 0, (line, planned.stderr.decode())
            continue
        assert program == "raycons", line
        done = runner(arguments[0]).run(*arguments)
        assert done.returncode == 0, (line, done.stderr.decode())
        if arguments[0] == "bench" and "json" in arguments:
            check_figures(arguments, json.loads(done.stdout))
            measured.add(arguments[1])
        if output:
            assert done.stdout.decode().splitlines() == output, line
    assert measured == ({"write", "read", "failover", "bound"} if measures(block) else set())
