"""The locks of an asyncio handle that came from another process.

Nobody knows where the receiver uses them: in a coroutine, in a plain function, or on one event loop
after another. So their claims live on raycons' own loop, as those of a blocking lock do. They are
also renewed while the receiver's loop computes, or stands still between two units.
"""

import asyncio
import inspect
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Self, cast

from raycons.features.kv.fencing import HeldClaim, LoopBound
from raycons.features.locks.blocking import Lock
from raycons.features.locks.callers import ClaimsByCaller, LostEvent
from raycons.features.locks.claimants import Claimant
from raycons.features.locks.handles import AsyncElection
from raycons.runtime.client.blocking import inherit_docstrings
from raycons.runtime.client.claims.acquiring import REPLY_TIMEOUT_S, OnLost


@inherit_docstrings(AsyncElection)
class AnyLoopLock:
    """An `AsyncLock` or `AsyncElection` for any event loop, and for `with` blocks."""

    lost = LostEvent[asyncio.Event]()

    def __init__(self, make: Callable[[OnLost], Lock], on_lost: OnLost | None) -> None:
        """`make` returns the blocking lock that calls its argument after a loss."""
        self._lost = asyncio.Event()
        self._on_lost = on_lost
        self._loop: asyncio.AbstractEventLoop | None = None  # on which it was acquired last
        # Without a cycle, the handle is released as soon as its task drops the lock.
        self._lock = make(partial(_lose, weakref.ref(self)))
        self.name = self._lock.name

    def __reduce__(self) -> tuple[Any, ...]:
        return self._lock._reduce(self._on_lost, blocking=False)

    @property
    def _claims(self) -> ClaimsByCaller | None:
        return self._lock._claims

    @property
    def token(self) -> int:
        return self._lock.token

    @property
    def claim(self) -> HeldClaim:
        return self._lock.claim

    async def acquire(self, *, blocking: bool = True, timeout: float | None = None) -> bool:
        acquired = await self._lock._acquire_awaited(blocking, timeout)
        self._note_holder()
        return acquired

    async def release(self, *, timeout: float | None = None) -> None:
        await self._lock._awaited(lambda lock: lock.release(timeout=timeout))

    async def resume(self) -> None:
        await self._lock.resume()
        self._note_holder()

    async def locked(self, *, timeout: float = REPLY_TIMEOUT_S) -> bool:
        return await self._lock._awaited(lambda lock: lock.locked(timeout=timeout))

    async def claimants(self, *, timeout: float = REPLY_TIMEOUT_S) -> tuple[Claimant, ...]:
        return await self._lock._awaited(lambda lock: lock.claimants(timeout=timeout))

    async def leader(self, *, timeout: float = REPLY_TIMEOUT_S) -> Claimant | None:
        return await self._lock._awaited(
            lambda lock: cast(AsyncElection, lock).leader(timeout=timeout)
        )

    async def __aenter__(self) -> Self:
        await self._lock.__aenter__()
        self._note_holder()
        return self

    async def __aexit__(self, *exception: Any) -> None:
        await self._lock.__aexit__(*exception)

    def __enter__(self) -> Self:
        self._lock.__enter__()
        self._note_holder()
        return self

    def __exit__(self, *exception: Any) -> None:
        self._lock.__exit__(*exception)

    def _note_holder(self) -> None:
        self._loop = asyncio._get_running_loop()
        if not self._lock._lost.is_set():
            self._lost.clear()

    def _report_on_loop(self, reason: str) -> None:
        self._lost.set()
        LoopBound().report_loss(self._on_lost, reason)


def _lose(reference: weakref.ref[AnyLoopLock], reason: str) -> None:
    """Report a loss on the holder's loop; without one, in this thread, which is the report's."""
    if (lock := reference()) is None:
        return
    if lock._loop is not None:
        with suppress(RuntimeError):  # the loop is closed
            lock._loop.call_soon_threadsafe(lock._report_on_loop, reason)
            return
    lock._lost.set()
    if lock._on_lost is not None and inspect.iscoroutine(returned := lock._on_lost(reason)):
        asyncio.run(returned)
