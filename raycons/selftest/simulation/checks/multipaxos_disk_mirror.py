"""A copy of what one MultiPaxos replica has written to disk, to check its messages against.

Like `raft_disk_mirror`, but for slots: it follows the replica's `PersistAccepted` and
`InstallSnapshot` effects, knows which of them the disk has synced, and reports what becomes
durable.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from raycons.consensus.configuration import Configuration, decode_configuration
from raycons.consensus.contract import (
    Entry,
    EntryId,
    EntryKind,
    InstallSnapshot,
    PersistAccepted,
    Proposal,
    Term,
)
from raycons.consensus.paxos.multipaxos.ballots import DECIDED
from raycons.consensus.quorum import Index, ReplicaId
from raycons.selftest.simulation.checks.common import DiskMirror, UnsyncedWrite

Ballot = Term


class Acceptance(NamedTuple):
    """What a replica has accepted in a slot."""

    ballot: Ballot
    entry: EntryId


DurableCallback = Callable[[ReplicaId, Index, Acceptance], None]


@dataclass(slots=True)
class PaxosWrite(UnsyncedWrite):
    """A write of slots, a promise or a snapshot."""

    accepted: list[Acceptance]
    promised: Ballot  # 0: unchanged
    base: Index  # of a snapshot; 0: none


class MultiPaxosDiskMirror(DiskMirror[PaxosWrite]):
    """The slots and the promise of one replica: as written, and as far as they are durable."""

    def __init__(
        self, id: ReplicaId, configuration: Configuration, durable: DurableCallback
    ) -> None:
        super().__init__(id, configuration)
        # accepted as written, but not applied: a later leader may get them chosen
        self.proposed: dict[Index, Configuration] = {}
        self.promised: Ballot = 0  # as written
        self.durable_promised: Ballot = 0
        self.slots: dict[Index, Acceptance] = {}  # the durable ones
        self.earlier: dict[Index, list[Acceptance]] = {}  # all that were ever durable, by ballot
        self.known: Index = 0  # up to this slot, its disk holds all chosen values
        self.vouched_for: Index = 0  # the highest such slot that it has reported to others
        self.lost = False  # whether the disk has lost what it reported as durable
        self.forgotten: set[Acceptance] = set()  # what it has lost of `earlier`
        self._durable = durable

    @property
    def logged_configurations(self) -> list[tuple[Index, Configuration]]:
        """The configurations that are in force, or may come into force."""
        return [*self.configurations[-2:], *self.proposed.items()]

    @property
    def reported_durable(self) -> tuple[Index, Mapping[Index, Acceptance]]:
        """What the disk has reported as durable: its base, and the slots above."""
        return self.base.index, dict(self.slots)

    def holds(self, vouched: tuple[Index, Mapping[Index, Acceptance]]) -> bool:
        """Whether this disk durably holds all of that, in the same or higher ballots."""
        base, slots = vouched
        return max(self.known, self.base.index) >= base and all(
            self.holds_slot(slot, held.ballot, held.entry) for slot, held in slots.items()
        )

    def holds_slot(self, slot: Index, ballot: Ballot, entry: EntryId | None = None) -> bool:
        """Whether the slot is durable, in `ballot` or a higher one."""
        if slot <= self.base.index:
            return True
        held = self.slots.get(slot)
        if held is None or (entry is not None and held.entry != entry):
            return False
        return held.ballot >= ballot or slot <= self.known

    def accepted_below(self, slot: Index, ballot: Ballot) -> Acceptance | None:
        """The durable value with the highest ballot below `ballot`."""
        found = None
        for held in self.earlier.get(slot, ()):
            if held.ballot < ballot and (found is None or held.ballot > found.ballot):
                found = held
        return found

    def learn(self, chosen: Mapping[Index, EntryId]) -> Index:
        """Update and return the slot up to which the disk holds all chosen values."""
        self.known = max(self.known, self.base.index)
        while True:
            held = self.slots.get(self.known + 1)
            if held is None or held.entry != chosen.get(self.known + 1):
                return self.known
            self.known += 1

    # --- what the replica writes ------------------------------------------------------------------

    def persist(self, write: PersistAccepted) -> None:
        promised = 0
        if write.hard_state is not None:
            promised = self.promised = write.hard_state.term
        accepted = [Acceptance(proposal.ballot, proposal.entry.id) for proposal in write.accepted]
        for proposal in write.accepted:
            self._note_proposed(proposal.entry)
        self._writes.append(PaxosWrite(write.number, accepted, promised, 0))

    def _note_proposed(self, entry: Entry) -> None:
        if entry.kind == EntryKind.CONFIGURATION and entry.index > self.configurations[-1][0]:
            self.proposed[entry.index] = decode_configuration(entry.data)
        else:
            self.proposed.pop(entry.index, None)

    def _forget_proposed(self, through: Index) -> None:
        for slot in [slot for slot in self.proposed if slot <= through]:
            del self.proposed[slot]

    def install(self, write: InstallSnapshot) -> None:
        """Follow an `InstallSnapshot` effect, which replaces the slots that the snapshot covers."""
        self.base = EntryId(*write.meta.last)
        self.promised = write.hard_state.term
        self.configurations = [
            (write.meta.configuration_index, write.meta.configuration),
            *write.meta.upcoming,
        ]
        self._forget_proposed(self.base.index)
        self._writes.append(PaxosWrite(write.number, [], self.promised, self.base.index))

    def on_applied(self, index: Index, configuration: Configuration | None) -> None:
        """The replica applies an entry, which may be a configuration."""
        known = self.configurations
        if configuration is not None:
            known.append((index, configuration))
            self._forget_proposed(index)
        while len(known) > 1 and known[1][0] + known[1][1].window <= index:
            del known[0]

    def on_compacted(self, base: EntryId) -> None:
        self.base = base
        self._forget_through(base.index)

    def _forget_through(self, index: Index) -> None:
        for kept in (self.slots, self.earlier):
            for slot in [slot for slot in kept if slot <= index]:
                del kept[slot]
        self.known = max(self.known, index)

    def on_synced(self, batches: int) -> None:
        while self._writes and 0 < self._writes[0].position <= batches:
            write = self._writes.popleft()
            if write.promised:
                self.durable_promised = write.promised
            if write.base:
                self._forget_through(write.base)
            for held in write.accepted:
                self._mark_durable(held)

    def _mark_durable(self, held: Acceptance) -> None:
        slot = held.entry.index
        if slot > self.base.index:
            self.slots[slot] = held
            self.forgotten.discard(held)
            if held.ballot != DECIDED:
                self.earlier.setdefault(slot, []).append(held)
            self._durable(self.id, slot, held)

    def disk_lost_data(self) -> None:
        """The disk lost data that it had reported as durable, but not the promise.

        The replica's next start shows what is left.
        """
        self.slots, self.known, self.lost = {}, 0, True
        self.forgotten.update(*self.earlier.values())
        self._writes.clear()

    # --- crashes ----------------------------------------------------------------------------------

    def on_recovered(
        self,
        base: EntryId,
        accepted: Iterable[Proposal],
        configurations: list[tuple[Index, Configuration]],
        promised: Ballot,
    ) -> None:
        """The process has restarted, and read this from its disk: all of it is durable now."""
        before, self.slots = self.slots, {}
        self.base, self.configurations, self.proposed = base, configurations, {}
        self.promised = self.durable_promised = promised
        self._writes.clear()
        self.known = base.index
        for proposal in accepted:
            self._note_proposed(proposal.entry)
            held = Acceptance(proposal.ballot, proposal.entry.id)
            if before.get(proposal.entry.index) == held:
                self.slots[proposal.entry.index] = held
            else:
                self._mark_durable(held)
