"""`raycons mutants`: its output and its exit codes."""

import json

import pytest

from raycons.cli import main, output
from raycons.selftest.mutants import all_mutants, find

FAST = ["mutants", "--campaigns", "2", "--seeds", "3"]
HARDLY = ["--campaigns", "1", "--seeds", "1", "--seconds", "0.001"]


def test_the_list_has_every_bug_with_its_description(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["mutants", "--list", "--format", "json"]) == 0
    assert json.loads(capsys.readouterr().out) == [
        {"name": one.name, "duty": one.duty, "description": one.description, "source": one.source}
        for one in all_mutants()
    ]


def test_the_list_of_a_group_has_only_its_bugs(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(output, "stdout", output.Terminal(width=output.MAX_WIDTH))
    assert main.run(["mutants", "--list", "identity"]) == 0
    table = capsys.readouterr().out
    bug = find("removed-replica-re-added-under-its-old-id")
    assert all(text in table for text in (bug.name, bug.description, bug.source))
    assert "vote-not-persisted" not in table


def test_a_list_replays_no_seed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["mutants", "--list", "vote-not-persisted", "--seed", "1"]) == 2
    assert "omit --seed" in capsys.readouterr().err


@pytest.mark.usefixtures("processes")
def test_a_mutant_is_reported_with_its_seeds_its_check_and_its_replay(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main.run([*FAST, "vote-forgotten-at-once", "--format", "json", "--jobs", "2"]) == 0
    [found] = json.loads(capsys.readouterr().out)["mutants"]
    assert found["found"] == 2
    assert 1 <= found["median_seeds"] <= found["max_seeds"] <= 3
    assert found["invariants"] == {"vote-once": 2}
    assert main.run(found["replay"].split()[1:]) == 1
    assert "vote-forgotten-at-once: seed " in capsys.readouterr().out


def test_a_mutant_that_survives_is_code_one(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["mutants", "voters-changed-in-one-step", *HARDLY]) == 1
    assert "0/1" in capsys.readouterr().out


def test_a_replay_is_of_one_mutant(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["mutants", "--seed", "1"]) == 2
    assert "name it" in capsys.readouterr().err
