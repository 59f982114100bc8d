"""Clients that read at all levels: what they draw, and what is expected of their sessions."""

from collections import Counter

import pytest
from msgspec.structs import replace

from raycons.errors import OutcomeUnknown, Unavailable
from raycons.lab.simulation.processes.read_levels import (
    ReadLevelShares,
    RevisionTimeline,
    SessionExpectations,
)
from raycons.lab.simulation.scenario import draw_seed
from raycons.lab.simulation.world import Violation
from raycons.runtime.client.requests.core import StaleResult
from raycons.runtime.client.requests.follower_reads import SESSION, StalenessBound
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv.commands import PutDone, RangeDone
from raycons.selftest.simulation.protocols import simulator_for


def test_only_some_seeds_have_such_reads() -> None:
    assert 0 < sum(draw_seed(seed).levels is not None for seed in range(30)) < 15


class Judged:
    """The session of one client, and the store's newest revision."""

    def __init__(self, slowest: float = 1.0) -> None:
        self.committed = 0
        self.counts: Counter[str] = Counter()
        self.timeline = RevisionTimeline()
        self.session = SessionExpectations(
            self.timeline, lambda: self.committed, slowest, self.counts
        )

    def read(self, level: StalenessBound, revision: int, now: float) -> None:
        least = self.session.min_revision(level, now)
        self.session.on_done(StaleResult(RangeDone(revision, (), 0, False), 0.0), least, now)


def test_a_session_never_goes_back() -> None:
    judged = Judged()
    judged.committed = 9
    judged.read(SESSION, 4, 1.0)
    judged.read(SESSION, 4, 2.0)
    with pytest.raises(Violation, match="saw revision 3, but had to include 4"):
        judged.read(SESSION, 3, 3.0)
    assert judged.counts == {"session read behind": 1}  # the first one had nothing to include


def test_a_session_reads_what_it_wrote() -> None:
    judged = Judged()
    judged.session.on_done(PutDone(5), 0, 1.0)
    with pytest.raises(Violation, match="sessions"):
        judged.read(SESSION, 4, 2.0)


def test_after_an_unknown_outcome_everything_committed_is_expected() -> None:
    judged = Judged()
    judged.committed = 7
    judged.session.on_done(Unavailable(""), 0, 1.0)
    assert judged.session.min_revision(SESSION, 1.0) == 0
    judged.session.on_done(OutcomeUnknown(""), 0, 1.0)
    assert judged.session.min_revision(SESSION, 1.0) == 7


@pytest.mark.parametrize(("slowest", "at"), [(1.0, 1.6), (0.6, 1.85)])
def test_a_limited_age_counts_from_the_answers_to_any_client(slowest: float, at: float) -> None:
    judged = Judged(slowest)
    judged.timeline.record(1.0, 3)
    assert judged.session.min_revision(StalenessBound(0.5), at - 0.15) == 0
    assert judged.session.min_revision(StalenessBound(0.5), at) == 3
    assert judged.session.min_revision(ReadLevel.STALE, at) == 0


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos", "caspaxos"])
def test_all_levels_hold_under_all_faults(protocol: str) -> None:
    levels = ReadLevelShares(session_share=0.5, limited_share=0.2, max_lag_s=0.05)
    behind = 0
    for seed in range(61_010_000, 61_010_006):
        scenario = replace(simulator_for(protocol).draw(seed), levels=levels)
        outcome = simulator_for(protocol).begin(seed, scenario).execute(3.0)
        assert outcome.violation is None, outcome.violation
        behind += outcome.coverage.get("session read behind", 0)
    assert (behind > 0) == (protocol != "caspaxos")
