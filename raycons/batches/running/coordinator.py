"""The coordinator of batches: a Ray actor in the cluster that conducts all of them.

The first `map` of a cluster starts it. Ray restarts it when its process or its node dies, and the
cluster's supervisor starts it again after the whole of Ray has ended (`cluster.revival`).
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from contextlib import suppress
from functools import cache, partial

import msgspec

from raycons.autostart import run_actor, start_program
from raycons.batches.running.ray_options import OOM_RETRIES_VARIABLE
from raycons.batches.running.scheduler import BatchScheduler
from raycons.batches.running.tasks import RayExecutor
from raycons.batches.storage.catalogue import BatchCatalog
from raycons.batches.storage.records import MADE
from raycons.batches.storage.spec import BatchSpec
from raycons.client.shell import AsyncClient
from raycons.cluster.joining import open_connection
from raycons.cluster.runtime.shipping import lacks_raycons
from raycons.errors import Compacted, RayconsError
from raycons.kv.handle import AsyncKv

log = logging.getLogger(__name__)

PROGRAM = "raycons/batches"
RETRY_S = 0.5
SWEEP_RETRY_S = 5.0
START_S = 10.0  # how long a program waits for the coordinator, which also starts without it
ENSURE_S = 3.0  # how long a call waits for Ray that can do without a coordinator


class CoordinatorLoop:
    """What the coordinator's actor runs on its event loop."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._conductors: dict[str, tuple[BatchScheduler, asyncio.Task[None]]] = {}
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def _run(self) -> None:
        while True:
            try:
                async with await open_connection(self._cluster) as connection:
                    sweeping = asyncio.create_task(_delete_abandoned_inputs(connection.client))
                    try:
                        await self._watch_catalog(connection.client)
                    finally:
                        sweeping.cancel()
            except RayconsError as error:
                log.warning("event=batches-postponed cluster=%s error=%s", self._cluster, error)
            except Exception:
                log.exception("event=batches-failed cluster=%s", self._cluster)
            finally:
                for id in [*self._conductors]:
                    self._end(id)
            await asyncio.sleep(RETRY_S)

    async def _watch_catalog(self, client: AsyncClient) -> None:
        """Conduct the batches that there are, and those that programs add."""
        kv: AsyncKv[bytes] = AsyncKv(client, "bytes")
        while True:
            found = await kv.range(prefix=MADE)
            present = {entry.key: entry.value for entry in found}
            for key in {MADE + id.encode() for id in self._conductors} - present.keys():
                self._apply_spec(client, key, None)
            for key, value in present.items():
                self._apply_spec(client, key, value)
            try:
                async for change in kv.watch(MADE, after=found.revision):
                    self._apply_spec(client, change.key, change.value)
            except Compacted:
                continue

    def _apply_spec(self, client: AsyncClient, key: bytes, value: bytes | None) -> None:
        """A batch has this description now; None: it was deleted."""
        id = key.removeprefix(MADE).decode()
        if value is None:
            self._end(id)
            return
        description = msgspec.msgpack.decode(value, type=BatchSpec)
        if id in self._conductors:
            self._conductors[id][0].update(description)
            return
        hands = RayExecutor(self._cluster, id)
        conductor = BatchScheduler(client, id, description, hands)
        self._conductors[id] = conductor, asyncio.create_task(conductor.run())

    def _end(self, id: str) -> None:
        if id in self._conductors:
            self._conductors.pop(id)[1].cancel()


async def _delete_abandoned_inputs(client: AsyncClient) -> None:
    """Delete the inputs of programs that ended while they stored them."""
    while True:
        try:
            await BatchCatalog(client).keep_deleting_drafts()
        except RayconsError as error:
            log.warning("event=sweep-postponed error=%s", error)
        await asyncio.sleep(SWEEP_RETRY_S)


class Coordinator:
    """The Ray actor; it only forwards, because Ray pickles an actor's class by value."""

    def __init__(self, cluster: str) -> None:
        from raycons.batches.running.coordinator import CoordinatorLoop
        from raycons.member.monitoring.logs import log_to_file
        from raycons.member.runtime.raylet import exit_with_raylet

        log_to_file(f"{cluster}-batches")
        exit_with_raylet()
        self._conducting = CoordinatorLoop(cluster)

    async def pid(self) -> int:
        """The actor's process."""
        return os.getpid()


@cache
def coordinator_class() -> type:
    """The class for Ray, with a method that the coordinators of earlier releases lack.

    Ray pickles a local class as a whole. `Coordinator` cannot have the method: earlier releases
    would fail to load it by name, and here the handles of their coordinators would inherit it.
    """

    class MarkedCoordinator(Coordinator):
        async def stores_deaths(self) -> None:
            """Marks the actor's handle."""

    return MarkedCoordinator


async def start_coordinator(client: AsyncClient, cluster: str) -> None:
    """Start the cluster's coordinator unless it runs, and have the supervisor revive it."""
    await start_program(client, PROGRAM, partial(run_coordinator, cluster), "the first map")


async def ensure_coordinator(client: AsyncClient, cluster: str) -> None:
    """Start the coordinator if possible, for a call that works without Ray, too."""
    ray = sys.modules.get("ray")
    if ray is not None and ray.is_initialized():
        with suppress(RayconsError, TimeoutError):
            async with asyncio.timeout(ENSURE_S):
                await start_coordinator(client, cluster)


def run_coordinator(cluster: str) -> None:
    """Start the coordinator's actor unless it runs, also in place of an earlier release's.

    Raises an error if its host lacks raycons.
    """
    start = partial(run_actor, PROGRAM, coordinator_class(), cluster, {OOM_RETRIES_VARIABLE: "0"})
    actor = start()
    if not hasattr(actor, "stores_deaths"):  # it would ignore options that this release stores
        import ray

        ray.kill(actor)
        actor = start()
    try:
        # In the supervisor, `ray.get` would print a warning on the user's screen, from any thread.
        actor.pid.remote().future().result(START_S)
    except Exception as error:
        if lacks_raycons(error):
            raise
        log.info("event=coordinator-silent cluster=%s error=%s", cluster, error)
