"""The pitch, the README's programs, and each program of the consensus tutorial by itself."""

import re
import tomllib
from pathlib import Path

import pytest

import raycons

from .first_job import blocks
from .pages import prose, read
from .test_coordination import run

PAGE = "docs/consensus-tutorial.md"
KILL, EXPLAIN, PARTITION, PLOT, BREAK = blocks(PAGE, "python")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_the_pitch_is_the_same_everywhere() -> None:
    def words(text: str) -> str:
        return prose(re.sub(r"\(http\S+\)|\W", " ", text.lower()))

    pitch = words(tomllib.loads(read("pyproject.toml"))["project"]["description"])
    for text in (read("README.md"), read("docs/index.md"), raycons.__doc__):
        assert pitch in words(text[:250])


@pytest.mark.usefixtures("ray_session")
def test_the_readme_replaces_a_killed_leader(capsys: pytest.CaptureFixture[str]) -> None:
    program = blocks("README.md", "python")[0]
    # On a busy host, the election can take longer than the program's last second.
    patient = program.replace("x.kill(x.leader)", "x.kill(x.leader); x.wait_for('election')")
    x = run("README.md", patient, capsys)["x"]
    assert len(x.members) == 5 and x.elections().leader.count() >= 1
    assert "kill m" in Path("election.svg").read_text(encoding="utf-8")


@pytest.mark.usefixtures("ray_session")
def test_the_readme_replicates_a_class(capsys: pytest.CaptureFixture[str]) -> None:
    _, program = blocks("README.md", "python")
    run("README.md", program, capsys)


@pytest.mark.slow
@pytest.mark.parametrize("program", [KILL, PARTITION, BREAK], ids=["kill", "partition", "break"])
def test_a_step_prints_what_it_says(program: str, capsys: pytest.CaptureFixture[str]) -> None:
    run(PAGE, program.replace('"ray"', '"simulated"'), capsys)
    assert list(Path().glob("*.svg"))


@pytest.mark.slow
def test_failover_grows_with_the_timeout(capsys: pytest.CaptureFixture[str]) -> None:
    lines = run(PAGE, PLOT.replace("range(5)", "range(1)"), capsys)["lines"]
    for protocol in ("raft", "multipaxos"):
        assert all(timeout < ms < 2 * timeout + 200 for timeout, ms in lines[protocol])
        assert protocol in Path("timeouts.svg").read_text(encoding="utf-8")


def test_the_tutorial_explains_a_slow_write(capsys: pytest.CaptureFixture[str]) -> None:
    parts = run(PAGE, EXPLAIN, capsys)["x"].explain(10).parts
    shown = blocks(PAGE, "text")[1].splitlines()[1:]
    assert [part.cause for part in parts] == [line.split()[2] for line in shown]
