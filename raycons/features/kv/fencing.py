"""Writes that depend on a lock or a lease."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, NamedTuple, Protocol

import msgspec

from raycons import errors
from raycons.arguments import check_number
from raycons.errors import BadArgument
from raycons.runtime.client.requests import outcome
from raycons.runtime.member.clock import boottime
from raycons.runtime.state_machines.kv.claims import ClaimId
from raycons.runtime.state_machines.kv.commands import Append, CompareAndSwap, Delete, Put, Txn
from raycons.runtime.state_machines.kv.coordination import (
    FencedWrite,
    Increment,
    PutAttached,
    WriteWithTtl,
)
from raycons.util.tasks import ignore_outcome, in_background

Change = Increment | Append | CompareAndSwap
Fenced = Put | Append | Delete | CompareAndSwap | Txn | PutAttached | Increment | WriteWithTtl


class HeldClaim(NamedTuple):
    """The claim that `holding=` adds to a write."""

    id: ClaimId
    name: str
    cluster: str  # its uuid; "" where the client does not know it


class Holdable(Protocol):
    """Accepted by `holding=`: a lock, a semaphore, a side of a read-write lock, or an election."""

    @property
    def claim(self) -> HeldClaim:
        """The claim; raises LockLost, or NotHeld."""

    async def resume(self) -> None:
        """If it was lost, claim it again; raises LockLost if another program has had it since."""


class LeaseLike(Protocol):
    """Accepted by `lease=`."""

    @property
    def id(self) -> int:
        """The lease's number in the cluster; raises LeaseEnded."""


def fenced(operation: Fenced, holding: Holdable, cluster: str) -> FencedWrite | WriteWithTtl:
    """The operation with a condition: members refuse it if `holding` is no longer held.

    Raises LockLost, or NotHeld, if the client already knows that the members would refuse.
    """
    claim = getattr(holding, "claim", None)
    if not isinstance(claim, HeldClaim):
        raise BadArgument(
            f"holding= takes a lock, a semaphore or an election of this process, not {holding!r}"
        )
    if claim.cluster != cluster and claim.cluster and cluster:
        raise BadArgument(
            f"{claim.name!r} is held in another cluster, which cannot guard a write to this one"
        )
    if isinstance(operation, WriteWithTtl):
        return msgspec.structs.replace(operation, claims=(claim.id,))
    return FencedWrite((claim.id,), operation)


async def fenced_with_resume(
    operation: Fenced, holding: Holdable, cluster: str, timeout: float | None
) -> tuple[FencedWrite | WriteWithTtl, float | None]:
    """As `fenced`, for a write that may end work during which the cluster was out of reach.

    Also returns what is left of the write's `timeout`; raises Unavailable if it has passed.
    """
    with suppress(errors.LockLost):
        return fenced(operation, holding, cluster), timeout
    if timeout is None:
        await holding.resume()
        return fenced(operation, holding, cluster), None
    # It goes on after the timeout: a cancelled one gives the lock up, and no retry could write.
    resuming = in_background(holding.resume())
    ignore_outcome(resuming)  # the next use of the lock raises LockLost again
    deadline = boottime() + timeout
    await asyncio.wait([resuming], timeout=timeout)
    left_s = deadline - boottime()
    if not resuming.done() or left_s <= 0:
        raise errors.Unavailable.timed_out(
            f"the cluster did not confirm within {timeout:g} s whether the lock for holding= can "
            "be resumed; nothing was written"
        )
    resuming.result()
    return fenced(operation, holding, cluster), left_s


def attached_put(put: Put, lease: LeaseLike | None, ttl: Any) -> PutAttached:
    """The put of a key that is deleted when `lease` ends, or after `ttl` seconds."""
    if lease is not None and ttl is not None:
        raise BadArgument("pass either lease or ttl, not both: each of them deletes the key")
    if lease is not None:
        id = getattr(lease, "id", None)
        if not isinstance(id, int):
            raise BadArgument(f"lease= takes a lease made by cluster.lease(), not {lease!r}")
        return PutAttached(put, lease=id)
    return PutAttached(put, ttl_us=_microseconds(ttl))


def with_ttl(change: Change, ttl: Any) -> Change | WriteWithTtl:
    """The change of a key that is deleted after `ttl` seconds; None: it has no time to live."""
    return change if ttl is None else WriteWithTtl(change, _microseconds(ttl))


def _microseconds(ttl: Any) -> int:
    expected = "the number of seconds after which the key is deleted"
    return round(check_number("ttl", ttl, expected, least=1e-3, below=1e11) * 1e6)


class LoopBound:
    """An object for one event loop, on which it was made; on another, its calls would never end."""

    def __init__(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        """`loop`: for an object that another thread makes."""
        self._loop = loop or asyncio.get_running_loop()

    def check_loop(self) -> None:
        """Raise WrongEventLoop on any other loop."""
        if asyncio.get_running_loop() is not self._loop:
            raise outcome.wrong_loop_error()

    def report_loss(self, on_lost: Callable[[str], object] | None, reason: str) -> None:
        """Call the user's callback, and run it as a task if it is a coroutine function.

        If it raises, the loop handles the exception: the client must still report its other losses,
        and renew its other leases.
        """
        try:
            returned = None if on_lost is None else on_lost(reason)
        except Exception as error:  # noqa: BLE001 - a callback may raise anything
            self._callback_failed(error)
            return
        if inspect.isawaitable(returned):
            in_background(returned).add_done_callback(self._callback_ended)

    def _callback_ended(self, task: asyncio.Future[Any]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._callback_failed(error)

    def _callback_failed(self, error: BaseException) -> None:
        context = {"message": "an on_lost callback raised an exception", "exception": error}
        self._loop.call_exception_handler(context)


async def await_outcome[T](answer: Awaitable[T], timeout: float | None, what: str) -> T:
    """Await the answer; raises OutcomeUnknown if that takes longer than `timeout` seconds.

    `what` is what the cluster has not confirmed.
    """
    try:
        async with asyncio.timeout(timeout) as limit:
            return await answer
    except TimeoutError:
        if not limit.expired():
            raise
        raise errors.OutcomeUnknown.timed_out(
            f"the cluster did not confirm within {timeout:g} s that {what}; this process keeps "
            "trying"
        ) from None
