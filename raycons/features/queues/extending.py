"""Extends the claims of a call whose clock has stopped, since the cluster also times them.

A call stops its clock while it waits for a limiter (`user_functions.deadlines`). From then on the
cluster takes its items away one `at_most` after the worker would, so that a late request does no
harm. A call that never waits, or that ends soon, costs no request.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from raycons import errors
from raycons.features.queues.items import AsyncItem
from raycons.features.user_functions.deadlines import Deadline
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.kv.claims import ClaimId
from raycons.runtime.state_machines.kv.queues.messages import MAX_US, ExtendClaims


class ClaimExtender:
    """For one call; make it and close it on the client's event loop."""

    def __init__(
        self, client: AsyncClient, deadline: Deadline, batches: Sequence[Sequence[AsyncItem[bytes]]]
    ) -> None:
        """`batches` are the items of the call, and the halves that wait for a later one."""
        self._client = client
        self._deadline = deadline
        self._batches = batches
        self._task: asyncio.Task[None] | None = None
        self._is_closed = False
        deadline.on_first_stop = partial(self._wake, asyncio.get_running_loop())

    def close(self) -> None:
        """The call has ended."""
        self._is_closed = True
        if self._task is not None:
            self._task.cancel()

    def _wake(self, loop: asyncio.AbstractEventLoop) -> None:
        with suppress(RuntimeError):  # the call was left behind, and the loop is closed
            loop.call_soon_threadsafe(self._start)

    def _start(self) -> None:
        if not self._is_closed:
            self._task = asyncio.create_task(self._extend())

    async def _extend(self) -> None:
        deadline = self._deadline
        if len(self._batches) == 1:  # halves share the cluster's time, so their short waits add up
            await asyncio.sleep(deadline.left_s() / 4)
        while (left_s := deadline.left_s()) > 0:
            left_us = round(min((left_s + deadline.limit_s) * 1e6, MAX_US))
            with suppress(errors.RayconsError):  # the next request may be in time
                await self._client.submit(ExtendClaims(self._claims(), left_us), None)
            await asyncio.sleep(deadline.limit_s / 2)

    def _claims(self) -> tuple[ClaimId, ...]:
        claims = []
        for batch in self._batches:
            for item in batch:
                with suppress(errors.LockLost, errors.NotHeld):
                    claims.append(item.claim.id)
        return tuple(claims)
