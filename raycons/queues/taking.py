"""The claims on items of queues. Those that end together do so in one operation."""

# ruff: noqa: ASYNC109 - unlike asyncio.timeout, these timeouts leave a defined state

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any

from raycons import errors
from raycons.client.claims.leases import Then
from raycons.client.claims.presence import Holder
from raycons.client.claims.wanted import WantedBeside
from raycons.kv.fencing import answered
from raycons.locks.handles import AsyncLock
from raycons.machines.kv.coordination import Item

End = asyncio.Future[Any]  # True; False: another program has had the item; or an exception

_RESULTS_BYTES = 512 * 1024  # an operation ends with the result that reaches this


class Taking(AsyncLock):
    """A claim on the next item of a queue."""

    _resuming_end: asyncio.Future[None] | None = None  # event loops keep only weak references

    @property
    def item(self) -> Item:
        """The item."""
        item = self._last().item
        assert item is not None
        return item

    def others(self) -> list[Taking]:
        """The claims that were granted together with this one, unless they are lost by now."""
        assert self.asked is not None
        holders, self.asked.beside = self.asked.beside, ()
        others = []
        for holder in filter(self._presence.is_held, holders):
            other = Taking(self._presence, self.name, holder.wanted, self._on_lost)
            other.holder = self.holder
            other._held.append(holder)
            holder.lost = partial(other._lose, holder)
            others.append(other)
        return others

    def beside(self) -> Taking:
        """A claim on another item, for groups that cannot grant several in one operation."""
        wanted = WantedBeside(
            self._wanted.name,
            waits=False,
            at_most_s=self._wanted.at_most_s,
            first=lambda: self.asked,
        )
        other = Taking(self._presence, self.name, wanted, self._on_lost)
        other.holder = self.holder
        return other

    async def finish(self, *, done: bool, error: str = "", timeout: float | None = None) -> None:
        """Delete or return the item; raises as `await_ends`."""
        Taking.begin_ends([self], done=done, error=error)
        await Taking.await_ends([self], timeout)

    def waive_attempt(self) -> None:
        """If the item returns, that does not count as a delivery."""
        if self._held:
            self._held[-1].unseen = True

    def reject(self) -> None:
        """If the item returns, it fails at once."""
        if self._held:
            self._held[-1].rejected = True

    def decline(self) -> None:
        """Return the item, which the program has not seen, without waiting for the answer."""
        if self._held:
            self.waive_attempt()
            self._presence.release(self._held.pop(), lambda held: None)

    def ended_elsewhere(self) -> None:
        """A transaction has ended the claim."""
        self._last_lost = None
        if self._held:
            self._presence.forget(self._held.pop())

    @staticmethod
    def begin_ends(
        takings: Sequence[Taking],
        *,
        done: bool,
        results: Iterable[bytes | None] = (),
        error: str = "",
    ) -> None:
        """Delete or return items of one queue, unless that has begun; it goes on by itself.

        The operation is submitted before this returns, so the caller can add another to its frame.
        """
        first, each_result = takings[0], iter(results)
        first.check_loop()
        releases: list[tuple[Holder, Then]] = []
        size_bytes = 0
        for taking in takings:
            if size_bytes >= _RESULTS_BYTES:
                first._presence.release_all(releases, done=done)
                releases, size_bytes = [], 0
            result = next(each_result, None)
            size_bytes += len(result or b"")
            if taking._held:
                holder = taking._held.pop()
                holder.result, holder.error = result, error
                taking._ending = end = first._loop.create_future()
                releases.append((holder, partial(taking._released, holder, done, end)))
            elif taking._ending is None:
                taking._ending = asyncio.ensure_future(taking._end_lost(done, result))
        first._presence.release_all(releases, done=done)

    @staticmethod
    async def await_ends(takings: Sequence[Taking], timeout: float | None) -> None:
        """Wait for all that `begin_ends` has begun, and then raise the first error.

        Raises LockLost if another program has had an item, and OutcomeUnknown after `timeout`.
        """
        ends, name = [each._ending for each in takings if each._ending is not None], takings[0].name
        if not all(end.done() for end in ends):
            await answered(_all_of(ends), timeout, f"{name!r} is released")
        for taking in takings:
            taking._ending = None
        for end in ends:
            held = end.result()
            if held is False or isinstance(held, errors.LockLost):
                reason = held or f"{name!r} was lost while it was being released"
                raise errors.LockLost(
                    f"an item of queue {name!r} was lost before its work was done ({reason}):"
                    " another program may have taken it"
                )
            if isinstance(held, Exception):
                raise held

    def _released(self, holder: Holder, done: bool, end: End, held: Any) -> None:
        if held:
            holder.granted = holder.lost = (
                _ignore  # they refer to it, and the cycle would be costly
            )
            end.set_result(held)
        else:
            self._resuming_end = asyncio.ensure_future(self._end_again(holder, done, end))

    async def _end_again(self, holder: Holder, done: bool, end: End) -> None:
        """The lease ended before the release arrived; the work counts if the claim is resumed."""
        held = False
        try:
            held = await self._is_resumed(holder) and await self._let_go(holder, done)
        finally:
            end.set_result(held)

    async def _end_lost(self, done: bool, result: bytes | None) -> Any:
        try:
            if done:
                await self.resume()
            holder = self._last()
        except errors.RayconsError as error:
            return error
        self._held.remove(holder)
        holder.result = result
        return await self._let_go(holder, done)


async def _all_of(ends: Sequence[End]) -> None:
    """Wait for ends, most of which come with one answer; they go on if this is cancelled."""
    for end in reversed(ends):
        if not end.done():
            await asyncio.shield(end)


def _ignore(news: Any) -> None:
    pass
