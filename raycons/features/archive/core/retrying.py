"""Repeats the requests of a start while the bucket is busy or away."""

import math
from collections.abc import Awaitable, Callable, Sequence

from raycons.errors import ArchiveError
from raycons.features.archive.core.contract import Bucket, Listed, Runtime, Unreachable
from raycons.util.backoff import doubled

FIRST_PAUSE_S, MAX_PAUSE_S = 0.25, 2.0


class Retrying:
    """A `Bucket` that repeats each request for up to `timeout_s`, until `stop` is called.

    Each request has its own limit, because a large archive may take longer than that to read. A
    repetition is harmless: by the contract, a write that has failed may take effect at any time.
    """

    def __init__(self, bucket: Bucket, runtime: Runtime, timeout_s: float) -> None:
        self.url, self.server = bucket.url, bucket.server
        self.blocked_reason = ""  # the failure of the request that is being repeated
        self._bucket = bucket
        self._runtime = runtime
        self._timeout_s: float | None = timeout_s
        self._gave_up_at = -math.inf
        self._verdict = ""  # why it did so

    def stop(self) -> None:
        """Pass each failure on from now on: a writer repeats by itself, and reports the cause."""
        self._timeout_s = None

    async def get(self, name: str) -> bytes | None:
        return await self._repeat(lambda: self._bucket.get(name))

    async def put(self, name: str, content: bytes) -> None:
        await self._repeat(lambda: self._bucket.put(name, content))

    async def create(self, name: str, content: bytes) -> bool:
        """See Bucket. After a lost answer, it may take its own object for another's."""
        return await self._repeat(lambda: self._bucket.create(name, content))

    async def list(self, folder: str = "") -> Sequence[Listed]:
        return await self._repeat(lambda: self._bucket.list(folder))

    async def delete(self, names: Sequence[str]) -> None:
        await self._repeat(lambda: self._bucket.delete(names))

    def prefetch(self, objects: Sequence[Listed]) -> None:
        self._bucket.prefetch(objects)

    async def _repeat[T](self, request: Callable[[], Awaitable[T]]) -> T:
        began, pause_s = self._runtime.now(), FIRST_PAUSE_S
        if self._timeout_s is not None and began < self._gave_up_at + MAX_PAUSE_S:
            raise ArchiveError.timed_out(self._verdict)  # callers try again, and would wait again
        while True:
            try:
                answer = await request()
            except Unreachable as error:
                if self._timeout_s is None:
                    raise
                self.blocked_reason, now = str(error), self._runtime.now()
                if (left_s := began + self._timeout_s - now) <= 0:
                    self._gave_up_at = now
                    self._verdict = f"{error}; gave up starting after {now - began:.0f} s"
                    raise ArchiveError.timed_out(self._verdict) from None
                await self._runtime.sleep(min(pause_s, left_s))
                pause_s = doubled(pause_s, MAX_PAUSE_S)
            else:
                self.blocked_reason = ""
                return answer
