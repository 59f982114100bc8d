"""Corrects the cluster's counts of rows by what the start of a job has found in its folder.

The counts give the progress, and decide about an early pause. The output does not depend on them.
"""

from contextlib import suppress

from raycons.errors import JobDeleted, RayconsError
from raycons.features.jobs.map_batches.core.format import file_name
from raycons.features.jobs.map_batches.core.runs import Work
from raycons.features.jobs.map_batches.running.last_step import read_shards
from raycons.features.jobs.maps.core.bitmaps import bitmaps_by_page
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.shell import AsyncClient


async def forget_discarded_rows(client: AsyncClient, work: Work) -> None:
    """Before a redo starts, delete the counts of the shards that have no file."""
    names = {*map(file_name, work.shards)} - work.kept.keys()
    if not names or (found := await BatchCatalog(client).find(work.record.job)) is None:
        return
    records = BatchRecords(client, found[0])
    with suppress(JobDeleted):  # the start then makes a new one
        _, counted = await records.rows.all()
        shards = await read_shards(records, bitmaps_by_page(counted))
        await records.rows.delete([unit for unit in shards if file_name(shards[unit]) in names])


async def count_kept_rows(records: BatchRecords, spec: BatchSpec, work: Work) -> None:
    """After a start, tell a new cluster how many good rows each shard with failed rows has."""
    with suppress(RayconsError):  # the job runs already, and its workers count them later
        _, counted = await records.rows.all()
        shards = await read_shards(records, (await records.selection(spec)).pages)
        files = {unit: work.kept.get(file_name(shards[unit])) for unit in shards.keys() - counted}
        await records.rows.put_initial({unit: each.done for unit, each in files.items() if each})
