"""The coordinators of batches: Ray actors without state of their own, which run the schedulers.

The first `map` of a cluster starts the cluster's coordinator. Ray restarts it when its process or
its node dies, and the supervisor starts it again after the whole of Ray has ended (`autostart`).

A program in another Ray job starts one more for its batches; `jobs` says why. That one ends when it
has had no work for a while.
"""

import asyncio
import logging
import os
import sys
import time
from contextlib import suppress
from functools import cache, partial
from typing import Any

from raycons.errors import RayconsError
from raycons.features.autostart import run_actor, running_programs, start_program
from raycons.features.jobs.maps.running.dispatcher import Dispatcher
from raycons.features.jobs.maps.running.executor import RayExecutor
from raycons.features.jobs.maps.running.jobs import coordinator_number, has_started, this_job
from raycons.features.jobs.maps.running.ray_options import OOM_RETRIES_VARIABLE
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.running.versions import is_older, version_check
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.spec import BatchSpec, in_same_ray
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.joining import open_connection
from raycons.runtime.cluster.ray_connection.shipping import lacks_raycons
from raycons.runtime.member.ray_support.death_notices import claim_tasks
from raycons.runtime.transport.threads import call_in_thread
from raycons.util.tasks import first_completed

log = logging.getLogger(__name__)

PROGRAM = "raycons/batches"
RETRY_S = 0.5
SWEEP_RETRY_S = 5.0
IDLE_S = 30.0  # after which the coordinator of a job ends
START_S = 10.0  # how long a program waits for the coordinator, which also starts without it
ENSURE_S = 3.0  # how long a call waits for Ray that can do without a coordinator


class CoordinatorLoop:
    """What the coordinator's actor runs on its event loop."""

    def __init__(self, cluster: str, job: str) -> None:
        """`job` is "" for the cluster's coordinator."""
        claim_tasks()
        self._cluster = cluster
        self._job = job
        self._dispatcher: Dispatcher | None = None
        self._needed_at = time.monotonic()
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def _run(self) -> None:
        while True:
            try:
                async with await open_connection(self._cluster) as connection:
                    await self._serve(connection.client)
                    _end_this_actor()
            except RayconsError as error:
                log.warning("event=batches-postponed cluster=%s error=%s", self._cluster, error)
            except Exception:
                log.exception("event=batches-failed cluster=%s", self._cluster)
            await asyncio.sleep(RETRY_S)

    async def _serve(self, client: AsyncClient) -> None:
        """Schedule batches; returns if this is the coordinator of a job, and it is not needed."""

        def make_scheduler(id: str, spec: BatchSpec) -> BatchScheduler:
            return BatchScheduler(
                client, id, spec, RayExecutor(client, self._cluster, id), this_job()
            )

        if self._job:
            self._dispatcher = Dispatcher(client, self._job, make_scheduler, None)
            beside = self._until_idle(self._dispatcher)
        else:
            numbers = partial(_coordinator_numbers, self._cluster)
            self._dispatcher = Dispatcher(client, this_job(), make_scheduler, numbers)
            beside = _delete_abandoned_inputs(client)
        await first_completed(self._dispatcher.run(), beside)

    async def _until_idle(self, dispatcher: Dispatcher) -> None:
        while True:
            await asyncio.sleep(IDLE_S / 3)
            if await retry_until_served(dispatcher.has_work):
                self._needed_at = time.monotonic()
            elif time.monotonic() > self._needed_at + IDLE_S:
                return

    def expect_work(self) -> None:
        """A program has started the coordinator of its job, or has found it."""
        self._needed_at = time.monotonic()
        if self._dispatcher is not None:
            self._dispatcher.look_again()


def _coordinator_numbers(cluster: str) -> list[int]:
    return running_programs(cluster).get(PROGRAM, [])


def _end_this_actor() -> None:
    import ray

    ray.kill(ray.get_runtime_context().current_actor)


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

    def __init__(self, cluster: str, job: str = "") -> None:
        from raycons.features.jobs.maps.running.coordinator import CoordinatorLoop
        from raycons.runtime.member.monitoring.logs import log_to_file
        from raycons.runtime.member.ray_support.raylet import exit_with_raylet

        log_to_file(f"{cluster}-batches")
        exit_with_raylet()
        self._conducting = CoordinatorLoop(cluster, job)

    async def pid(self) -> int:
        """The actor's process."""
        return os.getpid()


@cache
def coordinator_class() -> type:
    """The class for Ray, which refuses to start on a host with an older version.

    Ray pickles a local class as a whole. `Coordinator` cannot have the methods: 0.10.0 would fail
    to load them by name.
    """
    check_version = version_check(accepts_newer=True)  # Ray also restarts it after an upgrade

    class MarkedCoordinator(Coordinator):
        def __init__(self, cluster: str, job: str = "") -> None:
            check_version()
            Coordinator.__init__(self, cluster, job)

        async def version(self) -> str:
            """The version of raycons in the actor's process."""
            import raycons

            return raycons.__version__

        async def expect_work(self) -> None:
            self._conducting.expect_work()

    MarkedCoordinator.__qualname__ = "BatchCoordinator"  # in Ray's dashboard
    return MarkedCoordinator


async def start_coordinator(client: AsyncClient, cluster: str) -> None:
    """Start the cluster's coordinator unless it runs, and have the supervisor restart it."""
    await start_program(client, PROGRAM, partial(run_coordinator, cluster), "the first map")


async def ensure_coordinator(client: AsyncClient, cluster: str) -> None:
    """Start the coordinator if possible, for a call that works without Ray, too."""
    ray = sys.modules.get("ray")
    if ray is not None and ray.is_initialized():
        with suppress(RayconsError, TimeoutError):
            async with asyncio.timeout(ENSURE_S):
                await start_coordinator(client, cluster)


async def start_job_coordinator(cluster: str, job: str) -> None:
    """Start the coordinator of this program's job, unless it runs or the cluster's is of this job.

    If Ray does not start it, the cluster's coordinator runs its batches.
    """

    def start() -> None:
        first = _coordinator(cluster)
        if not has_started(job, first):
            for actor in (_coordinator(cluster, job), first):
                actor.expect_work.remote()

    if job:
        try:
            await asyncio.wait_for(call_in_thread(start), START_S)
        except Exception as error:  # noqa: BLE001  Ray has no common class for them
            log.warning("event=job-coordinator-not-started cluster=%s error=%r", cluster, error)


async def ensure_job_coordinator(client: AsyncClient, cluster: str, wanted: str) -> str:
    """The job that is `wanted` if it has a coordinator, and else this program's; "": none."""

    def has_coordinator() -> bool:
        if coordinator_number(wanted) in _coordinator_numbers(cluster):
            actor = _coordinator(cluster, wanted)
            if _is_outdated(actor):  # the batch moves to this job, and that one ends when idle
                return False
            actor.expect_work.remote()
            return True
        return has_started(wanted, _coordinator(cluster))

    if job := this_job():
        with suppress(Exception):  # Ray has no common class for them, and the call works without it
            async with asyncio.timeout(ENSURE_S):
                await start_coordinator(client, cluster)
                if wanted and in_same_ray(wanted, job) and await call_in_thread(has_coordinator):
                    return wanted
                await start_job_coordinator(cluster, job)
                return job
    return ""


def _coordinator(cluster: str, job: str = "") -> Any:
    """The actor, which is started unless it runs. May block."""
    variables, number = {OOM_RETRIES_VARIABLE: "0"}, coordinator_number(job)
    arguments = (job,) if job else ()
    return run_actor(PROGRAM, coordinator_class(), cluster, variables, number, arguments)


def _is_outdated(actor: Any) -> bool:
    """Whether a coordinator would ignore options that this version stores. Waits for its start."""
    # In the supervisor, `ray.get` would print a warning on the user's screen, from any thread.
    return not hasattr(actor, "version") or is_older(
        actor.version.remote().future().result(START_S)
    )


def run_coordinator(cluster: str) -> None:
    """Start the coordinator's actor unless it runs, also in place of an older version's.

    Raises an error if its host lacks raycons, or has an older one.
    """
    import ray

    actor = _coordinator(cluster)
    try:
        if _is_outdated(actor):
            ray.kill(actor)
            _coordinator(cluster).pid.remote().future().result(START_S)
    except Exception as error:
        if lacks_raycons(error):
            raise
        log.info("event=coordinator-silent cluster=%s error=%s", cluster, error)
