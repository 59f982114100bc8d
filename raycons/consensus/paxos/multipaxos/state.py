"""The state that a MultiPaxos replica has in every role.

Only the methods here change the promised ballot, the slots and the commit index. They keep these
invariants:

- `term`, the highest ballot that this replica promised, never falls. The replica accepts nothing in
  a lower ballot.
- A replica knows that the value it has in a slot is chosen if it received the value as chosen, or
  accepted it in the ballot whose leader reports the slot as chosen. `commit` is the end of the
  prefix of such slots without a gap, and never falls.
- A configuration that was chosen in slot i is in force from slot i + window on.

An entry's `term` is the ballot in which it was first proposed, even if a later leader proposes it
again. Index and term therefore identify one value, whichever leader got it chosen.
"""

from collections.abc import Collection, Sequence
from random import Random
from typing import NamedTuple

from raycons.config import RaftSettings
from raycons.consensus.common.outbox import Outbox
from raycons.consensus.common.state import ReplicaState
from raycons.consensus.configuration import Configuration, Duty, decode_configuration
from raycons.consensus.contract import (
    NEVER,
    Apply,
    Entry,
    EntryId,
    EntryKind,
    HardState,
    InstallSnapshot,
    PersistAccepted,
    Proposal,
    SnapshotMeta,
    WriteNumber,
)
from raycons.consensus.paxos.multipaxos.ballots import DECIDED, Ballot
from raycons.consensus.paxos.multipaxos.eras import Era, era_of, joined
from raycons.consensus.paxos.multipaxos.interpreter import Interpreter
from raycons.consensus.paxos.multipaxos.slots import Slots
from raycons.consensus.quorum import Index, ReplicaId

UNKNOWN_WINDOW = 128  # assumed by a joining member, which has no configuration yet
OPEN_WINDOWS = 4  # a lagging acceptor accepts slots up to this many windows above its prefix


class Start(NamedTuple):
    """What a replica restores from its disk."""

    hard_state: HardState
    slots: Slots
    configurations: Sequence[tuple[Index, Configuration]]  # chosen; the one in force first
    time_us: int  # replicated time of the last slot that the state includes
    duty: Duty = Duty.ALL
    last_term: Ballot = 0  # the term with which the state's last slot was applied


class LastWrite(NamedTuple):
    """When a replica last emitted a write, and the newest promise that it has written."""

    at: float
    term: Ballot


class PaxosState(ReplicaState):
    """The promised ballot and the slots. The parts of a replica see it only through this class."""

    outbox: Outbox[tuple[Sequence[Proposal], Index]]  # each write with the commit index at the time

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
        self.duty = start.duty

        # Stored. An accepted proposal implies a promise, even if the promise was not written.
        self.log = start.slots
        accepted = [held.ballot for held in self.log.open.values() if held.ballot != DECIDED]
        self.term: Ballot = max([start.hard_state.term, *accepted])
        self.eras = [
            self.new_era(index, configuration) for index, configuration in start.configurations
        ]

        # In memory.
        self._listed: tuple[Configuration, Configuration] | None = None  # a cache, with its key
        self.commit: Index = self.log.decided
        known = start.hard_state.decided
        self.chosen = {
            slot for slot, held in self.log.open.items() if slot <= known or held.ballot == DECIDED
        }
        self.learned_at = now  # when `commit` last rose
        self.command_at = -NEVER  # when a client last sent a command; see `reconfiguration`
        self.applied: Index = self.commit  # Apply effects were emitted up to here
        self._interpret_after(start.last_term, start.time_us)
        # With separate roles, the leader reports these two:
        # a majority of the replicas has everything up to here, so acceptors may discard it
        self.kept: Index = 0
        # a quorum of the acceptors knows what is chosen up to here, so proposers may discard it
        self.known: Index = 0

        # Pending writes become one PersistAccepted at the next drain.
        self.unwritten: list[Proposal] = []
        self._durable_commit: Index = self.commit
        self._written = LastWrite(now, self.term)

        # A restarted replica does not remember its lease promises, so it promises nothing until
        # all of them must have expired.
        self.promised_until = now + self.lease_s if self.lease_s and self.term else 0.0

    # --- configurations and quorums ---------------------------------------------------------------

    @property
    def configuration(self) -> Configuration:
        """The newest chosen configuration that this replica knows; it may not be in force yet."""
        return self.eras[-1].configuration

    @property
    def configuration_index(self) -> Index:
        return self.eras[-1].slot

    @property
    def listed(self) -> Configuration:
        """The newest chosen configuration; until it is in force, joined with the ones before it."""
        newest = self.eras[-1].configuration
        if len(self.eras) == 1:
            return newest
        if self._listed is None or self._listed[0] is not newest:
            self._listed = newest, joined(newest, [era.configuration for era in self.eras[:-1]])
        return self._listed[1]

    @property
    def window(self) -> int:
        """How far above the chosen prefix the leader may propose."""
        return self.eras[-1].configuration.window

    @property
    def lease_s(self) -> float:
        return max([era.configuration.lease_s for era in self.eras])

    def new_era(self, slot: Index, configuration: Configuration) -> Era:
        """The era that a configuration begins; an experiment may give it other quorums."""
        return era_of(slot, configuration)

    def era_at(self, slot: Index) -> Era:
        """The era of a slot above the chosen prefix, and not beyond the window."""
        for era in reversed(self.eras):
            if era.first <= slot:
                return era
        return self.eras[0]

    @property
    def open_eras(self) -> list[Era]:
        """The eras of the slots above the chosen prefix; the first of `eras` may be over."""
        eras = self.eras
        return eras[1:] if len(eras) > 1 and eras[1].first <= self.commit + 1 else eras

    def electors(self) -> list[ReplicaId]:
        """All other acceptors of any era with open slots, in a fixed order."""
        voters = {id for era in self.open_eras for id in era.configuration.voters}
        return sorted(voters - {self.id})

    def peers(self) -> list[ReplicaId]:
        """All other replicas that receive proposals, in a fixed order.

        Members that leave are included until the first slot of the era without them is chosen.
        """
        ids = {id for era in self.eras for id in era.configuration.ids}
        return sorted(ids - {self.id})

    def proposers(self) -> set[ReplicaId]:
        """The replicas that may lead in any era with open slots."""
        return {id for era in self.open_eras for id in era.configuration.proposers}

    def prepared_by(self, granted: Collection[ReplicaId]) -> bool:
        """Whether `granted` is a quorum of phase 1 in every era with open slots."""
        return all(era.prepares(granted) for era in self.open_eras)

    def chosen_by(self, accepted: Collection[ReplicaId]) -> bool:
        """Whether `accepted` is a quorum of phase 2 in every era with open slots.

        Such a quorum intersects every quorum of phase 1.
        """
        return all(era.chooses(accepted) for era in self.open_eras)

    def can_commit_with(self, members: Collection[ReplicaId]) -> bool:
        """Whether these members are enough to choose a value."""
        return self.chosen_by(members)

    def could_serve(self, granted: Collection[ReplicaId]) -> bool:
        """Whether a leader with these followers can get anything chosen.

        If phase 1 needs only small quorums, this requires more than a quorum of phase 1. Otherwise
        a single acceptor could depose, again and again, a leader that all others follow.
        """
        return self.prepared_by(granted) and self.chosen_by(granted)

    def can_still_win(self, refused: Collection[ReplicaId]) -> bool:
        """Whether the replicas that have not refused are enough to lead."""
        return self.could_serve({*self.electors(), self.id} - set(refused))

    # --- promises and slots -----------------------------------------------------------------------

    def promise(self, ballot: Ballot) -> None:
        """Accept nothing below `ballot` from now on."""
        assert ballot > self.term
        self.term = ballot
        self.outbox.mark_hard_state_dirty()

    def accept(self, proposal: Proposal) -> None:
        """Accept a proposal in its slot; the next drain writes it, if this replica keeps a log."""
        self.log.put(proposal)
        if self.duty.logs:
            self.unwritten.append(proposal)

    def learn(self, entry: Entry) -> None:
        """Record that this entry is chosen, above the known prefix."""
        slot = entry.index
        held = self.log.open.get(slot)
        # Index and term identify the value. If this replica has accepted it, in whatever ballot, it
        # need not be written again.
        if held is None or held.entry.term != entry.term:
            self.accept(Proposal(DECIDED, entry))
        self.chosen.add(slot)

    def mark_chosen(self, slot: Index) -> None:
        """The value that this replica has accepted in the slot is chosen."""
        self.chosen.add(slot)

    def advance(self, now: float) -> None:
        """Apply the chosen prefix as far as it now reaches, in order and without gaps."""
        log, chosen = self.log, self.chosen
        entries: list[Entry] = []
        earlier_eras = self.eras
        while self.commit + 1 in chosen:
            entry = self.at_commit.interpret(log.decide())
            chosen.discard(entry.index)
            self.commit += 1
            entries.append(entry)
            if entry.kind == EntryKind.CONFIGURATION:
                configuration = decode_configuration(entry.data)
                self.eras = [*self.eras, self.new_era(entry.index, configuration)]
                self.check_version(configuration)
            if self.eras[-1].first == self.commit + 1:
                # Write the commit index: after a restart this replica must know that the next era
                # has begun, even if the acceptors of the old one are gone.
                self.outbox.mark_hard_state_dirty()
            while len(self.eras) > 1 and self.eras[1].first <= self.commit:
                self.eras = self.eras[1:]
        if entries:
            self.learned_at = now
            if self.duty.applies:
                self._apply(entries)
            self.after_commit(entries, self.eras is not earlier_eras, now)

    def install(self, snapshot: int, meta: SnapshotMeta, now: float) -> None:
        """Replace the state by a staged snapshot; keep what was accepted in later slots."""
        self.flush_writes(now)
        last = EntryId(*meta.last)
        self.log.reset(last)
        self.chosen = {slot for slot in self.chosen if slot > last.index}
        self.eras = [
            self.new_era(meta.configuration_index, meta.configuration),
            *(self.new_era(index, configuration) for index, configuration in meta.upcoming),
        ]
        self.commit = self.applied = last.index
        self._interpret_after(last.term, meta.time_us)
        self.learned_at = now
        number, hard_state = self.outbox.write_number + 1, HardState(self.term, decided=self.commit)
        effect = InstallSnapshot(number, snapshot, meta, hard_state)
        self.outbox.install(effect, ((), self.commit), now)

    def note_command(self, now: float) -> None:
        """A command arrived, so another one may follow soon."""
        self.command_at = now

    def note_kept(self, kept: Index, known: Index) -> None:
        """With separate roles, other members keep the slots up to here."""
        self.kept, self.known = max(self.kept, kept), max(self.known, known)

    def apply_kept(self) -> None:
        """Let a member without a state machine truncate its log, as far as others keep it."""
        kept = self.kept if self.duty.logs else self.known
        last = min(self.commit, kept)
        while self.applied < last:
            found = self.log.slice(self.applied + 1, last, self.settings.max_append_bytes)
            self._apply([self.at_applied.interpret(entry) for entry in found])

    def _apply(self, entries: list[Entry]) -> None:
        self.outbox.emit(Apply(entries))
        self.applied = entries[-1].index

    def _interpret_after(self, term: Ballot, time_us: int) -> None:
        """Continue from a state that ends at `commit`, with this term and time."""
        self.at_commit = Interpreter(term, time_us, self.eras[-1].first)
        # A member without a state machine reads the log a second time; see `apply_kept`.
        self.at_applied = Interpreter(term, time_us, self.eras[-1].first)

    # --- the disk ---------------------------------------------------------------------------------

    def after_everything(self) -> WriteNumber:
        """The write that a message about accepted proposals must wait for; 0: none."""
        return self.outbox.after_writes(bool(self.unwritten))

    def flush_writes(self, now: float) -> None:
        """Turn all pending changes into one write."""
        outbox = self.outbox
        is_dirty = outbox.hard_state_dirty
        if not (is_dirty or self.unwritten or self._has_news(now)):
            return
        hard_state = None
        if is_dirty or self.duty.vouches:
            hard_state = HardState(self.term, decided=self.commit)
        effect = PersistAccepted(outbox.write_number + 1, self.unwritten, hard_state)
        outbox.persist(effect, (self.unwritten, self.commit), now)
        # Only a promise holds back later replies, or a slow disk would silence every new era.
        if self.term != self._written.term:
            outbox.note_new_hard_state()
        self.unwritten, self._written = [], LastWrite(now, self.term)

    def _has_news(self, now: float) -> bool:
        """Whether to write the commit index, although no other write is pending."""
        return (
            self.duty.vouches
            and self.commit > self._durable_commit
            and not self.outbox.writes
            and now >= self._written.at + self.settings.heartbeat_interval_s
        )

    def note_durable(self, number: WriteNumber, now: float) -> list[Proposal]:
        """Writes up to `number` are on disk; return their proposals in the current ballot."""
        proposals: list[Proposal] = []
        for accepted, commit in self.outbox.take_durable(number, now):
            self._durable_commit = max(self._durable_commit, commit)
            proposals += [held for held in accepted if held.ballot == self.term]
        return proposals

    @property
    def durable_commit(self) -> Index:
        """The slot up to which this replica has all chosen values on disk.

        If others rely on this, its disk also records that the values are chosen.
        """
        outbox = self.outbox
        if not (self.duty.vouches or outbox.writes or self.unwritten or outbox.hard_state_dirty):
            self._durable_commit = self.commit
        return self._durable_commit

    # --- what `replica` implements along with the changes of role ---------------------------------

    def after_commit(self, entries: Sequence[Entry], eras_changed: bool, now: float) -> None:
        """These entries, up to `commit`, are now known to be chosen; this may change the role."""
        raise NotImplementedError

    def last_used_slot(self) -> Index:
        """The last slot that this replica proposed as the leader, or else knows to be chosen."""
        raise NotImplementedError
