"""A simulated group whose faults are chosen by the caller, for demonstrations and charts.

Members, network and clients are those of a campaign, and all invariants are checked.
"""

from __future__ import annotations

from collections.abc import Collection

from raycons.charts.events import Event
from raycons.client.settings import ClientSettings
from raycons.config import MemberSettings, RaftSettings
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.environment.network import BlockMode, NetworkConditions, split
from raycons.lab.simulation.nemesis.log_reconfiguration import LogReconfigurer
from raycons.lab.simulation.processes.members import VirtualMember
from raycons.lab.simulation.run import LogRun
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.tracing import GroupTracer


class ScriptedCluster(LogRun):
    """A group with one client, which writes about ten times a second."""

    members: dict[ReplicaId, VirtualMember]  # type: ignore[assignment]  # no proxies

    def __init__(self, seed: int, replicas: int, protocol: str, raft: RaftSettings) -> None:
        super().__init__(
            seed,
            Scenario(
                voters=replicas,
                learners=0,
                clients=1,
                work={"put": 1.0},
                stale_share=0.0,
                concurrency=1,
                keys=3,
                think_s=0.1,
                value_bytes=16,
                timeout_s=3.0,
                lease_s=0.0,
                drift=0.0,
                jumps=False,
                turn_s=0.0,
                sync_s=0.0005,
                weather=NetworkConditions(),
                raft=raft,
                member=MemberSettings(),
                client=ClientSettings(),
                keep_revisions=1000,
                rates={},
                bends={},
                protocol=protocol,
                window=128 if protocol == "multipaxos" else 0,
            ),
        )
        self._tracer = GroupTracer(self.world, self.network, self.members.values())
        for member in self.members.values():
            member.start()
        for caller in self.callers:
            caller.start()
        self.operator.start()

    @property
    def leader(self) -> ReplicaId:
        """The leader of the highest term; 0: none."""
        leading = [m.replica for m in self.members.values() if m.replica and m.is_leader]
        return max(leading, key=lambda replica: replica.term).id if leading else 0

    def transfer(self, to: ReplicaId) -> None:
        """Ask the leader to transfer leadership to a member."""
        assert isinstance(self.operator, LogReconfigurer)
        self.operator.transfer_to(to)

    def partition(self, ids: Collection[ReplicaId]) -> None:
        """Disconnect these members from all others, but not from each other."""
        others = [id for id in self.members if id not in ids]
        self.network.block(split(ids, others), BlockMode.CUT)

    def heal(self) -> None:
        """End all partitions."""
        self.network.heal()

    def histories(self) -> list[list[Event]]:
        """See GroupTracer."""
        return self._tracer.histories()
