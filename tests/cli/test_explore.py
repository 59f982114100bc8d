"""`raycons explore`: its output and exit codes, and the charts that it draws."""

import json
from pathlib import Path

import pytest

from raycons.cli import main

SMALL = ["explore", "synod", "--acceptors", "2"]


def test_the_states_of_a_scope_are_counted(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run([*SMALL, "--format", "json"]) == 0
    report = json.loads(capsys.readouterr().out)
    assert (report["states"], report["transitions"], report["depth"]) == (2852, 13432, 25)
    assert report["broken"] is None
    assert report["story"] == []


def test_a_table_for_people(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    chart = ["--chart", str(tmp_path / "why.svg")]
    assert main.run([*SMALL, "--rounds", "1,0", "--without-refusals", *chart]) == 0
    out, aside = capsys.readouterr()
    assert "no chart was written" in aside.replace("\n", " ")
    assert "states" in out
    assert "No two values are chosen" in out


def test_a_mistake_is_found_explained_and_drawn(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    planted = ["explore", "synod", "--mistake", "one-acceptance-is-enough"]
    picture = tmp_path / "why.svg"
    assert main.run([*planted, "--format", "json", "--chart", str(picture)]) == 1
    report = json.loads(capsys.readouterr().out)
    assert "considers b'11' chosen" in report["broken"]
    assert report["story"][0] == "p11 begins ballot 1.11"
    assert "accept 1.11" in picture.read_text()
    assert main.run(planted) == 1
    assert "p11 -> a1: accept 1.11 b'11'" in capsys.readouterr().out


@pytest.mark.slow
def test_a_mistake_is_gone_when_the_command_is_done() -> None:
    assert main.run(["explore", "synod", "--mistake", "quorums-that-do-not-meet"]) == 1
    assert main.run(SMALL) == 0


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--rounds", "x"], "expected a number"),
        (["--rounds", "1,1,1"], "one for each of 2 proposers"),
        (["--acceptors", "11"], "at most 10"),
        (["--states", "10"], "choose a smaller scope"),
        (["--mistake", "none"], "promise-forgotten"),
        (["--chart", "why.gif"], ".pdf or .txt"),
        (["--chart", "/nowhere/why.svg"], "no such directory"),
    ],
)
def test_wrong_usage(arguments: list[str], words: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["explore", "synod", *arguments]) == 2
    assert words in capsys.readouterr().err


# --- atomic commit --------------------------------------------------------------------------------

COMMIT = ["explore", "commit", "--protocol"]


def test_a_protocol_that_blocks(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run([*COMMIT, "2pc", "--format", "json"]) == 1
    report = json.loads(capsys.readouterr().out)
    assert report["costs"] == {"message_delays": 3, "messages": 6, "forced_writes": 5}
    crash, partition, both = report["verdicts"]
    assert (crash["failure"], crash["states"], crash["blocked"]) == ("a crash", 124, ["p1", "p2"])
    assert crash["story"][-1] == "c crashes"
    assert partition["blocked"] == []
    assert both["blocked"] == ["p1", "p2"]


@pytest.mark.slow
def test_charts_for_people(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    for ending in ("html", "svg", "txt"):
        assert main.run([*COMMIT, "3pc", "--chart", str(tmp_path / f"why.{ending}")]) == 1
        drawn = (tmp_path / f"why.{ending}").read_text()
        assert "three-phase commit, a crash: all decide" in drawn
        assert "p1 has committed, p2 has aborted" in drawn
    out = capsys.readouterr().out
    assert "can disagree" in out
    assert drawn in out


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["4pc"], "'2pc', '3pc', 'paxos'"),
        (["2pc", "--states", "10"], "choose a smaller scope"),
        (["2pc", "--chart", "why.gif"], ".html or .txt"),
        (["2pc", "--chart", "/nowhere/why.svg"], "no such directory"),
    ],
)
def test_wrong_usage_of_commit(
    arguments: list[str], words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run([*COMMIT, *arguments]) == 2
    assert words in capsys.readouterr().err
