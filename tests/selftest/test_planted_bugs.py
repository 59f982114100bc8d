"""The simulator finds every bug that is planted into the shipped code, and replays it.

Each one is a mistake that released implementations had, or that the papers warn of. The patches
change the real engine, replica or state machines, never a stand-in.
"""

import sys

import pytest

from raycons.consensus.contract import Entry, EntryId
from raycons.consensus.raft.log import Log
from raycons.errors import BadArgument
from raycons.selftest.mutants import Mutant, all_mutants, choose, find
from raycons.selftest.mutants.detection import (
    CAMPAIGN_STRIDE,
    Detection,
    run_campaign,
    run_unmutated,
    summarize,
)
from raycons.selftest.mutants.patch import Patch, StaleEdit

SHIPPED = "raycons.consensus", "raycons.runtime", "raycons.features"
SEEDS = 200  # at most so many are tried for one bug

# Found within a second or two: one or two of each duty.
QUICK = [
    "vote-not-persisted",
    "votes-counted-without-the-name",
    "pre-vote-raises-the-term",
    "pre-candidate-keeps-its-leader",
    "timer-reset-by-a-refused-vote",
    "acknowledged-before-fsync",
    "match-kept-across-elections",
    "older-terms-committed-by-counting",
    "entry-skipped-at-a-batch-limit",
    "read-without-asking-anybody",
    "snapshot-served-half-installed",
    "promises-broken",
    "lease-kept-during-transfer",
    "promise-forgotten-in-a-restart",
    "voters-changed-in-one-step",
    "change-before-the-no-op",
    "sessions-left-out-of-the-snapshot",
    "pieces-of-two-snapshots-mixed",
    "snapshot-installed-in-two-batches",
    "retries-done-again",
    "unknown-outcome-called-certain",
    "log-end-dropped-at-recovery",
    "removed-replica-re-added-under-its-old-id",
    "grant-to-an-ended-lease",
    "release-by-name",
    "deletion-swallowed-by-compaction",
    "tick-of-a-second-proposer",
    "promise-forgotten",
    "accepted-below-the-promise",
    "quorums-that-do-not-meet",
    "majority-prepares-despite-small-writes",
    "slot-acknowledged-before-fsync",
    "reconfiguration-at-once",
    "void-change-stored",
    "own-state-though-one-was-accepted",
    "lead-kept-after-a-refusal",
    "read-of-one-acceptor",
    "query-numbers-reused-after-a-restart",
    "change-applied-twice-on-a-retry",
    "register-erased-that-was-written-again",
    "ballots-below-the-tombstone",
    "voters-changed-at-once",
    "copy-chases-new-keys",
    *(mutant.name for mutant in choose(["transactions"])),
    "listed-before-the-claim",
    "lost-snapshot-starts-an-empty-cluster",
    "revisions-not-skipped",
    "calls-dropped-with-the-snapshot",
    "calls-while-the-object-is-pickled",
    "only-the-last-deadly-call-remembered",
    "new-member-runs-a-dropped-call",
    "backup-lacks-the-skip",
    "condition-not-checked-again",
    "waiter-not-checked-on-arrival",
    "replaced-timer-still-runs",
    "time-stored-as-zero",
]


def find_and_replay(mutant: Mutant) -> None:
    found = run_campaign(mutant, 0, SEEDS)
    assert found is not None, f"none of {SEEDS} seeds found it"
    with mutant.applied():
        first, again = run_unmutated(mutant, found.seed), run_unmutated(mutant, found.seed)
    assert first.violation is not None
    assert first.violation.invariant == found.invariant
    assert again == first


@pytest.mark.sampled(16)
@pytest.mark.slow
@pytest.mark.parametrize("name", QUICK)
def test_a_planted_bug_is_found_and_replays_to_the_same_step(name: str) -> None:
    find_and_replay(find(name))


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "mutant",
    [one for one in all_mutants() if one.name not in QUICK],
    ids=lambda one: one.name,
)
def test_every_other_planted_bug_is_found_too(mutant: Mutant) -> None:
    find_and_replay(mutant)


WORLDS = {(mutant.world, mutant.protocol): mutant for mutant in all_mutants()}
QUICK_WORLDS = {(mutant.world, mutant.protocol) for mutant in map(find, QUICK)}


@pytest.mark.sampled(8)
@pytest.mark.slow
@pytest.mark.parametrize(
    "mutant",
    [
        pytest.param(mutant, marks=() if world in QUICK_WORLDS else pytest.mark.long)
        for world, mutant in WORLDS.items()
    ],
    ids=lambda one: f"{one.world.__name__} {one.protocol}",
)
def test_the_world_of_a_mutant_breaks_nothing_without_it(mutant: Mutant) -> None:
    assert run_unmutated(mutant, 0, 6.0).violation is None


@pytest.mark.slow
@pytest.mark.parametrize("mutant", all_mutants(), ids=lambda one: one.name)
def test_every_mutant_can_be_planted(mutant: Mutant) -> None:
    with mutant.applied():  # raises if the text that it edits is gone
        pass


@pytest.mark.sampled(12)
@pytest.mark.slow
@pytest.mark.parametrize("mutant", all_mutants(), ids=lambda one: one.name)
def test_a_mutant_changes_the_code_and_leaves_no_trace(mutant: Mutant) -> None:
    before = code_of_shipped_functions()
    with mutant.applied():
        assert code_of_shipped_functions() != before
    assert code_of_shipped_functions() == before


def code_of_shipped_functions() -> dict[tuple[object, str], object]:
    """What every function of the packages that mutants touch runs, by its owner and its name."""
    modules = [module for name, module in list(sys.modules.items()) if name.startswith(SHIPPED)]
    classes = {
        each for module in modules for each in vars(module).values() if isinstance(each, type)
    }
    return {
        (owner, name): getattr(item.fget if type(item) is property else item, "__code__", None)
        for owner in (*modules, *classes)
        for name, item in vars(owner).items()
    }


def test_an_edit_whose_text_is_gone_is_refused() -> None:
    with Patch() as patch, pytest.raises(StaleEdit, match=r"Log\.up_to_date no longer contains"):
        patch.edit(Log.up_to_date, "no such text", "")


def test_edits_of_one_function_add_up_and_end_together() -> None:
    log = Log(NoEntries(), EntryId(7, 3))
    with Patch() as patch:
        patch.edit(Log.term, "return self.base.term", "return 40")
        patch.edit(Log.term, "return None", "return 50")
        assert (log.term(7), log.term(9)) == (40, 50)
    assert (log.term(7), log.term(9)) == (3, None)


class NoEntries:
    def read(self, first: int, last: int, max_bytes: int) -> list[Entry]:
        raise AssertionError("nothing is to be read")


def test_a_name_that_is_no_mutant_is_refused_with_those_that_are() -> None:
    with pytest.raises(BadArgument, match=r"'nonsense'.*vote-not-persisted"):
        find("nonsense")


def test_a_campaign_that_finds_nothing_counts_as_longer_than_any_other() -> None:
    mutant = find("vote-not-persisted")
    hits = [Detection(2, 3, "vote-once"), Detection(CAMPAIGN_STRIDE, 1, "election-safety"), None]
    found = summarize(mutant, hits, 20.0)
    assert (found.found, found.median_seeds, found.min_seeds, found.max_seeds) == (2, 3, 1, None)
    assert found.replay == "raycons mutants vote-not-persisted --seed 2"
    assert summarize(mutant, [None, None, hits[0]], 20.0).median_seeds is None
