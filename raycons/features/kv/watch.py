"""Watches: the changes of a range of keys, as they happen.

    entries = await kv.range(prefix="jobs/")
    async for change in kv.watch("jobs/", after=entries.revision):
        work_on(change.key, change.value)

A watch returns every change once, in the order of revisions. The client repeatedly asks the leader
for the changes after the last revision that it has seen, and the leader answers when there are any.
So a watch survives the failure of any member, and with a slow consumer it holds only one answer.
"""

import asyncio
from dataclasses import dataclass
from types import TracebackType
from typing import Any, Self

from msgspec.structs import replace

from raycons import errors
from raycons.features.kv.watch_feed import WatchFeed
from raycons.runtime.client import long_waits
from raycons.runtime.client.names import INTERNAL
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.serialization.codecs import ValueCodec
from raycons.runtime.serialization.unreadable import decode_value
from raycons.runtime.state_machines.kv.commands import Range
from raycons.util.numeric import real_number
from raycons.util.tasks import ignore_outcome

RETRY_S = 0.1  # the pause after a failed question


@dataclass(frozen=True, slots=True)
class Change[V]:
    """A key that was set, or deleted."""

    key: bytes
    value: V | None  # None: the key was deleted
    revision: int
    create_revision: int  # 0 for a deletion; so is `version`
    version: int  # 1 after the first put, one more with each
    last: bool  # the last change of its revision: a transaction can change several keys

    @property
    def deleted(self) -> bool:
        """Whether the key was deleted."""
        return self.version == 0

    @property
    def name(self) -> str:
        """The key as text; bytes that are not UTF-8 are shown as backslash escapes."""
        return self.key.decode("utf-8", "backslashreplace")


class AsyncWatch[V](NotPicklable):
    """An infinite iterator over changes, returned by `AsyncKv.watch`.

    All changes up to `revision` have been returned, so a watch that begins after it misses nothing.
    """

    holder: object = None  # the handle, which would close the client if nothing referred to it
    skips_internal = False
    """@private"""

    def __init__(
        self,
        client: AsyncClient,
        codec: ValueCodec[V],
        span: tuple[bytes, bytes | None],
        after: int | None,
        timeout: float | None,
    ) -> None:
        self.client = client  # a forked child replaces it
        self._codec = codec
        self._feed = WatchFeed(*span, after or 0)
        self._span = span
        self._after = after  # None: begin at the current revision
        self._begun = False
        self._timeout = _check_timeout(timeout)
        self._start = WatchStart.now(client) if after is None else None

    @property
    def revision(self) -> int:
        """The revision up to which all changes have been returned."""
        return self._feed.revision

    @property
    def fetched(self) -> bool:
        """Whether any fetched changes are waiting to be taken."""
        return len(self._feed) > 0

    async def begin(self) -> None:
        """Wait until the watch has begun, as `async with` and the first iteration do.

        Raises FutureRevision if `after` is in the future.
        """
        if self._begun:
            return
        revision = None if self._start is None else await self._start.revision()
        if revision is None:
            revision = await _current_revision(self.client)
        if self._after is None:
            self._feed = WatchFeed(*self._span, revision)
        elif self._after > revision:
            raise errors.FutureRevision(
                f"a watch cannot begin after revision {self._after}: the newest is {revision}"
            )
        self._begun, self._start = True, None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change[V]:
        if not self._feed and not await self.fetch():
            raise StopAsyncIteration
        return self.take()

    def take(self) -> Change[V]:
        """Return the next fetched change. Raises IndexError if there is none."""
        change, last = self._feed.take()
        return Change(
            change.key,
            None if change.value is None else decode_value(self._codec, change.key, change.value),
            change.revision,
            change.create_revision,
            change.version,
            last,
        )

    async def fetch(self) -> bool:
        """Wait for changes. Returns False if the timeout expires first.

        Raises Compacted if any changes were compacted before they were fetched.
        """
        if self._timeout is None:  # a timeout would take a fifth of the time of each delivery
            await self._fetch()
            return True
        try:
            async with asyncio.timeout(self._timeout) as limit:
                await self._fetch()
        except TimeoutError:
            if not limit.expired():
                raise
            return False
        return True

    async def _fetch(self) -> None:
        await self.begin()
        while not self._feed:
            try:
                with long_waits.awaiting():
                    answer = await self.client.changes(self._feed.next_request)
            except (
                errors.Closed,
                errors.ClusterLost,
                errors.Unreachable,
                errors.WrongEventLoop,
            ):
                raise
            except errors.NotApplied, errors.OutcomeUnknown, errors.FutureRevision:
                await asyncio.sleep(RETRY_S)  # there is no leader, or it is not up to date yet
                continue
            except errors.Compacted:
                raise errors.Compacted(
                    f"changes after revision {self._feed.next_request.after}, which the watch has "
                    "not returned yet, were compacted: read the current state with `range`, and "
                    "watch after its revision"
                ) from None
            if self.skips_internal:
                shown = (each for each in answer.changes if not each.key.startswith(INTERNAL))
                answer = replace(answer, changes=tuple(shown))
            self._feed.add_reply(answer)

    async def __aenter__(self) -> Self:
        await self.begin()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        self._feed.clear()


async def _current_revision(client: AsyncClient) -> int:
    """The store's revision, which includes every acknowledged write."""
    done, _ = await client.read(Range(b"\0"), ReadLevel.LINEARIZABLE)
    return done.revision


class WatchStart:
    """Finds the revision at which watches begin "now", although `AsyncKv.watch` cannot wait.

    The read starts with that call, and serves all watches that are created before it is sent. The
    client's writes to keys wait for it: if one overtook it, the watch would begin after that write.
    """

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self.task = asyncio.create_task(self._read())
        self.task.add_done_callback(self._ended)
        ignore_outcome(self.task)  # a watch that nobody iterates over reports nothing
        client.watch_starts[self.task] = 1

    @classmethod
    def now(cls, client: AsyncClient) -> WatchStart | None:
        """The start of a new watch; None without an event loop, which could send the read."""
        if asyncio._get_running_loop() is None:
            return None
        unsent: WatchStart | None = client.companions.get(cls)
        if unsent is None or unsent.task.get_loop() is not asyncio.get_running_loop():
            unsent = client.companions[cls] = cls(client)
        return unsent

    async def revision(self) -> int | None:
        """Wait for the read; None if it has failed earlier, or belongs to another event loop."""
        task = self.task
        if task.done():
            return None if task.cancelled() or task.exception() else task.result()
        if task.get_loop() is not asyncio.get_running_loop():
            return None
        return await asyncio.shield(task)

    async def _read(self) -> int:
        self._client.companions.pop(WatchStart, None)
        return await _current_revision(self._client)

    def _ended(self, task: asyncio.Task[int]) -> None:
        _count_down(self._client, task)
        if self._client.companions.get(WatchStart) is self:  # it was cancelled before it began
            del self._client.companions[WatchStart]


async def after_watch_starts(client: AsyncClient, timeout_s: float | None) -> float | None:
    """Wait until the client's watches have begun; returns what is left of a write's timeout."""
    loop = asyncio.get_running_loop()
    starts = [task for task in client.watch_starts if task.get_loop() is loop]
    if not starts or timeout_s == 0:
        return timeout_s
    limit_s = client.settings.timeout_s if timeout_s is None else timeout_s
    deadline = boottime() + limit_s
    for task in starts:  # it stays listed, so that a later write cannot overtake this one
        client.watch_starts[task] += 1
    try:
        _, waiting = await asyncio.wait(starts, timeout=limit_s)
    finally:
        for task in starts:
            _count_down(client, task)
    if waiting or (left_s := deadline - boottime()) <= 0:
        raise errors.Unavailable.timed_out(
            f"the cluster did not respond within {limit_s:g} s; nothing was written"
        )
    return left_s


def _count_down(client: AsyncClient, start: asyncio.Task[int]) -> None:
    client.watch_starts[start] -= 1
    if not client.watch_starts[start]:
        del client.watch_starts[start]


def _check_timeout(timeout: Any) -> float | None:
    seconds = real_number(timeout)
    if timeout is None or (seconds is not None and seconds > 0):
        return seconds
    raise errors.BadArgument(
        f"timeout is {timeout!r}; expected the number of seconds without a change after which the "
        "watch ends, or None to watch forever"
    )
