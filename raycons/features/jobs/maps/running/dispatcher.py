"""Keeps a scheduler running for each batch that is this coordinator's.

The coordinator of a job has the batches that name this job. The cluster's has all others: those of
its own job, of earlier releases, and of jobs whose coordinator has ended. If two of them schedule
one batch for a moment, they only repeat each other's work.
"""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import NamedTuple

import msgspec

from raycons.errors import BadArgument, Compacted
from raycons.features.jobs.maps.progress import NO_WAITER
from raycons.features.jobs.maps.running.jobs import coordinator_number
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.storage.keys import MADE, WAITERS
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.transport.threads import call_in_thread

LOOK_S = 5.0  # between two looks at the coordinators of jobs, while there are some
ANSWER_S = 1.0  # without Ray's head there is no result, and the last one holds
GRACE_S = 2.0  # for which a program still counts as waiting: it may only have lost its connection


class _Scheduled(NamedTuple):
    scheduler: BatchScheduler
    task: asyncio.Task[None]
    spec: BatchSpec  # as it is stored
    has_waiter: bool  # or needs none


class Dispatcher:
    """Follows the specs of all batches, and the programs that wait for them."""

    def __init__(
        self,
        client: AsyncClient,
        job: str,
        make_scheduler: Callable[[str, BatchSpec], BatchScheduler],
        list_coordinators: Callable[[], Collection[int]] | None,
    ) -> None:
        """The cluster's coordinator gives `list_coordinators`, which asks Ray and may block."""
        self._client = client
        self._job = job
        self._make_scheduler = make_scheduler
        self._list_coordinators = list_coordinators
        self._specs: dict[str, BatchSpec] = {}  # by identity
        self._waiters: set[str] = set()  # their keys, without the prefix
        self._scheduled: dict[str, _Scheduled] = {}
        self._changed = asyncio.Event()
        self._coordinators: Collection[int] = ()  # that run; see `coordinator_number`
        self._needs_look = False
        self._look: asyncio.Task[Collection[int]] | None = None

    async def run(self) -> None:
        """Run until the cluster is out of reach; raises the reason."""
        parts = self._follow(MADE, self._take_spec), self._follow(WAITERS, self._take_waiter)
        tasks = [*map(asyncio.create_task, (*parts, self._dispatch()))]
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in (*tasks, *(each.task for each in self._scheduled.values())):
                task.cancel()

    def look_again(self) -> None:
        """The coordinator of a job has been started."""
        self._needs_look = True
        self._changed.set()

    async def has_work(self) -> bool:
        """Whether a batch of this coordinator has units to run, or gets more inputs."""
        for id, (_, _, spec, has_waiter) in reversed([*self._scheduled.items()]):
            if has_waiter and not spec.is_stopped:
                records = BatchRecords(self._client, id)
                with suppress(BadArgument):  # it was deleted, or has other inputs
                    if spec.is_growing and await records.has_reader():
                        return True
                    if await records.has_work(spec):
                        return True
        return False

    async def _follow(self, prefix: bytes, take: Callable[[str, bytes | None], None]) -> None:
        """Call `take` with the rest of each key and its value, now and after each change."""
        kv: AsyncKv[bytes] = AsyncKv(self._client, "bytes")
        known: set[bytes] = set()

        def changed(key: bytes, value: bytes | None) -> None:
            (known.discard if value is None else known.add)(key)
            take(key.removeprefix(prefix).decode(), value)
            self._changed.set()

        while True:
            found = await kv.range(prefix=prefix)
            for key in known - {entry.key for entry in found}:
                changed(key, None)
            for entry in found:
                changed(entry.key, entry.value or b"")
            with suppress(Compacted):
                async for change in kv.watch(prefix, after=found.revision):
                    changed(change.key, change.value)

    def _take_spec(self, id: str, value: bytes | None) -> None:
        if value is None:
            self._specs.pop(id, None)
            return
        spec = self._specs[id] = msgspec.msgpack.decode(value, type=BatchSpec)
        if spec.job not in ("", self._job):
            self._needs_look |= coordinator_number(spec.job) not in self._coordinators

    def _take_waiter(self, key: str, value: bytes | None) -> None:
        def forget() -> None:
            self._waiters.discard(key)
            self._changed.set()

        if value is None:
            asyncio.get_running_loop().call_later(GRACE_S, forget)
        else:
            self._waiters.add(key)

    async def _dispatch(self) -> None:
        loop = asyncio.get_running_loop()
        look_at = loop.time()
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(look_at if any(self._coordinators) else None):
                    await self._changed.wait()
            self._changed.clear()
            specs = {**self._specs}  # before the look: a coordinator starts before it is named
            if self._needs_look or (any(self._coordinators) and loop.time() >= look_at):
                await self._find_coordinators()
                look_at = loop.time() + LOOK_S
            mine = {id: spec for id, spec in specs.items() if self._is_mine(spec.job)}
            for id in self._scheduled.keys() - mine.keys():
                self._scheduled.pop(id).task.cancel()
            awaited = {key.partition("/")[0] for key in self._waiters}
            for id, spec in mine.items():
                self._schedule(id, spec, has_waiter=spec.is_detached or id in awaited)

    async def _find_coordinators(self) -> None:
        self._needs_look = False
        if self._list_coordinators is None:
            return
        look = self._look = self._look or asyncio.create_task(
            call_in_thread(self._list_coordinators)
        )
        if (await asyncio.wait([look], timeout=ANSWER_S))[0]:
            self._look = None
            with suppress(Exception):  # Ray has no common class for them
                self._coordinators = look.result()
                return
        self._needs_look = True
        asyncio.get_running_loop().call_later(ANSWER_S, self._changed.set)

    def _is_mine(self, job: str) -> bool:
        if self._list_coordinators is None:
            return job == self._job
        number = coordinator_number(job)
        return not number or number not in self._coordinators

    def _schedule(self, id: str, spec: BatchSpec, *, has_waiter: bool) -> None:
        before = self._scheduled.get(id)
        # By identity: a spec that is stored again makes the scheduler look for units again.
        if before is not None and before.spec is spec and before.has_waiter == has_waiter:
            return
        given = spec if has_waiter else msgspec.structs.replace(spec, paused=NO_WAITER)
        if before is None:
            scheduler = self._make_scheduler(id, given)
            task = asyncio.create_task(scheduler.run())
        else:
            scheduler, task = before[:2]
            scheduler.update(given)
        self._scheduled[id] = _Scheduled(scheduler, task, spec, has_waiter)
