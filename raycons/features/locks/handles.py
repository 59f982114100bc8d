"""Locks, semaphores, read-write locks and elections, for asyncio.

    async with cluster.lock("reindex") as lock:     # released when this process dies
        await kv.put("index", new, holding=lock)    # refused once another program has had it
        upload(new, token=lock.token)               # a fencing token for other stores

Each of them is a claim on a name (`state_machines.kv.coordination`) under the lease of this client
(`client.claims.claim_session`). A client that is silent for longer than the lease's time to live
loses its locks, even if it does not notice. The cluster then refuses its writes with `holding=`. A
store outside raycons is safe only if it refuses tokens lower than the highest that it has seen.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from types import TracebackType
from typing import Any, Self, cast

from msgspec.structs import astuple

from raycons import errors
from raycons.arguments import check_int, check_number
from raycons.features.kv.builder import timeout_seconds
from raycons.features.kv.fencing import HeldClaim, LoopBound, await_outcome
from raycons.features.locks.callers import (
    Caller,
    ClaimsByCaller,
    LostEvent,
    acts_for,
    call_as,
    present_caller,
)
from raycons.features.locks.claimants import Claimant, decode_claimants
from raycons.runtime.client.claims import acquiring
from raycons.runtime.client.claims.acquiring import REPLY_TIMEOUT_S, OnLost
from raycons.runtime.client.claims.claim_handle import ClaimHandle, ignore
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.client.claims.claim_session import ClaimSession
from raycons.runtime.client.claims.leases import RETRY_S, is_transient
from raycons.runtime.client.names import name_bytes
from raycons.runtime.client.not_picklable import (
    HandleOrigin,
    origin_of,
)
from raycons.runtime.client.requests import outcome
from raycons.runtime.state_machines.kv.coordination import ClaimsListed, ListClaims

EVERYTHING = 2**31  # the units that a writer takes of a read-write lock; a reader takes 1


class AsyncLock(LoopBound):
    """A lock that one program can hold at a time, returned by `cluster.lock(name)`.

    It is not reentrant. Unlike a `threading.Lock`, it can be lost. In that case, `lost` is set,
    `on_lost` is called with the reason, and leaving the `async with` block raises LockLost, unless
    the block raised another exception.

    Tasks can share the object. `token`, `lost`, `holding=` and `release` then refer to the caller's
    own acquisition. For a caller that has none, they refer to the newest.

    You can pass the lock to tasks, actors and units, but the copy that they receive is not held.
    """

    holder: object = None  # the handle, which would close the client if nothing referred to it
    lost = LostEvent[asyncio.Event]()

    def __init__(
        self,
        claim_session: ClaimSession,
        name: str,
        wanted: ClaimRequest,
        on_lost: OnLost | None = None,
        *,
        loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        super().__init__(loop)
        self.name = name
        self._lost = asyncio.Event()
        self._claim_session = claim_session
        self._wanted = wanted
        self._on_lost = on_lost
        self._claims = ClaimsByCaller()
        self._entered: dict[object, list[ClaimHandle]] = {}  # by the tasks in `with` blocks
        self._reason = ""  # why the last one was lost
        self._ending: asyncio.Future[Any] | None = None  # a release whose caller did not wait
        self._ending_owner: Caller | None = None  # of its claim
        self._resuming = asyncio.Lock()

    def __reduce__(self) -> tuple[Any, ...]:
        origin = origin_of(self, cast("HandleOrigin | None", self.holder))
        return origin.reduce_lock(self.name, astuple(self._wanted), self._on_lost, blocking=False)

    @property
    def token(self) -> int:
        """The fencing token, which is higher than that of any previous holder.

        Raises LockLost or NotHeld.
        """
        return self._held().token

    @property
    def claim(self) -> HeldClaim:
        """The claim that `holding=` sends with a write; raises LockLost, or NotHeld."""
        return HeldClaim(self._held().claim, self.name, self._claim_session.cluster)

    async def acquire(self, *, blocking: bool = True, timeout: float | None = None) -> bool:
        """Acquire the lock, waiting if necessary. Callers are served in order.

        Returns False if the lock is taken and `blocking` is False, or after `timeout` seconds. The
        caller then does not hold the lock and loses its place in line. A timeout of 0 is the same
        as `blocking=False`. Raises Refused if the cluster rejects the request. If the cluster is
        unresponsive, the call keeps waiting, except that a non-blocking call raises Unavailable
        after 10 s.
        """
        return await self.claim_one(blocking, timeout) is not None

    async def claim_one(
        self, blocking: bool = True, timeout: float | None = None
    ) -> ClaimHandle | None:
        """Like `acquire`; returns the claim, which `give_up` releases."""
        self.check_loop()
        timeout = wait_seconds(timeout)
        holder = new_claim(self._wanted, waits=blocking and timeout != 0)
        return await self._claim(holder, timeout)

    async def _claim(self, holder: ClaimHandle, timeout: float | None) -> ClaimHandle | None:
        lost: list[str] = []

        def lose(reason: str) -> None:
            lost.append(reason)
            self._handle_loss(holder, reason)

        holder.lost = lose
        if not await acquiring.acquire(self._claim_session, holder, self.name, timeout):
            return None
        self._claims.acquired(holder)
        self._lost.clear()
        if lost:  # between the grant and now
            self._handle_loss(holder, lost[0])
        return holder

    async def release(self, *, timeout: float | None = None) -> None:
        """Release the lock; raises NotHeld if it was not held.

        Raises LockLost if the lock was lost and another program may have held it since. Raises
        OutcomeUnknown after `timeout` seconds. The release then continues in the background, and
        calling this again waits for it. If the cluster is unreachable, waits for at most 40 s.
        """
        self.check_loop()
        timeout = timeout_seconds(timeout)
        is_repeated = self._ending is not None and acts_for(self._ending_owner)
        holder = self._claims.own() if is_repeated else self._claims.meant()
        if holder is None and self._ending is not None:  # an earlier call did not wait
            await self._await_release(self._ending, self._ending_owner, timeout)
        elif holder is None or holder in self._claims.held:
            await self.give_up(self._held(), timeout=timeout)
        else:
            owner = self._claims.release_lost(holder)
            ending = asyncio.ensure_future(self._release_lost(holder))
            await self._await_release(ending, owner, timeout)

    async def resume(self) -> None:
        """Reacquire the lock if it was lost. Raises LockLost if another program has held it since.

        This preserves work that finished while the cluster was unreachable.
        """
        holder = self._claims.meant()
        if holder is not None and holder not in self._claims.held:
            await self._resume(holder)

    async def _resume(self, lost: ClaimHandle) -> None:
        self.check_loop()
        async with self._resuming:
            if lost not in self._claims.held:  # another task may have resumed it
                await self._claim_again(lost)

    async def _claim_again(self, lost: ClaimHandle) -> None:
        has_failed_before = lost.given_up or not lost.token
        if has_failed_before or not await acquiring.resume(self._claim_session, lost):
            raise self._lost_error()
        self._claims.resumed(lost)
        self._lost.clear()

    async def give_up(self, holder: ClaimHandle, *, timeout: float | None = None) -> None:
        """Release what `claim_one` returned; raises LockLost, or OutcomeUnknown."""
        self.check_loop()
        self._claims.pass_to_heir(holder)
        self._claims.held.remove(holder)
        await self._give_up(holder, timeout)

    async def _give_up(self, holder: ClaimHandle, timeout: float | None) -> None:
        ending = asyncio.ensure_future(acquiring.release(self._claim_session, holder))
        await self._await_release(ending, holder.owner, timeout)
        holder.lost = ignore  # breaks a cycle, so that a released lock leaves no garbage

    async def _await_release(
        self, ending: asyncio.Future[Any], owner: Caller | None, timeout: float | None
    ) -> None:
        """Wait for a release, which goes on if the caller does not wait for its end."""
        self._ending = None
        try:
            released = await await_outcome(
                asyncio.shield(ending), timeout, f"{self.name!r} is released"
            )
        finally:
            if not ending.done():
                self._ending, self._ending_owner = ending, owner
        if isinstance(released, Exception):
            raise released
        if not released:
            raise errors.LockLost(f"{self.name!r} was lost while it was being released")

    async def _release_lost(self, lost: ClaimHandle) -> Any:
        """As `acquiring.release`, for a claim that has to be resumed first."""
        try:
            await self._resume(lost)
        except errors.LockLost as error:
            return error
        self._claims.held.remove(lost)
        return await acquiring.release(self._claim_session, lost)

    async def locked(self, *, timeout: float = REPLY_TIMEOUT_S) -> bool:
        """Return whether any program holds the lock. Raises the same errors as `claimants`."""
        return any(each.holds for each in await self.claimants(timeout=timeout))

    async def claimants(self, *, timeout: float = REPLY_TIMEOUT_S) -> tuple[Claimant, ...]:
        """List the lock's holders, followed by its waiters in queue order.

        Raises Unavailable if the cluster does not respond within `timeout` seconds.
        """
        self.check_loop()
        seconds = timeout_seconds(timeout)
        try:
            async with asyncio.timeout(seconds):
                result = await self._list_claims()
                while is_transient(result) and not isinstance(result, errors.Unreachable):
                    await asyncio.sleep(RETRY_S)  # a question has a timeout of its own
                    result = await self._list_claims()
        except TimeoutError:
            raise errors.Unavailable.timed_out(
                f"the cluster did not report within {seconds:g} s who holds {self.name!r}: a "
                "majority of the members may be down"
            ) from None
        if not isinstance(result, ClaimsListed):
            raise outcome.to_exception(result)
        return tuple(each for each in decode_claimants(result) if each.name == self.name)

    def _list_claims(self) -> asyncio.Future[Any]:
        answer: asyncio.Future[Any] = self._loop.create_future()
        self._claim_session.ask(ListClaims(self._wanted.name), partial(acquiring.resolve, answer))
        return answer

    async def enter(self, who: object) -> None:
        """Acquire the lock for a `with` block of the task `who`."""
        await self._enter(who, new_claim(self._wanted))

    async def _enter(self, who: object, holder: ClaimHandle) -> None:
        self.check_loop()
        await self._claim(holder, None)
        self._entered.setdefault(who, []).append(holder)

    async def leave(self, who: object, error: BaseException | None = None) -> None:
        """Release what the last block of `who` acquired; raises the same as `release`.

        Raises only if the block itself did not; `error` is the block's exception. If another task
        or thread has since acquired the lock through this object, it keeps the lock.
        """
        entered = self._entered.get(who)
        holder = entered.pop() if entered else None
        if not entered:
            self._entered.pop(who, None)
        await self._leave(None if holder is None or holder.given_up else holder, error)

    async def _leave(self, holder: ClaimHandle | None, error: BaseException | None = None) -> None:
        """`leave` for the block's claim; None: the block has released that itself."""
        timeout = None if error is None else REPLY_TIMEOUT_S
        try:
            if holder is not None and holder.sent_release is not None:  # a thread has begun
                self._claims.drop_held(holder)
                await self._give_up(holder, timeout)
            elif holder is None or holder.given_up:
                await self.release()
            elif holder in self._claims.held:
                await self.give_up(holder, timeout=timeout)
            elif error is None:
                await self._resume(holder)
                await self.give_up(holder)
        except errors.LockLost, errors.OutcomeUnknown:
            if error is None:
                raise
        finally:
            if holder is not None:
                self._claims.drop_lost(holder)

    async def __aenter__(self) -> Self:
        await self.enter(asyncio.current_task())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        await self.leave(asyncio.current_task(), error)

    def _held(self) -> ClaimHandle:
        """The claim that the caller means; raises LockLost or NotHeld."""
        holder = self._claims.meant()
        if holder is not None and holder in self._claims.held:
            return holder
        if holder is not None or self._lost.is_set():
            raise self._lost_error()
        raise errors.NotHeld(f"{self.name!r} is not held through this object: acquire it first")

    def _lost_error(self) -> errors.LockLost:
        return errors.LockLost(f"{self.name!r} was lost: {self._reason}")

    def _handle_loss(self, holder: ClaimHandle, reason: str) -> None:
        if holder in self._claims.held:
            self._claims.pass_to_heir(holder)
            owner, self._reason = holder.owner, reason
            self._claims.lost(holder)
            self._lost.set()
            call_as(owner, partial(self.report_loss, self._on_lost, reason))


class AsyncElection(AsyncLock):
    """A lock whose holder is the leader, returned by `cluster.election(name)`."""

    async def leader(self, *, timeout: float = REPLY_TIMEOUT_S) -> Claimant | None:
        """Return the current leader, or None. Raises the same errors as `claimants`."""
        return next((each for each in await self.claimants(timeout=timeout) if each.holds), None)


def new_claim(wanted: ClaimRequest, *, waits: bool = True) -> ClaimHandle:
    """A claim that the present thread or task is about to make."""
    holder = wanted.new_handle(waits=waits)
    holder.owner = present_caller()
    return holder


def wait_seconds(timeout: Any) -> float | None:
    """The argument `timeout` of `acquire`; raises BadArgument."""
    return timeout_seconds(
        timeout, "the seconds to wait, 0 to try once, or None to wait until it is free"
    )


def lock_claim_request(
    kind: str, name: Any, units: int, capacity: Any, at_most: Any
) -> ClaimRequest:
    """The claim for a lock of this kind; each kind has its own namespace."""
    label = label_of(kind, name)
    count = check_int("capacity", capacity, 1, EVERYTHING)
    return ClaimRequest(label, units, count, at_most_s=checked_at_most(kind, at_most))


def label_of(kind: str, name: Any) -> bytes:
    """The cluster's label for a lock or queue with this name; raises BadArgument."""
    return f"{kind}/".encode() + name_bytes(f"a {kind}", name)


def checked_at_most(kind: str, at_most: Any) -> float:
    """A valid time limit in seconds; 0.0: no limit."""
    if at_most is None:
        return 0.0
    expected = f"the seconds after which a stuck holder loses the {kind}, or None for no limit"
    return check_number("at_most", at_most, expected, above=0.0, below=1e9)


class AsyncRwLock:
    """A lock for many readers or one writer, returned by `cluster.rwlock(name)`.

    First come, first served: readers queue behind a waiting writer.
    """

    def __init__(self, side: Callable[[int], AsyncLock]) -> None:
        self._side = side

    def read(self) -> AsyncLock:
        """Return the read lock, which many programs can hold at a time."""
        return self._side(1)

    def write(self) -> AsyncLock:
        """Return the write lock, which is exclusive."""
        return self._side(EVERYTHING)
