"""The kinds of faults by name, with their requirements and constructors."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence

import msgspec

from raycons.config import WITH_A_LOG
from raycons.errors import BadArgument, ClusterError, Unavailable
from raycons.lab.chaos.faults import Fault, Kill, Partition, Pause
from raycons.lab.chaos.gateways import KillGateway
from raycons.lab.chaos.hosts import HostPartition, Hosts, host_of
from raycons.lab.chaos.impairments import FailingDisk, PacketLoss, SlowDisk
from raycons.lab.chaos.membership import LeadershipTransfer, MembershipChurn
from raycons.lab.chaos.namespaces import BOTH_WAYS, Chain
from raycons.lab.chaos.nodes import GcsOutage, NodeReplacement, Nodes, Reboot
from raycons.lab.chaos.outage import FullStop, KillAll
from raycons.lab.chaos.schedule import PlannedFault
from raycons.lab.chaos.target import (
    ClusterUnderTest,
    may_lead,
    running_members,
    transfer_candidates,
)
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus

LOSS = (0.02, 0.3)  # the range of the share of lost frames, in each direction
SLOW_DISK_S = (0.01, 0.3)  # the range of the delay of each sync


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
    needs_injection: bool = False  # a cluster with fault_injection=True
    needs_disk: bool = False  # members with their data on disk
    needs_peers: bool = False  # more than one replica
    needs_all_roles: bool = False  # a cluster without separate roles
    needs_leader: bool = False  # a protocol with a leader
    needs_nodes: bool = False  # Ray nodes that were started for this run
    needs_hosts: bool = False  # hosts that may be disconnected
    needs_gateways: bool = False  # a load that goes through etcd's protocol
    alone: bool = False  # never together with another fault
    hits_leader: bool = False  # affects the leader, whichever member is the victim
    within: str = ""  # the affected part of a member, which can have one fault at a time
    measured: bool = True  # takes effect at once, so that the failover time is meaningful


def _partition(context: FaultContext) -> Fault:
    return Partition(context.target.name, context.victim.id)


def _drop_inbound(context: FaultContext) -> Fault:
    return PacketLoss(context.target, context.victim.id, inward=1.0)


def _drop_outbound(context: FaultContext) -> Fault:
    return PacketLoss(context.target, context.victim.id, outward=1.0)


def _loss(context: FaultContext) -> Fault:
    share = LOSS[0] + (LOSS[1] - LOSS[0]) * context.draw
    return PacketLoss(context.target, context.victim.id, outward=share, inward=share)


def _nodes(target: ClusterUnderTest) -> Nodes:
    if target.nodes is None:
        raise ClusterError(f"the nodes of cluster {target.name!r} must not be killed")
    return target.nodes


def _hosts(target: ClusterUnderTest) -> Hosts:
    if target.hosts is None:
        raise ClusterError(f"the hosts of cluster {target.name!r} must not be disconnected")
    return target.hosts


def _host_partition(*chains: Chain) -> Callable[[FaultContext], Fault]:
    def make(context: FaultContext) -> Fault:
        # If the leader is on the head's host, first transfer leadership to the victim.
        led = context.status.protocol in WITH_A_LOG
        elsewhere = led and context.victim.id != context.status.leader and may_lead(context.victim)
        first = LeadershipTransfer(context.target, context.victim.id) if elsewhere else None
        return HostPartition(_hosts(context.target), host_of(context.victim.address), chains, first)

    return make


def _slow_disk(context: FaultContext) -> Fault:
    delay_s = SLOW_DISK_S[0] + (SLOW_DISK_S[1] - SLOW_DISK_S[0]) * context.draw
    return SlowDisk(context.target, context.victim.id, delay_s)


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
    "kill": FaultType(lambda context: Kill(context.victim), needs_disk=True),
    "pause": FaultType(lambda context: Pause(context.victim)),
    "partition": FaultType(_partition, within="network", needs_injection=True),
    "deaf": FaultType(_drop_inbound, within="network", needs_injection=True),
    "mute": FaultType(_drop_outbound, within="network", needs_injection=True),
    "loss": FaultType(_loss, within="network", needs_injection=True, measured=False),
    "slow-disk": FaultType(
        _slow_disk, within="disk", needs_injection=True, needs_disk=True, measured=False
    ),
    "hung-disk": FaultType(
        lambda context: SlowDisk(context.target, context.victim.id),
        within="disk",
        needs_injection=True,
        needs_disk=True,
    ),
    "bad-disk": FaultType(
        lambda context: FailingDisk(context.target, context.victim.id),
        within="disk",
        needs_injection=True,
        needs_disk=True,
    ),
    "transfer": FaultType(_transfer, needs_peers=True, needs_leader=True, hits_leader=True),
    "gateway": FaultType(
        lambda context: KillGateway(context.target.name, context.victim), needs_gateways=True
    ),
    "node": FaultType(
        lambda context: Reboot(_nodes(context.target), context.victim.node),
        needs_disk=True,
        needs_peers=True,
        needs_nodes=True,
        alone=True,
    ),
    "lost-node": FaultType(
        _lost_node, needs_disk=True, needs_peers=True, needs_nodes=True, alone=True
    ),
    "host-cut": FaultType(
        _host_partition(*BOTH_WAYS),
        needs_peers=True,
        needs_hosts=True,
        alone=True,
        hits_leader=True,
    ),
    "host-deaf": FaultType(
        _host_partition("INPUT"), needs_peers=True, needs_hosts=True, alone=True, hits_leader=True
    ),
    "host-mute": FaultType(
        _host_partition("OUTPUT"), needs_peers=True, needs_hosts=True, alone=True, hits_leader=True
    ),
    "gcs": FaultType(
        lambda context: GcsOutage(_nodes(context.target), context.draw),
        needs_nodes=True,
        alone=True,
        measured=False,
    ),
    "churn": FaultType(
        lambda context: MembershipChurn(context.target, context.victim.id),
        needs_all_roles=True,
        alone=True,
        measured=False,
    ),
    "blackout": FaultType(
        lambda context: KillAll(running_members(context.status)),
        needs_disk=True,
        alone=True,
        hits_leader=True,
    ),
    "stop": FaultType(
        lambda context: FullStop(context.target),
        needs_disk=True,
        alone=True,
        hits_leader=True,
        measured=False,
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
    kind = KINDS[name]
    if kind.needs_injection and not settings.fault_injection:
        return "the cluster was started without fault injection"
    if kind.needs_disk and settings.storage != "disk":
        return "in-memory members lose their data when their process exits"
    if kind.needs_leader and settings.protocol not in WITH_A_LOG:
        return f"{settings.protocol} has no leader"
    if kind.needs_all_roles and settings.roles is not None:
        return "the number of members in each role was fixed at the start of the cluster"
    if kind.needs_peers and (settings.roles or settings).replicas < 2:
        return "there is only one replica"
    if kind.needs_nodes and not on_own_nodes:
        return "no Ray nodes were started for the run"
    if kind.needs_hosts and not on_own_hosts:
        return "no hosts were created for the run"
    if kind.needs_gateways and not through_gateways:
        return "the load does not go through etcd's protocol"
    if kind.needs_hosts and settings.transport != "tcp":
        return "this needs members that listen on ports, as with transport='tcp'"
    return ""


def check_names(names: Sequence[str]) -> None:
    """Raise BadArgument for an unknown kind of fault."""
    for name in names:
        if name not in KINDS:
            raise BadArgument(f"there is no fault {name!r}; choose from {', '.join(KINDS)}")


def select_kinds(
    names: Sequence[str],
    settings: ClusterSettings,
    *,
    on_own_nodes: bool = False,
    on_own_hosts: bool = False,
    through_gateways: bool = False,
) -> tuple[str, ...]:
    """The kinds with these names, or without names all that are possible for the cluster.

    Raises BadArgument for an unknown name, or an impossible fault.
    """

    def reason_against(name: str) -> str:
        return unsupported_reason(
            name,
            settings,
            on_own_nodes=on_own_nodes,
            on_own_hosts=on_own_hosts,
            through_gateways=through_gateways,
        )

    if not names:
        return tuple(name for name in KINDS if not reason_against(name))
    check_names(names)
    for name in names:
        reason = reason_against(name)
        if reason:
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
    if kind.needs_nodes:
        fit = [one for one in fit if one.node in _nodes(target).killable()]
    if kind.needs_hosts:
        fit = [one for one in fit if host_of(one.address) in _hosts(target).remote()]
    if not fit:
        raise Unavailable(f"no member of cluster {status.name!r} is serving without a fault")
    others = [one for one in fit if one.id != status.server] or fit
    at_leader = planned.at_leader or kind.hits_leader
    # Prefer the leader or, without one, the member that clients use, if it has no other fault.
    victim = fit[0] if at_leader else others[int(planned.draw * len(others)) % len(others)]
    return kind.make(
        FaultContext(target, status, victim, planned.draw, frozenset(taken))
    ), victim.id


def _conflicts(kind: FaultType, others: Sequence[str]) -> bool:
    """Whether this fault affects the same part of a member as another one."""
    return bool(kind.within) and any(KINDS[name].within == kind.within for name in others)
