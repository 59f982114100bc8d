"""Checks the ObjectRefs and actor handles that the function of a batch holds.

They end with the program that made them, and the batch does not. A unit that meets a lost one may
raise any error, or catch it and return anything. So a worker checks them before it stores results.
"""

import sys
from collections.abc import Sequence
from concurrent.futures import wait
from contextlib import suppress
from typing import Any

from raycons.runtime.ray_internals.objects import actor_state, objects_exist

OWNER_S = 10.0  # an owner that is silent for longer may have gone with its host


def is_ray_reference(value: Any) -> bool:
    """Whether this is an ObjectRef or a handle of a Ray actor."""
    ray: Any = sys.modules.get("ray")
    return ray is not None and isinstance(value, ray.ObjectRef | ray.actor.ActorHandle)


def describe_lost_reference(references: Sequence[Any], *, wait_s: float = 0.0) -> str:
    """What is lost of these references, in words; "": nothing.

    This process hears of an actor's end from its calls. With `wait_s` it makes one of its own,
    which waits behind the actor's work.
    """
    if not references:
        return ""
    import ray

    objects = [each for each in references if isinstance(each, ray.ObjectRef)]
    actors = [each for each in references if not isinstance(each, ray.ObjectRef)]
    try:
        exist = not objects or objects_exist(objects, OWNER_S)
    except ray.exceptions.RayError:
        exist = False
    if not exist:
        return "an ObjectRef whose program has exited"
    calls = []
    for actor in actors if wait_s else ():
        with suppress(ray.exceptions.PendingCallsLimitExceeded):  # so it lives
            calls.append(actor.__ray_ready__.remote().future())
    has_failed = any(call.exception() for call in wait(calls, wait_s).done)
    if has_failed or any(actor_state(actor) in ("DEAD", "RESTARTING") for actor in actors):
        return "the handle of an actor that has died"
    return ""
