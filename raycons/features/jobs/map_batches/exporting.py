"""Reads the results of a job in the order of its inputs, for `to_pandas` and `export`."""

import os
import tempfile
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import lru_cache, partial
from typing import IO, Any

import pyarrow as pa
import pyarrow.parquet as pq

from raycons.errors import BadArgument, OutputUnreachable
from raycons.features.jobs.input_files.tables import json_values
from raycons.features.jobs.map_batches.core.call_records import input_order
from raycons.features.jobs.map_batches.core.contract import Overtaken
from raycons.features.jobs.map_batches.core.inventory import shards_of, staying
from raycons.features.jobs.map_batches.output import open_output
from raycons.features.jobs.map_batches.output.nested_types import children, with_variable_lists
from raycons.features.jobs.map_batches.output.parquet import decode_schema, in_groups, read_tables
from raycons.features.jobs.map_batches.output.schemas import conform
from raycons.features.jobs.map_batches.running.conversion import to_batch
from raycons.features.jobs.maps.tables.destinations import Destination
from raycons.features.jobs.maps.tables.spool import MAX_CELLS
from raycons.features.jobs.maps.tables.values import as_text, plain

READ_TRIES = 5  # while a running job replaces files


class Results:
    """The data files that an output folder has now. Reading raises Overtaken if one changes."""

    def __init__(self, url: str, done: int, check: Callable[[], None]) -> None:
        """They must cover `done` input rows or more. `check` raises to stop the reading."""
        self._output, self._check = open_output(url), check
        record, _ = self._output.record()
        if record is None:
            raise OutputUnreachable(f"this host cannot see the output {url}, or it was deleted")
        files = staying(record, shards_of(record), self._output.summaries())
        if sum(each.done for each in files.values()) < done:
            raise OutputUnreachable(
                f"files are missing from the output {url}: call map_batches again"
            )
        self._files = sorted(files.items(), key=lambda it: (it[1].input, it[1].source.number))
        if places := dict(zip(record.inputs, record.order, strict=False)):
            self._files.sort(key=lambda it: places.get(it[1].input, len(places)))
        schema = record.schema or self._output.codec.unify(it.schema for _, it in self._files)
        self._schema = decode_schema(schema)
        self.names: list[str] = self._schema.names if schema else []
        self._scratch: Callable[[], IO[bytes]] = tempfile.TemporaryFile
        self._inputs, self._rows = record.inputs, 0

    def to_pandas(self) -> Any:
        table = pa.concat_tables([*self._tables()] or [conform(pa.table({}), self._schema)])
        return to_batch(table.select(self.names), "pandas", is_writable=True)

    def export(self, to: Destination) -> int:
        """Write all rows, and return their number."""
        if os.path.realpath(to.url) in (os.path.realpath(each.path) for each in self._inputs):
            raise BadArgument(f"cannot export to {to.url}, which is an input: choose another path")
        self._scratch = to.scratch
        to.write_with(partial(to.write_text, self) if to.write_text else self._write_parquet)
        return self._rows

    def chunks(self) -> Iterator[list[list[Any]]]:
        lists = pa.schema([it.with_type(with_variable_lists(it.type)) for it in self._schema])
        for table in self._tables():
            for batch in conform(table, lists).to_batches(MAX_CELLS // len(lists) + 1):
                yield [*map(_cells, lists, batch.columns, strict=True)]

    def _write_parquet(self, sink: IO[bytes]) -> None:
        with pq.ParquetWriter(sink, self._schema, compression="zstd") as writer:
            for group in in_groups(self._tables()):
                writer.write_table(group)

    def _tables(self) -> Iterator[pa.Table]:
        for name, file in self._files:
            with self._output.reopen(name, file.tag) as stream:
                order, tables = input_order(self._output.codec.calls(stream)), read_tables(stream)
                for table in self._reordered(tables, order) if len(order) > 1 else tables:
                    self._check()
                    self._rows += len(table)
                    yield conform(table, self._schema)

    def _reordered(
        self, tables: Iterator[pa.Table], order: list[tuple[int, int]]
    ) -> Iterator[pa.Table]:
        """Yield these ranges of rows. Parquet cannot seek to a row, so they go through a file."""
        with self._scratch() as file:
            starts, offsets = [0], []
            for table in tables:
                offsets.append(file.tell())
                starts.append(starts[-1] + len(table))
                with pa.ipc.new_stream(pa.PythonFile(file, "w"), table.schema) as writer:
                    writer.write_table(table)

            @lru_cache(maxsize=4)
            def load(at: int) -> pa.Table:
                file.seek(offsets[at])
                return pa.ipc.open_stream(pa.PythonFile(file, "r")).read_all()

            for first, end in order:
                for at in range(bisect_right(starts, first) - 1, bisect_left(starts, end)):
                    rows = load(at)[max(first - starts[at], 0) : end - starts[at]]
                    # A copy, because a slice would keep its whole table in memory.
                    copies = [pa.concat_arrays(each.chunks) for each in rows.columns]
                    yield pa.table(copies, schema=rows.schema)


def read_results[T](
    url: str, done: int, check: Callable[[], None], use: Callable[[Results], T]
) -> T:
    """Call `use` with the `Results`, and again if they change meanwhile. It blocks."""
    for _ in range(READ_TRIES):
        with suppress(Overtaken):
            return use(Results(url, done, check))
    raise OutputUnreachable(f"the output {url} keeps changing: wait for its job to finish")


def _cells(field: pa.Field, column: pa.Array) -> list[Any]:
    if json_values.is_json(field):
        return [*json_values.decode(column)]
    return [*map(_converter(field.type), column.to_pylist())]


def _converter(kind: pa.DataType) -> Callable[[Any], Any]:
    """Return a function that prepares a cell of this type for JSON and CSV."""
    if _is_plain(kind):
        return lambda cell: cell
    inner = {name: _converter(each) for name, each in children(kind).items()}

    def convert(cell: Any) -> Any:
        if cell is None or not inner:
            return plain(cell)
        if pa.types.is_map(kind):
            pairs = [(as_text(plain(key)), inner["value"](value)) for key, value in cell]
            return found if len(found := dict(pairs)) == len(pairs) else pairs
        if pa.types.is_struct(kind):
            return {name: inner[name](value) for name, value in cell.items()}
        return [*map(inner[""], cell)]

    return convert


def _is_plain(kind: pa.DataType) -> bool:
    if kind.num_fields:
        return not pa.types.is_map(kind) and all(map(_is_plain, children(kind).values()))
    is_extension = isinstance(kind, pa.BaseExtensionType)
    return not (is_extension or pa.types.is_temporal(kind) or kind == pa.float16())
