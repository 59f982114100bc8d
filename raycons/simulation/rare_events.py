"""The rare events that a campaign should reach, by the names of their counters.

A campaign proves nothing about an event that it never reached; `--require-coverage` makes that an
error. Events that happen in every seed are not listed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from raycons.simulation.nemesis.buggify import POINTS, SLOT_POINTS
from raycons.simulation.nemesis.partitions import SHAPES
from raycons.simulation.scenario import FAULTS, NOT_APART

# Reasons for changes of roles; those that name replicas or terms are not counted.
TOLD_REASONS = frozenset(
    {
        "our disk does not answer",
        "a quorum is silent",
        "a quorum would not vote for us",
        "a quorum refused its vote",
        "a quorum refused its promise",
        "a quorum would not promise",
        "campaigning, asked by the leader",
        "leader's connection dropped",
        "removed from the configuration",
    }
)
# Events that only clients with locks cause.
SHARED = (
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
LISTED: tuple[str, ...] = (
    *(f"fault {kind}" for kind in FAULTS),
    *(f"fault partition {shape}" for shape in SHAPES),
    *(f"bend {point}" for point in POINTS),
    *(f"because {reason}" for reason in sorted(TOLD_REASONS) if "promise" not in reason),
    "batches torn",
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
    "order Add done",
    "order Remove done",
    "order Transfer done",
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
    "result Lagging",
    "result Overloaded",
    "result OutcomeUnknown",
    "result Unavailable",
    *SHARED,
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
    *(f"bend {point}" for point in SLOT_POINTS),
    "because a quorum refused its promise",
    "because a quorum would not promise",
    "sent Refused",
    "sent CatchUp",
    "sent Chosen",
    "sent Relay",
    "sent Settled",
    "order proposer succeeded",
    "order proxy succeeded",
    "order acceptor succeeded",
    "order replica succeeded",
)

# Events that do not happen with separate roles, where a proposer hardly uses its disk.
TOGETHER_ONLY = frozenset(
    {
        *(f"fault {kind}" for kind in NOT_APART),
        "because our disk does not answer",
        "order Remove done",
        "order batches forgotten",
        "retired",
        "impostor copy",
        "impostor stranger",
        *SHARED,
    }
)


LISTED_OF_SLOTS = (*(name for name in LISTED if name not in RAFT_ONLY), *MULTIPAXOS_ONLY)
LISTED_APART = tuple(name for name in LISTED_OF_SLOTS if name not in TOGETHER_ONLY)


def never_reached(coverage: Mapping[str, int], listed: Iterable[str] = LISTED) -> list[str]:
    """The listed events that did not happen.

    >>> never_reached({name: 1 for name in LISTED if name != "log-truncated"})
    ['log-truncated']
    """
    return [name for name in listed if not coverage.get(name)]
