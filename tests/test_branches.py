"""`make branches` finds the unreached branches of a small module whose answer is known."""

import runpy
from pathlib import Path

import pytest

from raycons.selftest.mutants.patch import Patch
from tools.branches import Branch, compare, pause_for_planted_bugs, recorder, unreached

MODULE = """\
class Voter:
    def vote(self, term):
        if term < 0:  # pragma: no cover
            return None
        try:
            self.term = int(term)
        except ValueError:
            raise SystemExit
        if term:  # pragma: no branch
            self.voted = True

    def resign(self):
        self.voted = False

    def abstract(self):
        raise NotImplementedError

    def declared(self): ...
"""
GUARD = Branch("voter.py Voter.vote", 3, "if term < 0: -> return None")
ENTRY = f'[[branch]]\nfunction = "{GUARD.function}"\ncode = "{GUARD.code}"\n'
EXPLAINED = f'{ENTRY}reason = "Terms are never negative."\n'


@pytest.mark.slow
def test_it_finds_all_code_that_did_not_run_except_declarations(tmp_path: Path) -> None:
    (tmp_path / "voter.py").write_text(MODULE)
    (tmp_path / "unused.py").write_text("LIMIT = 1\n")
    coverage = recorder(tmp_path)
    with coverage.collect():
        runpy.run_path(str(tmp_path / "voter.py"))["Voter"]().vote(1)
    assert unreached(coverage, tmp_path) == [
        Branch("unused.py <module>", 1, "LIMIT = 1"),
        Branch("voter.py Voter.resign", 13, "self.voted = False"),
        GUARD,
        Branch("voter.py Voter.vote", 7, "except ValueError:"),
        Branch("voter.py Voter.vote", 8, "raise SystemExit"),
        Branch("voter.py Voter.vote", 9, "if term: -> exit"),
    ]


@pytest.mark.slow
def test_nothing_counts_while_a_bug_is_planted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "voter.py").write_text(MODULE)
    coverage = recorder(tmp_path)
    pause_for_planted_bugs(coverage, monkeypatch)
    with coverage.collect():
        voter = runpy.run_path(str(tmp_path / "voter.py"))["Voter"]()
        with Patch(), Patch():
            voter.vote(-1)
        voter.resign()
    branches = unreached(coverage, tmp_path)
    assert GUARD in branches
    assert {branch.function for branch in branches} == {"voter.py Voter.vote"}


@pytest.mark.parametrize(
    ("branches", "reasons", "errors", "printed"),
    [
        pytest.param([GUARD], EXPLAINED, 0, "Terms are never negative.", id="listed"),
        pytest.param([GUARD], "", 1, "NO REASON", id="unlisted"),
        pytest.param([GUARD], ENTRY, 1, "NO REASON", id="unexplained"),
        pytest.param([GUARD, GUARD._replace(line=9)], EXPLAINED, 1, "NO REASON", id="copied"),
        pytest.param([GUARD._replace(code="return")], EXPLAINED, 2, "STALE", id="replaced"),
        pytest.param([], EXPLAINED, 1, "STALE", id="reached"),
    ],
)
def test_each_branch_needs_an_entry_and_each_entry_a_branch(
    branches: list[Branch],
    reasons: str,
    errors: int,
    printed: str,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert compare(branches, reasons) == errors
    assert printed in capsys.readouterr().out
