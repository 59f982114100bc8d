"""The programs of the pages on queues, locks, keys and the like run as pasted, each page by itself.

A comment behind a call of `print` is a line that the program has to print.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import raycons

from .first_job import blocks
from .pages import ROOT

PAGES = (
    "docs/guides/durable-actors.md",
    "docs/guides/assumptions.md",
    "docs/guides/consistency.md",
    "docs/guides/experiments.md",
    "docs/guides/keys.md",
    "docs/guides/locks.md",
    "docs/guides/own-protocol.md",
    "docs/guides/node-state.md",
    "docs/guides/queues.md",
    "docs/guides/rate-limits.md",
    "docs/guides/state-machines.md",
    "docs/guides/traces.md",
    "docs/guides/variants.md",
)
NAME = "coordination-guides"


@pytest.fixture(scope="module")
def cluster(ray_session: None) -> Iterator[raycons.Cluster]:
    """The cluster that the programs find in place of "prod"."""
    with raycons.start(NAME) as cluster:
        yield cluster
    raycons.stop(NAME, destroy=True)


@pytest.mark.usefixtures("cluster")
@pytest.mark.filterwarnings("ignore:PrimaryBackup is not safe")  # as its page says
@pytest.mark.parametrize("page", PAGES)
def test_a_page_runs_and_prints_what_it_says(
    page: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(ROOT / "examples/protocols")  # which the reader copies
    run(page, "\n".join(blocks(page, "python")), capsys)


def run(page: str, program: str, capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    """Run a program of the page, check what it prints, and return its variables."""
    assert program
    names: dict[str, Any] = {"__name__": "__main__"}
    try:
        exec(compile(program.replace('"prod"', f'"{NAME}"'), page, "exec"), names)
    finally:
        if "cluster" in names:
            names["cluster"].close()
    printed = capsys.readouterr().out.splitlines()
    remaining = iter(printed)
    for line in re.findall(r"^ *print\(.*\)  # (.*)$", program, re.MULTILINE):
        assert line in remaining, f"{page} says {line!r}, but prints {printed}"
    return names
