"""Carries out the runs of a batch in Ray tasks, or in actors that keep an instance of a class.

If a host lacks memory, Ray kills the youngest of the workers that it may start again, and members
are such workers. So these tasks and actors have a retry, too, although they never use it: they are
younger than the members, and are killed first.
"""

from __future__ import annotations

import asyncio
import functools
import time
from asyncio import Future
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any, TypeVar

from raycons.batches.core.planner import Run, RunReport
from raycons.batches.running.instances import ActorPool
from raycons.batches.running.pending_workers import PendingWorkers
from raycons.batches.running.ray_options import (
    RayOptions,
    drop_inherited_variables,
    job_environment,
    missing_resources,
    pending_reason,
    slots_for,
)
from raycons.batches.running.scheduler import UnattributedDeath, WorkerDied
from raycons.batches.running.worker import BatchWorker, CannotRun
from raycons.batches.storage.spec import BatchSpec
from raycons.client.blocking import BlockingClient
from raycons.cluster.hosts import install_raycons
from raycons.cluster.runtime.connecting import unwrap_ray_error
from raycons.cluster.runtime.shipping import lacks_raycons, worker_runtime_env
from raycons.cluster.task_clients import with_client
from raycons.limiters.loans import return_unused_permits

T = TypeVar("T")

POLL_S = 5.0  # between two looks at the resources of the Ray cluster
FIRST_POLL_S = 2.0  # how long to wait for the first one
START_S = 8.0  # after which it is trouble that Ray has started no worker
UNEXPLAINED = "its process has crashed or was killed, perhaps for lack of memory"

_bringing = asyncio.Lock()


def carry_out(cluster: str, id: str, attempts: int, code: int, run: Run) -> RunReport:
    """Carry out a run in this process, which keeps its connection and the function."""
    try:
        return _with_worker(cluster, id, attempts, code, lambda worker: worker.carry_out(run))
    finally:
        return_unused_permits()  # of limiters: after any run, this process may be killed


def load(cluster: str, id: str, attempts: int, code: int) -> None:
    """Load the function in this process."""
    _with_worker(cluster, id, attempts, code, BatchWorker.load)


def _with_worker(
    cluster: str, id: str, attempts: int, code: int, call: Callable[[BatchWorker], T]
) -> T:
    drop_inherited_variables()
    return with_client(cluster, lambda client: call(_worker(client, id, attempts, code)))


@functools.lru_cache(maxsize=4)  # a process may work for several batches in turn
def _worker(client: BlockingClient, id: str, attempts: int, code: int) -> BatchWorker:
    """The worker for this version of the batch's function."""
    return BatchWorker(client, id, attempts=attempts)


class Instance:
    """A Ray actor for a batch whose function is a class; the process keeps the instance."""

    def load(self, *arguments: Any) -> None:
        """See `load`."""
        load(*arguments)

    def carry_out(self, *arguments: Any) -> RunReport:
        """See `carry_out`."""
        return carry_out(*arguments)


class RayExecutor:
    """Carries out the runs of one batch."""

    def __init__(self, cluster: str, id: str) -> None:
        self.shortage = ""
        self.has_single_units = False
        self._cluster = cluster
        self._id = id
        self._starts = PendingWorkers()
        self._options = RayOptions(job_environment())
        self._tasks: set[Any] = set()  # references to those under way
        self._present: Mapping[str, float] = {}  # the resources of the Ray cluster
        self._look: Future[tuple[Mapping[str, float], set[str]]] | None = None
        self._looked_at = 0.0
        self._loaded: int | None = None  # the version of the function that a worker has loaded
        self._instances: ActorPool | None = None
        self._retired: list[ActorPool] = []  # whose runs go on
        self._made_for: object = None  # what the instances depend on

    async def slots(self, description: BatchSpec) -> int:
        """See Hands."""
        now = time.monotonic()
        if self._look is None and now - self._looked_at > POLL_S:
            self._looked_at = now
            self._look = asyncio.get_running_loop().run_in_executor(None, _resources_and_nodes)
        # Without Ray's head there is no answer, and the work goes on with what was known.
        if self._look is not None:
            await asyncio.wait([self._look], timeout=0.0 if self._present else FIRST_POLL_S)
            if self._look.done():
                look, self._look = self._look, None
                with suppress(Exception):
                    self._present, dead = look.result()
                    self._starts.nodes_died(dead, now)
        options = self._options.of(description)
        self.shortage = missing_resources(options, self._present) if self._present else ""
        if not self.shortage and self._starts.waiting_s(now) > START_S:
            self.shortage = pending_reason(options)
        self.has_single_units = bool(options.get("max_calls"))
        workers = description.parallel or slots_for(options, self._present)
        return workers * _concurrency(options)

    async def carry_out(self, run: Run, description: BatchSpec) -> RunReport:
        """See Hands."""
        from ray.exceptions import RuntimeEnvSetupError

        try:
            return await self._carry_out(run, description)
        except RuntimeEnvSetupError:
            self._options.give_up_files(description)
            raise

    async def _carry_out(self, run: Run, description: BatchSpec) -> RunReport:
        arguments = self._arguments(description)
        if description.is_class:
            return await self._carry_out_in_instance((*arguments, run), description)
        try:
            report: RunReport = await self._in_task(carry_out, (*arguments, run), description)
        except WorkerDied:
            if self._loaded != description.code:  # perhaps no unit has begun
                await self._load(arguments, description)
            raise
        self._loaded = description.code
        return report

    async def _load(self, arguments: tuple[Any, ...], description: BatchSpec) -> None:
        """Prove that the function can be loaded; raises CannotRun if that kills the worker."""
        try:
            await self._in_task(load, arguments, description)
        except WorkerDied as death:
            raise CannotRun(f"the function cannot be loaded: {death}") from death
        self._loaded = description.code

    async def _in_task(
        self, function: Callable[..., Any], arguments: tuple[Any, ...], description: BatchSpec
    ) -> Any:
        options = self._options.of(description)
        remote = _remote_task(function, options.pop("max_calls", 0))
        task = remote.options(max_retries=1, **options).remote(*arguments)
        self._tasks.add(task)
        self._starts.submitted(task, time.monotonic())
        try:
            self._starts.started(task, node=await _await_result(await anext(task)))
            is_retry, result = await _await_result(await anext(task))
        finally:
            self._tasks.discard(task)
            self._starts.ended(task, time.monotonic())
        if is_retry:
            raise WorkerDied(UNEXPLAINED)
        return result

    async def _carry_out_in_instance(
        self, arguments: tuple[Any, ...], description: BatchSpec
    ) -> RunReport:
        from ray.exceptions import RayError

        instances = self._instances_for(description)
        actor = await instances.take()
        try:
            report: RunReport = await _await_result(actor.carry_out.remote(*arguments))
        except WorkerDied as death:
            instances.drop(actor)
            if description.parallel * _concurrency(self._options.of(description)) > 1:
                raise UnattributedDeath(*death.args) from death
            raise
        except RayError:
            instances.drop(actor)
            raise
        finally:
            instances.give_back(actor)
        return report

    def _instances_for(self, description: BatchSpec) -> ActorPool:
        options = self._options.of(description)
        needs = (
            self._arguments(description),
            description.parallel,
            self._options.version(description),
        )
        if self._instances is None or self._made_for != needs:
            if self._instances is not None:
                self._instances.retire()
                self._retired = [each for each in self._retired if not each.is_gone]
                self._retired.append(self._instances)
            actors = _RayActorFactory(options, self._arguments(description), self._starts)
            self._instances = ActorPool(actors, description.parallel, _concurrency(options))
            self._made_for = needs
        return self._instances

    def _arguments(self, description: BatchSpec) -> tuple[Any, ...]:
        return self._cluster, self._id, description.attempts, description.code

    def stop(self) -> None:
        """See Hands."""
        import ray

        for task in self._tasks:
            ray.cancel(task, force=True)
        for instances in filter(None, (self._instances, *self._retired)):
            instances.end()
        self._instances, self._retired = None, []


class _RayActorFactory:
    """The Ray actors of `ActorPool`."""

    def __init__(
        self, options: dict[str, Any], arguments: tuple[Any, ...], starts: PendingWorkers
    ) -> None:
        self._options = options
        self._arguments = arguments
        self._starts = starts

    def make(self) -> Any:
        actor = _remote_instance().options(max_restarts=1, **self._options).remote()
        self._starts.submitted(actor, time.monotonic())
        return actor

    async def load(self, actor: Any) -> None:
        try:
            await _await_result(actor.__ray_ready__.remote())
            self._starts.started(actor)
            await _await_result(actor.load.remote(*self._arguments))
        except WorkerDied as death:
            raise CannotRun(f"the function cannot be loaded: {death}") from death

    def end(self, actor: Any) -> None:
        import ray

        self._starts.ended(actor, time.monotonic())
        ray.kill(actor)


def _resources_and_nodes() -> tuple[Mapping[str, float], set[str]]:
    """The resources of the Ray cluster, and its dead nodes."""
    import ray

    untyped: Any = ray
    return untyped.cluster_resources(), {
        node["NodeID"] for node in untyped.nodes() if not node["Alive"]
    }


def _concurrency(options: Mapping[str, Any]) -> int:
    """How many runs an instance has at the same time."""
    return int(options.get("max_concurrency") or 1)


@functools.cache
def _remote_instance() -> Any:
    import ray

    return ray.remote(Instance)


@functools.cache
def _remote_task(function: Callable[..., Any], max_calls: int) -> Any:
    """The Ray task for a function. It yields its node at its start, and then (is_retry, result).

    Ray pickles it as a whole, so workers with an earlier release can run it.
    """
    import ray

    def task(*arguments: Any) -> Iterator[Any]:
        yield ray.get_runtime_context().get_node_id()
        worker: Any = ray._private.worker.global_worker
        is_retry = getattr(worker.core_worker, "get_current_task_attempt_number", int)() > 0
        yield is_retry, None if is_retry else function(*arguments)

    # Workers know a function by its name and code, and keep the first `max_calls` for it.
    task.__name__ = function.__name__ + (f"_max_calls_{max_calls}" if max_calls else "")
    task.__qualname__ = task.__name__
    return ray.remote(max_calls=max_calls)(task)


async def _await_result(ref: Any) -> Any:
    """What a task or an actor returns; raises WorkerDied, or what it raises."""
    from ray import exceptions

    try:
        return await ref
    except exceptions.RayError as error:
        if lacks_raycons(error):
            await _ship_raycons()
            raise CannotRun("some workers lacked raycons, and get it now") from None
        if isinstance(error, exceptions.ActorUnavailableError):  # Ray restarts it, and says no more
            raise WorkerDied(UNEXPLAINED) from error
        deaths = (
            exceptions.WorkerCrashedError,
            exceptions.OutOfMemoryError,
            exceptions.NodeDiedError,
            exceptions.LocalRayletDiedError,
            exceptions.ActorDiedError,
        )
        if isinstance(error, deaths):
            reason = str(error).strip().partition("\n")[0] or type(error).__name__
            is_shared = isinstance(error, exceptions.OutOfMemoryError)
            raise (UnattributedDeath if is_shared else WorkerDied)(reason) from error
        raise unwrap_ray_error(error) from None


async def _ship_raycons() -> None:
    """Have `worker_runtime_env` contain raycons, for the next tasks and actors."""
    async with _bringing:
        if worker_runtime_env() is None:
            await install_raycons()
