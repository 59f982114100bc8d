"""Lets the clients of a process take turns at reconnecting to a member.

If each client retried on its own, a thousand of them would take the CPU from the member that they
wait for. So one of them retries after each pause, and the others follow once it gets through. They
take turns, so that a client that can never connect does not block the rest.
"""

import asyncio
from collections.abc import Hashable
from random import Random
from weakref import WeakValueDictionary

from raycons.runtime.transport.settings import TransportSettings
from raycons.util.backoff import doubled

WINDOW = 32  # concurrent attempts at a member that has returned, which must also hear its peers

_queues: WeakValueDictionary[Hashable, ReconnectQueue] = WeakValueDictionary()


def reconnect_queue(
    member: Hashable, settings: TransportSettings, random: Random
) -> ReconnectQueue:
    """The running loop's queue for `member`. It exists as long as a client refers to it."""
    key = asyncio.get_running_loop(), member, settings
    return _queues.setdefault(key, ReconnectQueue(settings, random))


class ReconnectQueue:
    """The clients that wait for one member; each is represented by the event that wakes it."""

    def __init__(self, settings: TransportSettings, random: Random) -> None:
        self._settings = settings
        self._random = random
        self._waiting: dict[asyncio.Event, None] = {}
        self._trying: set[asyncio.Event] = set()
        self._pause_s = settings.first_backoff_s
        self._timer: asyncio.TimerHandle | None = None

    async def wait(self, client: asyncio.Event) -> None:
        """Wait for the client's turn, or until something else sets its event."""
        self._trying.discard(client)
        self._waiting[client] = None
        self._schedule()
        try:
            await client.wait()
        finally:
            self._waiting.pop(client, None)
            if not self._waiting and self._timer is not None:
                self._timer.cancel()
                self._timer = None

    def reached(self, client: asyncio.Event) -> None:
        """The member has responded to this client, so let the next ones try."""
        self._trying.discard(client)
        self._pause_s = self._settings.first_backoff_s
        self._wake(max(1, WINDOW - len(self._trying)))

    def leave(self, client: asyncio.Event) -> None:
        """The client no longer tries to reach this member."""
        self._trying.discard(client)
        self._waiting.pop(client, None)

    def _schedule(self) -> None:
        if self._waiting and self._timer is None:
            pause_s = self._pause_s * self._random.uniform(0.5, 1.0)  # spreads the processes
            self._timer = asyncio.get_running_loop().call_later(pause_s, self._end_pause)

    def _end_pause(self) -> None:
        self._timer = None
        self._pause_s = doubled(self._pause_s, self._settings.max_backoff_s)
        if len(self._trying) < WINDOW:
            self._wake(1)
        self._schedule()

    def _wake(self, count: int) -> None:
        for _ in range(min(count, len(self._waiting))):
            client = next(iter(self._waiting))
            del self._waiting[client]
            self._trying.add(client)
            client.set()
