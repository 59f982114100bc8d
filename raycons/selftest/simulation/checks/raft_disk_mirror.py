"""A copy of what one replica has written to its disk, to check the replica's messages against.

A mirror follows the replica's `Persist` and `InstallSnapshot` effects, and knows which of them the
disk has synced. It computes everything itself, and trusts no other statement of the replica.
"""

from dataclasses import dataclass

from raycons.consensus.configuration import Configuration, decode_configuration
from raycons.consensus.contract import (
    Entry,
    EntryId,
    EntryKind,
    HardState,
    InstallSnapshot,
    Persist,
    Term,
)
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.common import DiskMirror, UnsyncedWrite


def _quorums_overlap(old: Configuration, new: Configuration) -> bool:
    """Whether every quorum of one meets every quorum of the other (Raft paper, section 6).

    Either the voters stay the same, or a joint configuration of old and new voters begins or ends.
    """
    if not old.peers:
        return True  # a joining replica has no configuration yet
    if new.voters == old.voters:
        return new.outgoing in (old.outgoing, frozenset())
    return not old.outgoing and new.outgoing == old.voters


@dataclass(slots=True)
class RaftWrite(UnsyncedWrite):
    """A write of entries, a hard state or a snapshot."""

    last: EntryId  # the log's last entry after it; later writes may lower it
    hard_state: HardState | None


class RaftDiskMirror(DiskMirror[RaftWrite]):
    """The log and hard state of one replica: as written, and as far as they are durable."""

    def __init__(self, id: ReplicaId, configuration: Configuration) -> None:
        super().__init__(id, configuration)
        self.terms: list[Term] = []  # of the entries after `base`
        self.hard_state = HardState()  # as written
        self.durable_hard_state = HardState()
        # The last entry that survives a crash. Until a snapshot is synced, it is in the old log.
        self.reported_durable = EntryId(0, 0)

    @property
    def last_index(self) -> Index:
        return self.base.index + len(self.terms)

    @property
    def last(self) -> tuple[Index, Term]:
        """Index and term of the last entry, or of the base if there is none after it."""
        terms = self.terms
        return (self.base.index + len(terms), terms[-1]) if terms else self.base

    @property
    def logged_configurations(self) -> list[tuple[Index, Configuration]]:
        """The configurations that are in force, or may come into force."""
        return self.configurations[-2:]

    def term(self, index: Index) -> Term | None:
        """The term of an entry, or of the base; None if the log does not hold it."""
        if index == self.base.index:
            return self.base.term
        offset = index - self.base.index - 1
        return self.terms[offset] if 0 <= offset < len(self.terms) else None

    def holds_durably(self, index: Index, term: Term) -> bool:
        """Whether the entry survives a crash, in the log or in a snapshot."""
        if index > self.durable_last:
            return False
        return index < self.base.index or self.term(index) == term

    @property
    def durable_last(self) -> Index:
        """The index of the last entry that the disk has reported as durable."""
        return self.reported_durable.index

    def holds(self, vouched: EntryId) -> bool:
        """Whether this entry, and so all before it, survives a crash here."""
        return self.holds_durably(vouched.index, vouched.term)

    # --- what the replica writes ------------------------------------------------------------------

    def persist(self, write: Persist) -> None:
        """Follow a `Persist` effect; its entries must continue the log."""
        if write.truncate_from and write.truncate_from <= self.last_index:
            self._truncate(write.truncate_from)
        for entry in write.entries:
            self.append(entry)
        self._update_hard_state(write.hard_state)
        self._writes.append(RaftWrite(write.number, EntryId(*self.last), write.hard_state))

    def _update_hard_state(self, new: HardState | None) -> None:
        """Check that a written vote does not change within its term."""
        if new is None:
            return
        old, self.hard_state = self.hard_state, new
        if new.term == old.term and old.vote not in (0, new.vote):
            raise Violation(
                "vote-once",
                f"replica {self.id} voted for {old.vote} in term {old.term}, "
                f"and now writes {new.vote}",
            )

    def append(self, entry: Entry) -> None:
        self.terms.append(entry.term)
        if entry.kind == EntryKind.CONFIGURATION:
            configuration = decode_configuration(entry.data)
            if not _quorums_overlap(self.configuration, configuration):
                raise Violation(
                    "configuration",
                    f"entry {entry.index} changes the configuration from {self.configuration} to "
                    f"{configuration}, whose quorums may not intersect",
                )
            self.configurations.append((entry.index, configuration))

    def _truncate(self, first: Index) -> None:
        del self.terms[first - self.base.index - 1 :]
        while len(self.configurations) > 1 and self.configurations[-1][0] >= first:
            self.configurations.pop()
        self._vouch_only_through(EntryId(*self.last))

    def _vouch_only_through(self, last: EntryId) -> None:
        """What earlier writes put after this entry is no longer in the log."""
        if self.durable_last > last.index:
            self.reported_durable = last
        for earlier in self._writes:
            if earlier.last.index > last.index:
                earlier.last = last

    def install(self, write: InstallSnapshot) -> None:
        """Follow an `InstallSnapshot` effect: the log has a new base, and no entries."""
        base = EntryId(*write.meta.last)
        if self.term(base.index) not in (None, base.term):
            self._truncate(base.index)  # the disk holds a conflicting entry until the next sync
        self.base = base
        self.terms = []
        self.configurations = [(write.meta.configuration_index, write.meta.configuration)]
        self._vouch_only_through(base)
        self._update_hard_state(write.hard_state)
        self._writes.append(RaftWrite(write.number, base, write.hard_state))

    def on_compacted(self, base: EntryId) -> None:
        del self.terms[: base.index - self.base.index]
        self.base = base
        while len(self.configurations) > 1 and self.configurations[1][0] <= base.index:
            del self.configurations[0]

    def on_synced(self, batches: int) -> None:
        while self._writes and 0 < self._writes[0].position <= batches:
            write = self._writes.popleft()
            self.reported_durable = max(self.reported_durable, write.last)
            if write.hard_state is not None:
                self.durable_hard_state = write.hard_state

    def disk_lost_data(self) -> None:
        """The disk lost data that it had reported as durable, but neither the vote nor the term.

        The replica's next start shows what is left.
        """
        self.reported_durable = EntryId(0, 0)
        self._writes.clear()

    # --- crashes ----------------------------------------------------------------------------------

    def on_recovered(
        self,
        base: EntryId,
        terms: list[Term],
        configurations: list[tuple[Index, Configuration]],
        hard_state: HardState,
    ) -> None:
        """The process has restarted, and read this from its disk: all of it is durable now.

        Its log must hold the last durable entry, unless a snapshot includes that index.
        """
        held, recovered = self.reported_durable, [base.term, *terms]
        offset = held.index - base.index
        if offset >= 0 and recovered[offset : offset + 1] != [held.term]:
            raise Violation(
                "recovery",
                f"replica {self.id} had entry {held.index} of term {held.term} durable, but its "
                f"log {base.index}..{base.index + len(terms)} lacks it after the restart",
            )
        self.base, self.terms, self.configurations = base, terms, configurations
        self.hard_state = self.durable_hard_state = hard_state
        self.reported_durable = EntryId(*self.last)
        self._writes.clear()
