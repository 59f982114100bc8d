"""The kinds of faults by name, with their requirements and constructors.

A member injects the faults of its disk and network itself. Unless the cluster has
`fault_injection=True`, their `inject` raises BadArgument. Those of the disk also need its data on
disk, and those of the network also affect clients.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Mapping, Sequence, Set
from typing import Literal, NamedTuple

import msgspec

from raycons.config import WITH_A_LOG
from raycons.errors import BadArgument, ClusterError, Unavailable
from raycons.lab.chaos.faults import Fault, Kill, KillAll, Partition, Pause
from raycons.lab.chaos.gateways import KillGateway
from raycons.lab.chaos.hosts import HostPartition, Hosts, host_of
from raycons.lab.chaos.membership import FullStop, LeadershipTransfer, MembershipChurn
from raycons.lab.chaos.namespaces import BOTH_WAYS, Chain
from raycons.lab.chaos.nodes import GcsOutage, NodeReplacement, Nodes, Reboot
from raycons.lab.chaos.schedule import PlannedFault
from raycons.lab.chaos.target import (
    CALL_TIMEOUT_S,
    ClusterUnderTest,
    may_lead,
    running_members,
    transfer_candidates,
)
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus

LOSS = (0.02, 0.3)  # the range of the share of lost frames, in each direction
SLOW_DISK_S = (0.01, 0.3)  # the range of the delay of each sync

# `unsupported_reason` defines them.
Need = Literal["injection", "disk", "leader", "all roles", "peers", "nodes", "hosts", "gateways"]
HUNG_S = 3600.0  # longer than any run; `heal` ends the delay at once


class FaultContext(msgspec.Struct, frozen=True):
    """The arguments for creating a fault."""

    target: ClusterUnderTest
    status: ClusterStatus
    victim: ReplicaStatus  # a member that serves
    draw: float  # a random number from 0 to 1
    taken: frozenset[int] = frozenset()  # replicas with another fault in this round


class FaultType(msgspec.Struct, frozen=True):
    """A kind of fault."""

    make: Callable[[FaultContext], Fault]
    needs: Set[Need] = frozenset()
    alone: bool = False  # never together with another fault
    hits_leader: bool = False  # affects the leader, whichever member is the victim
    within: str = ""  # the affected part of a member, which can have one fault at a time
    measured: bool = True  # takes effect at once, so that the failover time is meaningful


def _partition(context: FaultContext) -> Fault:
    return Partition(context.target.name, context.victim.id)


def _drop_inbound(context: FaultContext) -> Fault:
    return packet_loss(context.target, context.victim.id, inward=1.0)


def _drop_outbound(context: FaultContext) -> Fault:
    return packet_loss(context.target, context.victim.id, outward=1.0)


def _loss(context: FaultContext) -> Fault:
    share = LOSS[0] + (LOSS[1] - LOSS[0]) * context.draw
    return packet_loss(context.target, context.victim.id, outward=share, inward=share)


def _nodes(target: ClusterUnderTest) -> Nodes:
    if target.nodes is None:
        raise ClusterError(f"the nodes of cluster {target.name!r} must not be killed")
    return target.nodes


def _hosts(target: ClusterUnderTest) -> Hosts:
    if target.hosts is None:
        raise ClusterError(f"the hosts of cluster {target.name!r} must not be disconnected")
    return target.hosts


def _host_partition(*chains: Chain) -> FaultType:
    def make(context: FaultContext) -> Fault:
        # If the leader is on the head's host, first transfer leadership to the victim.
        led = context.status.protocol in WITH_A_LOG
        elsewhere = led and context.victim.id != context.status.leader and may_lead(context.victim)
        first = LeadershipTransfer(context.target, context.victim.id) if elsewhere else None
        return HostPartition(_hosts(context.target), host_of(context.victim.address), chains, first)

    return FaultType(make, {"peers", "hosts"}, alone=True, hits_leader=True)


def _slow_disk(context: FaultContext) -> Fault:
    delay_s = SLOW_DISK_S[0] + (SLOW_DISK_S[1] - SLOW_DISK_S[0]) * context.draw
    return slow_disk(context.target, context.victim.id, delay_s)


def _lost_node(context: FaultContext) -> Fault:
    beside = [one for one in context.status.replicas if one.node == context.victim.node]
    alike = Counter(one.duty for one in context.status.members if one in beside)
    if context.status.tolerates < max(alike.values()):
        replicas = ", ".join(str(one.id) for one in beside)
        raise Unavailable(f"the disks of replicas {replicas} on this node have the only copies")
    return NodeReplacement(_nodes(context.target), context.victim.node)


def _transfer(context: FaultContext) -> Fault:
    others = transfer_candidates(context.status, context.taken)
    if not others:
        raise Unavailable("there is no other member that leadership can be transferred to")
    return LeadershipTransfer(
        context.target, others[int(context.draw * len(others)) % len(others)], context.taken
    )


# docs/internals/verification.md describes them.
KINDS: Mapping[str, FaultType] = {
    "kill": FaultType(lambda it: Kill(it.victim), {"disk"}),
    "pause": FaultType(lambda it: Pause(it.victim)),
    "partition": FaultType(_partition, {"injection"}, within="network"),
    "deaf": FaultType(_drop_inbound, {"injection"}, within="network"),
    "mute": FaultType(_drop_outbound, {"injection"}, within="network"),
    "loss": FaultType(_loss, {"injection"}, within="network", measured=False),
    "slow-disk": FaultType(_slow_disk, {"injection", "disk"}, within="disk", measured=False),
    "hung-disk": FaultType(
        lambda it: slow_disk(it.target, it.victim.id), {"injection", "disk"}, within="disk"
    ),
    "bad-disk": FaultType(
        lambda it: FailingDisk(it.target, it.victim.id), {"injection", "disk"}, within="disk"
    ),
    "transfer": FaultType(_transfer, {"peers", "leader"}, hits_leader=True),
    "gateway": FaultType(lambda it: KillGateway(it.target.name, it.victim), {"gateways"}),
    "node": FaultType(
        lambda it: Reboot(_nodes(it.target), it.victim.node), {"disk", "peers", "nodes"}, alone=True
    ),
    "lost-node": FaultType(_lost_node, {"disk", "peers", "nodes"}, alone=True),
    "host-cut": _host_partition(*BOTH_WAYS),
    "host-deaf": _host_partition("INPUT"),
    "host-mute": _host_partition("OUTPUT"),
    "gcs": FaultType(
        lambda it: GcsOutage(_nodes(it.target), it.draw), {"nodes"}, alone=True, measured=False
    ),
    "churn": FaultType(
        lambda it: MembershipChurn(it.target, it.victim.id),
        {"all roles"},
        alone=True,
        measured=False,
    ),
    "blackout": FaultType(
        lambda it: KillAll(running_members(it.status)), {"disk"}, alone=True, hits_leader=True
    ),
    "stop": FaultType(
        lambda it: FullStop(it.target), {"disk"}, alone=True, hits_leader=True, measured=False
    ),
}
EXCLUSIVE_KINDS = frozenset(name for name, kind in KINDS.items() if kind.alone)


def unsupported_reason(
    name: str,
    settings: ClusterSettings,
    *,
    on_own_nodes: bool = False,
    on_own_hosts: bool = False,
    through_gateways: bool = False,
) -> str:
    """Why this fault is impossible for a cluster with these settings; empty if it is possible.

    >>> unsupported_reason("kill", ClusterSettings(storage="memory"))
    'in-memory members lose their data when their process exits'
    >>> unsupported_reason("pause", ClusterSettings(storage="memory"))
    ''
    """
    needs = KINDS[name].needs
    if "injection" in needs and not settings.fault_injection:
        return "the cluster was started without fault injection"
    if "disk" in needs and settings.storage != "disk":
        return "in-memory members lose their data when their process exits"
    if "leader" in needs and settings.protocol not in WITH_A_LOG:
        return f"{settings.protocol} has no leader"
    if "all roles" in needs and settings.roles is not None:
        return "the number of members in each role was fixed at the start of the cluster"
    if "peers" in needs and (settings.roles or settings).replicas < 2:
        return "there is only one replica"
    if "nodes" in needs and not on_own_nodes:
        return "no Ray nodes were started for the run"
    if "hosts" in needs and not on_own_hosts:
        return "no hosts were created for the run"
    if "gateways" in needs and not through_gateways:
        return "the load does not go through etcd's protocol"
    if "hosts" in needs and settings.transport != "tcp":
        return "this needs members that listen on ports, as with transport='tcp'"
    return ""


def check_names(names: Sequence[str]) -> None:
    """Raise BadArgument for an unknown kind of fault."""
    for name in names:
        if name not in KINDS:
            raise BadArgument(f"there is no fault {name!r}; choose from {', '.join(KINDS)}")


def select_kinds(names: Sequence[str], settings: ClusterSettings, **run: bool) -> tuple[str, ...]:
    """The kinds with these names, or without names all that are possible for the cluster.

    `run` has the options of `unsupported_reason`. Raises BadArgument for an unknown name, or an
    impossible fault.
    """
    if not names:
        return tuple(name for name in KINDS if not unsupported_reason(name, settings, **run))
    check_names(names)
    for name in names:
        if reason := unsupported_reason(name, settings, **run):
            raise BadArgument(f"fault {name!r}: {reason}")
    return tuple(dict.fromkeys(names))


def create_fault(
    planned: PlannedFault,
    target: ClusterUnderTest,
    status: ClusterStatus,
    taken: Mapping[int, Sequence[str]],
) -> tuple[Fault, int]:
    """Create a planned fault for the cluster's current state; returns it with its victim.

    Args:
        planned: the plan of the fault.
        target: the cluster.
        status: its status.
        taken: the kinds of faults that replicas already have in this round.

    Raises Unavailable if no member serves, and ClusterError if the fault is impossible there.
    """
    kind = KINDS[planned.kind]
    fit = [one for one in running_members(status) if not _conflicts(kind, taken.get(one.id, ()))]
    if "nodes" in kind.needs:
        fit = [one for one in fit if one.node in _nodes(target).killable()]
    if "hosts" in kind.needs:
        fit = [one for one in fit if host_of(one.address) in _hosts(target).remote()]
    if not fit:
        raise Unavailable(f"no member of cluster {status.name!r} is serving without a fault")
    others = [one for one in fit if one.id != status.server] or fit
    at_leader = planned.at_leader or kind.hits_leader
    # Prefer the leader or, without one, the member that clients use, if it has no other fault.
    victim = fit[0] if at_leader else others[int(planned.draw * len(others)) % len(others)]
    context = FaultContext(target, status, victim, planned.draw, frozenset(taken))
    return kind.make(context), victim.id


def _conflicts(kind: FaultType, others: Sequence[str]) -> bool:
    """Whether this fault affects the same part of a member as another one."""
    return bool(kind.within) and any(KINDS[name].within == kind.within for name in others)


class Impairment(NamedTuple):
    """Calls a method of a member with these amounts, and with zeros to end the fault."""

    target: ClusterUnderTest
    replica: int
    method: str
    amounts: tuple[float, ...] = ()

    async def inject(self) -> None:
        await self._call(*self.amounts)

    async def heal(self) -> None:
        """Raises exceptions unless the member has ended."""
        import ray

        with contextlib.suppress(ValueError, ray.exceptions.ActorDiedError):
            await self._call(*(0.0 for _ in self.amounts))

    async def _call(self, *amounts: float) -> None:
        member = await self.target.member(self.replica)
        async with asyncio.timeout(CALL_TIMEOUT_S):
            await getattr(member, self.method).remote(*amounts)


def slow_disk(target: ClusterUnderTest, replica: int, delay_s: float = HUNG_S) -> Impairment:
    """Delays each sync of a member, by default until `heal`."""
    return Impairment(target, replica, "slow_disk", (delay_s,))


def packet_loss(
    target: ClusterUnderTest, replica: int, *, outward: float = 0.0, inward: float = 0.0
) -> Impairment:
    """Drops shares of the messages that a member sends and receives; 1 makes it a partition."""
    return Impairment(target, replica, "lose", (outward, inward))


class FailingDisk(NamedTuple):
    """Lets the next sync of a member fail, which ends its process; Ray starts a new one."""

    target: ClusterUnderTest
    replica: int

    async def inject(self) -> None:
        import ray

        with contextlib.suppress(ray.exceptions.RayActorError):  # it may end before it answers
            await Impairment(self.target, self.replica, "break_disk").inject()

    async def heal(self) -> None:
        """Do nothing, because the new process has a working disk."""
