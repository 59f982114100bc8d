"""Kills the process of an actor, and waits for its death, which `ray.kill` only requests."""

import asyncio
import contextlib
import os
import signal
from typing import Any

from raycons.runtime.member.ray_support.lookup import call_in_thread

UNRESPONSIVE_S = 1.0  # an actor that is silent for this long cannot kill itself, so Ray kills it


async def kill_process(actor: Any) -> None:
    """Kill the actor's process, and return once it is dead; Ray may then restart it.

    Raises RayActorError if the actor has no process at present.
    """
    import ray

    # Ask first. Ray may restart an actor before it reports the death, so a `ray.kill` that follows
    # a timeout of `dying` could end the next process.
    responds = await _responds(actor)
    dying = actor.__ray_call__.remote(lambda _: os.kill(os.getpid(), signal.SIGKILL))
    if not responds:
        await call_in_thread(lambda: ray.kill(actor, no_restart=False))
    with contextlib.suppress(ray.exceptions.RayActorError):
        await dying  # fails when the process has died


async def _responds(actor: Any) -> bool:
    try:
        await asyncio.wait_for(actor.__ray_ready__.remote(), UNRESPONSIVE_S)
    except TimeoutError:
        return False
    return True
