"""Keeps a summary of the cluster's batches in the archive, for `raycons status --archive`.

Without it, their progress would cost a replay of the whole archive. It is read from the members,
and written once the archive has all that they had then. So it never shows a result that a new run
would lack. Nothing depends on it, so its failures are ignored.
"""

import asyncio
import contextlib
import logging
import math
from typing import NamedTuple

from raycons.errors import BadArgument, JobDeleted, RayconsError
from raycons.features.archive.core.contract import Runtime
from raycons.features.archive.core.format import BatchSummary, Summary
from raycons.features.archive.core.writer import Writer
from raycons.features.jobs.maps.progress import progress_of
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.shell import AsyncClient
from raycons.util.formatting import shortened

log = logging.getLogger(__name__)

EVERY_S = 5.0
IDLE_FACTOR = 20  # with many batches, it reads for at most a twentieth of the time
LOOK_S = 0.25  # whether the archive has caught up
LAST_S = 5.0  # for each of the two steps at the end of a program, which waits for them
MAX_BATCHES = 1000  # the unfinished ones first
MAX_CHARS = 300  # of a name, and of a reason


class Reading(NamedTuple):
    """A summary that is not written yet."""

    summary: Summary
    ended_at: float  # on the runtime's clock


class _Known(NamedTuple):
    spec: BatchSpec
    summary: BatchSummary
    selection: UnitSelection | None  # kept while the batch runs; see `shared_selection`


class Summaries:
    """The summaries of one run."""

    def __init__(self, client: AsyncClient, writer: Writer, runtime: Runtime) -> None:
        self._client = client
        self._writer = writer
        self._runtime = runtime
        self._known: dict[str, _Known] = {}  # by the identity of the batch
        self._written = Reading(Summary(0.0, -1, ()), -math.inf)
        self._writing = asyncio.Lock()

    async def keep_writing(self) -> None:
        runtime, writer, seen = self._runtime, self._writer, -1
        while not writer.superseded:
            index, began, took_s = writer.archived.index, runtime.now(), 0.0
            try:
                if index != seen:
                    reading = await self._read()
                    took_s = runtime.now() - began
                    while writer.complete_at < reading.ended_at and not writer.superseded:
                        await runtime.sleep(LOOK_S)
                    await self._write(reading)
                    seen = index
            except RayconsError as error:
                log.info("event=summary-postponed error=%s", error)
            except Exception:  # it would end the archiver
                log.exception("event=summary-failed")
            await runtime.sleep(max(EVERY_S, IDLE_FACTOR * min(took_s, EVERY_S)))

    async def read_last(self) -> Reading | None:
        """A summary for `write_last`; None if the members do not answer soon."""
        if self._writer.superseded:
            return None
        with contextlib.suppress(Exception):  # the end of the run matters more
            return await asyncio.wait_for(self._read(), LAST_S)
        return None

    async def write_last(self, reading: Reading | None) -> None:
        """Write that summary. The archive has caught up since it was read."""
        if reading is not None:
            with contextlib.suppress(RayconsError, TimeoutError):
                await asyncio.wait_for(self._write(reading), LAST_S)

    async def _read(self) -> Reading:
        specs = await BatchCatalog(self._client).all()
        known = self._known = {id: self._known[id] for id in specs.keys() & self._known.keys()}
        for id, spec in specs.items():
            # Only a change of its spec lets a finished batch run again.
            if id not in known or known[id].spec != spec or known[id].summary.state != "finished":
                with contextlib.suppress(JobDeleted, BadArgument):  # it has changed meanwhile
                    known[id] = await self._read_batch(id, spec)
        found = [each.summary for each in known.values()]
        found.sort(key=lambda each: (each.state == "finished", each.name))
        summary = Summary(self._runtime.date(), len(found), tuple(found[:MAX_BATCHES]))
        return Reading(summary, self._runtime.now())

    async def _read_batch(self, id: str, spec: BatchSpec) -> _Known:
        records = BatchRecords(self._client, id)
        selection = await records.shared_selection(spec)
        now = await progress_of(records, selection, is_reading=spec.is_open)
        state = "cancelled" if now.cancelled else "paused" if spec.paused else "unfinished"
        summary = BatchSummary(
            name=shortened(spec.name, MAX_CHARS),
            state="finished" if now.finished else state,
            done=now.done,
            failed=now.failed,
            total=now.total,
            estimated=now.estimated or now.reading,
            output=now.output,
            trouble=shortened(spec.paused, MAX_CHARS),
        )
        return _Known(spec, summary, None if now.finished else selection)

    async def _write(self, reading: Reading) -> None:
        async with self._writing:
            new, old = reading.summary, self._written.summary
            if reading.ended_at > self._written.ended_at:
                if (new.count, new.batches) != (old.count, old.batches):
                    await self._writer.write_summary(new)
                self._written = reading
