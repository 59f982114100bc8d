"""Passes answers from the thread of a client library to the event loop."""

import asyncio
from typing import Any

from raycons.util import thread_locks

Outcome = tuple[asyncio.Future[Any], Any, BaseException | None]


class ThreadsafeFutures:
    """Collects answers, so that many of them wake the loop only once."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._lock = thread_locks.Lock()
        self._outcomes: list[Outcome] = []

    def create_future(self) -> asyncio.Future[Any]:
        """Create the future of an answer."""
        return self._loop.create_future()

    def set_result(
        self, answer: asyncio.Future[Any], value: Any, error: BaseException | None = None
    ) -> None:
        """Set the result of `answer`, from any thread."""
        with self._lock:
            self._outcomes.append((answer, value, error))
            wake = len(self._outcomes) == 1
        if wake:
            self._loop.call_soon_threadsafe(self._deliver)

    def _deliver(self) -> None:
        with self._lock:
            outcomes, self._outcomes = self._outcomes, []
        for answer, value, error in outcomes:
            if answer.done():
                continue
            if error is None:
                answer.set_result(value)
            else:
                answer.set_exception(error)
