"""The rows of an array, from the worker to the loop: what they cost in bytes and in commits."""

from typing import Any

import numpy

from raycons.features.jobs.maps.bar import ProgressBar
from raycons.features.jobs.maps.core.bitmaps import range_bitmap
from raycons.features.jobs.maps.core.planner import Run
from raycons.features.jobs.maps.reading import OrderedReader
from raycons.features.jobs.maps.results import Results
from raycons.features.jobs.maps.running.worker import BatchWorker
from raycons.features.jobs.maps.storage.keys import DATA
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client

ROWS = 500


def embed(numbers: list[int]) -> Any:
    return numpy.add.outer(numbers, range(384)).astype("f4")


async def no_progress() -> Any:
    raise AssertionError("there is no bar")


def test_the_rows_of_a_call_take_one_commit_and_little_more_than_their_bytes() -> None:
    expected = embed([*range(ROWS)])

    async def check(client: AsyncClient) -> None:
        stored = await AsyncKv[bytes](client, "bytes").range(prefix=DATA + f"{id}/out/".encode())
        assert len({each.mod_revision for each in stored}) == 1
        assert sum(len(each.value or b"") for each in stored) < 1.05 * expected.nbytes
        records = BatchRecords(client, id)
        reader, bar = OrderedReader(records, BatchSpec("embed", ROWS)), ProgressBar("embed", None)
        rows = [row async for row in Results[Any](reader, records, "raise", bar, no_progress)]
        numpy.testing.assert_array_equal(rows, expected, strict=True)
        assert all(row.flags.writeable and row.flags.owndata for row in rows[1:])

    with in_memory_client() as client:
        id = create_batch(client, "embed", embed, range(ROWS), per_key=ROWS, batch_size=ROWS)
        BatchWorker(client, id).execute(Run(1, 0, range_bitmap(0, ROWS), {}))
        client.run(check)
