"""`check` finds broken rules, and accepts safe ones."""

from itertools import product
from typing import Any

import pandas
import pytest

import raycons
from raycons.lab import Raft, check
from raycons.lab.checking import driver
from raycons.lab.checking.intersection import find_disjoint_quorums
from raycons.lab.checking.variant_search import VariantSearch
from tests.lab.experiments import variants

from . import catalog

SAFE = [
    ("raft", {}),
    ("multipaxos", {}),
    ("multipaxos", {"roles": raycons.Roles()}),
    ("caspaxos", {}),
    (variants.FlexibleRaft, {}),
    (variants.FlexiblePaxos, {}),
]


@pytest.mark.sampled(2)
@pytest.mark.slow
@pytest.mark.parametrize(
    ("variant", "invariant"),
    [
        (variants.VotesForAnyone, "leader completeness"),
        (variants.CommitsOldTerms, "leader completeness"),
        (variants.PicksTheLowestBallot, "state machine safety"),
        (variants.ChoosesAlone, "state machine safety"),
    ],
)
def test_a_broken_rule_has_a_short_program_that_shows_it(
    variant: Any,
    invariant: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(driver, "MAX_VIOLATIONS", 1)
    result = check(variant)
    [found] = result.violations
    assert not result and found.invariant == invariant
    assert len(found.program.splitlines()) <= 15
    names = {variant.__name__: variant}
    exec(found.program, names)
    assert capsys.readouterr().out == f"{found.explanation}\n"
    assert str(names["x"].check()) == str(found.replay().check()) == found.explanation
    assert f"{invariant} violated" in found._repr_html_()


@pytest.mark.sampled(2)
@pytest.mark.parametrize(("protocol", "options"), SAFE)
@pytest.mark.parametrize(
    "seeds", [pytest.param(6, marks=pytest.mark.slow), pytest.param(200, marks=pytest.mark.long)]
)
def test_safe_rules_have_no_violation(protocol: Any, options: dict[str, Any], seeds: int) -> None:
    result = check(protocol, seeds=seeds, **options)
    assert (result.violations, result.unrecovered, result.seeds) == ([], [], seeds)


@pytest.mark.slow
def test_rules_that_never_elect_a_leader_do_not_pass() -> None:
    class NeverVotes(Raft):
        def log_is_up_to_date(self, candidate: Any, own: Any) -> bool:
            return False

    with pytest.raises(raycons.Unavailable, match="did not become available"):
        check(NeverVotes, seeds=1, clients=0, pre_vote=False)


def test_a_rules_own_assertion_is_no_violation() -> None:
    class Asserts(Raft):
        def may_commit(self, entry: Any, term: int) -> bool:
            raise AssertionError

    with pytest.raises(RuntimeError, match="in the rule may_commit"):
        check(Asserts, seeds=1)


def test_a_matrix_decides_the_number_of_members() -> None:
    assert check("raft", seeds=1, clients=0, rtt_ms=[[0, 20], [20, 0]])


TRIANGLE = {"a": {"b": 21.8, "c": 30, "d": 40}, "b": {"c": 15, "d": 25}, "c": {"d": 35}}


@pytest.mark.slow
@pytest.mark.parametrize(
    "table", [TRIANGLE, pandas.DataFrame(TRIANGLE), [[0], [9, 0], [8, 7, 0], [6, 5, 4, 0]]]
)
def test_a_program_keeps_its_table_of_round_trips(table: Any) -> None:
    [found] = check(variants.ElectedByHalf, seeds=1, rtt_ms=table, clients=["m2"]).violations
    names: dict[str, Any] = {"ElectedByHalf": variants.ElectedByHalf}
    exec(found.program, names)
    assert names["x"].elections().equals(found.replay().elections()) and not names["x"].check()


def test_a_pass_says_what_was_exercised() -> None:
    result = check(catalog.commits(lambda entry, term: entry.term == term), seeds=1, replicas=3)
    assert result and not result.unrecovered
    assert min(result.exercised[it] for it in ("elections", "commits", "calls of may_commit")) > 1
    assert "No violation in 1 seed.\nExercised: 1 run with 3 members, " in repr(result)
    idle = check(variants.PicksTheLowestBallot, seeds=1, replicas=3, clients=0)
    assert "calls of pick_value" in repr(idle).partition("Never exercised")[2]


@pytest.mark.slow
def test_a_cluster_that_never_recovers_is_reported() -> None:
    result = check(catalog.votes(lambda _, own: own.index <= 1), seeds=1, replicas=3)
    assert (result.unrecovered, result.exercised["elections"]) == ([0], 0)
    assert "did not recover" in repr(result)


def test_quorums_by_size_are_disjoint_exactly_if_they_fit_side_by_side() -> None:
    def exactly(count: int) -> Any:
        return lambda _, members, voters: len(members) == count

    for elect, commit in product(range(1, 7), repeat=2):
        raft = catalog.raft(is_election_quorum=exactly(elect), is_commit_quorum=exactly(commit))
        paxos = catalog.paxos(is_prepare_quorum=exactly(elect), is_accept_quorum=exactly(commit))
        assert bool(find_disjoint_quorums(raft, 6)) == (elect + min(elect, commit) <= 6)
        assert bool(find_disjoint_quorums(paxos, 6)) == (elect + commit <= 6)


def test_disjoint_quorums_do_not_pass_without_a_counterexample() -> None:
    result = check(variants.ChoosesAlone, seeds=1, clients=0)  # nothing is ever proposed
    assert not result and not result.violations
    assert "is_accept_quorum accepts {m1}, and is_prepare_quorum accepts {m2, m3}" in repr(result)


def finds(variant: Any, seeds: int, **options: Any) -> bool:
    return any(run.violation for run in map(VariantSearch(variant, options).run, range(seeds)))


@pytest.mark.slow
def test_disjoint_quorums_are_separated_within_a_few_seeds() -> None:
    assert [name for name, variant in catalog.DISJOINT.items() if not finds(variant, 5)] == []
    zone = catalog.raft(is_commit_quorum=lambda _, it, __: len(it) > 3 or it == {"m5", "m6", "m7"})
    assert finds(zone, 2, replicas=7)


@pytest.mark.slow
def test_a_leader_is_cut_off_with_a_minority() -> None:
    assert finds(catalog.UNSAFE["picks the most common"], 60)


@pytest.mark.long
@pytest.mark.parametrize("name", catalog.UNSAFE)
def test_the_default_seeds_find_each_unsafe_variant(name: str) -> None:
    assert finds(catalog.UNSAFE[name], VariantSearch.default_seeds)


@pytest.mark.long
@pytest.mark.parametrize("name", catalog.SAFE)
def test_each_safe_variant_passes(name: str) -> None:
    assert check(catalog.SAFE[name], seeds=10)
