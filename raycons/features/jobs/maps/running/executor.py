"""Carries out the runs of a batch in Ray tasks, or in actors: for a class, or for `concurrency`.

If a host lacks memory, Ray kills the youngest of the workers that it may start again, and members
are such workers. So these tasks and actors have a retry, too, although they never use it: they are
younger than the members, and are killed first.
"""

import asyncio
import functools
import math
import pickle
import time
from asyncio import Future
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, cast

from raycons.features.jobs.maps.core.planner import RUNS_PER_SLOT, Run, RunReport
from raycons.features.jobs.maps.core.runs import RunStart
from raycons.features.jobs.maps.core.streaks import Replacement
from raycons.features.jobs.maps.running.contract import (
    UnattributedDeath,
    WorkerDied,
    WorkerKilled,
    WorkerLost,
)
from raycons.features.jobs.maps.running.cpu_loans import NO_CPU, CpuLoan
from raycons.features.jobs.maps.running.demand import AutoscalerDemand, PendingWorkers
from raycons.features.jobs.maps.running.instances import MAX_RUNS, ActorPool
from raycons.features.jobs.maps.running.nodes import AvoidedNodes, is_gone
from raycons.features.jobs.maps.running.permits import recall_permits
from raycons.features.jobs.maps.running.ray_options import (
    RayOptions,
    for_last_step,
    job_environment,
    lost_upload,
    missing_resources,
    pending_reason,
    slots_for,
    uploads,
)
from raycons.features.jobs.maps.running.tasks import (
    UNEXPLAINED,
    WorkerProcess,
    await_result,
    carry_out,
    finish,
    load,
    remote_instance,
    remote_task,
)
from raycons.features.jobs.maps.running.worker import CannotRun
from raycons.features.jobs.maps.storage.row_records import Ending
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.ray_internals.gcs import draining_nodes
from raycons.runtime.transport.threads import call_in_thread
from raycons.util.formatting import printable

POLL_S = 5.0  # between two looks at the resources of the Ray cluster
FIRST_POLL_S = 2.0  # how long to wait for the first one
START_S = 8.0  # after which a batch without a started worker counts as blocked
BORROW_S = 1.0  # after which it looks for a CPU on loan


def worker_name(spec: BatchSpec) -> str:
    """The name of a batch's tasks and actors, in Ray's dashboard and before their prints."""
    return printable(": ".join(filter(None, (spec.name, spec.function_name))))


@dataclass
class _RunLocation:
    number: int = 0  # of the run
    worker: Any = None  # its task or its actor
    instances: ActorPool | None = None  # of an actor
    node: str = ""
    has_made_room: bool = False
    is_shared: bool = False  # whether its process has had other runs meanwhile
    is_killed: bool = False


class RayExecutor:
    """Carries out the runs of one batch."""

    def __init__(self, client: AsyncClient, cluster: str, id: str) -> None:
        self.shortage = ""
        self.has_single_calls = False
        self.starts: dict[int, RunStart] = {}
        self.draining: frozenset[str] = frozenset()
        self._client = client
        self._cluster = cluster
        self._id = id
        self._starts = PendingWorkers()
        self._options = RayOptions(job_environment())
        self._found_uploads: list[tuple[str, str]] = []  # which Ray had at the last look
        self._tasks: set[Any] = set()  # references to those under way
        self._placed: dict[int, _RunLocation] = {}  # by the numbers of the runs
        self._processes: dict[Any, WorkerProcess] = {}  # of the actors that have started
        self._replaced: set[tuple[str, int]] = set()  # the nodes and pids of tasks' processes
        self._avoided = AvoidedNodes()
        self._loan = CpuLoan(client, lambda: bool(self._placed))
        self._recall: asyncio.Task[None] | None = None  # of the permits, after `stop`
        self._demand = AutoscalerDemand()
        self._slots = 1
        self._present: Mapping[str, float] = {}  # the resources of the Ray cluster
        self._look: Future[tuple[Mapping[str, float], set[str], frozenset[str]]] | None = None
        self._looked_at = 0.0
        self._loaded: int | None = None  # the version of the function that a worker has loaded
        self._instances: ActorPool | None = None
        self._retired: list[ActorPool] = []  # whose runs go on
        self._made_for: object = None  # what the instances depend on

    async def slots(self, spec: BatchSpec) -> int:
        now = time.monotonic()
        if self._look is None and now - self._looked_at > POLL_S:
            self._looked_at = now
            self._look = asyncio.get_running_loop().run_in_executor(None, _resources_and_nodes)
        # Without Ray's head there is no result, and the work goes on with what was known.
        if self._look is not None:
            await asyncio.wait([self._look], timeout=0.0 if self._present else FIRST_POLL_S)
            if self._look.done():
                look, self._look = self._look, None
                with suppress(Exception):
                    self._present, dead, self.draining = look.result()
                    self._starts.nodes_died(dead, now)
        options = self._options.of(spec)
        self.shortage = missing_resources(options, self._present) if self._present else ""
        if not self.shortage and self._starts.waiting_s(now) > START_S:
            self.shortage = pending_reason(options)
        self.has_single_calls = bool(options.get("max_calls"))
        self._update_avoided(now)
        self._leave_draining_nodes()
        await self._update_loan(options, now)
        self._slots = (
            1 if self._loan.is_active else spec.parallel or slots_for(options, self._present)
        )
        return self._slots

    def _update_avoided(self, now: float) -> None:
        """Use avoided nodes again after their time, or if no other node starts a worker."""
        import ray

        if not self._avoided.expire(math.inf if self._starts.waiting_s(now) > START_S else now):
            return
        if self._instances is not None:
            self._instances.restart(lambda actor: actor not in self._processes)
        for placed in self._placed.values():
            if placed.worker in self._tasks and not placed.node:
                placed.is_killed = True
                ray.cancel(placed.worker, force=True)

    def _leave_draining_nodes(self) -> None:
        """Give their workers no more runs. Ray starts no new ones there, but reuses the old."""
        if not self.draining:
            return
        for number, placed in self._placed.items():
            if placed.instances is None and placed.node in self.draining:
                self._replaced.add((placed.node, self.starts[number].pid))
        for actor, (node, _, _) in [*self._processes.items()]:
            if node in self.draining and self._instances is not None:
                self._instances.replace(actor, is_urgent=True)

    async def _update_loan(self, options: Mapping[str, Any], now: float) -> None:
        """Borrow a CPU if Ray starts no worker, and have the runs that wait for Ray begin anew."""
        had_loan = self._loan.is_active
        if had_loan or self._starts.waiting_s(now) >= BORROW_S:
            await self._loan.update(options, now)
        if not had_loan:
            if not self._starts.waiting_s(time.monotonic()):
                self._loan.end()
            elif self._loan.is_active:
                for placed in self._placed.values():
                    placed.is_killed = True
                self._end_workers()

    def _worker_options(self, spec: BatchSpec) -> dict[str, Any]:
        return self._options.of(spec) | (NO_CPU if self._loan.is_active else {})

    def ask_for(self, slots: int, spec: BatchSpec) -> None:
        if slots and uploads(self._options.of(spec)) not in ([], self._found_uploads):
            slots = 0  # placeholders have the workers' environment: see `_check_uploads`
        self._demand.keep(slots, lambda: self._options.of(spec), time.monotonic())

    async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
        from ray.exceptions import RuntimeEnvSetupError

        await self._check_uploads(spec)
        placed = self._placed[run.number] = _RunLocation(run.number)
        try:
            if spec.is_class or spec.concurrency > 1:
                return await self._in_instance(run, spec, placed, alone=alone)
            arguments = *self._arguments(spec), run
            report: RunReport = await self._run_in_task(carry_out, arguments, spec, placed)
        except RuntimeEnvSetupError:
            self._found_uploads = []
            raise
        except Exception as error:
            if placed.is_killed or isinstance(error, WorkerDied):
                raise await self._explained(error, spec, placed) from error
            raise
        finally:
            del self._placed[run.number]
            self.starts.pop(run.number, None)
        self._loaded = spec.code
        return report

    async def finish(self, spec: BatchSpec) -> Ending:
        arguments, instances = (self._cluster, self._id, spec), self._instances
        # The step may rewrite all files, and no GPU should wait for that.
        if instances is None or not instances.has_free or self._options.of(spec).get("num_gpus"):
            self.stop()  # the workers may have the room that the task needs
            await self._check_uploads(spec)
            task = self._run_in_task(finish, arguments, for_last_step(spec), _RunLocation())
            return cast(Ending, await task)
        actor = await instances.acquire()  # a new process would take seconds to start
        instances.drain()  # the others free their resources now, and this one after the step
        try:
            return cast(Ending, await await_result(actor.apply.remote(finish, *arguments)))
        finally:
            self.stop()

    async def _check_uploads(self, spec: BatchSpec) -> None:
        """Raise CannotRun if files or values are gone. Ray remembers a failed task for minutes."""
        if not self._options.has_values(spec):
            if lost := await call_in_thread(self._options.fetch_values, spec):
                raise CannotRun(
                    f"{', '.join(lost)} in env_vars may be secret, so only the earlier Ray had "
                    "the values: run the program again"
                )
        options = self._options.of(spec)
        if (needed := uploads(options)) and needed != self._found_uploads:
            if field := await call_in_thread(lost_upload, options):
                raise CannotRun(f"Ray no longer has the {field} of its Ray job: call map again")
            self._found_uploads = needed

    async def _explained(
        self, error: Exception, spec: BatchSpec, placed: _RunLocation
    ) -> Exception:
        """The error for a run whose process has ended with this one."""
        if await is_gone(placed.node):
            return WorkerLost("its host has left the Ray cluster")
        if placed.is_killed:
            return WorkerKilled(is_shared=placed.is_shared)
        if placed.instances is None and self._loaded != spec.code:
            await self._load(spec)  # perhaps no unit has begun
        # Ray does not say whether it has killed an actor for lack of memory.
        has_neighbours = placed.instances is not None and self._slots > 1
        kind = UnattributedDeath if placed.is_shared or has_neighbours else type(error)
        return kind(*error.args)

    def has_begun(self, run: Run) -> None:
        placed = self._placed.get(run.number)
        if placed and placed.instances and placed.instances.is_shared and not placed.has_made_room:
            placed.has_made_room = True
            placed.instances.make_room(placed.worker)

    def kill(self, run: Run) -> None:
        import ray

        if (placed := self._placed.get(run.number)) is None or placed.worker is None:
            return
        for each in self._placed.values():
            each.is_killed |= each.worker is placed.worker
        if placed.instances is None:
            ray.cancel(placed.worker, force=True)
        else:
            placed.instances.kill(placed.worker)

    def replace(self, replacement: Replacement) -> None:
        (node, pid, _), _, healthy = replacement
        self._avoided.add(node, healthy, time.monotonic())
        if self._instances is None:
            self._replaced.add((node, pid))
            return
        for actor, (its_node, _, its_pid) in [*self._processes.items()]:
            if (its_node, its_pid) == (node, pid):
                self._instances.replace(actor, is_urgent=not healthy)

    async def _load(self, spec: BatchSpec) -> None:
        """Prove that the function can be loaded; raises CannotRun if that kills the worker."""
        try:
            await self._run_in_task(load, self._arguments(spec), spec, _RunLocation())
        except WorkerDied as death:
            raise CannotRun(f"the function cannot be loaded: {death}") from death
        self._loaded = spec.code

    async def _run_in_task(
        self,
        function: Callable[..., Any],
        arguments: tuple[Any, ...],
        spec: BatchSpec,
        placed: _RunLocation,
    ) -> Any:
        import ray

        options = {"name": worker_name(spec)} | self._avoided.applied_to(self._worker_options(spec))
        name = spec.function_name if function is carry_out else ""
        remote = remote_task(function, options.pop("max_calls", 0), name)
        pickled = pickle.dumps(arguments)
        replaced = {*self._replaced} if function is carry_out else set()
        task = placed.worker = remote.options(max_retries=1, **options).remote(pickled, replaced)
        self._tasks.add(task)
        self._starts.submitted(task, time.monotonic())
        try:
            node, _, pid = process = await await_result(await anext(task))
            self._note_start(placed, process)
            if (node, pid) in replaced:
                self._replaced.discard((node, pid))
                placed.is_killed = True
                ray.cancel(task, force=True)
            self._starts.started(task, placed.node)
            is_retry, result = await await_result(await anext(task))
        finally:
            self._tasks.discard(task)
            self._starts.ended(task, time.monotonic())
        if is_retry:
            raise WorkerDied(UNEXPLAINED)
        return result

    async def _in_instance(
        self, run: Run, spec: BatchSpec, placed: _RunLocation, *, alone: bool
    ) -> RunReport:
        from ray.exceptions import RayError

        instances = self._pool_for(spec)
        actor = await instances.acquire(alone=alone)
        placed.worker, placed.instances = actor, instances
        if actor in self._processes:
            self._note_start(placed, self._processes[actor])
        if len(together := [each for each in self._placed.values() if each.worker is actor]) > 1:
            for each in together:
                each.is_shared = True
        method = actor.__call__.options(name=worker_name(spec))
        try:
            report: RunReport = await await_result(method.remote(*self._arguments(spec), run))
        except WorkerDied, RayError:
            instances.kill(actor)
            raise
        finally:
            # After the scheduler has seen the report, for which it may replace the actor.
            release = functools.partial(instances.release, has_made_room=placed.has_made_room)
            asyncio.get_running_loop().call_soon(release, actor)
        return report

    def _note_start(self, placed: _RunLocation, process: WorkerProcess) -> None:
        placed.node, host, pid = process
        if placed.number in self._placed:
            self.starts[placed.number] = RunStart(time.monotonic(), host, pid)

    def _pool_for(self, spec: BatchSpec) -> ActorPool:
        needs = (
            self._arguments(spec),
            spec.parallel,
            self._options.version(spec),
            self._loan.is_active,
        )
        if self._instances is None or self._made_for != needs:
            if self._instances is not None:
                self._instances.drain()
                self._retired = [each for each in self._retired if not each.is_gone]
                self._retired.append(self._instances)
            options, room = self._worker_options(spec), 1
            if spec.concurrency > 1:
                options["max_concurrency"], room = MAX_RUNS, RUNS_PER_SLOT
                options.pop("max_pending_calls", None)  # Ray would count runs, and not calls
            else:
                options.pop("max_concurrency", None)  # which earlier releases have stored
            actors = _RayActorFactory(
                spec,
                functools.partial(self._avoided.applied_to, options),
                self._arguments(spec),
                self._starts,
                self._processes,
                self._kill,
            )
            self._instances = ActorPool(actors, self._slots, room)
            self._made_for = needs
        self._instances.most = self._slots
        return self._instances

    def _arguments(self, spec: BatchSpec) -> tuple[Any, ...]:
        return self._cluster, self._id, spec.attempts, spec.code

    def stop(self) -> None:
        self._demand.drop()
        self._loan.end()
        self._recall = asyncio.create_task(recall_permits(self._client, self._id))
        self._end_workers()

    def _kill(self, kill: Callable[[], object]) -> None:
        """End a process, as soon as the workers have returned their permits."""
        if self._recall is None or self._recall.done():
            kill()
        else:
            self._recall.add_done_callback(lambda _: kill())

    def _end_workers(self) -> None:
        import ray

        for task in self._tasks:
            self._kill(functools.partial(ray.cancel, task, force=True))
        for instances in filter(None, (self._instances, *self._retired)):
            instances.close()
        self._instances, self._retired = None, []


@dataclass
class _RayActorFactory:
    """The Ray actors of `ActorPool`."""

    spec: BatchSpec
    options: Callable[[], dict[str, Any]]
    arguments: tuple[Any, ...]
    starts: PendingWorkers
    processes: dict[Any, WorkerProcess]
    end: Callable[[Callable[[], object]], None]

    def create(self) -> Any:
        kind = remote_instance(self.spec.function_name)
        actor = kind.options(max_restarts=1, **self.options()).remote(worker_name(self.spec))
        self.starts.submitted(actor, time.monotonic())
        return actor

    async def load(self, actor: Any) -> None:
        try:
            self.processes[actor] = await await_result(actor.process.remote())
            self.starts.started(actor)
            await await_result(actor.load.remote(*self.arguments))
        except WorkerDied as death:
            raise CannotRun(f"the function cannot be loaded: {death}") from death

    def kill(self, actor: Any) -> None:
        import ray

        self.starts.ended(actor, time.monotonic())
        self.processes.pop(actor, None)
        self.end(functools.partial(ray.kill, actor))


def _resources_and_nodes() -> tuple[Mapping[str, float], set[str], frozenset[str]]:
    """The resources of the Ray cluster, its dead nodes, and its draining ones."""
    import ray

    untyped: Any = ray
    dead = {node["NodeID"] for node in untyped.nodes() if not node["Alive"]}
    return untyped.cluster_resources(), dead, draining_nodes()
