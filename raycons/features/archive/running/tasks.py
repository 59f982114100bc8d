"""The `Runtime` of the archive's decisions, on asyncio."""

import asyncio
import logging
import os
import secrets
import time
from collections.abc import Coroutine
from typing import Any

from raycons.runtime.member.clock import boottime

log = logging.getLogger(__name__)


class Tasks:
    """The coroutines of one run, which end together."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[None]] = set()

    def now(self) -> float:
        """See Runtime. The clock also counts the time for which the host was suspended."""
        return boottime()

    def date(self) -> float:
        return time.time()

    def random(self) -> int:
        return secrets.randbits(62) + 1

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)

    def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            log.critical("event=archiver-broke", exc_info=task.exception())
            os._exit(70)  # Ray starts the next process, which rejoins the run
