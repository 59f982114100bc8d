"""Drops a call that kills or hangs every member.

That is safe only if no caller can have its result. So every replica must have stopped before the
call, and none may ever have finished it. The decision then goes into the log, where the stopped
members look for it, and where it reaches new members and the archive.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from raycons.errors import BadArgument, OutcomeUnknown, Refused, Unavailable
from raycons.runtime.cluster.connection import find_live_members
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.objects import has_applied
from raycons.runtime.cluster.status import ClusterStatus

POLL_S = 0.5


def check_skippable(status: ClusterStatus, id: int) -> str:
    """The method of the call; raises unless all replicas have stopped at it."""
    replicas = [each for each in status.replicas if each.listed and each.duty in ("all", "replica")]
    copies = {each.id: each.state_machine for each in replicas if each.state_machine is not None}
    stopped = {number: copy for number, copy in copies.items() if copy.stopped_at == id}
    if not stopped or id <= 0:
        raise BadArgument(f"no replica has stopped at call {id}; `raycons status` names such calls")
    if applied := [number for number, copy in copies.items() if has_applied(copy, id)]:
        raise Refused(
            f"replicas {applied} have applied call {id}, so its caller may have the result; "
            "nothing was dropped: fix or remove the replicas that have stopped"
        )
    if others := [each.id for each in replicas if each.id not in stopped]:
        raise Refused(
            f"replicas {others} have not stopped at call {id}, and may have applied it; nothing "
            "was dropped: bring them back, or wait until `raycons status` lists them"
        )
    return next(iter(stopped.values())).stopped_in


async def skip_call(
    cluster: ClusterSpec, status: Callable[[], Awaitable[ClusterStatus]], id: int, timeout_s: float
) -> str:
    """Drop the call, and return its method once a member has got past it."""
    import ray

    method = check_skippable(await status(), id)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while True:
                with contextlib.suppress(Unavailable):  # the next call may have killed them all
                    for member in (await find_live_members(cluster)).values():
                        with contextlib.suppress(ray.exceptions.RayError):
                            await member.handle.skip_call.remote(id)
                    copies = [each.state_machine for each in (await status()).replicas]
                    if any(copy is not None and copy.stopped_at != id for copy in copies):
                        return method
                await asyncio.sleep(POLL_S)
    raise OutcomeUnknown.timed_out(
        f"the members have not dropped call {id} yet, and may lack a quorum; see `raycons status`"
    )
