"""Ends a member together with its Ray node, so that a new member can open its store at once.

Without its raylet, Ray can no longer reach the process, which still locks its store. Ray ends such
a worker itself, but only after a minute if the raylet became a zombie, as in a container whose
first process reaps no children. The control plane (GCS) is a different process, and may be away for
as long as Ray permits.
"""

import asyncio
import contextlib
import logging
import os

from raycons.runtime.system import processes

log = logging.getLogger(__name__)

RAYLET_PID = "RAY_RAYLET_PID"  # an environment variable that Ray sets for its workers


def exit_with_raylet() -> None:
    """End this process as soon as its raylet ends; all acknowledged data is on disk.

    Call it on the event loop. It does nothing if the kernel cannot watch a process, or if the
    raylet's id is not valid here, as in a container within its node.
    """
    pid = int(os.environ.get(RAYLET_PID) or 0)
    if is_raylet(pid):
        with contextlib.suppress(OSError):
            asyncio.get_running_loop().add_reader(processes.watch(pid), _exit, pid)


def is_raylet(pid: int) -> bool:
    """Whether the process is a raylet, according to its name in the kernel."""
    return processes.name(pid) == "raylet"


def raylet_of(worker: int) -> int | None:
    """The raylet that started a process, which may have ended, or be 0 then; None: no raylet."""
    if named := processes.environment(worker).get(RAYLET_PID):
        return int(named)
    if not "".join(processes.arguments(worker)).startswith("ray::"):  # the title of a worker
        return None
    return next(filter(is_raylet, processes.ancestors(worker)), 0)


def _exit(pid: int) -> None:
    log.warning("event=raylet-ended pid=%d", pid)
    os._exit(0)
