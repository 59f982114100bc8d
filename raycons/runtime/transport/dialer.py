"""Keeps one connection to one address alive."""

import asyncio
import ssl
from collections.abc import Callable
from typing import Any

from raycons.runtime.transport import resolving
from raycons.runtime.transport.connection import Connection
from raycons.runtime.transport.contract import Address
from raycons.runtime.transport.frame_receiver import TransportContext
from raycons.runtime.transport.local import connect_locally
from raycons.runtime.transport.reconnect_queue import ReconnectQueue
from raycons.runtime.transport.tasks import start_task
from raycons.util.backoff import doubled


class Dialer:
    """Dials, waits until the connection ends, and dials again, in one task.

    The pause doubles from `first_backoff_s` to `max_backoff_s`, minus a random part, so that
    members that lost the same peer do not return at the same moment. It is reset once a connection
    has lasted longer than the longest pause: a connection that closes right after its greeting was
    no success. After a refusal the pause may grow longer, so that surplus clients do not keep a
    member busy.
    """

    def __init__(
        self,
        address: Address,
        make: Callable[[], Connection],
        common: TransportContext,
        context: ssl.SSLContext | None,
        *,
        failed: Callable[[str], None] | None = None,
        may_dial: Callable[[], bool] = lambda: True,
        refused_backoff_s: float = 0.0,
        queue_for: Callable[[Address], ReconnectQueue] | None = None,
    ) -> None:
        """`make` creates a connection; `failed` is called if an attempt opens no socket.

        `refused_backoff_s`: the longest pause after a refusal, if it exceeds `max_backoff_s`.
        `queue_for`: where to wait while an address is down; None: retry independently.
        """
        self.address = address  # may be changed; the next attempt uses it
        self._make = make
        self._settings = common.settings
        self._random = common.random
        self._context = context
        self._failed = failed
        self._may_dial = may_dial
        self._refused_backoff_s = max(refused_backoff_s, common.settings.max_backoff_s)
        self._queue_for = queue_for
        self._queue: ReconnectQueue | None = None
        self._hurry = asyncio.Event()
        self._connection: Connection | None = None
        self._task = start_task(self._run(), f"dial {address}")

    def retry_now(self) -> None:
        """The address seems to answer again: retry now, without waiting for the pause to end."""
        self._hurry.set()

    def stop(self) -> None:
        """Stop dialing; a connection without a completed greeting is closed."""
        self._task.cancel()
        self._leave_queue()
        if self._connection is not None and self._connection.peer is None:
            self._connection.abort()

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        pause_s = self._settings.first_backoff_s
        while True:
            began = loop.time()
            may_dial = self._may_dial()
            if may_dial:
                await self._attempt()
            self._leave_queue()
            connection = self._connection
            was_open = connection is not None and connection.peer is not None
            lasted = was_open and loop.time() - began > self._settings.max_backoff_s
            if lasted:
                pause_s = self._settings.first_backoff_s
            refused = connection is not None and connection.refused
            longest_s = self._refused_backoff_s if refused else self._settings.max_backoff_s
            pause_s = min(pause_s, longest_s)
            self._connection = None
            self._hurry.clear()
            if self._queue_for is not None and may_dial and (connection is None or lasted):
                self._queue = self._queue_for(self.address)
                await self._queue.wait(self._hurry)
                continue
            try:
                async with asyncio.timeout(pause_s * self._random.uniform(0.5, 1.0)):
                    await self._hurry.wait()
                pause_s = self._settings.first_backoff_s
            except TimeoutError:
                pause_s = doubled(pause_s, longest_s)

    def _leave_queue(self) -> None:
        if self._queue is not None:
            self._queue.leave(self._hurry)

    async def _attempt(self) -> None:
        """One connection, from the attempt to its end."""
        try:
            async with asyncio.timeout(self._settings.connect_timeout_s):
                connection = await self._connect()
        except (OSError, TimeoutError) as error:
            if self._failed is not None:
                host, port = self.address
                self._failed(f"{host}:{port} cannot be reached: {str(error) or 'no answer'}")
            return
        self._connection = connection
        if self._queue_for is not None:
            self._leave_queue()  # the address may have changed
            self._queue_for(self.address).reached(self._hurry)
        # Not a plain await: stopping this task would cancel the future that others wait for.
        await asyncio.wait((connection.ended,))

    async def _connect(self) -> Connection:
        loop = asyncio.get_running_loop()
        if self._context is None:
            sock = connect_locally(self.address)
            if sock is not None:
                _, connection = await loop.create_unix_connection(self._make, sock=sock)
                if connection.ended.done():
                    # uvloop closed it, and another file may have its descriptor by now
                    sock.detach()
                return connection
        # Certificates of a Ray cluster rarely list every node's address. The greeting proves that
        # the other side is the dialed member.
        tls: dict[str, Any] = {"ssl": self._context, "server_hostname": ""} if self._context else {}
        _, connection = await resolving.connect(
            *self.address, lambda host, port: loop.create_connection(self._make, host, port, **tls)
        )
        return connection
