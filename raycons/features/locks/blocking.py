"""Locks, elections and leases for ordinary, blocking code; safe from many threads.

Each method waits for the asyncio method of the same name (`raycons.features.locks.handles`), unless
its thread can do the work by itself (`client.claims.direct_claims`). A forked child inherits
these objects, but no locks or leases: the parent still holds them.
"""

import asyncio
import inspect
import os
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from types import TracebackType
from typing import Any, NamedTuple, Self

from msgspec.structs import astuple

from raycons import errors
from raycons.features.kv.fencing import HeldClaim
from raycons.features.locks.blocked_loops import note_acquired, note_released, warn_if_blocking_loop
from raycons.features.locks.callers import ClaimsByCaller, LostEvent, as_present_caller
from raycons.features.locks.claimants import Claimant  # noqa: F401 - see `forward`
from raycons.features.locks.handles import (
    EVERYTHING,
    AsyncElection,
    AsyncLock,
    new_claim,
    wait_seconds,
)
from raycons.features.locks.lease import AsyncLease
from raycons.runtime.client.blocking import BlockingClient, inherit_docstrings
from raycons.runtime.client.claims.acquiring import OnLost
from raycons.runtime.client.claims.claim_handle import ClaimHandle
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.client.claims.direct_claims import DirectClaims
from raycons.runtime.client.forwarding import forward
from raycons.runtime.client.interrupts import (
    Acquisition,
    DirectAcquisition,
    PreparedRelease,
    starts_uninterrupted,
)
from raycons.runtime.client.not_picklable import (
    NotPicklable,
    origin_of,
)
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.green_threads import per_greenlet, start_thread
from raycons.util import thread_locks

# Creates the asyncio object.
type Make[M: AsyncLock | AsyncLease] = Callable[[AsyncClient, OnLost], M]


class _EnteredBlocks(threading.local):
    """What the present thread entered in `with` blocks."""

    last: _WithBlock | None = None


class _WithBlock(NamedTuple):
    """A `with` block: its claim, how to leave it, and the block around it."""

    holder: ClaimHandle
    leaving: PreparedRelease
    outer: _WithBlock | None


class _LeaseBacked[M: AsyncLock | AsyncLease](NotPicklable):
    """A lock or lease of this process; `lost` is set if the process loses it."""

    lost = LostEvent[threading.Event]()

    def __init__(self, client: BlockingClient, make: Make[M], on_lost: OnLost | None) -> None:
        self._lost = thread_locks.Event()
        self._client = client
        self._make = make
        self._on_lost = on_lost
        self._process = os.getpid()
        self._inner: M | None = None

    @property
    def _claims(self) -> ClaimsByCaller | None:
        inner = self._local_handle
        return inner._claims if isinstance(inner, AsyncLock) else None

    def _wait[T](self, call: Callable[[M], Coroutine[Any, Any, T]]) -> T:
        return self._client.run(partial(self._call, call))

    def _wait_detachable[T](self, call: Callable[[M], Coroutine[Any, Any, T]]) -> T:
        """Like `_wait`, for calls that go on if the thread is interrupted."""
        return self._client.run_detachable(partial(self._call, call))

    async def _awaited[T](self, call: Callable[[M], Coroutine[Any, Any, T]]) -> T:
        """Like `_wait_detachable`, for a coroutine on any event loop."""
        return await self._client.run_awaited(partial(self._call, call))

    def _acquisition[T](
        self,
        call: Callable[[M], Coroutine[Any, Any, T]],
        give_back: Callable[[M, T], Coroutine[Any, Any, object] | None],
    ) -> Acquisition[T]:
        """A call that acquires something, and how to give it back after an interrupt."""

        def undo(result: T) -> Coroutine[Any, Any, object] | None:
            assert self._inner is not None
            return give_back(self._inner, result)

        return self._client.acquisition(partial(self._call, call), undo)

    def _prepare_release(self, call: Callable[..., Coroutine[Any, Any, object]]) -> PreparedRelease:
        """Prepare a call that will give up what is about to be acquired."""
        return self._client.prepare_release(
            lambda client, *how: self._call(lambda inner: call(inner, *how), client)
        )

    async def _call[T](self, call: Callable[[M], Coroutine[Any, Any, T]], client: AsyncClient) -> T:
        """Runs on the loop, where it also makes the asyncio object."""
        inner = self._local_handle or self._keep(self._make(client, self._lose))
        result = await call(inner)
        if not (inner._lost if isinstance(inner, AsyncLock) else inner.lost).is_set():
            self._lost.clear()
        return result

    def _keep(self, made: M) -> M:
        """The asyncio object: `made`, unless another thread was faster."""
        self._inner = self._inner or made
        return self._inner

    @property
    def _local_handle(self) -> M | None:
        """The asyncio object, if it was made in this process."""
        if self._process != os.getpid():
            self._process = os.getpid()
            self._inner = None
            self._lost = thread_locks.Event()
        return self._inner

    def _lose(self, reason: str) -> None:
        self._lost.set()
        if self._on_lost is not None:
            # In a thread of its own: the callback may use blocking handles, which need this loop.
            callback = partial(_run_callback, self._on_lost, reason)
            start_thread(as_present_caller(callback), "on-lost")


def _run_callback(on_lost: OnLost, reason: str) -> None:
    """Call a user's callback, which may be a coroutine function."""
    returned = on_lost(reason)
    if inspect.iscoroutine(returned):
        asyncio.run(returned)


@inherit_docstrings(AsyncLock)
class Lock(_LeaseBacked[AsyncLock]):
    """A lock that one program can hold at a time, returned by `cluster.lock(name)`.

    It behaves like `threading.Lock`, except that it can be lost. In that case, `lost` is set,
    `on_lost` is called with the reason in its own thread, and leaving the `with` block raises
    LockLost, unless the block raised another exception.

    Threads can share the object. `token`, `lost`, `holding=` and `release` then refer to the
    caller's own acquisition. For a caller that has none, they refer to the newest.

    In a coroutine, use `async with`. You can pass the lock to tasks, actors and units, but the copy
    that they receive is not held.
    """

    _kind: type[AsyncLock] = AsyncLock

    def __init__(
        self, client: BlockingClient, name: str, wants: ClaimRequest, on_lost: OnLost | None
    ) -> None:
        kind = self._kind
        super().__init__(
            client,
            lambda client, lose: kind(client.coordinator.claim_session, name, wants, lose),
            on_lost,
        )
        self.name = name
        self._wants = wants
        self._entered = _EnteredBlocks()

    def __reduce__(self) -> tuple[Any, ...]:  # type: ignore[override]  # unlike a lease
        return self._reduce(self._on_lost, blocking=True)

    def _reduce(self, on_lost: OnLost | None, *, blocking: bool) -> tuple[Any, ...]:
        """What makes a lock with the same name and options in another process."""
        origin = origin_of(self, self._client.origin)
        return origin.reduce_lock(self.name, astuple(self._wants), on_lost, blocking=blocking)

    @property
    def token(self) -> int:
        """The fencing token, which is higher than that of any previous holder.

        Raises LockLost or NotHeld.
        """
        return self._async_handle().token

    @property
    def claim(self) -> HeldClaim:
        """The claim that `holding=` sends with a write; raises LockLost, or NotHeld."""
        return self._async_handle().claim

    async def resume(self) -> None:
        """See AsyncLock; for writes that depend on the lock, on any event loop."""
        self._async_handle()
        await self._awaited(lambda lock: lock.resume())

    def acquire(self, blocking: bool = True, timeout: float | None = None) -> bool:
        seconds = None if timeout is None or timeout == -1 else timeout  # -1: as in `threading`
        if blocking and seconds != 0:
            warn_if_blocking_loop(self.name, self._wants)
        seconds = wait_seconds(seconds)
        holder = new_claim(self._wants, waits=blocking and seconds != 0)
        acquisition = self._claiming_directly(holder, seconds)
        try:
            acquired = acquisition.run() is not None
            if acquired:
                note_acquired(self._wants)
            return acquired
        except BaseException:
            acquisition.undo()
            raise

    async def _acquire_awaited(self, blocking: bool, timeout_s: float | None) -> bool:
        """As `acquire`, for a coroutine on any event loop."""
        timeout_s = wait_seconds(timeout_s)
        holder = new_claim(self._wants, waits=blocking and timeout_s != 0)
        acquisition = self._claiming(holder, timeout_s)
        try:
            return await acquisition.run_awaited() is not None
        except BaseException:
            acquisition.undo()
            raise

    def _claiming(
        self, holder: ClaimHandle, timeout_s: float | None
    ) -> Acquisition[ClaimHandle | None]:
        return self._acquisition(
            lambda lock: lock._claim(holder, timeout_s),
            lambda lock, granted: None if granted is None else lock.give_up(granted),
        )

    def _claiming_directly(
        self, holder: ClaimHandle, timeout_s: float | None
    ) -> Acquisition[ClaimHandle | None] | DirectAcquisition[ClaimHandle | None]:
        claims = self._client.direct_claims(timeout_s)
        if claims is None or self._lost.is_set():
            return self._claiming(holder, timeout_s)
        lock = self._local_handle or self._keep(
            self._kind(claims.claim_session, self.name, self._wants, self._lose, loop=claims.loop)
        )
        return DirectAcquisition(
            claims.loop,
            partial(acquire_directly, claims, lock, holder),
            partial(self._claiming, holder, timeout_s),
            partial(withdraw, lock, holder),
        )

    def release(self, *, timeout: float | None = None) -> None:
        holder = only_claim(self._async_handle())
        if holder is not None and timeout is None:
            self._prepare_release(AsyncLock._leave).run(self._leave_directly, holder, None)
            return
        self._wait_detachable(lambda lock: lock.release(timeout=timeout))
        note_released(self._wants)

    def _leave_directly(self, holder: ClaimHandle | None, error: BaseException | None) -> bool:
        note_released(self._wants)
        lock, claims = self._async_handle(), self._client.direct_claims()
        return holder is not None and claims is not None and release_directly(claims, lock, holder)

    locked = forward(AsyncLock.locked)
    claimants = forward(AsyncLock.claimants)

    def __enter__(self) -> Self:
        warn_if_blocking_loop(self.name, self._wants)
        self._entered, holder = per_greenlet(self._entered), new_claim(self._wants)
        block = _WithBlock(holder, self._prepare_release(AsyncLock._leave), self._entered.last)
        entry = self._claiming_directly(holder, None)
        try:
            entry.run()
            note_acquired(self._wants)
            self._entered.last = block
            return self
        except BaseException:
            entry.undo()
            raise

    @starts_uninterrupted
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        block = self._entered.last
        if block is None:  # another thread entered it
            self.release()
            return
        self._entered.last = block.outer
        holder = None if block.holder.given_up else block.holder
        block.leaving.run(self._leave_directly, holder, error)

    async def __aenter__(self) -> Self:
        task, holder = asyncio.current_task(), new_claim(self._wants)
        entry = self._acquisition(
            lambda lock: lock._enter(task, holder), lambda lock, _: lock.leave(task)
        )
        try:
            await entry.run_awaited()
        except BaseException:
            entry.undo()
            raise
        note_acquired(self._wants)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        task = asyncio.current_task()
        note_released(self._wants)
        self._async_handle()
        await self._awaited(lambda lock: lock.leave(task, error))

    def _async_handle(self) -> AsyncLock:
        inner = self._local_handle
        if inner is None:
            raise errors.NotHeld(
                f"{self.name!r} is not held by this process (a forked process does not hold its "
                "parent's locks): acquire it first"
            )
        return inner


@inherit_docstrings(AsyncElection)
class Election(Lock):
    """A lock whose holder is the leader, returned by `cluster.election(name)`."""

    _kind = AsyncElection

    leader = forward(AsyncElection.leader)


class RwLock:
    """A lock for many readers or one writer, returned by `cluster.rwlock(name)`.

    First come, first served: readers queue behind a waiting writer.
    """

    def __init__(self, side: Callable[[int], Lock]) -> None:
        self._side = side

    def read(self) -> Lock:
        """Return the read lock, which many programs can hold at a time."""
        return self._side(1)

    def write(self) -> Lock:
        """Return the write lock, which is exclusive."""
        return self._side(EVERYTHING)


@inherit_docstrings(AsyncLease)
class Lease(_LeaseBacked[AsyncLease]):
    """A lease, returned by `cluster.lease()`. When it ends, all keys put with it are deleted.

    The lease ends when its `with` block or this process exits. If it ends earlier, `lost` is set,
    and leaving the block raises LeaseEnded, unless the block raised another exception.
    """

    @property
    def id(self) -> int:
        """The lease's ID in the cluster. Raises LeaseEnded if the lease is not active."""
        return self._async_handle().id

    def begin(self, *, timeout: float | None = None) -> None:
        beginning = self._acquisition(
            lambda lease: lease.begin(timeout=timeout), lambda lease, _: lease.end()
        )
        try:
            beginning.run()
            return
        except BaseException:
            beginning.undo()
            raise

    def end(self, *, timeout: float | None = None) -> None:
        self._async_handle()
        self._wait_detachable(lambda lease: lease.end(timeout=timeout))

    def __enter__(self) -> Self:
        beginning = self._acquisition(lambda lease: lease.begin(), lambda lease, _: lease.end())
        self._ending = self._prepare_release(lambda lease: lease.end())
        try:
            beginning.run()
            return self
        except BaseException:
            beginning.undo()
            raise

    @starts_uninterrupted
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        self._ending.begin()
        try:
            self._async_handle()
            self._ending.wait()
        except errors.RayconsError:  # the lease was lost, or the cluster does not answer
            if error is None:
                raise

    def _async_handle(self) -> AsyncLease:
        inner = self._local_handle
        if inner is None:
            raise errors.LeaseEnded("the lease has not begun in this process: use a with statement")
        return inner


# --- the fast path: the calling thread acquires and releases, if the cluster agrees at once -------
# Otherwise the loop makes the usual call, which goes on with what the thread has sent.


def acquire_directly(
    claims: DirectClaims, lock: AsyncLock, holder: ClaimHandle
) -> ClaimHandle | None:
    """`holder`, if it is granted; after an exception, the caller must `withdraw` it."""

    def hold() -> ClaimHandle:
        holder.lost = partial(lock._handle_loss, holder)
        lock._claims.acquired(holder)
        return holder

    if lock._claim_session is not claims.claim_session:
        return None
    return claims.claim(holder, hold)


def only_claim(lock: AsyncLock) -> ClaimHandle | None:
    """The claim that `release` ends, if there is no other, which another thread could mean."""
    held = lock._claims.held[:]
    is_plain = len(held) == 1 and lock._ending is None and not lock._claims.is_own_lost()
    return held[0] if is_plain else None


def release_directly(claims: DirectClaims, lock: AsyncLock, holder: ClaimHandle) -> bool:
    """Release a claim; after an exception, too, the loop must release it."""
    if only_claim(lock) is not holder or not claims.release(holder):
        return False
    lock._claims.drop_held(holder)
    return True


def withdraw(lock: AsyncLock, holder: ClaimHandle) -> None:
    """Give up what `acquire_directly` got or may still get; call this on the loop."""
    if holder.sent_claim is not None:
        lock._claims.drop_held(holder)
        lock._claim_session.withdraw(holder)
