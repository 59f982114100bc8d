"""Detects processes that were forked from one with a connection to Ray.

They inherit Ray's memory but not its threads, so calls to Ray would wait forever. Functions that
need Ray raise an exception instead. `raycons` always imports this module, to notice every fork.
"""

from __future__ import annotations

import os
import sys

from raycons.errors import InsideForkedProcess
from raycons.exit_hooks import skip_ray_shutdown

_without_ray = False


def without_ray() -> bool:
    """Whether Ray does not work in this process."""
    return _without_ray


def refuse_fork(what: str) -> None:
    """Raise InsideForkedProcess if Ray does not work here; `what` is the function that needs it."""
    if _without_ray:
        raise forked(what)


def forked(what: str) -> InsideForkedProcess:
    """The error for `what`, which needs Ray."""
    return InsideForkedProcess(
        f"{what} needs Ray, which does not work in a process that was forked from one that is "
        "connected to it: start this one with multiprocessing.get_context('spawn'), or as a "
        "Ray task. The key-value store of a handle made before the fork works here"
    )


def _look() -> None:
    """Runs in each forked child."""
    global _without_ray
    ray = sys.modules.get("ray")
    if ray is not None and ray.is_initialized():
        _without_ray = True
        skip_ray_shutdown()  # it would wait forever for threads that a fork does not copy


os.register_at_fork(after_in_child=_look)
