"""Removes the temporary clusters and folders of a driver that died before it could do so.

Members are detached actors, so Ray does not tie them to the driver. Instead, another detached
actor watches an actor that the driver owns. Each driver has one such pair, on Ray's head.

If the driver started Ray, all actors die with it. A shell watches a pipe to delete the data.
"""

import asyncio
import contextlib
import logging
import os
import subprocess
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import ray

from raycons.errors import ClusterError, ClusterNotFound, RayconsError
from raycons.features.api.lifecycle import stop_cluster
from raycons.lab.bench.harness.hosts import despite_dying_nodes, driver_id
from raycons.lab.bench.harness.scratch import remove_folder
from raycons.runtime.cluster.hosts import INSTALL_S, destroy_here, on_every_node
from raycons.runtime.cluster.lifecycle import with_raycons
from raycons.runtime.cluster.ray_connection.nodes import ON_HEAD
from raycons.runtime.cluster.ray_connection.shipping import worker_runtime_env
from raycons.runtime.member.ray_support.lookup import started_ray_here
from raycons.runtime.member.ray_support.naming import NAMESPACE
from raycons.runtime.system.python import PYTHON, with_path

log = logging.getLogger(__name__)

EXIT_S = 2.0  # for the processes that Ray kills with the driver, which may still create files

Cancel = Callable[[], object]

_actors: dict[object, tuple[Any, Any]] = {}  # the reaper and the lifeline, by `driver_id`


async def remove_after_driver(folder: str, cluster: str = "") -> Cancel:
    """Once this process dies, destroy `cluster` and delete `folder` on all nodes.

    Either may be empty. Returns the function that cancels this. Raises ClusterError.
    """
    if started_ray_here():
        return _watch_from_shell(folder, cluster)
    register = partial(_watch_from_head, folder, cluster)
    if driver_id() in _actors:
        with contextlib.suppress(ClusterError):  # the reaper was killed: start another
            return await register()
    return await with_raycons(register)


def _watch_from_shell(folder: str, cluster: str) -> Cancel:
    program = f"from {__name__} import _remove_here; _remove_here({folder!r}, {cluster!r})"
    shell = subprocess.Popen(
        ["/bin/sh", "-c", 'read -r line || exec "$0" "$@"', *PYTHON, "-c", program],
        env=with_path(os.environ),
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,  # survives signals to the driver's process group
    )
    return partial(shell.communicate, b"\n")


def _remove_here(folder: str, cluster: str) -> None:
    time.sleep(EXIT_S)
    try:
        if cluster:
            destroy_here(cluster, folder or None, "")
    finally:
        remove_folder(folder)


async def _watch_from_head(folder: str, cluster: str) -> Cancel:
    driver = driver_id()
    if driver not in _actors:
        _actors[driver] = _start_actors()
    actors = _actors[driver]
    reaper, _ = actors
    try:
        async with asyncio.timeout(INSTALL_S):
            await reaper.add.remote(folder, cluster)
    except (ray.exceptions.RayError, TimeoutError) as error:
        if _actors.get(driver) is actors:
            del _actors[driver]
            ray.kill(reaper)
        raise ClusterError(f"Ray's head did not start an actor: {error}") from error

    def cancel() -> None:
        if driver_id() == driver:
            reaper.discard.remote(folder, cluster)

    return cancel


def _start_actors() -> tuple[Any, Any]:
    class Lifeline:  # defined in a function, so that its worker need not import raycons
        async def wait(self) -> None:
            await asyncio.Future()

    on_head: Any = partial(ray.remote, num_cpus=0, resources={ON_HEAD: 0.001}, max_task_retries=-1)
    # Ray restarts it for as long as its owner lives, so only the driver's death is final.
    lifeline = on_head(max_restarts=-1)(Lifeline).remote()
    detached = on_head(runtime_env=worker_runtime_env() or {})(Reaper).options(
        lifetime="detached", namespace=NAMESPACE
    )
    return detached.remote(lifeline), lifeline


class Reaper:
    """The actor that cleans up after the death of `lifeline`, and then exits."""

    def __init__(self, lifeline: Any) -> None:
        self._leftovers: set[tuple[str, str]] = set()
        self._actor = ray.get_runtime_context().current_actor
        threading.Thread(target=self._watch, args=[lifeline], daemon=True).start()

    def add(self, folder: str, cluster: str) -> None:
        self._leftovers.add((folder, cluster))

    def discard(self, folder: str, cluster: str) -> None:
        """Undo `add`."""
        self._leftovers.discard((folder, cluster))

    def _watch(self, lifeline: Any) -> None:
        try:
            _wait_for_death(lifeline)
            asyncio.run(_remove_everywhere(self._leftovers))
        finally:
            ray.kill(self._actor)


def _wait_for_death(lifeline: Any) -> None:
    while True:
        try:
            ray.get(lifeline.wait.remote())
        except ray.exceptions.ActorDiedError:
            return
        except ray.exceptions.RayError:  # it is only unreachable
            time.sleep(EXIT_S)


async def _remove_everywhere(leftovers: set[tuple[str, str]]) -> None:
    while leftovers:
        folder, cluster = leftovers.pop()
        try:
            if cluster:
                stop = partial(stop_cluster, cluster, destroy=True, path=folder or None)
                with contextlib.suppress(ClusterNotFound):
                    await despite_dying_nodes(stop)
            else:
                await asyncio.sleep(EXIT_S)
            await on_every_node(lambda path, node: remove_folder(path), (folder,))
        except RayconsError as error:
            log.warning("event=not-removed cluster=%s folder=%s error=%s", cluster, folder, error)
