"""Reads the next objects while one is in use, within a bound on memory."""

import asyncio
from collections import deque
from collections.abc import Sequence

from raycons.config import MIB
from raycons.features.archive.core.contract import Listed
from raycons.util.tasks import ignore_outcome

AHEAD_OBJECTS = 16
AHEAD_BYTES = 12 * MIB


class Prefetching:
    """`get` and `prefetch` of a bucket, on the subclass's `_get`."""

    def __init__(self) -> None:
        self._expected: deque[Listed] = deque()
        self._ahead: dict[str, tuple[int, asyncio.Task[bytes | None]]] = {}

    async def _get(self, name: str) -> bytes | None:
        raise NotImplementedError

    def prefetch(self, objects: Sequence[Listed]) -> None:
        for _, task in self._ahead.values():
            task.cancel()
        self._expected, self._ahead = deque(objects), {}
        self._read_ahead()

    async def get(self, name: str) -> bytes | None:
        if name not in self._ahead:
            return await self._get(name)
        _, task = self._ahead.pop(name)
        self._read_ahead()
        return await task

    def _read_ahead(self) -> None:
        while self._expected and len(self._ahead) < AHEAD_OBJECTS:
            if sum(size_bytes for size_bytes, _ in self._ahead.values()) >= AHEAD_BYTES:
                return
            name, size_bytes = self._expected.popleft()
            task = asyncio.create_task(self._get(name))
            ignore_outcome(task)
            self._ahead[name] = size_bytes, task
