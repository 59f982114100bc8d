"""What `check` reports, whatever the search."""

import random
from time import monotonic
from typing import Any

import pytest

import raycons
from raycons.lab import Experiment, Raft, check
from raycons.lab.checking import driver
from raycons.lab.checking.driver import likely_cause
from raycons.lab.checking.variant_search import VariantSearch
from tests.lab.experiments.variants import ElectedByHalf

from .catalog import raft


class FailsInTerm3(Raft):
    def may_commit(self, entry: Any, term: int) -> bool:
        return [bool(entry.term == term)][term // 3]


def test_an_exception_comes_with_its_seed_and_a_program_that_raises_it() -> None:
    with pytest.raises(IndexError, match="first_seed=700, seeds=1") as raised:
        check(FailsInTerm3, first_seed=700)
    program = raised.value.__notes__[0].partition(":")[2]
    with pytest.raises(IndexError):
        exec(program, {"FailsInTerm3": FailsInTerm3})


@pytest.mark.slow
def test_a_violation_that_does_not_replay_says_why() -> None:
    class Unseeded(ElectedByHalf):
        def election_timeout(self) -> float:
            return random.uniform(0.15, 0.3)

    assert "election_timeout uses random: draw from self.random" in repr(check(Unseeded))
    assert "own clock" in likely_cause(raft(election_timeout=lambda _: monotonic() % 1))
    assert "class attribute" in likely_cause(raft(election_timeout=lambda it: it.random.random()))


def test_ctrl_c_keeps_a_violation_that_is_being_shrunk(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(VariantSearch, "shrink", interrupt)
    with pytest.raises(KeyboardInterrupt, match="has two leaders") as raised:
        check(ElectedByHalf)
    assert not vars(raised.value)["result"].violations[0].replay().check()


def test_an_undecided_history_is_not_a_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    def give_up(*_: object) -> None:
        raise TimeoutError

    monkeypatch.setattr(Experiment, "check", give_up)
    result = check("raft", seeds=1, first_seed=5)
    assert not result and result.undecided == [5]
    assert "could not decide" in repr(result) and "No violation" not in repr(result)


def test_a_long_check_shows_its_progress(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(driver, "LOG_INTERVAL_S", 0)
    check("raft", seeds=2, clients=0)
    assert "2 of 2" in capsys.readouterr().err


@pytest.mark.parametrize("options", [{"parallel": 0}, {"seeds": 0}, {"seed": 1}, {"replicas": 0}])
def test_a_bad_argument_is_named(options: dict[str, Any]) -> None:
    with pytest.raises(raycons.BadArgument, match=next(iter(options))):
        check("raft", **options)


@pytest.mark.long
@pytest.mark.usefixtures("ray_session")
def test_ray_tasks_give_the_same_result() -> None:
    assert check("raft", seeds=5, parallel=2) == check("raft", seeds=5)
    result = check(ElectedByHalf, parallel=2)
    assert result == check(ElectedByHalf) and "the search stops after 3" in repr(result)
    with pytest.raises(IndexError, match="first_seed=700"):
        check(FailsInTerm3, first_seed=700, parallel=2)
