"""The examples keep their promises, and `check` finds the published bugs in them."""

from dataclasses import replace

import pytest

from raycons.lab import Faults, Scenario, check
from raycons.lab.checking.nodes.search import NodeSearch
from tests.lab.nodes.bugs import load
from tests.lab.nodes.test_check import assert_program_fails

LONG = [pytest.mark.long, pytest.mark.timeout(3600)]
CORRECT = {
    "membership": "Membership",
    "epaxos": "EPaxos",
    "viewstamped": "Viewstamped",
    "synod": "Synod",
    "lease": "Lease",
    "chain": "Chain",
    "lock": "Mutex",
    "gossip": "Gossip",
    "commit": "TwoPhaseCommit",
}
# With a seed that finds the bug. If a schedule changes, the test searches on from there.
PUBLISHED = {
    "membership": ("ReconfiguresAtOnce", "agreement", 30_000_125),
    "epaxos": ("OneBallot", "agreement", 40_000_045),
    "viewstamped": ("TruncatesFirst", "agreement", 40_000_005),
    "synod": ("AcceptsWithoutPromise", "agreement", 40_000_031),
    "lease": ("NoMargin", "linearizability", 110_000_001),
}


def first_violation(protocol, first_seed, **options):
    seeds = range(first_seed, first_seed + NodeSearch.default_seeds)
    runs = map(NodeSearch(protocol, options).run, seeds)
    return next((run.violation for run in runs if run.violation), None)


@pytest.mark.slow
@pytest.mark.parametrize("file", CORRECT)
@pytest.mark.parametrize("seeds", [12, pytest.param(10_000, marks=LONG)])
def test_an_example_keeps_its_promises(file, seeds):
    names = load(file)
    result = check(names[CORRECT[file]], seeds=seeds, **names.get("PROMISES", {}))
    assert result
    lesson = "The protocol STOPS while m1" if file == "commit" else ()  # 2PC blocks
    assert [remark for remark in result.remarks if not remark.startswith(lesson)] == []


@pytest.mark.slow
@pytest.mark.parametrize("file", PUBLISHED)
def test_a_published_bug_fails_where_its_fix_passes(file):
    names, (bug, invariant, seed) = load(file), PUBLISHED[file]
    found = first_violation(names[bug], seed)
    assert found.invariant == invariant
    assert_program_fails(found, names[bug])
    exec(found.program, {bug: names[CORRECT[file]]})


@pytest.mark.parametrize("file", [pytest.param(file, marks=LONG) for file in PUBLISHED])
def test_a_published_bug_is_found_four_times_of_five(file):
    protocol = load(file)[PUBLISHED[file][0]]
    assert sum(bool(first_violation(protocol, n * 10_000_000)) for n in range(1, 6)) >= 4


@pytest.mark.parametrize("fault", ["loss", "duplicates", "reordering"])
def test_the_chain_needs_each_of_its_assumptions(fault):
    names = load("chain")
    faults = replace(names["Chain"].faults, **{fault: True})
    assert first_violation(names["Chain"], 0, faults=faults, **names["PROMISES"])


def test_the_lock_cannot_take_duplicates():
    names = load("lock")
    faults, always = Faults(loss=False, crashes=0), names["PROMISES"]["always"]
    assert first_violation(names["Mutex"], 0, faults=faults, always=always).invariant == "always"


@pytest.mark.slow
def test_two_phases_block_and_three_disagree():
    names = load("commit")
    two, three, promises = names["TwoPhaseCommit"], names["ThreePhaseCommit"], names["PROMISES"]
    assert "m1 down" in first_violation(two, 0, faults=Faults(tolerates=1), **promises).explanation
    assert first_violation(three, 0, faults=Faults(crashes=0)).invariant == "agreement"
    for protocol, invariant in (two, "eventually"), (three, None):
        x = Scenario(protocol, **promises)
        x.deliver("m1", "m2", "prepare")
        x.deliver("m1", "m3", "prepare")
        x.kill("m1")
        x.settle()
        assert x.check().invariant == invariant
