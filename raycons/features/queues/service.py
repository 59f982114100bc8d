"""The supervisor proposes the ticks of schedules, so they need no program of the user.

Ray starts a supervisor again that has ended, and the next one goes on after each schedule's last
tick, which the cluster has.
"""

import asyncio
import logging
from collections.abc import Callable

from raycons.features.queues.ticker import ScheduleTicker
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import MemberActors
from raycons.runtime.cluster.supervision.service import Service

log = logging.getLogger(__name__)


class TickerService(Service):
    """Runs a `ScheduleTicker` with the supervisor's client, until that is closed."""

    def __init__(self, cluster: str, actors: Callable[[], MemberActors | None]) -> None:
        self._client: AsyncClient | None = None
        self._ticker: ScheduleTicker | None = None
        self._task: asyncio.Task[None] | None = None

    def follow(self, client: AsyncClient) -> None:
        """Propose ticks through this client, unless that is under way."""
        if client is not self._client or self._task is None or self._task.done():
            self._client, self._ticker = client, ScheduleTicker(client)
            self._task = asyncio.create_task(_run(self._ticker))

    @property
    def notes(self) -> tuple[str, ...]:  # type: ignore[override]  # nobody else assigns them
        return self._ticker.notes() if self._ticker else ()


async def _run(ticker: ScheduleTicker) -> None:
    try:
        await ticker.run()
    except Exception:
        log.exception("event=ticking-failed")  # the next `follow` begins again
