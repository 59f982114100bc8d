"""The output folder's I/O: Parquet files in a folder or a bucket.

parquet       the data files, with their footers and their records of calls
schemas       finds a common schema for results whose schemas differ
nested_types  walks nested types, and replaces those that Parquet readers fail on
row_encoding  encodes input rows as bytes, for their digests
spilling      spills a generator's results to a temporary file
folder        a folder, usually on a file system that several hosts share
bucket        S3, GCS and Azure, through obstore
"""

import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from raycons.errors import Unsupported
from raycons.features.buckets.addresses import is_in_cloud
from raycons.features.jobs.map_batches.core.output import Output
from raycons.features.jobs.map_batches.output.folder import FolderStore
from raycons.features.jobs.map_batches.output.parquet import ParquetCodec

PARALLEL_REQUESTS = 32


def open_output(url: str) -> Output:
    """The output at a `input_files.listing.address`. May block; raises OutputUnreachable."""
    if not is_in_cloud(url):
        return Output(FolderStore(url), ParquetCodec(), clock=time.time)
    try:
        from raycons.features.jobs.map_batches.output.bucket import BucketStore
    except ImportError as error:
        raise Unsupported(
            f"the output {url} needs {error.name}: pip install 'raycons[data]' here and on all "
            "Ray nodes"
        ) from error
    return Output(BucketStore(url), ParquetCodec(), map_in_threads, time.time)


def map_in_threads(
    function: Callable[[Any], Any], values: Iterable[Any], threads: int = PARALLEL_REQUESTS
) -> list[Any]:
    """As `map`, for a function that waits for a server, or releases the GIL."""
    with ThreadPoolExecutor(threads, "raycons-files") as pool:
        return [*pool.map(function, values)]
