"""`make regressions` tells regressions from noise and intended changes, and finds the release."""

import shutil
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from tests.releases import ROOT
from tools.regressions import __main__ as command
from tools.regressions.comparison import Outcome, accepted_since, regressions

ENTRY = '[[change]]\nrelease = "1.0"\nprograms = "raft *"\nreason = "A fix."\n'


def compare(old: Outcome, new: Outcome, listed: str = "", name: str = "raft put") -> list[str]:
    return list(regressions({name: old}, {name: new}, accepted_since("1.0", listed)))


def test_a_different_or_missing_result_is_a_regression() -> None:
    old = Outcome({"in order": True, "failed": [1]})
    assert not compare(old, old)
    assert compare(old, Outcome({"in order": False})) == [
        "raft put: 'in order' is False, expected True",
        "raft put: 'failed' is None, expected [1]",
    ]


@pytest.mark.parametrize(
    ("measure", "before", "now", "fails"),
    [
        ("messages", 100, 10, False),
        ("messages", 100, 199, False),
        ("messages", 100, 200, True),
        ("messages", 0, 0, False),
        ("messages", 0, 1, True),
        ("log entries", 4, 24, False),
        ("log entries", 4, 25, True),
        ("log entries", 100, 200, True),
        ("model loads", 1, 2, True),
    ],
)
def test_twice_the_work_is_a_regression(measure: str, before: int, now: int, fails: bool) -> None:
    found = compare(Outcome(work={measure: before}), Outcome(work={measure: now}))
    assert found == [f"raft put: {now} {measure}, previously {before}"] * fails


def test_a_corrected_result_replaces_only_that_of_its_release_and_programs() -> None:
    listed = ENTRY + "results = { a = 2 }"
    old, corrected = Outcome({"a": 1, "b": 1}), Outcome({"a": 2, "b": 1})
    assert not compare(old, corrected, listed)
    assert compare(old, old, listed), "the correction was lost"
    assert compare(old, Outcome({"a": 3, "b": 1}), listed)
    assert compare(old, Outcome({"a": 2, "b": 2}), listed)
    assert compare(old, corrected, listed, name="caspaxos put")
    assert compare(old, corrected, listed.replace("1.0", "0.9"))


def test_accepted_work_has_its_own_limit() -> None:
    listed, old = ENTRY + "work = { messages = 5 }", Outcome(work={"messages": 10, "calls": 10})
    assert not compare(old, Outcome(work={"messages": 49, "calls": 10}), listed)
    assert compare(old, Outcome(work={"messages": 50, "calls": 10}), listed)
    assert compare(old, Outcome(work={"messages": 10, "calls": 20}), listed)


def test_an_exception_passes_only_if_it_is_listed_as_corrected() -> None:
    broken, working = Outcome(error="KeyError()"), Outcome({"a": 1}, {"messages": 9})
    assert compare(working, broken) == compare(broken, broken) == ["raft put: raised KeyError()"]
    assert compare(broken, working) == ["raft put: the old version raised KeyError()"]
    assert not compare(broken, working, ENTRY + "results = { a = 1 }")


@pytest.mark.parametrize(
    "listed", [ENTRY.replace("A fix.", " "), ENTRY.partition("reason")[0], ENTRY + "result = 1"]
)
def test_an_entry_needs_a_reason_and_known_fields(listed: str) -> None:
    with pytest.raises(msgspec.ValidationError):
        accepted_since("1.0", listed)


def test_the_list_is_valid() -> None:
    accepted_since("", (ROOT / command.ACCEPTED).read_text())


@pytest.mark.usefixtures("processes")
@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_the_last_release_advances_with_the_changelog_and_the_known_commits(tmp_path: Path) -> None:
    def commit(version: str, *sections: str) -> str:
        (tmp_path / "raycons/version.py").write_text(f'__version__ = "{version}"\n')
        (tmp_path / "CHANGELOG.md").write_text("".join(f"## {it}\n### New\n" for it in sections))
        command.git("add", ".", clone=tmp_path)
        author = ("-c", "user.name=A", "-c", "user.email=a@example.com")
        command.git(*author, "commit", "--allow-empty", "-m", version, clone=tmp_path)
        return command.git("rev-parse", "--short", "HEAD", clone=tmp_path).decode().strip()

    (tmp_path / "raycons").mkdir()
    command.git("init", clone=tmp_path)
    commit("1.0", "1.0")
    first = commit("1.0", "1.0")
    commit("1.0", "Unreleased", "1.0")
    assert command.last_release([first, first], tmp_path) == first
    numbered = commit("2.0", "2.0", "1.0")
    assert command.last_release([first], tmp_path) == first
    second = commit("2.0", "2.0", "1.0")
    commit("2.0", "Unreleased", "2.0", "1.0")
    assert command.last_release([first], tmp_path) == numbered
    assert command.last_release([second, first], tmp_path) == second
    assert command.last_release([first, second], tmp_path) == second


@pytest.mark.long
@pytest.mark.usefixtures("processes")
def test_the_command_fails_for_a_version_that_does_more_work(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def check_out(commit: str, folder: Path) -> Path:
        shutil.copytree(ROOT / "examples/protocols", folder / "examples/protocols")
        shutil.copytree(ROOT / "raycons", folder / "raycons")
        if commit == "wasteful":
            with (folder / "raycons/lab/checking/driver.py").open("a") as file:
                file.write(
                    "\ncheck = lambda *a, once=check, **k: [once(*a, **k) for _ in '123'][0]"
                )
        return folder

    monkeypatch.setattr(command, "check_out", check_out)
    done = CliRunner().invoke(command.main, ["--old", "frugal", "--new", "wasteful", "turns"])
    assert done.exit_code == 1
    assert "handler calls per seed, previously" in done.output
