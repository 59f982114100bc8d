"""The Ray tasks and actors of a batch: what they run, and how their errors arrive."""

import asyncio
import functools
import os
import pickle
import socket
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any

from raycons.features.jobs.maps.core.planner import Run, RunReport
from raycons.features.jobs.maps.running.contract import UnattributedDeath, WorkerDied
from raycons.features.jobs.maps.running.cpu_loans import CpuLender
from raycons.features.jobs.maps.running.cpus import FreedCpu
from raycons.features.jobs.maps.running.permits import PermitStock
from raycons.features.jobs.maps.running.ray_options import drop_inherited_variables
from raycons.features.jobs.maps.running.variables import receive_variables
from raycons.features.jobs.maps.running.versions import version_check
from raycons.features.jobs.maps.running.worker import BatchWorker, CannotRun
from raycons.features.jobs.maps.storage.row_records import Ending
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.rate_limits import loans
from raycons.features.rate_limits.loans import return_unused_permits
from raycons.runtime.client import long_waits
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.hosts import install_raycons
from raycons.runtime.cluster.ray_connection.connecting import unwrap_ray_error
from raycons.runtime.cluster.ray_connection.shipping import lacks_raycons, worker_runtime_env
from raycons.runtime.cluster.task_clients import with_client
from raycons.util import thread_locks

WorkerProcess = tuple[str, str, int]  # its Ray node, its host and its pid

UNEXPLAINED = "its process has crashed or was killed, perhaps for lack of memory"
KILL_S = 30.0  # for which a process that is replaced waits to be killed

_bringing = asyncio.Lock()
_lock = thread_locks.Lock()
_threads = 0  # that work for a batch; an actor has several, all for the same one


def carry_out(cluster: str, id: str, attempts: int, code: int, run: Run) -> RunReport:
    """Carry out a run in this process, which keeps its connection and the function."""
    try:
        return _with_worker(cluster, id, attempts, code, lambda worker: worker.execute(run))
    finally:
        return_unused_permits()  # of limiters: after any run, this process may be killed


def load(cluster: str, id: str, attempts: int, code: int) -> None:
    """Load the function in this process."""
    _with_worker(cluster, id, attempts, code, BatchWorker.load)


def finish(cluster: str, id: str, spec: BatchSpec) -> Ending:
    """Carry out the batch's last step in this process."""
    _set_variables()
    step: Callable[[BlockingClient, str, BatchSpec], Ending] = pickle.loads(spec.last_step)
    return with_client(cluster, lambda client: step(client, id, spec))


def _set_variables() -> None:
    drop_inherited_variables()
    if not receive_variables():
        raise CannotRun("the values of env= were lost when Ray stopped: run the program again")


def _with_worker[T](
    cluster: str, id: str, attempts: int, code: int, call: Callable[[BatchWorker], T]
) -> T:
    _set_variables()

    def work(client: BlockingClient) -> T:
        with _working_for(client, id):
            return call(_worker(client, id, attempts, code))

    return with_client(cluster, work)


@contextmanager
def _working_for(client: BlockingClient, id: str) -> Iterator[None]:
    """Follow the waits and permits of all handles. Ray may use the process for others later."""
    global _threads
    with _lock:
        long_waits.handler, loans.may_keep_stock = _freed_cpu(client), _stock(client, id).may_keep
        _threads += 1
    try:
        yield
    finally:
        with _lock:
            _threads -= 1
            if not _threads:
                long_waits.handler = loans.may_keep_stock = None


@functools.lru_cache(maxsize=1)
def _freed_cpu(client: BlockingClient) -> FreedCpu:
    return FreedCpu(CpuLender(client.run(_itself)))


@functools.lru_cache(maxsize=4)
def _stock(client: BlockingClient, id: str) -> PermitStock:
    return PermitStock(client.run(_itself), id)


async def _itself(client: AsyncClient) -> AsyncClient:
    return client


@functools.lru_cache(maxsize=4)  # a process may work for several batches in turn
def _worker(client: BlockingClient, id: str, attempts: int, code: int) -> BatchWorker:
    """The worker for this version of the batch's function."""
    import ray

    return BatchWorker(client, id, code, ray.get_runtime_context().get_node_id())


class Instance:
    """A Ray actor for a batch whose function is a class; the process keeps the instance.

    Ray's pickle refers to its methods by name, so further ones belong in `remote_instance`: a host
    with an earlier release must be able to load the actor, to say that its version differs.
    """

    def load(self, *arguments: Any) -> None:
        load(*arguments)

    def carry_out(self, *arguments: Any) -> RunReport:
        return carry_out(*arguments)


@functools.cache
def remote_instance(name: str = "") -> Any:
    """The Ray actor for a function. Ray pickles it as a whole, as it does `remote_task`."""
    import ray

    check_version = version_check()

    class Named(Instance):
        def __init__(self, name: str) -> None:
            self._name = name

        def __repr__(self) -> str:
            return self._name

        def __call__(self, *arguments: Any) -> RunReport:  # Ray's dashboard shows this name
            return self.carry_out(*arguments)

        def apply(self, function: Callable[..., Any], *arguments: Any) -> Any:
            return function(*arguments)

        def process(self) -> WorkerProcess:
            check_version()  # this is the first call
            from raycons.runtime.member.ray_support.death_notices import claim_worker

            claim_worker()
            return ray.get_runtime_context().get_node_id(), socket.gethostname(), os.getpid()

    Named.__name__ = Named.__qualname__ = name or Instance.__name__
    return ray.remote(Named)


@functools.cache
def remote_task(function: Callable[..., Any], max_calls: int, name: str = "") -> Any:
    """The Ray task for a function. It yields its process at its start, and then (is_retry, result).

    Ray pickles it as a whole, and the arguments arrive as bytes. So a worker with another version
    of raycons says that, before it fails to read them. Ray can only kill a process while it has a
    task, so one that is `replaced` waits for that.
    """
    import ray

    check_version = version_check()

    def task(arguments: bytes, replaced: Collection[tuple[str, int]] = ()) -> Iterator[Any]:
        check_version()
        from raycons.runtime.ray_internals.process import (
            is_task_retry,  # which other versions may lack
        )

        node = ray.get_runtime_context().get_node_id()
        yield node, socket.gethostname(), os.getpid()
        if (node, os.getpid()) in replaced:
            time.sleep(KILL_S)
            os._exit(1)
        is_retry = is_task_retry()
        yield is_retry, None if is_retry else function(*pickle.loads(arguments))

    # Workers know a function by its name and code, and keep the first `max_calls` for it.
    task.__name__ = (name or function.__name__) + (f"_max_calls_{max_calls}" if max_calls else "")
    task.__qualname__ = task.__name__
    return ray.remote(max_calls=max_calls)(task)


async def await_result(ref: Any) -> Any:
    """What a task or an actor returns; raises WorkerDied, or what it raises."""
    from ray import exceptions

    try:
        return await ref
    except exceptions.RayError as error:
        if lacks_raycons(error):
            await _ship_raycons()
            raise CannotRun(
                "some workers lacked this version of raycons and are receiving it now"
            ) from None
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
