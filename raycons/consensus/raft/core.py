"""The state of a Raft replica, and the operations on it that every duty uses.

`replica.py` builds a replica from one class for each duty, all based on this one: `election`,
`idleness`, `replication`, `reads`, `snapshot`, `change`, `upgrade`. They share this state, as in
figure 2 of the paper. The methods here keep its invariants:

- `term` never falls. `vote` changes only with `term`, or from nobody to a candidate.
- `commit` never falls and never passes the end of the log.
- Messages that state durable facts leave only after those are on disk (`reply`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping
from random import Random
from typing import NamedTuple

import msgspec

from raycons.buggify import buggify
from raycons.config import RaftSettings
from raycons.consensus import quorum
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import (
    CommittedEntryConflict,
    Entry,
    EntryId,
    HardState,
    Persist,
    Term,
)
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.log import Log
from raycons.consensus.raft.messages import PreVote
from raycons.consensus.raft.progress import Progress
from raycons.consensus.replica_state import ReplicaState


class Start(NamedTuple):
    """What a replica restores from its disk."""

    hard_state: HardState
    log: Log
    # the applied one first, then those in the log
    configurations: list[tuple[Index, Configuration]]
    applied: Index


class Write(msgspec.Struct, frozen=True, gc=False):
    """A write that is not durable yet."""

    number: int
    last: EntryId  # the end of the log when the replica emitted the write
    at: float


class Core(ReplicaState):
    """State and operations that all duties share; see the head of this file."""

    progress: dict[ReplicaId, Progress]
    writes: deque[Write]

    # See `ReplicaState`.
    __slots__ = (
        "acknowledge", "applied", "campaign_released", "commit", "configurations", "durable_index",
        "first_candidate", "first_pre_vote", "granted", "log", "pace", "refused", "suspended",
        "truncate_from", "unwritten", "unwritten_starts", "vote", "voter_logs",
    )  # fmt: skip

    def __init__(
        self, id: ReplicaId, start: Start, settings: RaftSettings, random: Random, now: float
    ) -> None:
        super().__init__(id, start, settings, random, now)

        # Persistent state (figure 2). The log may hold entries of a newer term than the hard state,
        # which was written before them.
        self.term: Term = max(start.hard_state.term, start.log.last.term)
        self.vote: ReplicaId = start.hard_state.vote if self.term == start.hard_state.term else 0
        self.log = start.log
        self.configurations = start.configurations

        # In memory.
        self.commit: Index = start.applied
        self.applied: Index = start.applied  # Apply effects were emitted up to here

        # Pending writes become one Persist at the next drain.
        self.unwritten: list[Entry] = []
        self.unwritten_starts: list[tuple[Index, Term]] = []
        self.truncate_from: Index = 0
        self.durable_index: Index = start.log.last_index

        # Followers and candidates.
        self.pace = 1  # the number of intervals between two heartbeats
        self.granted: set[ReplicaId] = set()
        self.refused: set[ReplicaId] = set()
        self.voter_logs: dict[ReplicaId, tuple[Index, Term]] = {}  # the last entry of each voter
        self.campaign_released = False
        # the term and the votes of a campaign that timed out, until a leader is known
        self.suspended: tuple[Term, set[ReplicaId]] | None = None
        self.first_candidate: ReplicaId = 0  # has a head start with its campaign; see `Election`
        self.first_pre_vote = PreVote(0, 0, (0, 0))
        # A restarted replica does not remember its promises, so it votes for nobody until all of
        # them must have expired.
        self.promised_until = (
            now + self.configuration.lease_s if self.configuration.lease_s else 0.0
        )
        self.acknowledge: Index | None = None  # the index to acknowledge with the next drain

    # --- looking ----------------------------------------------------------------------------------

    @property
    def configuration(self) -> Configuration:
        """The newest configuration in the log, committed or not: it is in force."""
        return self.configurations[-1][1]

    @property
    def configuration_index(self) -> Index:
        """The index of the configuration in force."""
        return self.configurations[-1][0]

    @property
    def listed(self) -> Configuration:
        """See the contract; a joint configuration includes the members that leave."""
        return self.configurations[-1][1]

    @property
    def ballot(self) -> str:
        """See the contract; Raft has none."""
        return ""

    @property
    def lease_s(self) -> float:
        """How long a promise to a leader lasts; 0 without leases."""
        return self.configuration.lease_s

    def hears_leader(self, now: float) -> bool:
        """Whether a live leader is known, in which case this replica votes for no other."""
        if self.role == "leader":
            return True
        return (
            self.leader != 0
            and not self.leader_connection_lost
            and now < self.leader_heard_at + self.leader_timeout_s()
        )

    def leader_timeout_s(self) -> float:
        """The silence after which a leader, or a quorum, counts as lost; longer in an idle group
        (see `idleness`).
        """
        settings = self.settings
        return settings.election_timeout_s + (self.pace - 1) * settings.heartbeat_interval_s

    def peers(self) -> list[ReplicaId]:
        """All other replicas that receive the log, in a fixed order."""
        return [peer.id for peer in self.configuration.peers if peer.id != self.id]

    def electors(self) -> list[ReplicaId]:
        """All other replicas whose vote counts, in a fixed order."""
        return [
            peer.id
            for peer in self.configuration.peers
            if peer.id != self.id and peer.id in self.configuration.electors
        ]

    # --- rules, which an experiment may replace ---------------------------------------------------

    def is_up_to_date(self, last: tuple[Index, Term]) -> bool:
        """The election restriction: whether a candidate with this last entry may get the vote."""
        return self.log.up_to_date(last)

    def elected_by(self, granted: Collection[ReplicaId]) -> bool:
        """Whether these votes elect a leader."""
        return quorum.has_quorum(self.configuration.halves, granted)

    def can_still_win(self, refused: Collection[ReplicaId]) -> bool:
        """Whether the voters that have not refused can elect a leader."""
        return quorum.can_still_win(self.configuration.halves, refused)

    def can_commit_with(self, members: Collection[ReplicaId]) -> bool:
        """Whether these members are enough to commit an entry."""
        return quorum.has_quorum(self.configuration.halves, members)

    def could_serve(self, granted: Collection[ReplicaId]) -> bool:
        """See ReplicaState."""
        return self.elected_by(granted) and self.can_commit_with(granted)

    def quorum_index(self, acknowledged: Mapping[ReplicaId, int]) -> int:
        """The highest entry, or round of heartbeats, that such members have acknowledged."""
        return quorum.committed_index(self.configuration.halves, acknowledged)

    def may_commit(self, index: Index) -> bool:
        """Whether the leader may commit an entry that a quorum has on disk.

        It counts only entries of its own term (Raft paper, figure 8): an older entry on a quorum
        can still be overwritten by a leader elected without it. It commits with the first new one.
        """
        return self.log.term(index) == self.term

    # --- effects ----------------------------------------------------------------------------------

    def after_everything(self) -> int:
        """The write that a message about the whole log must wait for; 0: none."""
        if self.hard_state_dirty or self.unwritten or self.truncate_from:
            return self.write_number + 1
        return self.write_number if self.write_number > self.durable_number else 0

    def flush_writes(self, now: float) -> bool:
        """Turn all pending writes into one numbered Persist; return whether there were any.

        The Persist precedes all effects emitted since the previous one, so entries are written
        before they are applied or acknowledged.
        """
        if not (self.hard_state_dirty or self.unwritten or self.truncate_from):
            return False
        self.write_number += 1
        hard_state = HardState(self.term, self.vote) if self.hard_state_dirty else None
        if hard_state is not None:
            self.hard_state_write = self.write_number
        self._effects.insert(
            self._persist_at,
            Persist(
                self.write_number,
                self.truncate_from,
                self.unwritten,
                self.unwritten_starts,
                hard_state,
            ),
        )
        self._persist_at += 1
        self.writes.append(Write(self.write_number, self.log.last, now))
        self.unwritten, self.unwritten_starts = [], []
        self.truncate_from, self.hard_state_dirty = 0, False
        return True

    # --- the log ----------------------------------------------------------------------------------

    def append_entry(self, entry: Entry) -> None:
        """Append an entry; the next drain writes it."""
        if self.log.append(entry):
            self.unwritten_starts.append((entry.index, entry.term))
        self.unwritten.append(entry)

    def truncate_log(self, first: Index) -> None:
        """Remove all entries from `first` on, with their configurations."""
        if first <= self.commit:
            raise CommittedEntryConflict(f"replica {self.id} would cut committed entry {first}")
        self.log.truncate(first)
        self.unwritten = [entry for entry in self.unwritten if entry.index < first]
        self.unwritten_starts = [start for start in self.unwritten_starts if start[0] < first]
        self.truncate_from = min(self.truncate_from, first) if self.truncate_from else first
        self.durable_index = min(self.durable_index, first - 1)
        while self.configurations[-1][0] >= first:
            self.configurations.pop()

    def note_durable(self, number: int, now: float) -> bool:
        """Writes up to `number` are on disk; return whether more of the log is now durable."""
        self.durable_number = max(self.durable_number, number)
        if self.writes and self.writes[0].number <= number:
            self.syncs.finished(self.writes[0].at, now)
        end: EntryId | None = None
        while self.writes and self.writes[0].number <= number:
            end = self.writes.popleft().last
        # Compare the term too: the entry at that index may have been replaced by one that is not
        # yet on disk.
        if end is not None and end.index > self.durable_index and self.log.holds(end):
            self.durable_index = end.index
            return True
        return False

    # --- roles ------------------------------------------------------------------------------------

    def adopt_term(self, term: Term) -> None:
        """Enter a higher term, without a vote in it."""
        assert term > self.term
        self.term, self.vote = term, 0
        self.hard_state_dirty = True
        self.acknowledge = None  # it was about another leader's log

    @buggify("impatient-election")
    def reset_election_timer(self, now: float) -> None:
        """Wait a random time between one and two election timeouts (Raft paper, section 5.2)."""
        timeout = self.leader_timeout_s()
        self.election_deadline = now + timeout * self.draw_election_timeouts(now)

    # --- hooks for the other duties ---------------------------------------------------------------

    def stop_leading(self, now: float) -> None:
        """Discard the state of a leader, at the end of its leadership."""
        self.progress = {}
        self.pace = 1
        self.transferee, self.uncommitted_bytes = 0, 0
        self.reset_election_timer(now)

    def leader_changed(self) -> None:
        """There is another leader, or none: requests to the old one will not be answered."""
        self.pace = 1
        if self.leader:
            self.suspended = None
