"""Completes the output folder after all units, in a worker that the coordinator chooses."""

import secrets
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

from raycons.errors import OutputUnreachable, RowsFailed
from raycons.features.jobs.input_files.tables.shards import Shard
from raycons.features.jobs.map_batches.core.contract import Overtaken, Unwanted
from raycons.features.jobs.map_batches.core.format import FailedRow, file_name
from raycons.features.jobs.map_batches.core.inventory import shards_of
from raycons.features.jobs.map_batches.core.lost_rows import count_lost_rows
from raycons.features.jobs.map_batches.core.output import Output
from raycons.features.jobs.map_batches.core.runs import UnitEnd, finish_run
from raycons.features.jobs.map_batches.output import map_in_threads, open_output
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.errors import first_errors
from raycons.features.jobs.maps.running.worker import CannotRun
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.row_records import Ending
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.serialization.pickles import loads

PARALLEL_REWRITES = 8  # each holds a row group in memory


@dataclass(frozen=True)
class LastStep:
    """The `last_step` of a batch, for the run with this number of the folder with this identity."""

    output: str
    id: str
    run: int
    token: str = field(default_factory=secrets.token_hex)  # each start has its own last step

    def __call__(self, client: BlockingClient, batch: str, spec: BatchSpec) -> Ending:
        """Raises CannotRun, and BadArgument for what only the user can mend."""

        def ask[T](read: Callable[[BatchRecords], Awaitable[T]]) -> T:
            return client.run(lambda it: retry_until_served(partial(read, BatchRecords(it, batch))))

        def check_batch() -> None:
            if ask(BatchRecords.read_spec)[1].round != spec.round:
                raise Overtaken("the job was restarted or retried")

        ends = ask(unit_ends)
        try:
            check_batch()
            output, by_name = open_output(self.output), {n: end for n, (_, end) in ends.items()}
            in_threads = partial(map_in_threads, threads=PARALLEL_REWRITES)
            done, failed, again = finish_run(
                output, self.id, self.run, by_name, check_batch, in_threads
            )
            if not again and any(end.failure for end in by_name.values()):
                return _with_lost_rows(output, done, failed, spec)
        except Unwanted as error:
            raise CannotRun(f"{error}: call map_batches again") from error
        except (Overtaken, OutputUnreachable) as error:
            raise CannotRun(str(error)) from error
        return Ending(done, failed, [ends[name][0] for name in again])


def _with_lost_rows(output: Output, done: int, failed: int, spec: BatchSpec) -> Ending:
    """The end of a job in which `failed` counts each shard without a file as one row."""
    (record, _), files = output.record(), output.summaries()
    lost = [it for name, it in shards_of(record).items() if name not in files] if record else []
    if record is None or not lost:
        return Ending(done, failed)
    failed -= len(lost)
    failed += count_lost_rows(lost, record.inputs, done + failed, spec.rows)
    return Ending(done, failed)


async def unit_ends(records: BatchRecords) -> dict[str, tuple[int, UnitEnd]]:
    """The number of each selected unit, and how it has ended if it has, by its file's name."""
    selection = await records.selection(await records.read_full_spec())
    errors = await first_errors(records, selection, selection.total)
    failed = {selection.units[each.number]: each for each in errors}
    found = {}
    for unit, shard in (await read_shards(records, selection.pages)).items():
        if (error := failed.get(unit)) is None:
            end = UnitEnd()
        elif error.error.startswith(f"{RowsFailed.__name__}:"):
            end = UnitEnd(has_failed_rows=True)
        else:
            end = UnitEnd(failure=FailedRow(shard.file.path, None, error.error, error.traceback))
        found[file_name(shard)] = unit, end
    return found


async def read_shards(records: BatchRecords, pages: Mapping[int, int]) -> dict[int, Shard]:
    """The shard of each unit in these sets, which are given by page."""
    found = {}
    for page, units in sorted(pages.items()):
        first = page * PAGE
        inputs = await records.inputs.between(first, first + units.bit_length())
        for unit, packed in enumerate(inputs, first):
            if units >> unit - first & 1:
                found[unit] = loads(await records.unpack(packed)).shard
    return found
