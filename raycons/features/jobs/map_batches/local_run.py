"""The work of `preview`: a worker's reading, calls and conversion, without retries or files."""

import warnings
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from functools import partial
from types import AsyncGeneratorType
from typing import Any

import pyarrow as pa

from raycons.arguments import MAX_INT64, check_int
from raycons.features.jobs.input_files.listing import Files, in_given_order
from raycons.features.jobs.input_files.tables import json_values
from raycons.features.jobs.input_files.tables.formats import list_tables
from raycons.features.jobs.input_files.tables.options import checked_options
from raycons.features.jobs.input_files.tables.reading import locate, plan_reading, read_shard
from raycons.features.jobs.input_files.tables.shards import BadRow, Shard
from raycons.features.jobs.map_batches.arguments import Arguments, local_code
from raycons.features.jobs.map_batches.output.parquet import ParquetCodec, decode_schema
from raycons.features.jobs.map_batches.output.schemas import conform
from raycons.features.jobs.map_batches.running.worker import WorkerOptions
from raycons.features.user_functions.kinds import instance_of, is_callable_class
from raycons.features.user_functions.loops import SharedEventLoop


def run_locally(given: Arguments, rows: int, timeout: float | None) -> pa.Table:
    """Return the results for the first input rows, with the types that a job would store."""
    function, options = local_code(given)
    files = list_tables(given.inputs, timeout)
    batches = [*_first_batches(files, given, options, check_int("rows", rows, 1, MAX_INT64))]
    calls, tables = options.calls, []
    with closing(SharedEventLoop()) as loop:
        if is_callable_class(function):
            function = instance_of(function, loop)
        for pieces in batches:
            table, argument = calls.batch_of(pieces)
            returned = function(argument, *calls.fn_args, **calls.fn_kwargs)
            tables += _results(returned, partial(calls.table_of, rows=table), loop)
    if not (encoded := calls.schema or ParquetCodec().unify([], tables)):
        return pa.table({})
    schema = decode_schema(encoded)
    chunks = [chunk for each in tables for chunk in conform(each, schema).to_batches()]
    return pa.Table.from_batches(chunks, schema)


def _first_batches(
    files: Files, given: Arguments, options: WorkerOptions, left: int
) -> Iterator[list[pa.Table]]:
    """Yield the pieces of each call. As in a job, a call has rows of only one file."""
    plan = plan_reading(
        files, column_types=options.column_types, options=checked_options(given.read_options)
    )
    for shard in (Shard(file, 0, 1) for file in in_given_order(files)):
        pieces = []
        for piece in read_shard(shard, plan, options.columns):
            if isinstance(piece, BadRow):
                (where,) = locate(shard, plan, [piece.position])
                warnings.warn(f"{shard.file}, {where}: {piece.cause}", RuntimeWarning, stacklevel=4)
                left -= 1
            else:
                pieces.append(piece.table[:left])
                left -= len(pieces[-1])
            if not left:
                break
        if pieces:
            table, size = json_values.concat(pieces), options.batch_size
            yield from ([table[at : at + size]] for at in range(0, len(table), size))
        if not left:
            return


def _results(
    returned: Any, convert: Callable[[Any], pa.Table], loop: SharedEventLoop
) -> list[pa.Table]:
    async def collect() -> list[pa.Table]:
        return [convert(each) async for each in returned]

    while isinstance(returned, Awaitable):
        returned = loop.run(returned)
    if isinstance(returned, AsyncGeneratorType):
        return [*loop.run(collect())]
    return [*map(convert, returned if isinstance(returned, Iterator) else [returned])]
