"""Steps that run once, for blocking code and as Ray tasks; see `raycons.features.once.handle`."""

import functools
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, overload

from raycons.errors import BadArgument, RayconsError
from raycons.features.locks.blocking import Lock
from raycons.features.once.arguments import digest_arguments
from raycons.features.once.handle import (
    LOST,
    StepCall,
    StepResult,
    StepResultStore,
    check_not_own_result,
    check_step,
    step_lock,
    unwrap_task,
    warn_of_step_wait,
)
from raycons.features.once.nesting import RunningStep, RunningSteps, inside_steps, running_steps
from raycons.features.once.wait_warnings import actor
from raycons.features.user_functions.results import finished_alone
from raycons.features.user_functions.script import Script
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.ray_connection.private_ray import check_ray_alive
from raycons.runtime.cluster.task_clients import forget_client, with_client
from raycons.runtime.forks import refuse_fork
from raycons.runtime.serialization.classes import adopt_classes


class Once(NotPicklable):
    """Runs steps only once; returned by `cluster.once`."""

    def __init__(
        self, client: BlockingClient, cluster: str, outer: RunningSteps = (), **options: Any
    ) -> None:
        """`outer` are the steps from which this handle was passed on."""
        self._client = client
        self._cluster = cluster
        self._outer = outer
        self._options = options

    @overload
    def __call__[**P, T](
        self, name: str, step: Callable[P, Awaitable[T]], /, *arguments: P.args, **named: P.kwargs
    ) -> T: ...
    @overload
    def __call__[**P, T](
        self, name: str, step: Callable[P, T], /, *arguments: P.args, **named: P.kwargs
    ) -> T: ...
    def __call__(
        self, name: str, step: Callable[..., Any], /, *arguments: Any, **named: Any
    ) -> Any:
        """The result of `step(*arguments, **named)`, which may be a coroutine function.

        If a step has run under this name, this returns its result instead. A step that raises has
        no result, and runs again the next time. Raises BadArgument if the result is from another
        function, or from other arguments. Only plain data is compared: numbers, strings, paths,
        dates and containers of them.
        """
        function = unwrap_task(step)
        call = StepCall(function, digest_arguments(function, arguments, named))
        finished: list[Any] = []  # the result, until it is stored
        outer = (*self._outer, *running_steps())
        while True:
            found = self._find(name, call, finished)
            if found is not None:
                return found.value()
            if any(run.name == name for run in outer):
                self._client.run(lambda client: check_not_own_result(client, name, outer))
            if waiting := actor.get():
                self._client.run(partial(warn_of_step_wait, name=name, waiting=waiting))
            lock = Lock(self._client, name, step_lock(name), None)
            failed: RayconsError | None = None
            try:
                with lock:
                    if self._find(name, call, finished) is not None:
                        continue
                    token, run = lock.token, RunningStep(lock.claim.cluster, name, lock.token)
                    try:
                        if not finished:
                            with inside_steps(*self._outer, run):
                                finished.append(finished_alone(function(*arguments, **named)))
                    except LOST as error:  # of a lock that the step itself held
                        failed = error
                        raise
                    ended = call.ended(digest_arguments(function, arguments, named))
                    self._store_result(name, ended, finished[0], lock, token)
                    return finished[0]
            except LOST:
                if failed is not None:
                    raise
                continue  # another program may run the step now: the first result counts

    def remote(self, name: str, step: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        """Run the step in a Ray task, and return an ObjectRef."""
        refuse_fork("once.remote()")
        check_ray_alive()
        check_step(name, self._client.settings)
        outer = (*self._outer, *running_steps())
        task = _task(run_nested if outer else run_in_task).options(**self._options)
        try:
            start = partial(task.remote, outer) if outer else task.remote
            return start(self._cluster, name, unwrap_task(step), *arguments, **named)
        except TypeError as error:
            if "serialize" not in str(error):
                raise
            raise BadArgument(f"step {name!r} cannot be sent to a task: {error}") from error

    def options(self, **options: Any) -> Once:
        """Return a handle whose `remote` uses these Ray task options, such as `num_gpus`."""
        return Once(self._client, self._cluster, self._outer, **{**self._options, **options})

    def delete(self, name: str, *, timeout: float | None = None) -> bool:
        """Delete the result so that the step runs again. Returns whether a result existed."""
        return self._client.run(lambda client: StepResultStore(client).delete(name, timeout))

    def _find(self, name: str, call: StepCall, finished: list[Any]) -> StepResult | None:
        """The stored result; with a finished one, wait until the cluster answers."""

        def find(client: AsyncClient) -> Coroutine[Any, Any, StepResult | None]:
            find = partial(StepResultStore(client).find, name, call)
            return retry_until_served(find) if finished else find()

        return self._client.run(find)

    def _store_result(self, name: str, call: StepCall, answer: Any, lock: Lock, token: int) -> None:
        self._client.run(
            lambda client: retry_until_served(
                partial(StepResultStore(client).store, name, call, answer, lock, token)
            )
        )


@functools.cache
def _task(run: Callable[..., Any]) -> Any:
    """The Ray task. Ray sends each new one to all workers, even if it is the same function."""
    import ray

    return ray.remote(run)


def run_nested(outer: RunningSteps, /, *arguments: Any, **named: Any) -> Any:
    """Run a step inside a Ray task that these steps began."""
    with inside_steps(*outer):
        return run_in_task(*arguments, **named)


def run_in_task(
    cluster: str, name: str, step: Callable[..., Any], /, *arguments: Any, **named: Any
) -> Any:
    """Run a step inside a Ray task. The process keeps its connection for later tasks."""
    adopt_classes(step)
    try:
        with Script([*filter(callable, (step, *arguments, *named.values()))]).installed():
            return with_client(
                cluster, lambda client: Once(client, cluster)(name, step, *arguments, **named)
            )
    except RayconsError:
        forget_client(cluster)
        raise
