"""The state that a Raft replica has in every role (figure 2 of the paper).

Only the methods here change the term, the vote, the log and the commit index. They keep these
invariants:

- `term` never falls. `vote` changes only with `term`, or from nobody to a candidate.
- `commit` never falls and never passes the end of the log.
- `configurations` has every configuration in the log, and the last committed one.
"""

from collections.abc import Collection, Mapping
from random import Random
from typing import NamedTuple

from raycons.config import RaftSettings
from raycons.consensus import quorum
from raycons.consensus.common.outbox import Outbox
from raycons.consensus.common.state import ReplicaState
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import (
    Apply,
    CommittedEntryConflict,
    Entry,
    EntryId,
    HardState,
    InstallSnapshot,
    Persist,
    SnapshotMeta,
    Term,
    WriteNumber,
)
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.log import Log


class Start(NamedTuple):
    """What a replica restores from its disk."""

    hard_state: HardState
    log: Log
    # the applied one first, then those in the log
    configurations: list[tuple[Index, Configuration]]
    applied: Index


class RaftState(ReplicaState):
    """The term, the vote and the log. The parts of a replica see it only through this class."""

    outbox: Outbox[EntryId]  # each write with the end of the log at that time

    def __init__(
        self,
        id: ReplicaId,
        start: Start,
        settings: RaftSettings,
        random: Random,
        now: float,
        version: int,
    ) -> None:
        super().__init__(id, settings, random, version)

        # Stored. The log may hold entries of a newer term than the hard state, which was written
        # before them.
        self.term: Term = max(start.hard_state.term, start.log.last.term)
        self.vote: ReplicaId = start.hard_state.vote if self.term == start.hard_state.term else 0
        self.log = start.log
        self.configurations = start.configurations

        # In memory.
        self.commit: Index = start.applied
        self.durable_index: Index = start.log.last_index
        # A restarted replica does not remember its promises, so it votes for nobody until all of
        # them must have expired.
        self.promised_until = now + self.lease_s if self.lease_s else 0.0

        # Changes of the log that the next drain writes.
        self.unwritten: list[Entry] = []
        self.unwritten_starts: list[tuple[Index, Term]] = []
        self.truncate_from: Index = 0

    # --- the configuration ------------------------------------------------------------------------

    @property
    def configuration(self) -> Configuration:
        """The newest configuration in the log, committed or not: it is in force."""
        return self.configurations[-1][1]

    @property
    def configuration_index(self) -> Index:
        """The index of the configuration in force."""
        return self.configurations[-1][0]

    @property
    def lease_s(self) -> float:
        return self.configuration.lease_s

    def peers(self) -> list[ReplicaId]:
        """All other replicas that receive the log, in a fixed order."""
        return [peer.id for peer in self.configuration.peers if peer.id != self.id]

    def electors(self) -> list[ReplicaId]:
        """All other replicas whose vote counts, in a fixed order."""
        return [id for id in self.peers() if id in self.configuration.electors]

    def use_configuration(self, index: Index, configuration: Configuration) -> None:
        """A configuration takes effect as soon as it is in the log (section 6)."""
        self.configurations.append((index, configuration))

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
        return quorum.has_quorum(self.configuration.halves, members)

    def could_serve(self, granted: Collection[ReplicaId]) -> bool:
        return self.elected_by(granted) and self.can_commit_with(granted)

    def quorum_index(self, acknowledged: Mapping[ReplicaId, int]) -> int:
        """The highest entry, or round of heartbeats, that enough members have acknowledged."""
        return quorum.committed_index(self.configuration.halves, acknowledged)

    def may_commit(self, index: Index) -> bool:
        """Whether the leader may commit an entry that a quorum has on disk.

        It counts only entries of its own term (Raft paper, figure 8): an older entry on a quorum
        can still be overwritten by a leader elected without it. It commits with the first new one.
        """
        return self.log.term(index) == self.term

    # --- the term and the vote --------------------------------------------------------------------

    def adopt_term(self, term: Term) -> None:
        """Enter a higher term, without a vote in it."""
        assert term > self.term
        self.term, self.vote = term, 0
        self.outbox.mark_hard_state_dirty()

    def vote_for(self, candidate: ReplicaId) -> None:
        """Cast this term's only vote."""
        assert self.vote == 0
        self.vote = candidate
        self.outbox.mark_hard_state_dirty()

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

    def commit_to(self, index: Index) -> list[Entry]:
        """Commit everything up to `index`, and pass it to the state machine; return the entries."""
        assert self.commit < index <= self.log.last_index
        first, committed = self.commit + 1, []
        self.commit = index
        while first <= index:
            entries = self.log.slice(first, index, self.settings.max_inflight_bytes)
            self.outbox.emit(Apply(entries))
            committed += entries
            first += len(entries)
        while len(self.configurations) > 1 and self.configurations[1][0] <= index:
            self.configurations.pop(0)
        return committed

    def install(self, snapshot: int, meta: SnapshotMeta, now: float) -> None:
        """Replace the state by a staged snapshot, and drop the log, which lacks its last entry."""
        self.flush_writes(now)
        last = EntryId(*meta.last)
        self.log.reset(last, meta.time_us)
        self.configurations = [(meta.configuration_index, meta.configuration)]
        self.commit, self.durable_index = last.index, 0
        number, hard_state = self.outbox.write_number + 1, HardState(self.term, self.vote)
        self.outbox.install(InstallSnapshot(number, snapshot, meta, hard_state), last, now)

    # --- the disk ---------------------------------------------------------------------------------

    def after_everything(self) -> WriteNumber:
        """The write that a message about the whole log must wait for; 0: none."""
        return self.outbox.after_writes(bool(self.unwritten or self.truncate_from))

    def flush_writes(self, now: float) -> bool:
        """Turn all pending changes into one write; return whether there were any."""
        outbox = self.outbox
        if not (outbox.hard_state_dirty or self.unwritten or self.truncate_from):
            return False
        number = outbox.write_number + 1
        hard_state = HardState(self.term, self.vote) if outbox.hard_state_dirty else None
        write = Persist(
            number, self.truncate_from, self.unwritten, self.unwritten_starts, hard_state
        )
        outbox.persist(write, self.log.last, now)
        if hard_state is not None:
            outbox.note_new_hard_state()
        self.unwritten, self.unwritten_starts, self.truncate_from = [], [], 0
        return True

    def note_durable(self, number: WriteNumber, now: float) -> bool:
        """Writes up to `number` are on disk; return whether more of the log is now durable."""
        ends = self.outbox.take_durable(number, now)
        # Compare the term too: the entry at that index may have been replaced by one that is not
        # yet on disk.
        if ends and ends[-1].index > self.durable_index and self.log.holds(ends[-1]):
            self.durable_index = ends[-1].index
            return True
        return False
