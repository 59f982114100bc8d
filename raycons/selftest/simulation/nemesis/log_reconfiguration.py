"""The reconfigurer of a group with a leader, which also transfers leadership and loses synced
data.
"""

from typing import Any

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.environment.disk import MAX_LOST_BATCHES
from raycons.lab.simulation.quorums import is_quorum_of_both_phases
from raycons.runtime.client.claims.claim_handle import ignore
from raycons.runtime.member.protocol import (
    AddLearner,
    MembershipChanged,
    ReserveId,
    TransferLeadership,
)
from raycons.selftest.simulation.members import VirtualMember, VirtualProxy
from raycons.selftest.simulation.nemesis.reconfiguration import Reconfigurer


class LogReconfigurer(Reconfigurer[VirtualMember | VirtualProxy]):
    """Its orders refer to a configuration by its index in the log."""

    def latest_configuration(self) -> tuple[Index, Configuration]:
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

    def _base_configuration(self, reserved: MembershipChanged, index: Index) -> Index:
        return reserved.configuration_index

    def _is_still_member(self, id: ReplicaId) -> bool:
        return any(
            other.replica is not None and id in other.replica.listed.ids
            for other in self._members.values()
            if other.id != id
        )

    def _can_be_lost(self, member: VirtualMember | VirtualProxy) -> bool:
        """The committed configuration needs a quorum, too: a later one may be on one disk only."""
        if not isinstance(member, VirtualMember):
            return True
        rest = [id for id, other in self._members.items() if other.is_healthy and id != member.id]
        return is_quorum_of_both_phases(member.committed_configuration, rest)

    def transfer(self) -> None:
        _, configuration = self.latest_configuration()
        targets = [0, *sorted(configuration.proposers)]  # 0: the most caught-up one
        self._send_request(TransferLeadership(self.random.choice(targets)), 0, ignore)

    def lose_synced_writes(self) -> VirtualMember | None:
        """Crash a voter, and remove data from its disk that it had reported as durable.

        Do nothing if a quorum could depend on the lost data: all other voters, in the newest
        configuration and in the victim's own, must hold it. It never includes the vote or the
        configuration. The leader knows what the victim had acknowledged, and retires it. A new
        leader does not know that, and brings the victim up to date like a slow follower.
        """
        member = self._choose_victim()
        if not isinstance(member, VirtualMember):
            return None
        _, configuration = self.latest_configuration()
        voting = configuration.electors | member.mirror.configuration.electors
        others = [
            other
            for other in map(self._members.__getitem__, sorted(voting - {member.id}))
            if isinstance(other, VirtualMember)
        ]
        if not all(other.mirror.holds(member.mirror.reported_durable) for other in others):
            return None
        forgotten = member.crash_and_lose_writes(self.random.randint(1, MAX_LOST_BATCHES))
        self.counts["batches forgotten"] += forgotten
        self.world.log_event("forgotten", f"{member}", f"{forgotten} durable batches")
        return member


class RoleReconfigurer(LogReconfigurer):
    """The reconfigurer of a group with separate roles: each new member replaces one in its role."""

    def change_members(self) -> None:
        """Replace a lost member, or a random one if none is lost."""
        index, configuration = self.latest_configuration()
        if not self.busy and self._may_change(index, configuration):
            self._send_request(ReserveId(), index, self._on_reserved)

    def _on_reserved(self, result: Any) -> None:
        if not isinstance(result, MembershipChanged):
            return
        _, configuration = self.latest_configuration()
        before = self._lost_voter(configuration) or self.random.choice(sorted(configuration.ids))
        successor = self._build_joiner(result.value, self._members[before].duty)
        successor.start()
        host = f"host-{successor.id}"
        add = AddLearner(successor.id, successor.nonce, host, replaces=before)
        self.counts[f"{successor.duty.name.lower()} succeeded"] += 1
        self._send_request(add, result.configuration_index, ignore)

    def _lost_voter(self, configuration: Configuration) -> ReplicaId:
        unsound = (id for id in sorted(configuration.ids) if not self._members[id].is_healthy)
        return next(unsound, 0)

    def _choose_victim(self) -> VirtualMember | VirtualProxy | None:
        """See Reconfigurer; a role keeps at least one member, and two if they hold data."""
        _, configuration = self.latest_configuration()
        if self.busy or not all(self._members[id].is_healthy for id in configuration.ids):
            return None
        duty = self.random.choice([duty for duty in Duty if duty != Duty.ALL])
        playing = sorted(configuration.playing(duty))
        if len(playing) < (3 if duty in (Duty.ACCEPTOR, Duty.REPLICA) else 2):
            return None
        victim = self._members[self.random.choice(playing)]
        return victim if self._can_be_lost(victim) else None
