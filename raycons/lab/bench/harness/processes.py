"""The pool of processes that run a benchmark's clients. Each holds one object, and calls it.

Forks of a process that has imported raycons run on this host, and connect without Ray. A hundred of
them start within seconds; Ray's workers would take minutes. Ray actors can run on any node.
"""

import asyncio
import contextlib
import inspect
import signal
from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import Any, Protocol, Self

import ray
import uvloop

from raycons.errors import ClusterError
from raycons.lab.bench.suite.failures import failure_reason
from raycons.lab.chaos.agents import pinned_to
from raycons.runtime.system.python import safe_spawning

MAX_CONNECTING = 5  # at a time: with more, a busy host misses the deadline for authentication
EXIT_TIMEOUT_S = 10.0


class Process(Protocol):
    """One process of a pool."""

    async def call(self, method: str, *arguments: Any) -> Any:
        """Call a method of the process's object, which may be a coroutine function."""

    def kill(self) -> None:
        """Kill the process."""


class ProcessPool:
    """Processes that each hold a `kind(*arguments)`. They stay for later loads, until `close`.

    Forks get `kind` by name, so define it in a module.
    """

    def __init__(self, kind: type, *arguments: Any) -> None:
        self._kind, self._arguments = kind, arguments
        self._started: dict[Hashable, Process] = {}
        self.in_use: list[Process] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def use_forks(self, count: int) -> None:
        """Send the next calls to this many forks."""
        self.in_use = [self._process(number, _Fork) for number in range(count)]

    def use_actors(self, nodes: Iterable[str]) -> None:
        """Send the next calls to one actor for each of these node ids."""
        self.in_use = [self._process(it, partial(_Actor, it[1])) for it in enumerate(nodes)]

    def use_local_actors(self, count: int) -> None:
        """Send the next calls to this many actors on this node, which share its clock."""
        self.use_actors([ray.get_runtime_context().get_node_id()] * count)

    def use_this_process(self, instance: object) -> None:
        """Send the next calls to an object of this process, whose methods are coroutines."""
        self.in_use = [_ThisProcess(instance)]

    @property
    def actors(self) -> list[Any]:
        """Ray's handles of the actors in use."""
        return [each.handle for each in self.in_use if isinstance(each, _Actor)]

    async def call(self, method: str, *arguments: Any) -> list[Any]:
        """Call all processes at the same time, and return the result of each.

        Raises an actor's error as it is, and ClusterError if a fork fails or dies.
        """
        return await self.call_each(method, [arguments] * len(self.in_use))

    async def call_each(self, method: str, arguments: Sequence[Sequence[Any]]) -> list[Any]:
        """The same, with other arguments for each process."""
        calls = zip(self.in_use, arguments, strict=True)
        return await asyncio.gather(*(process.call(method, *own) for process, own in calls))

    async def connect(
        self, method: str, arguments: Sequence[Sequence[Any]], timeout_s: float | None = None
    ) -> None:
        """The same for a method that connects: a few call it at a time, each with this timeout."""
        room = asyncio.Semaphore(MAX_CONNECTING)

        async def call(process: Process, own: Sequence[Any]) -> None:
            async with room, asyncio.timeout(timeout_s):
                await process.call(method, *own)

        await asyncio.gather(*map(call, self.in_use, arguments, strict=True))

    def close(self) -> None:
        """Kill all processes. The next load starts new ones."""
        self.in_use = []
        while self._started:
            self._started.popitem()[1].kill()

    def _process(self, key: Hashable, start: Callable[..., Process]) -> Process:
        if key not in self._started:
            self._started[key] = start(self._kind, self._arguments)
        return self._started[key]


class _ThisProcess:
    def __init__(self, instance: object) -> None:
        self._instance = instance

    async def call(self, method: str, *arguments: Any) -> Any:
        return await getattr(self._instance, method)(*arguments)

    def kill(self) -> None:
        pass


class _Actor:
    def __init__(self, node: str, kind: type, arguments: Sequence[Any]) -> None:
        self.handle: Any = ray.remote(kind).options(**pinned_to(node)).remote(*arguments)

    async def call(self, method: str, *arguments: Any) -> Any:
        try:
            return await getattr(self.handle, method).remote(*arguments)
        except ray.exceptions.RayTaskError as error:
            raise error.cause from None

    def kill(self) -> None:
        ray.kill(self.handle)


class _Fork:
    def __init__(self, kind: type, arguments: Sequence[Any]) -> None:
        context = get_context("forkserver")
        context.set_forkserver_preload([__name__, kind.__module__])
        self._pipe, theirs = context.Pipe()
        self._process = context.Process(target=_serve, args=(theirs, kind, arguments), daemon=True)
        with safe_spawning():
            self._process.start()
        theirs.close()

    async def call(self, method: str, *arguments: Any) -> Any:
        try:
            self._pipe.send((method, arguments))
            failure, result = await asyncio.to_thread(self._pipe.recv)
        except EOFError, OSError:
            raise ClusterError(
                "a client process exited: see its output above, or use fewer processes if the host "
                "lacks memory"
            ) from None
        if failure:
            raise ClusterError(f"a client process failed: {failure}")
        return result

    def kill(self) -> None:
        self._process.kill()
        self._process.join(EXIT_TIMEOUT_S)


def _serve(pipe: Connection, kind: type, arguments: Sequence[Any]) -> None:
    """Tasks keep running between calls. A blocking method runs outside of the event loop."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent kills this process
    instance, run = kind(*arguments), uvloop.new_event_loop().run_until_complete
    with contextlib.suppress(EOFError, BrokenPipeError):  # the parent has died
        while True:
            method, given = run(asyncio.to_thread(pipe.recv))
            try:
                result = getattr(instance, method)(*given)
                answer = "", run(result) if inspect.iscoroutine(result) else result
            except Exception as error:  # noqa: BLE001 - the parent reports it
                answer = failure_reason(error), None
            pipe.send(answer)
