"""Moves what a generator yields to a temporary file, so that one call can exceed the memory.

It cannot go into a part yet, because the results of a call count only if the call succeeds. The
file has no name, so it disappears with a killed worker.
"""

import itertools
import logging
import math
import os
import tempfile
import weakref
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import pyarrow as pa

BUFFER_BYTES = 32 << 20  # for all calls of a worker together
MIN_BUFFER_BYTES = 1 << 20  # for each call
COLUMN_BYTES = 1000  # of memory, for a column of one result besides its values

log = logging.getLogger(__name__)


class _SpillFile:
    """Stays open while a result refers to it."""

    def __init__(self) -> None:
        self.stream = tempfile.TemporaryFile(prefix="raycons-")  # noqa: SIM115
        weakref.finalize(self, self.stream.close)


@dataclass(frozen=True)
class SpilledTable:
    """Consecutive results with one schema, as an Arrow stream in a spill file."""

    file: _SpillFile
    offset: int
    schema: pa.Schema
    rows: int

    def __len__(self) -> int:
        return self.rows


class ResultBuffer:
    """The results of one call, in their order."""

    def __init__(self, concurrency: int) -> None:
        self.size_bytes = 0  # including the spilled results
        self._max_bytes: float = max(BUFFER_BYTES // concurrency, MIN_BUFFER_BYTES)
        self._file: _SpillFile | None = None
        self._spilled: list[SpilledTable] = []
        self._spilled_bytes = 0
        self._tables: list[pa.Table] = []

    @property
    def results(self) -> list[pa.Table | SpilledTable]:
        """Pass them to `unspilled` for their rows."""
        return [*self._spilled, *self._tables]

    def add(self, table: pa.Table) -> None:
        """Append a result. The last one stays in memory, so a plain function never spills."""
        if self.size_bytes - self._spilled_bytes >= self._max_bytes:
            try:
                self._spill()
            except OSError as error:  # it must not count as an error of the function
                log.warning("event=spill-failed reason=%s", error)
                self._max_bytes = math.inf
        self._tables.append(table)
        self.size_bytes += table.nbytes + COLUMN_BYTES * table.num_columns

    def _spill(self) -> None:
        file = self._file = self._file or _SpillFile()
        spilled = []
        # A separate buffer, so that a failed write leaves the earlier results readable.
        with open(os.dup(file.stream.fileno()), "ab") as sink:
            # Serialized, because schemas compare equal even if their metadata differs.
            for _, tables in itertools.groupby(self._tables, lambda each: each.schema.serialize()):
                offset, table = sink.tell(), pa.concat_tables(tables)
                with pa.ipc.new_stream(pa.PythonFile(sink, "w"), table.schema) as writer:
                    writer.write_table(table)
                spilled.append(SpilledTable(file, offset, table.schema, len(table)))
        self._spilled += spilled
        self._tables, self._spilled_bytes = [], self.size_bytes


def unspilled(results: Iterable[pa.Table | SpilledTable]) -> Iterator[pa.Table]:
    """Yield the tables of these results, and load only one of them at a time."""
    for result in results:
        if isinstance(result, SpilledTable):
            result.file.stream.seek(result.offset)
            for batch in pa.ipc.open_stream(pa.PythonFile(result.file.stream, "r")):
                yield pa.Table.from_batches([batch])
        else:
            yield result
