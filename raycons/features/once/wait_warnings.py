"""Warns if a method of a durable actor waits for a step, because that may be a deadlock.

    step "report"  waits for  budget.spend  which waits for the result of "report"

raycons cannot refuse such a call: the step may have called the actor without waiting for the
answer, and then it ends normally. A deadlock is certain only among steps themselves (`nesting`).
"""

import asyncio
import logging
import os
from contextvars import ContextVar

from raycons.errors import RayconsError
from raycons.features.locks.claimants import Claimant
from raycons.features.locks.handles import AsyncLock
from raycons.util.backoff import doubled
from raycons.util.tasks import in_background

log = logging.getLogger(__name__)

FIRST_S = 5.0  # before the first warning
LAST_S = 300.0  # between two later ones; the pause doubles until then

# The name of the durable actor whose method calls; "": none does.
actor: ContextVar[str] = ContextVar("raycons-actor", default="")


async def warn_of_wait(lock: AsyncLock, waiting: str) -> None:
    """Warn from now on as long as this process waits for the step with this lock.

    `waiting` is the name of the actor whose method does.
    """
    if any(claimant.holds for claimant in await lock.claimants()):
        in_background(_warn(lock, waiting))


async def _warn(lock: AsyncLock, waiting: str) -> None:
    pause_s = FIRST_S
    while True:
        await asyncio.sleep(pause_s)
        try:
            claimants = await lock.claimants()
        except RayconsError:
            return  # the call that waits raises the reason
        if not any(each.pid == os.getpid() and not each.holds for each in claimants):
            return
        for each in claimants:
            if each.holds:
                log.warning("%s", wait_warning(lock.name, waiting, each))
        pause_s = doubled(pause_s, LAST_S)


def wait_warning(step: str, waiting: str, holder: Claimant) -> str:
    """What to say of a method that waits for a step which another program runs."""
    return (
        f"a method of durable actor {waiting!r} waits for the result of step {step!r}, which has "
        f"run for {holder.seconds:.0f} s in {holder.program} (process {holder.pid} on "
        f"{holder.host}). If that step waits for this actor, both wait forever: stop one of them, "
        f"as with `raycons actors restart {waiting}`, and call the function directly in the method"
    )
