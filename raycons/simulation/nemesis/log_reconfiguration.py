"""The caretaker of a group with a leader, which also transfers leadership and loses synced data."""

from __future__ import annotations

from typing import Any

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import Index, ReplicaId
from raycons.member.protocol import AddLearner, MembershipChanged, ReserveId, TransferLeadership
from raycons.simulation.environment.disk import MAX_FORGOTTEN
from raycons.simulation.nemesis.reconfiguration import Caretaker
from raycons.simulation.processes.members import VirtualMember
from raycons.simulation.processes.proxies import VirtualProxy


class Operator(Caretaker[VirtualMember | VirtualProxy]):
    """Its orders refer to a configuration by its index in the log."""

    def latest(self) -> tuple[Index, Configuration]:
        """The newest configuration that any running member uses; it may be uncommitted."""
        found: tuple[Index, Configuration] = (-1, Configuration((), 1))
        newest = (-1, -1)
        for member in self._members.values():
            replica = member.replica
            if replica is not None:
                if (replica.term, replica.configuration_index) > newest:
                    newest = (replica.term, replica.configuration_index)
                    found = (replica.configuration_index, replica.listed)
        return found

    def _may_change(self, index: Index, configuration: Configuration) -> bool:
        return index >= 0

    def _based_on(self, reserved: MembershipChanged, index: Index) -> Index:
        return reserved.configuration_index

    def _is_listed(self, id: ReplicaId) -> bool:
        return any(
            other.replica is not None and id in other.replica.listed.ids
            for other in self._members.values()
            if other.id != id
        )

    def transfer(self) -> None:
        """Transfer leadership to a random member."""
        _, configuration = self.latest()
        targets = [0, *sorted(configuration.proposers)]
        self.transfer_to(self.random.choice(targets))

    def transfer_to(self, id: ReplicaId) -> None:
        """Transfer leadership to a member; 0: to the most caught-up one."""
        self._order(TransferLeadership(id), 0, self._finished)

    def lie_about_disk(self) -> VirtualMember | None:
        """Crash a voter, and remove data from its disk that it had reported as durable.

        Do nothing if a quorum could depend on the lost data: all other voters, in the newest
        configuration and in the victim's own, must hold it. It never includes the vote or the
        configuration. The leader knows what the victim had acknowledged, and retires it. A new
        leader does not know that, and brings the victim up to date like a slow follower.
        """
        member = self._choose_victim()
        if not isinstance(member, VirtualMember):
            return None
        _, configuration = self.latest()
        voting = configuration.electors | member.configuration.electors
        others = [
            other
            for other in map(self._members.__getitem__, sorted(voting - {member.id}))
            if isinstance(other, VirtualMember)
        ]
        if not all(other.holds_durably(member.vouches_for) for other in others):
            return None
        forgotten = member.forget(self.random.randint(1, MAX_FORGOTTEN))
        self.counts["batches forgotten"] += forgotten
        self.world.tell("forgotten", f"{member}", f"{forgotten} durable batches")
        return member


class Successions(Operator):
    """The caretaker of a group with separate roles: each new member replaces one in its role."""

    def change(self) -> None:
        """Replace a lost member, or a random one if none is lost."""
        index, configuration = self.latest()
        if not self._busy and self._may_change(index, configuration):
            self._order(ReserveId(), index, self._reserved)

    def _reserved(self, result: Any) -> None:
        if not isinstance(result, MembershipChanged):
            return
        _, configuration = self.latest()
        before = self._lost(configuration) or self.random.choice(sorted(configuration.ids))
        successor = self._build_joiner(result.value, self._members[before].duty)
        successor.start()
        host = f"host-{successor.id}"
        add = AddLearner(successor.id, successor.nonce, host, replaces=before)
        self.counts[f"{successor.duty.name.lower()} succeeded"] += 1
        self._order(add, result.configuration_index, self._finished)

    def _lost(self, configuration: Configuration) -> ReplicaId:
        unsound = (id for id in sorted(configuration.ids) if not self._members[id].sound)
        return next(unsound, 0)

    def _choose_victim(self) -> VirtualMember | VirtualProxy | None:
        """See Caretaker; a role keeps at least one member, and two if its members hold data."""
        _, configuration = self.latest()
        if self._busy or not all(self._members[id].sound for id in configuration.ids):
            return None
        duty = self.random.choice([duty for duty in Duty if duty != Duty.ALL])
        playing = sorted(configuration.playing(duty))
        if len(playing) < (3 if duty in (Duty.ACCEPTOR, Duty.REPLICA) else 2):
            return None
        return self._members[self.random.choice(playing)]
