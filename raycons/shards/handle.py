"""A job over files, for asyncio.

job = await cluster.map_batches("embed", Embedder, "in/*.parquet", output="out")
await job.watch()
"""

# ruff: noqa: ASYNC109 - as all calls of a cluster, these raise errors that say what is certain

from __future__ import annotations

import asyncio
import pickle
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn

from raycons.batches.handle import AsyncBatch, retry_until_timeout
from raycons.batches.progress import Progress
from raycons.batches.storage.selection import UnitSelection
from raycons.batches.storage.spec import BatchSpec
from raycons.errors import BadArgument, OutputUnreachable, RowsFailed
from raycons.shards.core.format import FailedRow
from raycons.sources.tables.formats import require_pyarrow


class AsyncFileBatch(AsyncBatch[None]):
    """A job over files, made by `cluster.map_batches`. Its results are in `output`.

    Its progress is in input rows. `running`, `durations` and `errors` are about its units, the
    shards. `delete` keeps the files, and the same `map_batches` takes them over.
    """

    def __repr__(self) -> str:
        return f"<AsyncFileBatch {self.name!r} to {self.output}>"

    @property
    def output(self) -> str:
        """The absolute path, or the address, of the folder with the results."""
        return self._spec.output

    def __aiter__(self) -> NoReturn:
        raise no_results(self.name, self.output)

    async def watch(self, *, timeout: float | None = None) -> Progress:
        """Show a progress bar until the output is complete; returns the end.

        Without a terminal or a notebook, it writes lines to standard error.

        Raises:
            RowsFailed: all other rows are written. With `errors="return"`, it returns instead.
            BatchCancelled: the job was cancelled.
            BatchPaused: the job cannot go on as it is.
            BatchDeleted: the job was deleted.
            TimeoutError: it has not ended after `timeout` seconds, and goes on.
        """
        timeout = self._reader.timeout_s if timeout is None else timeout
        return await self._checked(await super().watch(timeout=timeout))

    async def failed(self, *, timeout: float | None = None) -> list[FailedRow]:  # type: ignore[override]
        """The rows that have failed, in the order of the inputs. It reads the output's footers.

        Raises:
            OutputUnreachable: this host does not see the output. `progress` counts them anywhere.
        """
        require_pyarrow()
        from raycons.shards.failures import list_failed_rows
        from raycons.shards.running.last_step import unit_ends

        _, spec = await retry_until_timeout(self._records.read_spec, timeout)
        progress = await self.progress(timeout=timeout)
        if not spec.last_step or (progress.finished and not progress.failed):
            return []
        units = await retry_until_timeout(partial(unit_ends, self._records), timeout)
        ends = {name: end for name, (_, end) in units.items()}
        id = pickle.loads(spec.last_step).id
        rows = await asyncio.to_thread(list_failed_rows, self.output, id, ends)
        if progress.finished and not rows and any(end.has_failed_rows for end in ends.values()):
            raise OutputUnreachable(
                f"job {self.name!r} has failed rows, but their files in {self.output} are gone: "
                "call map_batches again"
            )
        return rows

    async def retry(self, *, timeout: float | None = None) -> int:
        """Run the failed rows again, and go on after `cancel`; returns how many had failed."""
        failed = (await self.progress(timeout=timeout)).failed
        await super().retry(timeout=timeout)
        return failed

    async def _checked(self, end: Progress) -> Progress:
        if not end.failed or self._reader.errors == "return":
            return end
        error = RowsFailed(
            f"{end.failed:,} of {end.total:,} rows of job {self.name!r} failed, and the others are "
            f"in {self.output}. failed() and the folder _failed list them; retry(), or the same "
            "map_batches with mended code, runs only these"
        )
        with suppress(OutputUnreachable):
            for first in (await self.failed())[:1]:
                where = first.file if first.number is None else f"{first.file}:{first.number}"
                error.add_note(f"\nThe first is {where}:\n{first.traceback or first.error}")
        raise error

    async def _selection(self) -> UnitSelection:
        # Each run selects only the shards that are left, and all runs are one job.
        _, spec = await self._records.read_spec()
        if spec.last_step != self._spec.last_step:
            self._spec, self._selected = await self._records.read_full_spec(), None
            self.total = self._spec.total
        return await super()._selection()


def no_results(name: str, output: str) -> BadArgument:
    """The error for a loop over a job."""
    return BadArgument(
        f"the results of job {name!r} are files: call watch(), and then read {output}"
    )


def class_for(spec: BatchSpec) -> type[AsyncBatch[Any]]:
    """The class of the handles of a batch."""
    return AsyncFileBatch if spec.output else AsyncBatch
