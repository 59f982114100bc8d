"""Checks the safety properties of the papers (Raft's figure 3) while simulated members run.

The invariants of a campaign also check how raycons implements them, such as its majorities and its
timers. They would reject a safe variant, so experiments have only these.
"""

from collections.abc import Iterable
from typing import NamedTuple

from raycons.charts.events import describe_term
from raycons.consensus.contract import Apply, Effect, Entry, Replica, RoleChanged, Term
from raycons.consensus.quorum import Index
from raycons.consensus.raft.replica import RaftReplica
from raycons.lab.experiments.contract import SafetyViolation
from raycons.lab.simulation.world import World
from raycons.runtime.member.monitoring.message_text import format_term
from raycons.runtime.member.monitoring.trace_recorder import member_label


class _Commit(NamedTuple):
    entry: Entry
    member: str  # the first that committed it
    term: Term  # of that member at the time


class SafetyMonitor:
    """Sees the effects of all replicas, and records the first violation of each property."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.violations: list[SafetyViolation] = []
        self.committed: dict[Index, _Commit] = {}
        self._leaders: dict[Term, str] = {}

    def observe(self, replica: Replica, effects: Iterable[Effect]) -> None:
        """Check the effects of a replica with a state machine."""
        for effect in effects:
            if type(effect) is Apply:
                for entry in effect.entries:
                    self._on_commit(_Commit(entry, member_label(replica.id), replica.term))
            elif type(effect) is RoleChanged and effect.role == "leader":
                if isinstance(replica, RaftReplica):  # a leader of Paxos fetches what it lacks
                    self._on_elected(replica, effect.term)

    def _on_commit(self, commit: _Commit) -> None:
        entry = commit.entry
        first = self.committed.setdefault(entry.index, commit)
        if (first.entry.term, first.entry.data) != (entry.term, entry.data):
            earlier, later = (describe_term(format_term(it.term)) for it in (first.entry, entry))
            self._record(
                "state machine safety",
                f"Two different values were committed at index {entry.index}: {first.member} "
                f"committed one from {earlier}, and {commit.member} one from {later}.",
                entry.index,
            )

    def _on_elected(self, replica: RaftReplica, term: Term) -> None:
        leader, log = member_label(replica.id), replica.log
        if (rival := self._leaders.setdefault(term, leader)) != leader:
            self._record("election safety", f"Term {term} has two leaders, {rival} and {leader}.")
        lost = None
        for index in range(len(self.committed), log.base.index, -1):
            commit = self.committed[index]
            if log.holds(commit.entry.id):
                break  # so it has all earlier entries, too
            if commit.term < term:
                lost = commit
        if lost is not None:
            self._record(
                "leader completeness",
                f"A committed entry was lost. In term {lost.term}, {lost.member} committed entry "
                f"{lost.entry.index} from term {lost.entry.term}. Then {leader} won term {term} "
                "without that entry.",
                lost.entry.index,
            )

    def _record(self, invariant: str, explanation: str, entry: Index = 0) -> None:
        if all(known.invariant != invariant for known in self.violations):
            self.violations.append(SafetyViolation(self._world.now, invariant, explanation, entry))
