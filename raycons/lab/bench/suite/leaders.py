"""Places the leader of a measured cluster: with unequal round trips, latency depends on it."""

import asyncio
import contextlib

from raycons.aio import AsyncCluster
from raycons.config import WITH_A_LOG
from raycons.errors import ChangeInProgress, ClusterError, OutcomeUnknown, Unavailable
from raycons.lab.bench.suite.setups import Setup

TRANSFER_ATTEMPTS = 3


async def current_leader(cluster: AsyncCluster, setup: Setup) -> int | None:
    """The member that leads now; None during an election, and with CASPaxos."""
    if setup.shape.protocol not in WITH_A_LOG:
        return None
    return (await cluster.status()).leader or None


async def place_leader(cluster: AsyncCluster, setup: Setup) -> int | None:
    """Transfer leadership to the first preferred member that accepts it, and return the leader.

    Raises ClusterError if the user has named a member, and it does not take over.
    """
    leader = await current_leader(cluster, setup)
    for member in setup.preferred_leaders:
        for _ in range(TRANSFER_ATTEMPTS):
            if leader != member:
                with contextlib.suppress(ChangeInProgress, OutcomeUnknown, Unavailable):
                    await cluster.transfer_leader(member)
                # A leader that is too far from a quorum steps down within this time.
                await asyncio.sleep(2 * setup.election_timeout_ms / 1e3)
                leader = await current_leader(cluster, setup)
        if leader == member:
            return leader
    if setup.leader is not None:
        raise misplaced_leader(setup)
    return leader


def misplaced_leader(setup: Setup) -> ClusterError:
    """The error if the member that the user has named does not lead."""
    return ClusterError(
        f"leader={setup.leader}: the member did not become the leader, or stepped down at once;"
        f" if it is far from the others, raise election_timeout_ms from {setup.election_timeout_ms}"
    )
