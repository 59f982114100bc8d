"""Runs the client core on asyncio: its connections, its one timer, and its end.

It sends at the end of each turn of the loop, and earlier if a frame is full.
"""

import asyncio
import contextlib
import os
import random
from _thread import get_ident
from collections.abc import Mapping
from typing import Any

from raycons import errors
from raycons.runtime.client.direct import DirectConnection
from raycons.runtime.client.discovery import Discovery, Rediscover
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.client.requests.calls import PendingOperation
from raycons.runtime.client.requests.core import (
    ClientCore,
    DiscoverMembers,
    KeepConnected,
    Output,
    Transmit,
)
from raycons.runtime.client.requests.receivers import complete
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.timers import ResettableTimer
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import ArchiveNews
from raycons.runtime.transport.contract import Address, MakeTransport, PeerId
from raycons.runtime.transport.tasks import start_task

_CLOSE_S = 5.0  # how long to wait until another loop has closed its client


class ClientDriver(NotPicklable):
    """Gives the core the events of transport and timer, and carries out what the core returns.

    The base of `raycons.runtime.client.shell.AsyncClient`, which describes the arguments. It is a
    base and not a member, so that an operation costs no further call.
    """

    def __init__(
        self,
        transport: MakeTransport,
        members: Mapping[PeerId, Address],
        rediscover: Rediscover | None,
        settings: ClientSettings | None,
        seed: int | None,
        home: str | None,
    ) -> None:
        self.settings = settings or ClientSettings()
        self._loop = asyncio.get_running_loop()
        # A call runs on this loop if it comes from the loop's thread while the loop runs, because a
        # thread runs one loop at a time. This check is cheaper than `get_running_loop`.
        self._thread = get_ident()
        self._is_running = self._loop.is_running
        self._new_future = self._loop.create_future
        source = random.SystemRandom() if seed is None else random.Random(seed)
        self._now = boottime()
        self._due = self._now + self.settings.timeout_s  # the default deadline in this turn
        self._core = ClientCore(source, self.settings, self._now, complete, home)
        self.routing = self._core.routing  # for others to read
        self._turn_begun = False
        self._answered = False  # this turn began with answers, and has no new operation yet
        self._alarm = ResettableTimer(self._loop, self._on_timer)
        self._closed = False
        self._process = os.getpid()
        self._closing: asyncio.Task[None] | None = None  # closes a client that was dropped
        self._lost: errors.ClusterLost | None = None  # the reason, if the cluster is gone for good
        self.has_archive = False  # members say so before their first answer
        self._make_transport = transport
        self._transport = transport(self)
        self.direct = DirectConnection(self._core, self._transport, self.settings)
        self._discovery = Discovery(
            rediscover, self._core, self._transport, self._begin_turn, self._close_as_lost
        )
        self._begin_turn()
        self._core.update_addresses(members, self._now)
        if members:
            self._core.postpone_discovery(self._now)

    @property
    def closed(self) -> bool:
        """Whether it was closed, also because its cluster is gone."""
        return self._closed

    @property
    def leader(self) -> PeerId:
        """The leader, as far as this client knows; 0: unknown."""
        return self._core.routing.leader

    @property
    def members(self) -> dict[PeerId, Address]:
        """The members' addresses, as far as this client knows."""
        routing = self._core.routing
        return {id: at for id, at in routing.addresses.items() if id not in routing.unlisted}

    @property
    def reachable(self) -> list[PeerId]:
        """The members that this client is connected to."""
        return list(self._core.routing.connected)

    # --- events from the transport ----------------------------------------------------------------

    def connected(self, member: PeerId) -> None:
        self._begin_turn()
        self._core.connected(member, self._now)

    def lost(self, member: PeerId) -> None:
        self._begin_turn()
        self._core.lost(member, self._now)

    def received(self, member: PeerId, message: Any) -> None:
        if type(message) is ArchiveNews:
            self._archive_news(message)
        elif self._turn_begun:
            self._core.received(member, message, self._now)
        elif self._lost is None:
            self._turn_begun = self._answered = True
            self._now = boottime()
            try:
                self._core.received(member, message, self._now)
            finally:
                # The callers that were just answered run first, and may submit more. If others
                # still wait, their answers may follow in this iteration of the loop.
                if self._core.in_flight:
                    self._loop.call_soon(self._loop.call_soon, self._end_turn)
                else:
                    self._loop.call_soon(self._end_turn)

    def _archive_news(self, news: ArchiveNews) -> None:
        self.has_archive = True
        if news.superseded and self._closing is None:
            lost = errors.ClusterLost(news.superseded)
            self._closing = start_task(self._close_as_lost(lost), "close a client")

    # --- turns of the loop ------------------------------------------------------------------------

    def _begin_turn(self) -> None:
        """Read the clock once a turn, and schedule the turn's end after its operations."""
        if not self._turn_begun:
            if self._lost is not None:
                raise errors.ClusterLost(*self._lost.args)  # not one that remembers earlier calls
            self._turn_begun = True
            self._now = boottime()
            self._due = self._now + self.settings.timeout_s
            self._loop.call_soon(self._end_turn)

    def _join_turn(self) -> None:
        """Add an operation to this turn, in which its caller may also have received an answer."""
        if self._turn_begun:
            self._now = boottime()
            self._due = self._now + self.settings.timeout_s
        else:
            self._begin_turn()
        self._answered = False

    def _send_frame(self, pending: PendingOperation) -> None:
        """Send a full frame now, so that the leader works while this turn gathers the next."""
        self._perform(self._core.send_frame(pending, boottime()))
        self._transport.flush()

    def _end_turn(self) -> None:
        self._turn_begun = self._answered = False
        if self._closed:
            return
        self._perform(self._core.end_of_turn(boottime()))
        self._transport.flush()
        if self.direct.member and self.direct.member != self.routing.reachable_leader:
            self.direct.close()
        due = self._core.next_deadline()
        # A timer that fires too early does no harm, and deadlines mostly move later.
        if due < self._alarm.due:
            self._alarm.set(due)

    def _perform(self, outputs: list[Output]) -> None:
        for output in outputs:
            if type(output) is Transmit:
                self._transport.send(output.member, output.message)
            elif type(output) is KeepConnected:
                self._transport.update_addresses(output.addresses)
            elif type(output) is DiscoverMembers:
                self._discovery.start()

    def _on_timer(self) -> None:
        if self._closed or self._lost is not None:
            return
        self._begin_turn()
        self._core.tick(boottime())

    # --- closing ----------------------------------------------------------------------------------

    async def close(self) -> None:
        """End all operations, with Closed or OutcomeUnknown, then the session and the connections.

        If another loop runs here, the client's own loop does the work. In a forked child nothing
        happens, because the connections and the session belong to the parent.
        """
        if self._closed or os.getpid() != self._process:
            return
        if asyncio.get_running_loop() is not self._loop:
            await self._close_on_loop()
            return
        await self._finish_work()
        await self._close()

    async def _finish_work(self) -> None:
        """Called by `close` while operations still work."""

    async def _close(self) -> None:
        if self._closed:
            return
        self._closed = True
        self._alarm.cancel()
        self._discovery.cancel()
        self.direct.close()
        self._perform(self._core.close(boottime()))
        await asyncio.sleep(0)  # lets the transport send the end of the session
        await self._transport.close()

    async def _close_as_lost(self, error: errors.ClusterLost) -> None:
        self._lost = error
        await self.close()

    def drop(self) -> None:
        """Close a client that nobody references any more, without waiting; from any thread."""
        if self._closed or os.getpid() != self._process:
            return
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._close_soon)

    def _close_soon(self) -> None:
        self._closing = start_task(self.close(), "close a client")

    async def _close_on_loop(self) -> None:
        if not self._loop.is_running():
            self.drop()  # takes effect if the loop runs again
            return
        closing = asyncio.run_coroutine_threadsafe(self.close(), self._loop)
        await asyncio.wait((asyncio.wrap_future(closing),), timeout=_CLOSE_S)
