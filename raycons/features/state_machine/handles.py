"""The handles of a cluster's object. Their public attributes are the object's methods."""

import asyncio
import contextlib
import pickle
import time
from collections.abc import Callable, Generator
from functools import partial
from typing import Any, NamedTuple

from raycons.errors import BadArgument, Unsupported
from raycons.features.kv.builder import read_level, timeout_seconds
from raycons.features.state_machine.remote import (
    ConditionIsFalse,
    PlainCall,
    Request,
    Steps,
    Timed,
    remote_class,
)
from raycons.features.state_machine.waiting import Limits, await_condition, call_when_ready
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.requests.outcome import failure_to_exception
from raycons.runtime.client.requests.receivers import range_result
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.objects.classes import GLOBAL
from raycons.runtime.state_machines.kv.objects import AwaitCondition, Call, CallOutcome, FetchResult


class HandleOptions(NamedTuple):
    """The arguments of `Cluster.state_machine`."""

    level: str = "linearizable"
    max_lag: float | None = None
    timeout: float | None = None


def handle_options(
    cluster: ClusterSpec, kind: object, level: str, max_lag: Any, timeout: Any
) -> HandleOptions:
    """Check the arguments of `Cluster.state_machine`. Raises BadArgument and Unsupported."""
    if not (kind is None or isinstance(kind, type)):
        raise BadArgument(f"expected the replicated class, or no argument, not {kind!r}")
    if not cluster.settings.state_machine:
        raise Unsupported(
            f"cluster {cluster.name!r} has no state machine: create a cluster with "
            "raycons.start(name, state_machine=YourClass)"
        )
    read_level(level, max_lag)
    if timeout_seconds(timeout) == 0:
        raise BadArgument("timeout is 0; expected a positive number of seconds, or None")
    return HandleOptions(level, max_lag, timeout_seconds(timeout))


class _Method(partial[Any]):
    """A method of a handle."""

    def __getattr__(self, name: str) -> Any:
        if name == "remote":
            raise AttributeError(
                f"a replicated object is not a Ray actor: call {self.args[0]}(...) directly, "
                "without .remote; to make calls concurrently, use threads or raycons.aio"
            )
        raise AttributeError(name)


class _Attribute(_Method):
    """A method or an awaitable property: an asyncio handle cannot ask the cluster which it is."""

    def __await__(self) -> Generator[Any, None, Any]:
        handle: AsyncStateMachine = self.func.__self__  # type: ignore[attr-defined]
        return handle._read_property(self.args[0]).__await__()


class _Handle:
    """What both handles share. Its names begin with an underscore, unlike the object's methods."""

    def __init__(self, cluster: Any, options: HandleOptions) -> None:
        self._cluster = cluster
        self._options = options
        self._level = read_level(options.level, options.max_lag)
        self._class = remote_class(cluster.uuid)

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickle, (self._cluster, self._options._asdict())

    def __dir__(self) -> list[str]:
        return sorted(self._class.kinds)

    def __repr__(self) -> str:
        info = self._class.info
        of = "" if info is None else f" {info.name}"
        return f"<{type(self).__name__}{of} of cluster {self._cluster.name!r}>"

    def __setattr__(self, name: str, value: Any) -> None:
        """Allow only what `mock.patch.object` does: to replace a method of this handle."""
        if not name.startswith("_") and (
            not self._may_replace(name, value) or name in self._class.properties
        ):
            raise AttributeError(
                f"cannot assign {name} through a handle, because that would not change the "
                "replicated object: call a method that assigns it"
            )
        super().__setattr__(name, value)

    def _may_replace(self, name: str, value: Any) -> bool:
        """Whether the class has this name. If that is unknown, only a function may replace it."""
        kinds = self._class.kinds
        return name in kinds or (callable(value) and (name in vars(self) or not kinds))

    def _wait_for(self, given: PlainCall, step_s: float, request: Any = None) -> Steps:
        limits = Limits(self._options.timeout, step_s)
        return call_when_ready(self._class, given, limits, request)

    def _finish(self, request: Any, outcome: CallOutcome, step_s: float, given: PlainCall) -> Steps:
        try:
            return (yield from self._class.finish(request, outcome, step_s, given))
        except ConditionIsFalse as false:  # an upgrade has added the condition
            request = false.request
        return (yield from self._wait_for(given, step_s, request))

    def _check_public(self, name: str) -> None:
        if name.startswith("_"):
            raise AttributeError(f"{name} is private, so a handle cannot call it")


class StateMachine(_Handle):
    """A thread-safe handle to a replicated object, returned by `Cluster.state_machine`.

    Call the object's public methods on it, and read its properties. A call returns once a majority
    has it on disk, and takes effect exactly once. Arguments and results are copies. You can pass
    the handle to tasks and actors.

    A call raises what the method has raised, with the member's traceback as its cause. Changes that
    the method made before remain. Like any operation, it can also raise `NotApplied` and
    `OutcomeUnknown`, and besides:

    - `AttributeError`: the class has no such method.
    - `BadArgument`: the arguments cannot be pickled, need a package that the members lack, or
      exceed `max_value_bytes` (1 MiB).
    - `ResultGone`: the method has run, but its result cannot be pickled, or exceeds 8 MiB.

    A method with `raycons.when` waits without limit, unless the handle has a `timeout`. It then
    raises a `TimeoutError` that is `NotApplied`.
    """

    def __init__(
        self, cluster: Any, client: BlockingClient, options: HandleOptions, kind: type | None = None
    ) -> None:
        """@private"""
        super().__init__(cluster, options)
        self._client = client
        self._timeout_s = options.timeout or client.settings.timeout_s
        if kind is not None:
            self._drive(self._class.check_name(kind, self._timeout_s))

    def __getattr__(self, name: str) -> Any:
        self._check_public(name)
        if name not in self._class.kinds:
            self._drive(self._class.look_up(name, self._timeout_s))
        if name in self._class.properties:
            return self._call(name)
        method = vars(self)[name] = _Method(self._call, name)
        return method

    def _may_replace(self, name: str, value: Any) -> bool:
        if name not in self._class.kinds and callable(value):
            with contextlib.suppress(AttributeError):
                self._drive(self._class.look_up(name, self._timeout_s))
        return super()._may_replace(name, value)

    def _call(self, method: str, /, *arguments: Any, **keywords: Any) -> Any:
        remote = self._class
        given = method, arguments, keywords, self._client.settings.max_value_bytes
        if method in remote.conditions:
            return self._drive(self._wait_for(given, self._timeout_s))
        request = remote.request(given) or self._drive(
            remote.checked_request(given, self._timeout_s)
        )
        outcome = self._send(request)
        if outcome.status or outcome.notices != remote.notices or GLOBAL in outcome.value:
            return self._drive(self._finish(request, outcome, self._timeout_s, given))
        return pickle.loads(outcome.value)

    def _send(self, request: Any) -> Any:
        asked, default_s = request, self._options.timeout
        request, timeout_s = request[:2] if type(request) is Timed else (request, default_s)
        if type(request) is Call:
            return self._client.submit(request, timeout_s)
        if type(request) is float:
            return time.sleep(request)
        if type(request) is AwaitCondition:
            return self._client.run(lambda client: await_condition(client, request, timeout_s))
        return self._client.read(request, _level_of(asked, self._level), timeout_s)

    def _drive(self, steps: Steps) -> Any:
        resume: Callable[[Any], Request] = steps.send
        answer: Any = None
        while True:
            try:
                request = resume(answer)
            except StopIteration as end:
                return end.value
            except RuntimeError as error:  # a generator wraps the StopIteration of a method
                if isinstance(stop := error.__cause__, StopIteration):
                    raise stop from stop.__cause__
                raise
            try:
                resume, answer = steps.send, self._send(request)
            except Exception as error:  # noqa: BLE001  the steps get it
                resume, answer = steps.throw, error


class AsyncStateMachine(_Handle):
    """A handle to a replicated object for asyncio; see `raycons.StateMachine`.

    Its methods are coroutine functions, and its properties are awaitable. An unknown name raises
    AttributeError when it is awaited.
    """

    def __init__(self, cluster: Any, options: HandleOptions, kind: type | None = None) -> None:
        """@private"""
        super().__init__(cluster, options)
        self._unchecked = kind  # until the first call

    def __getattr__(self, name: str) -> Any:
        self._check_public(name)
        is_method = name in self._class.kinds and name not in self._class.properties
        method = vars(self)[name] = (_Method if is_method else _Attribute)(self._call, name)
        return method

    async def _look_up(self, name: str) -> None:
        remote, limits = self._class, (self._cluster.client, self._level, self._options.timeout)
        if self._unchecked is not None:
            await drive(remote.check_name(self._unchecked, self._timeout_s), *limits)
            self._unchecked = None
        if name not in remote.kinds:
            await drive(remote.look_up(name, self._timeout_s), *limits)

    async def _read_property(self, name: str) -> Any:
        await self._look_up(name)
        if name not in self._class.properties:
            raise TypeError(f"{name} is a method: await {name}(...)")
        return await self._call(name)

    async def _call(self, method: str, /, *arguments: Any, **keywords: Any) -> Any:
        remote, timeout = self._class, self._options.timeout
        client: AsyncClient = self._cluster.client
        if method not in remote.kinds or self._unchecked:
            await self._look_up(method)
        given = method, arguments, keywords, client.settings.max_value_bytes
        if method in remote.conditions:
            return await drive(self._wait_for(given, self._timeout_s), client, self._level, timeout)
        request: Any = remote.request(given)
        if request is None:
            steps = remote.checked_request(given, self._timeout_s)
            request = await drive(steps, client, self._level, timeout)
        is_call = type(request) is Call
        if is_call:  # as in `AsyncKv.put`, without another coroutine
            pending = client.begin(request, timeout)
        else:
            pending = client.begin_read(request, self._level, timeout)
        try:
            outcome = await pending.done
        except BaseException as error:
            client.handle_wait_error(pending, error)
            raise
        if type(outcome) is not CallOutcome:
            if is_call:
                raise failure_to_exception(outcome)
            outcome = range_result(outcome)[0]
        if outcome.status or outcome.notices != remote.notices or GLOBAL in outcome.value:
            steps = self._finish(request, outcome, self._timeout_s, given)
            return await drive(steps, client, self._level, timeout)
        return pickle.loads(outcome.value)

    @property
    def _timeout_s(self) -> float:
        return float(self._options.timeout or self._cluster.client_settings.timeout_s)


async def drive(steps: Steps, client: AsyncClient, level: Any, timeout_s: float | None) -> Any:
    """Carry out the requests of `steps`, and return its result."""
    resume: Callable[[Any], Request] = steps.send
    answer: Any = None
    while True:
        try:
            request: Any = resume(answer)
        except StopIteration as end:
            return end.value
        resume = steps.send
        read_at = _level_of(request, level)
        request, seconds = request[:2] if type(request) is Timed else (request, timeout_s)
        try:
            if type(request) is float:
                await asyncio.sleep(request)
            elif type(request) is Call:
                answer = await client.submit(request, seconds)
            elif type(request) is AwaitCondition:
                answer = await await_condition(client, request, seconds)
            else:
                answer, _ = await client.read(request, read_at, seconds)
        except Exception as error:  # noqa: BLE001  the steps get it
            resume, answer = steps.throw, error


def _level_of(query: object, level: Any) -> Any:
    if type(query) is Timed:
        return ReadLevel.LINEARIZABLE if query.at_leader else _level_of(query.request, level)
    # Only the member that has answered a call is sure to have its large result.
    return ReadLevel.LINEARIZABLE if type(query) is FetchResult else level


def _unpickle(cluster: Any, options: dict[str, Any]) -> Any:
    return cluster.state_machine(**options)
