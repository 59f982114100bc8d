"""A client for ordinary, blocking code; safe from many threads.

A call waits for a coroutine on a background loop. The whole process shares this loop, so that
concurrent operations of many threads leave in one frame. In a busy process, a thread sends a single
operation, claim or release by itself (`direct`). A forked child opens its own connections.
Inside a coroutine these calls would block the coroutine's loop: use `raycons.aio` there.
"""

import asyncio
import contextlib
import os
import sys
import weakref
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, cast

from raycons.errors import Closed, RayconsError
from raycons.runtime.client.background import AwaitedCall, BackgroundLoop, background
from raycons.runtime.client.claims.direct_claims import DirectClaims
from raycons.runtime.client.direct import UNANSWERED
from raycons.runtime.client.interrupts import Acquisition, PreparedRelease, ReleaseCallback
from raycons.runtime.client.not_picklable import HandleOrigin, NotPicklable
from raycons.runtime.client.requests.follower_reads import StalenessBound
from raycons.runtime.client.requests.outcome import failure_to_exception
from raycons.runtime.client.requests.query_retries import HARMLESS, as_retry
from raycons.runtime.client.requests.receivers import range_result
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import MAX_TIMEOUT_S, AsyncClient
from raycons.runtime.green_threads import when_free
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv.commands import Failed, Range, RangeDone
from raycons.runtime.state_machines.kv.formats import AnyOperation
from raycons.util import thread_locks
from raycons.util.numeric import real_number


def inherit_docstrings[C: type](model: type) -> Callable[[C], C]:
    """Class decorator: copy missing docstrings from the methods of `model` with the same names."""

    def decorate(cls: C) -> C:
        for name, method in vars(cls).items():
            if callable(method) and not method.__doc__ and hasattr(model, name):
                method.__doc__ = getattr(model, name).__doc__
        return cls

    return decorate


_clients: weakref.WeakSet[BlockingClient] = weakref.WeakSet()


def _forget_after_fork() -> None:
    # The child has no thread that runs the clients' loop, and none that could release a lock held
    # during the fork. It must not use the parent's session either: if both sent a command with the
    # same number, the cluster would take the second one for a retry of the first.
    for client in _clients:
        client._reset()


os.register_at_fork(after_in_child=_forget_after_fork)


class BlockingClient(NotPicklable):
    """An `AsyncClient` on the background loop, created at the first use in each process.

    Args:
        connect: makes the client; awaited on the background loop, and again in a forked child.
        settings: the settings that `connect` gives its client.
        origin: the cluster that the client belongs to, for handles that are pickled.
        owns: whether this handle closes the client at its end.
    """

    def __init__(
        self,
        connect: Callable[[], Awaitable[AsyncClient]],
        settings: ClientSettings | None = None,
        origin: HandleOrigin | None = None,
        *,
        owns: bool = True,
    ) -> None:
        self.origin = origin
        self._owns = owns
        self.settings = settings or ClientSettings()
        self._connect = connect
        self._closed = False
        # Ranges whose `count` was not read yet, by `id`: it must still be known after `close`.
        self.uncounted: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()
        self._reset()
        _clients.add(self)

    def __del__(self, _is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # A default argument still exists while the interpreter exits; `sys` may not.
        if self._client is not None and self._owns and not _is_finalizing():
            self._client.drop()

    def _reset(self) -> None:
        """Reset to the state of a new client; called by the constructor, and in a forked child."""
        self._lock = thread_locks.Lock()
        self._client: AsyncClient | None = None
        self._background: BackgroundLoop | None = None

    def run[T](self, call: Callable[[AsyncClient], Coroutine[Any, Any, T]]) -> T:
        """Run `call` with the client and wait for it; raises its exceptions, and Closed."""
        client, loop = self._connected()
        return loop.run(call(client))

    def submit(self, operation: AnyOperation, timeout_s: float | None) -> Any:
        client, loop = self._connected()
        seconds = self._direct_timeout_s(timeout_s)
        if not seconds:
            return loop.run(client.submit(operation, timeout_s))
        loop.check_wait()
        result = client.direct.submit(operation, lambda sent: loop.run(client.adopt(sent, seconds)))
        if result is None:
            return loop.run(_missed(client, client.submit, operation, timeout_s))
        if type(result) is Failed:
            raise failure_to_exception(result)
        return result

    def read(
        self, query: Range, level: ReadLevel | StalenessBound, timeout_s: float | None
    ) -> RangeDone:
        """See `AsyncClient.read`; for queries with a small result."""
        client, loop = self._connected()
        seconds = self._direct_timeout_s(timeout_s)
        if not seconds or level is not ReadLevel.LINEARIZABLE:
            return loop.run(client.read(query, level, timeout_s))[0]
        loop.check_wait()
        deadline = boottime() + seconds
        result = client.direct.read(query)
        if result is UNANSWERED:
            first, query, result = query, as_retry(query), None
            if query is not first:
                left_s = max(deadline - boottime(), self.settings.deadline_grain_s)
                loop.run(client.read(cast(Range, HARMLESS), level, left_s))
        if result is None:
            left_s = max(deadline - boottime(), self.settings.deadline_grain_s)
            return loop.run(_missed(client, client.read, query, level, left_s))[0]
        return range_result(result)[0]

    def _direct_timeout_s(self, timeout_s: Any) -> float:
        """The timeout, if it is longer than an attempt; else 0.0, and the loop checks it."""
        seconds = self.settings.timeout_s if timeout_s is None else real_number(timeout_s) or 0.0
        return seconds if self.settings.attempt_timeout_s < seconds < MAX_TIMEOUT_S else 0.0

    def direct_claims(self, timeout_s: float | None = None) -> DirectClaims | None:
        """For a thread that claims or releases by itself; None: the call must take the loop.

        `timeout_s`: how long the caller waits for a grant; None or 0: as long as for an answer.
        """
        client, loop = self._client, self._background
        if client is None or loop is None or (timeout_s and not self._direct_timeout_s(timeout_s)):
            return None
        loop.check_wait()
        return client.direct_claims

    def acquisition[T](
        self,
        call: Callable[[AsyncClient], Coroutine[Any, Any, T]],
        give_back: ReleaseCallback[T],
    ) -> Acquisition[T]:
        """A call that acquires something, and how to give it back after an interrupt."""
        client, loop = self._connected()
        return Acquisition(loop, call(client), give_back)

    def prepare_release(self, call: Callable[..., Coroutine[Any, Any, object]]) -> PreparedRelease:
        """Prepare a call that will give up what this thread is about to acquire."""
        client, loop = self._connected()
        return PreparedRelease(loop, partial(call, client))

    def run_detachable[T](self, call: Callable[[AsyncClient], Coroutine[Any, Any, T]]) -> T:
        """Like `run`, but an interrupt only ends the wait: the call goes on."""
        client, loop = self._connected()
        return loop.run_detachable(call(client))

    async def run_awaited[T](self, call: Callable[[AsyncClient], Coroutine[Any, Any, T]]) -> T:
        """Like `run_detachable`, for a coroutine on any event loop."""
        client, loop = self._connected()
        if asyncio.get_running_loop() is loop.loop:
            return await call(client)
        return await AwaitedCall(call(client)).run(loop)

    def run_uninterruptible[T](self, call: Callable[[AsyncClient], Coroutine[Any, Any, T]]) -> T:
        """Like `run`, but an interrupt is raised only after the call has ended."""
        client, loop = self._connected()
        return loop.run_uninterruptible(call(client))

    def count_pages(self) -> None:
        """Count the ranges whose `count` was not read yet, while there is a connection."""
        for page in list(self.uncounted.values()):
            with contextlib.suppress(RayconsError):
                _ = page.count

    def close(self) -> None:
        """Close the client; later operations raise Closed.

        While the interpreter exits there is nothing to do: the connections end with the process.
        """
        self.count_pages()
        with when_free(self._lock):
            self._closed = True
            client, loop = self._client, self._background
            self._client = None
        if client is not None and loop is not None and self._owns:
            with contextlib.suppress(Closed):
                loop.run(client.close())

    def _connected(self) -> tuple[AsyncClient, BackgroundLoop]:
        client, loop = self._client, self._background
        if client is not None and loop is not None:
            return client, loop
        with when_free(self._lock):
            if self._closed:
                raise Closed("the handle is closed; nothing was sent; connect again")
            if self._client is None or self._background is None:
                self._background = background()
                self._client = self._background.run(_awaited(self._connect))
            return self._client, self._background


async def _awaited(connect: Callable[[], Awaitable[AsyncClient]]) -> AsyncClient:
    return await connect()


async def _missed[T](client: AsyncClient, call: Callable[..., Awaitable[T]], *arguments: Any) -> T:
    client.direct.note_missed_call()
    return await call(*arguments)
