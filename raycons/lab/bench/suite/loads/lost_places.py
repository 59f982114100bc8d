"""Takes down the members of one place, for a load that is measured without them."""

import asyncio
import contextlib

import ray

from raycons.aio import AsyncCluster
from raycons.errors import OutcomeUnknown, Unavailable
from raycons.lab.bench.availability.failover import TRIAL_TIMEOUT_S
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.plan import NoResult
from raycons.lab.bench.suite.records import NEVER_RECOVERED, NO_QUORUM
from raycons.lab.bench.suite.setups import Setup
from raycons.runtime.cluster.naming import running_members
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name

POLL_S = 0.05


def check_quorum(planned: LoadCase) -> None:
    """Raise NoResult if the remaining members have no quorum."""
    if planned.setup.down and not planned.setup.has_quorum:
        place = planned.case.parameters["down"]
        raise NoResult(NO_QUORUM, f"without {place}, the remaining members have no quorum")


def never_recovered() -> NoResult:
    """The outcome if the remaining members have a quorum, but serve no client."""
    details = f"no operation succeeded within {TRIAL_TIMEOUT_S:g} s after the place was lost"
    return NoResult(NEVER_RECOVERED, details)


async def lose_place(cluster: AsyncCluster, setup: Setup) -> None:
    """Kill the members for good, and wait until the others commit a write. Raises NoResult."""
    for id in setup.down:
        actor = await asyncio.to_thread(ray.get_actor, member_name(cluster.name, id), NAMESPACE)
        ray.kill(actor, no_restart=True)
    try:
        async with asyncio.timeout(TRIAL_TIMEOUT_S):
            while True:
                await asyncio.sleep(POLL_S)
                status = None
                with contextlib.suppress(OutcomeUnknown, Unavailable):
                    if {*setup.down}.isdisjoint(
                        await asyncio.to_thread(running_members, cluster.name)
                    ):
                        await cluster.kv().put(b"suite/recovered", b"")
                        status = await cluster.status()
                if status and status.leader not in setup.down:
                    return
    except TimeoutError:
        raise never_recovered() from None
