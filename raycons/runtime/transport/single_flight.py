"""Lets concurrent callers share one call, so that a process asks Ray once for all its clients."""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Hashable
from typing import Any


class SingleFlight[T]:
    """Runs at most one call per key and event loop at a time. It caches no results."""

    def __init__(self) -> None:
        self._calls: dict[Hashable, asyncio.Task[T]] = {}
        self._callers: Counter[asyncio.Task[T]] = Counter()

    async def run(self, key: Hashable, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Join the call in flight for `key`, or start `call`. It ends with its last caller."""
        key = asyncio.get_running_loop(), key
        task = self._calls.get(key)
        if task is None or task.done():
            task = self._calls[key] = asyncio.create_task(call())
        self._callers[task] += 1
        try:
            return await asyncio.shield(task)
        finally:
            self._callers[task] -= 1
            if not self._callers[task]:
                del self._callers[task]
                if self._calls.get(key) is task:
                    del self._calls[key]
                if not task.get_loop().is_closed():
                    task.cancel()
