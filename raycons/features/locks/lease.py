"""Leases for asyncio: the keys that are put under one are deleted when its program ends."""

import asyncio
from collections.abc import Callable
from functools import partial
from types import TracebackType
from typing import Any, Self

from raycons import errors
from raycons.arguments import check_seconds
from raycons.errors import BadArgument
from raycons.features.kv.builder import timeout_seconds
from raycons.features.kv.fencing import LoopBound, await_outcome
from raycons.runtime.client.claims.acquiring import resolve
from raycons.runtime.client.claims.leases import ClientLease, LeaseKeeper
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.client.requests import outcome


class AsyncLease(NotPicklable, LoopBound):
    """A lease, returned by `cluster.lease()`. When it ends, all keys put with it are deleted.

    The lease ends when its `async with` block or this process exits. If it ends earlier, `lost` is
    set, and leaving the block raises LeaseEnded, unless the block raised another exception.
    """

    holder: object = None  # the handle, which would close the client if nothing referred to it

    def __init__(
        self, leases: LeaseKeeper, ttl_s: float, on_lost: Callable[[str], object] | None
    ) -> None:
        super().__init__()
        self.ttl = float(ttl_s)
        self.lost = asyncio.Event()
        self._leases = leases
        self._on_lost = on_lost
        self._lease: ClientLease | None = None
        self._reason = ""

    @property
    def id(self) -> int:
        """The lease's ID in the cluster. Raises LeaseEnded if the lease is not active."""
        return self._begun().id

    async def begin(self, *, timeout: float | None = None) -> None:
        """Begin the lease; raises NotApplied or Refused if the cluster does not grant it.

        `timeout` is in seconds. The lease's time to live is both its default and its maximum.
        """
        self.check_loop()
        timeout = timeout_seconds(timeout)
        if self._lease is not None:
            raise BadArgument("this lease has already begun; call cluster.lease() for a new one")
        granted: asyncio.Future[Any] = self._loop.create_future()

        def tell(result: Any) -> None:
            if not granted.done():
                granted.set_result(result)
            else:
                self._return(result)

        self._leases.grant(self.ttl, tell, self._handle_loss)
        try:
            async with asyncio.timeout(timeout):
                result = await granted
        except (TimeoutError, asyncio.CancelledError) as error:
            if not granted.cancelled():  # the grant came at the same moment
                self._return(granted.result())
            if isinstance(error, asyncio.CancelledError):
                raise
            raise errors.Unavailable.timed_out(
                f"no lease was granted within {timeout:g} s"
            ) from None
        if not isinstance(result, ClientLease):
            raise outcome.to_exception(result)
        self.lost.clear()
        self._lease = result

    def _return(self, result: Any) -> None:
        """End a lease that was granted after `begin` had ended."""
        if isinstance(result, ClientLease):
            self._leases.revoke(result, lambda _: None)

    async def end(self, *, timeout: float | None = None) -> None:
        """End the lease and delete its keys; raises LeaseEnded if it had already ended.

        Raises OutcomeUnknown after `timeout` seconds; the lease then ends in the background. If the
        cluster is unreachable, waits for at most twice the time to live.
        """
        self.check_loop()
        timeout = timeout_seconds(timeout)
        lease, self._lease = self._begun(), None
        ended: asyncio.Future[Any] = self._loop.create_future()
        self._leases.revoke(lease, partial(resolve, ended))
        result = await await_outcome(ended, timeout, "the lease has ended")
        if isinstance(result, Exception):
            raise result
        if not result:
            raise errors.LeaseEnded("the lease had already ended")

    async def __aenter__(self) -> Self:
        await self.begin()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        try:
            await self.end()
        except errors.RayconsError:  # the lease was lost, or the cluster does not answer
            if error is None:
                raise

    def _begun(self) -> ClientLease:
        if self._lease is not None:
            return self._lease
        if self.lost.is_set():
            raise errors.LeaseEnded(f"the lease was lost: {self._reason}")
        raise errors.LeaseEnded("the lease has not begun, or was ended: use it in a with statement")

    def _handle_loss(self, reason: str) -> None:
        self._lease = None
        self._reason = reason
        self.lost.set()
        self.report_loss(self._on_lost, reason)


def check_ttl(ttl: float, election_timeout_s: float) -> float:
    """The seconds; raises BadArgument for a lease that would expire during an election."""
    ttl = check_seconds("ttl", ttl)
    if ttl <= election_timeout_s:
        raise BadArgument(
            f"ttl is {ttl:g} s; expected more than the {election_timeout_s:g} s after which the "
            "members elect another leader, or the lease would end at every leader change"
        )
    return ttl
