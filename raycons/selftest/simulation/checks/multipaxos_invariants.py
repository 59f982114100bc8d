"""Invariants of every step of MultiPaxos; each check looks only at what the step has changed.

    chosen-once              a slot never has two chosen values
    safe-value               once a quorum of the slot's era has promised, a ballot proposes the
                             value that may already be chosen, or any value if there is none
                             ("Paxos Made Simple", P2c)
    one-value-a-ballot       a ballot proposes one value in a slot, and only one incarnation of one
                             replica uses it
    promises-kept            promises never fall, and nothing below them is accepted or acknowledged
    promise-is-whole         a promise lists everything that its sender had accepted
    learned-is-chosen        what a replica learns as chosen, without having accepted it, is chosen
    decided-is-durable       an applied entry is on the disks of a quorum of the slot's era
    acknowledged-is-durable  what a replica acknowledges is on its disk
    executed-in-order        slots are applied in order, without gaps, at equal replicated times
    lease-exclusivity        no lease is valid once a later ballot has a leader
    quorum-read              a read sees everything that was known to be chosen when it began
    recovery                 a restart finds everything that was durable
    monotony                 the ballot, the commit index and replicated time never fall
    configuration            a leader proposes a change only when the last one is in force; only
                             proposers campaign
    one-configuration        all members know the same eras, also after a restart or a snapshot
    void-entries             every role skips the void entries, and no others
    quorums-meet             in each era, every quorum of phase 1 meets every quorum of phase 2
    eras                     an era begins only when a quorum of it holds all earlier slots
    retired-for-a-reason     only a replica whose disk lost synced data is told to retire
    kept-by-replicas         with separate roles, acceptors drop only what replicas hold
    identity                 an id is given to one replica only

The checks count quorums themselves, from mirrors of what the replicas wrote. So they find a wrong
count in the tested code, or a configuration used too early or too late, before it does harm.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from raycons.consensus.configuration import Configuration, Duty, decode_configuration
from raycons.consensus.contract import (
    Apply,
    Effect,
    Entry,
    EntryId,
    EntryKind,
    InstallSnapshot,
    PersistAccepted,
    RoleChanged,
    Send,
)
from raycons.consensus.messages import Retire, SnapshotChunk, SnapshotReply
from raycons.consensus.paxos.multipaxos.ballots import DECIDED, ballot_text, owner_of
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    HeartbeatReply,
    Prepare,
    Promise,
)
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.quorums import is_phase1_quorum, is_phase2_quorum
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.common import LocalStateChecker, ProtocolInvariants
from raycons.selftest.simulation.checks.multipaxos_configurations import ConfigurationHistory
from raycons.selftest.simulation.checks.multipaxos_disk_mirror import (
    Acceptance,
    Ballot,
    MultiPaxosDiskMirror,
)


class MultiPaxosLocalStateChecker(LocalStateChecker):
    """It checks no message: wrong conclusions show in what replicas write and apply."""

    _read_invariant, _committed = "quorum-read", "chosen"

    def check_local_state(self, replica: MultiPaxosReplica, mirror: MultiPaxosDiskMirror) -> None:
        if replica.durable_number > replica.outbox.write_number:
            raise Violation("own-disk", f"replica {replica.id} counts a write that it never made")

    def _on_elected(self, replica: MultiPaxosReplica, term: Ballot) -> None:
        if (other := self._lease_holder_before(term)) is not None:
            raise Violation(
                "lease-exclusivity",
                f"replica {replica.id} leads {ballot_text(term)}, while leader {other.id} of "
                f"{ballot_text(other.term)} holds a lease",
            )


class MultiPaxosInvariants(ProtocolInvariants[MultiPaxosDiskMirror]):
    """The global view of all disks, all proposals and all chosen values."""

    def __init__(self) -> None:
        super().__init__(MultiPaxosLocalStateChecker())
        self._entries: dict[EntryId, Entry] = {}  # by id
        self._proposed: dict[tuple[Index, Ballot], EntryId] = {}
        self._holders: dict[tuple[Index, Ballot], set[ReplicaId]] = {}
        self._chosen: dict[Index, EntryId] = {}
        self._chosen_in: dict[Index, Ballot] = {}
        self._eras = ConfigurationHistory(Configuration((), 1))
        self._campaigns: dict[Ballot, int] = {}  # the incarnation that uses each
        self._duties: dict[ReplicaId, Duty] = {}
        self._lives: Counter[ReplicaId] = Counter()
        self._times: list[int] = [0]  # replicated time of each applied slot

    @property
    def void_entries(self) -> list[Entry]:
        """The chosen entries that have no effect."""
        return [self._entries[self._chosen[slot]] for slot in sorted(self._eras.void)]

    # --- lives of replicas ------------------------------------------------------------------------

    def _create_mirror(self, id: ReplicaId, configuration: Configuration) -> MultiPaxosDiskMirror:
        if configuration.peers:
            self._eras = ConfigurationHistory(configuration)
        return MultiPaxosDiskMirror(id, configuration, self._on_durable)

    def on_started(self, replica: MultiPaxosReplica) -> None:
        mirror, log = self._mirrors[replica.id], replica.log
        self._duties[replica.id] = replica.duty
        self._lives[replica.id] += 1
        base = log.base
        held = {one.entry.index: one for one in log._reader.accepted_after(base.index)}  # type: ignore[attr-defined]
        for slot, durable in mirror.slots.items():
            found = held.get(slot)
            if slot > base.index and (found is None or found.ballot < durable.ballot):
                raise Violation(
                    "recovery",
                    f"replica {replica.id} had {durable} durable, but has {found} in slot {slot} "
                    "after the restart",
                )
        if replica.term < mirror.durable_promised:
            raise Violation(
                "recovery",
                f"replica {replica.id} had promised {ballot_text(mirror.durable_promised)}, but "
                f"restarts with {ballot_text(replica.term)}",
            )
        for one in held.values():
            self._check_entry_id(replica.id, one.entry)
        configurations = [(era.slot, era.configuration) for era in replica.eras]
        mirror.on_recovered(base, held.values(), configurations, replica.term)
        self._check_recovered_state(replica, mirror)
        self._check_eras(replica)
        self._terms[replica.id] = replica.term
        self._commit[replica.id] = self._applied[replica.id] = replica.commit

    def _check_recovered_state(
        self, replica: MultiPaxosReplica, mirror: MultiPaxosDiskMirror
    ) -> None:
        """Check that a restarted replica still holds all slots that it had reported.

        With separate roles, others may have dropped these slots since.
        """
        known = replica.commit
        while known + 1 in replica.chosen:
            known += 1
        if known < mirror.vouched_for and not mirror.lost:
            raise Violation(
                "recovery",
                f"replica {replica.id} reported that it holds all slots up to "
                f"{mirror.vouched_for}, but restarts with {known}",
            )

    # --- effects ----------------------------------------------------------------------------------

    def check_effects(
        self, replica: MultiPaxosReplica, effects: Sequence[Effect], now: float
    ) -> None:
        mirror = self._mirrors[replica.id]
        leader = replica.leadership
        if leader is not None and replica.term < self._last_led and leader.reads.lease_holds(now):
            raise Violation(
                "lease-exclusivity",
                f"leader {replica.id} of {ballot_text(replica.term)} holds a lease, but "
                f"{ballot_text(self._last_led)} leads",
            )
        for effect in effects:
            if isinstance(effect, Send):
                continue  # the usual case; `on_sent` checks the messages
            if isinstance(effect, PersistAccepted):
                self._on_persist(replica, mirror, effect)
            elif isinstance(effect, Apply):
                self._on_apply(replica, mirror, effect.entries)
            elif isinstance(effect, InstallSnapshot):
                self._on_snapshot_installed(replica, mirror, effect)
            elif isinstance(effect, RoleChanged):
                self._role_changed(replica, effect)
        if replica.term < self._terms[replica.id] or replica.commit < self._commit[replica.id]:
            raise Violation(
                "monotony",
                f"replica {replica.id} falls from {ballot_text(self._terms[replica.id])}, commit "
                f"{self._commit[replica.id]} to {ballot_text(replica.term)}, "
                f"commit {replica.commit}",
            )
        if replica.commit > self._commit[replica.id]:
            self._check_eras(replica)
        self._terms[replica.id], self._commit[replica.id] = replica.term, replica.commit

    def _check_eras(self, replica: MultiPaxosReplica) -> None:
        known, expected = [era.slot for era in replica.eras], self._eras.known_at(replica.commit)
        if known != expected:
            raise Violation(
                "one-configuration",
                f"at slot {replica.commit}, replica {replica.id} uses the configurations of slots "
                f"{known}, but the group those of {expected}",
            )

    def _on_persist(
        self, replica: MultiPaxosReplica, mirror: MultiPaxosDiskMirror, write: PersistAccepted
    ) -> None:
        if write.hard_state is not None and write.hard_state.term < mirror.promised:
            raise Violation(
                "promises-kept",
                f"replica {replica.id} promised {ballot_text(mirror.promised)}, and now writes "
                f"{ballot_text(write.hard_state.term)}",
            )
        promised = mirror.promised
        mirror.persist(write)
        for proposal in write.accepted:
            entry, ballot = proposal.entry, proposal.ballot
            slot = entry.index
            self._check_entry_id(replica.id, entry)
            if slot <= self._applied[replica.id]:
                raise Violation(
                    "executed-in-order",
                    f"replica {replica.id} writes {entry.id} to a slot that it has applied",
                )
            if ballot == DECIDED:
                if self._chosen.get(slot) != entry.id:
                    raise Violation(
                        "learned-is-chosen",
                        f"replica {replica.id} considers {entry.id} chosen, but "
                        f"{self._chosen.get(slot)} is",
                    )
                continue
            if ballot < promised:
                raise Violation(
                    "promises-kept",
                    f"replica {replica.id} accepts {entry.id} in {ballot_text(ballot)}, but "
                    f"promised {ballot_text(promised)}",
                )
            self._check_proposal(slot, ballot, entry.id)
            if entry.kind == EntryKind.CONFIGURATION and entry.term == ballot:
                self._check_change(replica, mirror, slot)

    def _check_entry_id(self, id: ReplicaId, entry: Entry) -> None:
        """Check that an entry's id stands for one value in all ballots."""
        known = self._entries.setdefault(entry.id, entry)
        if known is not entry and known != entry:
            raise Violation(
                "one-value-a-ballot", f"replica {id} holds {entry}, another one {known}"
            )

    def _on_snapshot_installed(
        self, replica: MultiPaxosReplica, mirror: MultiPaxosDiskMirror, write: InstallSnapshot
    ) -> None:
        last = EntryId(*write.meta.last)
        if last.index > self.committed_index or self._eras.applied_id(last.index) != last:
            raise Violation(
                "learned-is-chosen",
                f"replica {replica.id} installs a snapshot of {last}, which was not chosen",
            )
        if write.meta.time_us != self._times[last.index]:
            raise Violation("executed-in-order", f"a snapshot of {last} has a different timestamp")
        mirror.install(write)
        self._applied[replica.id] = last.index

    # --- proposals --------------------------------------------------------------------------------

    def _check_proposal(self, slot: Index, ballot: Ballot, entry: EntryId) -> None:
        """Check a value in a slot and ballot when it first appears."""
        earlier = self._proposed.get((slot, ballot))
        if earlier is not None:
            if earlier != entry:
                raise Violation(
                    "one-value-a-ballot",
                    f"{ballot_text(ballot)} proposes {entry} in a slot in which it proposed "
                    f"{earlier}",
                )
            return
        self._proposed[slot, ballot] = entry
        self._check_new_configuration(slot)
        chosen = self._chosen.get(slot)
        if chosen is not None:
            # A deposed leader may still propose, without effect.
            if chosen != entry and self._chosen_in[slot] < ballot:
                raise Violation(
                    "chosen-once", f"{ballot_text(ballot)} proposes {entry}, but {chosen} is chosen"
                )
            return
        self._check_safe(slot, ballot, entry)

    def _check_new_configuration(self, slot: Index) -> None:
        """Check that a new era's acceptors hold all earlier slots: the old ones may be removed."""
        configuration = self._eras.starting_at(slot)
        if configuration is None:
            return
        holders = [id for id, disk in self._mirrors.items() if disk.learn(self._chosen) >= slot - 1]
        if not is_phase2_quorum(configuration, holders):
            raise Violation(
                "eras",
                f"slot {slot} opens the era of {sorted(configuration.voters)}, but only {holders} "
                "know all earlier slots",
            )

    def _check_safe(self, slot: Index, ballot: Ballot, entry: EntryId) -> None:
        """Check P2c: a quorum had accepted no value, or this one in its highest ballot.

        The highest ballot may also come from an acceptor of another era that was asked, too. That
        is safe: that ballot had to repeat any value chosen in a lower one.

        Adding acceptors to a quorum leaves it a quorum. So for each ballot, only the set of all
        acceptors that had accepted nothing above it needs to be checked.
        """
        configuration = self._eras.at(slot)
        promised = {
            id: disk.accepted_below(slot, ballot)
            for id, disk in self._mirrors.items()
            if disk.durable_promised >= ballot
        }
        if is_phase1_quorum(configuration, [id for id, held in promised.items() if held is None]):
            return
        for candidate in {held for held in promised.values() if held is not None}:
            below = [
                id
                for id, held in promised.items()
                if held is None or held.ballot <= candidate.ballot
            ]
            if candidate.entry == entry and is_phase1_quorum(configuration, below):
                return
        raise Violation(
            "safe-value",
            f"{ballot_text(ballot)} proposes {entry} in era {sorted(configuration.voters)}, where "
            f"those who promised had accepted {promised}",
        )

    def _on_durable(self, id: ReplicaId, slot: Index, held: Acceptance) -> None:
        """A replica holds this value on its disk, which may make it chosen."""
        if held.ballot == DECIDED:
            return
        holders = self._holders.setdefault((slot, held.ballot), set())
        holders.add(id)
        known = self._chosen.get(slot)
        if known == held.entry:
            return
        configuration = self._eras.at(slot)
        if not is_phase2_quorum(configuration, holders):
            return
        if known is not None:
            raise Violation("chosen-once", f"{held.entry} is chosen after {known}")
        self._chosen[slot], self._chosen_in[slot] = held.entry, held.ballot
        self._eras.on_chosen(self._entries[held.entry])
        self.committed_configuration = self._eras.newest

    def _check_change(
        self, replica: MultiPaxosReplica, mirror: MultiPaxosDiskMirror, slot: Index
    ) -> None:
        """Check a change of members when it is first proposed."""
        before, configuration = mirror.configurations[-1]
        first = before + configuration.window
        if before and replica.role == "leader" and replica.commit < first:
            raise Violation(
                "configuration",
                f"leader {replica.id} proposes a change in slot {slot}, but that of slot {before} "
                f"is in force from {first} on",
            )

    # --- leaders ----------------------------------------------------------------------------------

    def _role_changed(self, replica: MultiPaxosReplica, effect: RoleChanged) -> None:
        if effect.role in ("candidate", "leader") and not any(
            replica.id in era.configuration.proposers for era in replica.eras
        ):
            if effect.role == "candidate" or replica.role == "leader":
                raise Violation(
                    "configuration", f"replica {replica.id} is {effect.role}, but is not a proposer"
                )
        if effect.role == "leader":
            self._last_led = max(self._last_led, effect.term)

    def last_change(self, replica: MultiPaxosReplica) -> Index:
        return 0 if replica.leadership is None else replica.leadership.changes.slot

    # --- messages ---------------------------------------------------------------------------------

    def on_sent(self, id: ReplicaId, to: ReplicaId, message: Any) -> None:
        kind = type(message)
        mirror = self._mirrors[id]
        if kind is Accept:
            for entry in message.entries:
                self._check_entry_id(id, entry)
                self._check_proposal(entry.index, message.ballot, entry.id)
        elif kind is Accepted:
            self._check_acknowledged(mirror, message)
        elif kind is HeartbeatReply:
            self._check_known(mirror, message.decided)
            if self._duties[id].vouches:
                mirror.vouched_for = max(mirror.vouched_for, message.decided)
            self._check_promise_on_disk(mirror, message.ballot)
        elif kind is Promise:
            self._check_promise_on_disk(mirror, message.ballot)
            self._check_promise_complete(mirror, message)
        elif kind is Prepare:
            self._check_promise_on_disk(mirror, message.ballot)
            life = self._campaigns.setdefault(message.ballot, self._lives[id])
            if life != self._lives[id] or owner_of(message.ballot) != id:
                raise Violation(
                    "one-value-a-ballot", f"{ballot_text(message.ballot)} is used again"
                )
        elif kind is Retire:
            if not self._mirrors[to].lost:
                raise Violation(
                    "retired-for-a-reason",
                    f"replica {id} tells {to} to retire: {message.reason}; its disk lost nothing",
                )
        elif kind is SnapshotChunk:
            self._snapshots[message.snapshot] = message.meta.last[0]
        elif kind is SnapshotReply and message.installed:
            self._check_known(mirror, self._snapshots[message.snapshot])

    def _check_promise_on_disk(self, mirror: MultiPaxosDiskMirror, ballot: Ballot) -> None:
        if mirror.durable_promised < ballot:
            raise Violation(
                "acknowledged-is-durable",
                f"replica {mirror.id} sends a message in {ballot_text(ballot)}, but only "
                f"{ballot_text(mirror.durable_promised)} is promised on its disk",
            )

    def _check_acknowledged(self, mirror: MultiPaxosDiskMirror, message: Accepted) -> None:
        for first, last in message.slots:
            for slot in range(first, last + 1):
                if not mirror.holds_slot(slot, message.ballot) and (
                    mirror.learn(self._chosen) < slot and not self._holds_chosen(mirror, slot)
                ):
                    raise Violation(
                        "acknowledged-is-durable",
                        f"replica {mirror.id} acknowledges slot {slot} in "
                        f"{ballot_text(message.ballot)}, but holds {mirror.slots.get(slot)} "
                        "on disk",
                    )
        self._check_known(mirror, message.decided)

    def _holds_chosen(self, mirror: MultiPaxosDiskMirror, slot: Index) -> bool:
        held = mirror.slots.get(slot)
        return held is not None and held.entry == self._chosen.get(slot)

    def _check_known(self, mirror: MultiPaxosDiskMirror, decided: Index) -> None:
        if not self._duties[mirror.id].logs:
            return  # no quorum counts on a proposer's disk
        if mirror.learn(self._chosen) < decided:
            raise Violation(
                "acknowledged-is-durable",
                f"replica {mirror.id} reports that it holds all chosen values up to {decided}, but "
                f"holds them only up to {mirror.known}",
            )

    def _check_promise_complete(self, mirror: MultiPaxosDiskMirror, message: Promise) -> None:
        told_of = {proposal.entry.index: proposal for proposal in message.accepted}
        for slot in mirror.slots:
            if slot < message.first or (message.next and slot >= message.next):
                continue
            held, proposal = mirror.accepted_below(slot, message.ballot), told_of.get(slot)
            if held is None or held in mirror.forgotten or slot <= message.base:
                continue
            if proposal is None or proposal.ballot < held.ballot:
                raise Violation(
                    "promise-is-whole",
                    f"replica {mirror.id} promises {ballot_text(message.ballot)} without reporting "
                    f"{held}: it reports {proposal}",
                )

    # --- what is applied --------------------------------------------------------------------------

    def _on_apply(
        self, replica: MultiPaxosReplica, mirror: MultiPaxosDiskMirror, entries: Sequence[Entry]
    ) -> None:
        if replica.duty == Duty.ACCEPTOR:
            self._check_replicated(replica.id, entries[-1].index)
        for entry in entries:
            self._applied[replica.id] += 1
            slot = self._applied[replica.id]
            if entry.index != slot:
                raise Violation(
                    "executed-in-order",
                    f"replica {replica.id} applies slot {entry.index} where {slot} is next",
                )
            if slot in self._eras.void:
                self._check_skipped(replica.id, entry)
            elif self._chosen.get(slot) != entry.id:
                holders = {
                    ballot_text(ballot): ids
                    for (at, ballot), ids in self._holders.items()
                    if at == slot
                }
                raise Violation(
                    "decided-is-durable",
                    f"replica {replica.id} applies {entry.id}, but {self._chosen.get(slot)} is "
                    f"chosen: {holders}",
                )
            elif entry.kind != self._entries[entry.id].kind:
                raise Violation("void-entries", f"replica {replica.id} skips the valid {entry.id}")
            self._check_time(replica.id, entry)
            change = None
            if entry.kind == EntryKind.CONFIGURATION:
                change = decode_configuration(entry.data)
            mirror.on_applied(slot, change)
            self.committed_index = max(self.committed_index, slot)

    def _check_skipped(self, id: ReplicaId, entry: Entry) -> None:
        if entry.kind != EntryKind.NOOP or entry.id != self._eras.applied_id(entry.index):
            raise Violation("void-entries", f"replica {id} applies {entry.id}, which is void")

    def _check_replicated(self, id: ReplicaId, slot: Index) -> None:
        """Check that most replicas hold an applied slot before acceptors drop it."""
        replicas = self.committed_configuration.playing(Duty.REPLICA)
        holders = [
            other for other in sorted(replicas) if self._mirrors[other].learn(self._chosen) >= slot
        ]
        if 2 * len(holders) <= len(replicas):
            raise Violation(
                "kept-by-replicas",
                f"replica {id} may drop slot {slot}, but of {sorted(replicas)} only {holders} "
                "hold all slots up to it",
            )

    def _check_time(self, id: ReplicaId, entry: Entry) -> None:
        times = self._times
        if entry.index == len(times):
            if entry.time_us < times[-1]:
                raise Violation("monotony", f"replicated time runs backwards at {entry.id}")
            times.append(entry.time_us)
        elif times[entry.index] != entry.time_us:
            raise Violation(
                "executed-in-order",
                f"replica {id} applies {entry.id} at {entry.time_us}, another one at "
                f"{times[entry.index]}",
            )
