"""The rare events that a campaign should reach, by the names of their counters.

A campaign proves nothing about an event that it never reached; `--require-coverage` makes that an
error. Events that happen in every seed are not listed.
"""

from collections.abc import Iterable, Mapping

from raycons.lab.simulation.buggify import MULTIPAXOS_POINTS, POINTS
from raycons.lab.simulation.scenario import COLOCATED_ONLY_FAULTS, DEGRADATIONS, FAULTS
from raycons.selftest.simulation.nemesis.partitions import SHAPES

# Reasons for changes of roles; those that name replicas or terms are not counted.
COUNTED_REASONS = frozenset(
    {
        "our disk does not answer",
        "a quorum is silent",
        "a quorum would not vote for us",
        "a quorum refused its vote",
        "a quorum refused its promise",
        "a quorum would not promise",
        "campaigning, a late vote arrived",
        "campaigning, asked by the leader",
        "leader's connection dropped",
        "removed from the configuration",
    }
)
# Events that only clients with locks cause.
LOCK_EVENTS = (
    "fault client-pause",
    "sharing claims overdue",
    "sharing claims that wait",
    "sharing ends refused",
    "sharing items done",
    "sharing items returned",
    "sharing items set aside",
    "sharing leases run out",
    "sharing owners dead",
    "sharing releases without a claim",
    "sharing watches compacted",
    "sharing writes fenced",
)
# Events that only seeds with low limits in bytes count.
BACKPRESSURE_EVENTS = (
    "commands held",
    "commands cut",
    "reads queued",
    "polls queued",
    "snapshot pieces repeated",
    "snapshots declined",
    "snapshots abandoned",
)
RAFT_EVENTS: tuple[str, ...] = (
    *(f"fault {kind}" for kind in FAULTS | DEGRADATIONS),
    *(f"fault partition {shape}" for shape in SHAPES),
    *(f"bend {point}" for point in POINTS),
    *(f"because {reason}" for reason in sorted(COUNTED_REASONS) if "promise" not in reason),
    "batches torn",
    "keys expired",
    "lingered",
    "log-truncated",
    "log-compacted",
    "snapshot-installed",
    "removed",
    "sent AppendRejected",
    "sent Heartbeat of an idle group",
    "sent ReadIndex",
    "sent SnapshotReply",
    "sent TimeoutNow",
    "session read behind",
    "order AddLearner done",
    "order RemoveReplica done",
    "order TransferLeadership done",
    "order disks lost",
    "order records rotten",
    "order batches forgotten",
    "retired",
    "impostor copy",
    "impostor stranger",
    "peer-refused",
    "StoreCorrupt",
    "StoreError",
    "StoreFull",
    "result StaleResult",
    "result Overloaded",
    "result OutcomeUnknown",
    "result Unavailable",
    *LOCK_EVENTS,
    *BACKPRESSURE_EVENTS,
)


# Events of Raft alone, and of MultiPaxos alone.
RAFT_ONLY = frozenset(
    {
        "because a quorum refused its vote",
        "because a quorum would not vote for us",
        "bend early-snapshot",
        "log-truncated",
        "sent AppendRejected",
        "sent Heartbeat of an idle group",
    }
)
MULTIPAXOS_ONLY = (
    *(f"bend {point}" for point in MULTIPAXOS_POINTS),
    "because a quorum refused its promise",
    "because a quorum would not promise",
    "sent Refused",
    "sent CatchUp",
    "sent Chosen",
    "sent Relay",
    "sent Settled",
    "shared entries forwarded",
    "void command",
    "order proposer succeeded",
    "order proxy succeeded",
    "order acceptor succeeded",
    "order replica succeeded",
)

# Events that do not happen with separate roles, where a proposer hardly uses its disk.
COLOCATED_ONLY = frozenset(
    {
        *(f"fault {kind}" for kind in COLOCATED_ONLY_FAULTS),
        "because our disk does not answer",
        "order RemoveReplica done",
        "order batches forgotten",
        "retired",
        "impostor copy",
        "impostor stranger",
        "sharing owners dead",  # only a leader ends the lease of a lost connection early
    }
)


MULTIPAXOS_EVENTS = (*(name for name in RAFT_EVENTS if name not in RAFT_ONLY), *MULTIPAXOS_ONLY)
SEPARATE_ROLES_EVENTS = tuple(name for name in MULTIPAXOS_EVENTS if name not in COLOCATED_ONLY)


def never_reached(coverage: Mapping[str, int], listed: Iterable[str] = RAFT_EVENTS) -> list[str]:
    """The listed events that did not happen.

    >>> never_reached({name: 1 for name in RAFT_EVENTS if name != "log-truncated"})
    ['log-truncated']
    """
    return [name for name in listed if not coverage.get(name)]
