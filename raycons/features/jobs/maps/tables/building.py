"""Makes a table of the units of a batch that have ended: in memory, in a file, or for a notebook.

Pickles, and the methods of their objects, are code of the user. They run in the calling thread.
"""

import asyncio
import time
import warnings
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Any, NamedTuple, Protocol

import numpy

from raycons.arguments import check_seconds
from raycons.errors import BadArgument
from raycons.features.jobs.maps.progress import Progress
from raycons.features.jobs.maps.results import time_limit
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.tables.columns import MAX_FIELDS, Fields, columns_for
from raycons.features.jobs.maps.tables.destinations import Destination
from raycons.features.jobs.maps.tables.rows import UNREADABLE, Row, RowReader, StoredRow
from raycons.features.jobs.maps.tables.spool import Spool
from raycons.features.jobs.maps.tables.values import fields_of, without_models
from raycons.runtime.client.background import running_background
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.serialization.unreadable import Unreadable
from raycons.util.formatting import brief, html_table, shortened

SHOWN_ROWS, SHOWN_CHARS = 5, 100


class Table(Protocol):
    """Takes the rows, in any order."""

    def add(self, positions: Sequence[int], rows: Sequence[Row]) -> None:
        """Take some rows, of the inputs at these positions."""

    def clear(self) -> None:
        """Forget all rows."""


class Source(NamedTuple):
    """A batch, as its handle knows it."""

    records: BatchRecords
    spec: BatchSpec
    selection: UnitSelection

    def reader(self) -> RowReader:
        return RowReader(self.records, self.selection, is_keyed=self.spec.is_keyed)


class Counts(NamedTuple):
    """The rows of a table."""

    rows: int
    failed: int  # of these
    unreadable: int  # of these: this program cannot unpickle the input or the result
    total: int  # the inputs; those without a row have not ended


class Request(NamedTuple):
    """What a program wants in its table."""

    source: Callable[[], Awaitable[Source]]
    progress: Callable[[], Awaitable[Progress]]
    is_whole: bool  # a row for each input; `source` then waits for the end of the batch
    timeout_s: float | None

    @classmethod
    def checked(
        cls,
        source: Callable[[], Awaitable[Source]],
        progress: Callable[[], Awaitable[Progress]],
        wait: Any,
        timeout: Any,
    ) -> Request:
        """With the arguments of the user; raises BadArgument."""
        if wait not in (True, False):
            raise BadArgument(f"wait is {wait!r}; expected True or False")
        timeout_s = None if timeout is None else check_seconds("timeout", timeout)
        return cls(source, progress, wait, timeout_s)


async def to_frame(request: Request) -> Any:
    """The DataFrame."""
    builder = FrameBuilder()
    await _fill_in_time(builder, request)
    return await off_the_loop(builder.build)


async def to_file(request: Request, destination: Destination) -> Counts:
    """Write the table."""
    with destination.errors(), await off_the_loop(destination.scratch) as file:
        spool = Spool(file)
        counts = await _fill_in_time(spool, request)
        await off_the_loop(partial(destination.write, spool))
    for column, kind in spool.reprs.items():
        warnings.warn(
            f"the column {column!r} of {destination.url} contains only the repr of its {kind} "
            "objects: convert them to bytes, text or arrays, or read them with items()",
            RuntimeWarning,
            stacklevel=1,
        )
    return counts


async def _fill_in_time(table: Table, request: Request) -> Counts:
    async with time_limit(request.timeout_s, time.monotonic(), "its table", request.progress):
        return await _fill(table, request)


async def _fill(table: Table, request: Request) -> Counts:
    """If another program changes the code meanwhile, or retries units, this begins anew."""
    while True:
        source = await request.source()
        revision, _ = await retry_until_served(source.records.code_record)
        rows = failed = unreadable = 0
        async with aclosing(source.reader().chunks()) as chunks:
            async for chunk in chunks:
                unreadable += await in_calling_thread(_add, table, chunk, source.spec.parameters)
                rows, failed = rows + len(chunk), failed + sum(each.failed for each in chunk)
        is_same = (await retry_until_served(source.records.code_record))[0] == revision
        if is_same and (rows == source.selection.total or not request.is_whole):
            return Counts(rows, failed, unreadable, source.selection.total)
        await off_the_loop(table.clear)


def _add(table: Table, stored: Sequence[StoredRow], parameters: tuple[str, ...]) -> int:
    """Returns the number of rows that this program cannot unpickle."""
    rows = [each.decode(parameters) for each in stored]
    table.add([each.position for each in stored], rows)
    return sum(
        isinstance(row.input, Unreadable) or (row.error or "").startswith(UNREADABLE)
        for row in rows
    )


async def off_the_loop[T](work: Callable[[], T]) -> T:
    """Long work: in the thread of a blocking call, which Ctrl-C interrupts, or in a new one."""
    if running_background() is None:
        return await asyncio.to_thread(work)
    return await in_calling_thread(work)


async def first_rows_as_html(source: Source) -> str:
    """Some units that have ended, for a notebook; "" if there are none."""
    async with aclosing(source.reader().chunks(SHOWN_ROWS)) as chunks:
        chunk = await anext(chunks, None)
    return await in_calling_thread(_as_html, sorted(chunk), source.spec.parameters) if chunk else ""


def _as_html(stored: Sequence[StoredRow], parameters: tuple[str, ...]) -> str:
    cells = [
        (
            brief(key),
            brief(given),
            "" if error else brief(result),
            shortened(error or "", SHOWN_CHARS),
        )
        for key, given, result, error, _ in (each.decode(parameters) for each in stored)
    ]
    return html_table("some results; to_pandas() has all", Row._fields[:4], cells)


class FrameBuilder:
    """Collects rows for a DataFrame, whose cells are the objects themselves, except for models."""

    def __init__(self) -> None:
        self._rows: dict[int, Row] = {}  # by position

    def add(self, positions: Sequence[int], rows: Sequence[Row]) -> None:
        for position, (key, given, result, error, version) in zip(positions, rows, strict=True):
            self._rows[position] = Row(key, _spread(given), _spread(result), error, version)

    def clear(self) -> None:
        self._rows = {}

    def build(self) -> Any:
        """The DataFrame, whose index has the positions of the inputs."""
        import pandas

        positions = sorted(self._rows)
        rows = [self._rows[position] for position in positions]
        columns = columns_for(*(_fields([row[at] for row in rows]) for at in (1, 2)))
        frame = pandas.DataFrame({each.name: _series(each.cells(rows)) for each in columns})
        if positions and positions[-1] >= len(positions):
            frame.index = pandas.Index(positions)
        return frame


def _spread(value: Any) -> Any:
    fields = fields_of(value)
    return without_models(value if fields is None else fields)


def _fields(values: Sequence[Any]) -> Fields:
    names = {name: None for each in values if type(each) is dict for name in each}
    has_others = any(each is not None and type(each) is not dict for each in values)
    return Fields(names if len(names) <= MAX_FIELDS else (), has_others)


def _series(cells: list[Any]) -> Any:
    """A column with the best type that changes no value."""
    import pandas

    # Not from the list itself, in which pandas would take vectors for a second dimension.
    objects = pandas.Series(numpy.fromiter(cells, object, len(cells)), dtype=object)
    kinds = {type(each) for each in cells}
    has_missing = type(None) in kinds
    kinds.discard(type(None))
    wholes = {each for each in kinds if issubclass(each, int | numpy.integer)}
    wholes -= {bool, numpy.timedelta64}  # these inherit from them
    with suppress(OverflowError, TypeError, ValueError):  # a number, or text, that it cannot hold
        if has_missing and kinds and kinds <= {bool, numpy.bool_}:
            return objects.astype("boolean")
        if has_missing and kinds and kinds == wholes:  # as floats, long numbers would be rounded
            return pandas.Series(pandas.array(cells, "Int64"))
        typed = objects.infer_objects()
        if typed.dtype.kind in "fc" and wholes:
            exact = 2 ** (numpy.finfo(typed.dtype).nmant + 1)
            if any(abs(int(n)) > exact for n in cells if type(n) in wholes):
                return objects
        return typed
    return objects
