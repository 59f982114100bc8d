"""The data files: Parquet, with a `Footer` as JSON in its metadata.

The record of the calls lies between the last row group and Parquet's footer, where other readers
never look. So it commits together with the rows, and a million calls do not slow down a reader.
"""

import base64
import binascii
import functools
import io
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import IO

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq

from raycons.features.jobs.input_files.tables.columns import has_null
from raycons.features.jobs.map_batches.core.call_records import (
    EncodedRows,
    Segments,
    decode_segments,
    recoded,
    unrecorded,
)
from raycons.features.jobs.map_batches.core.contract import Computed, SchemaConflict
from raycons.features.jobs.map_batches.core.format import Footer, decode
from raycons.features.jobs.map_batches.core.ranges import Ranges, within
from raycons.features.jobs.map_batches.output import schemas
from raycons.features.jobs.map_batches.output.row_encoding import encode_rows
from raycons.features.jobs.map_batches.output.spilling import unspilled

KEY = b"raycons"
CALLS_KEY = b"raycons.calls"  # the offset and the length of the record, which zlib has compressed
ROW_GROUP_BYTES, READ_BYTES = 32 << 20, 1 << 20
SAMPLE_ROWS, MIN_SAVING = 32, 0.1  # vectors that shrink less are not compressed
# A footer lists each failed row, and pyarrow cannot open a file with 100 MB of metadata.
MAX_PLAIN_FOOTER_BYTES = 1 << 20
# DuckDB refuses a file without columns.
_NO_COLUMNS = pa.schema({"_empty": pa.null()})


class ParquetCodec:
    """A `Codec` whose results are Arrow tables, which may be spilled."""

    def describe(self, stream: IO[bytes], where: str) -> tuple[Footer, bytes] | None:
        try:
            file = pq.ParquetFile(stream)
            return _footer(file.metadata, where), _schema_of(file)
        except pa.ArrowInvalid, msgspec.DecodeError, binascii.Error, zlib.error:
            return None

    def calls(self, stream: IO[bytes]) -> Segments:
        return _calls(stream, pq.read_metadata(stream))

    def encode_rows(self, rows: pa.Table) -> EncodedRows:
        return encode_rows(rows)

    def count_rows(self, results: Sequence[pa.Table]) -> int:
        return sum(map(len, results))

    def unify(self, encoded: Iterable[bytes], results: Iterable[pa.Table] = ()) -> bytes:
        own = dict.fromkeys(each.schema.serialize().to_pybytes() for each in results)
        return _unified(*filter(None, dict.fromkeys(encoded) | own))

    def is_complete(self, schema: bytes) -> bool:
        return bool(schema) and not any(map(has_null, decode_schema(schema).types))

    def write(
        self,
        sink: IO[bytes],
        files: Iterable[IO[bytes]],
        computed: Computed,
        schema: bytes,
        footer: Footer,
    ) -> None:
        calls: list[Segments] = []

        def tables() -> Iterator[pa.Table]:
            for stream in files:
                file = _open(stream)
                code = _footer(file.metadata).code
                calls.append(recoded(_calls(stream, file.metadata), code, footer.code))
                yield from _read(file)
            calls.append(recoded(decode_segments(computed.calls), [footer.round.code], footer.code))
            yield from unspilled(computed.results)

        _write(sink, tables(), schema, calls, footer)

    def extract(
        self, sink: IO[bytes], file: IO[bytes], rows: Ranges, calls: Segments, footer: Footer
    ) -> None:
        opened = _open(file)
        _write(sink, _selected(_read(opened), rows), _schema_of(opened), [calls], footer)

    def check_lossless(self, file: IO[bytes], schema: bytes) -> None:
        for table in read_tables(file):
            schemas.conform_losslessly(table, decode_schema(schema))


def _write(
    sink: IO[bytes],
    tables: Iterable[pa.Table],
    schema: bytes,
    calls: Iterable[Segments],
    footer: Footer,
) -> None:
    """Write a file. It reads `calls` only after the last table."""
    wanted = decode_schema(schema)
    # Dictionaries and statistics for the numbers of a vector cost much, and gain nothing.
    flat = [each.name for each in wanted if not _has_many_values(each.type)]
    groups = in_groups(schemas.conform(each, wanted) for each in tables if len(each))
    group = next(groups, None)
    dense = () if group is None else _dense_vectors(group)
    compression = {path: "none" if path in dense else "snappy" for path in _paths(schema)}
    stream = pa.PythonFile(sink, "w")  # shared with the writer, so that its offsets stay right
    with pq.ParquetWriter(
        stream, wanted, use_dictionary=flat, write_statistics=flat, compression=compression
    ) as writer:
        while group is not None:
            writer.write_table(group)
            del group  # before the next one is read
            group = next(groups, None)
        record = zlib.compress(b"".join(each.tobytes() for each in calls), 1)
        place = f"{stream.tell()} {len(record)}"
        stream.write(record)
        writer.add_key_value_metadata({KEY: _packed(msgspec.json.encode(footer)), CALLS_KEY: place})


def _footer(metadata: pq.FileMetaData, where: str = "a part") -> Footer:
    return decode(_unpacked((metadata.metadata or {}).get(KEY, b"")), Footer, where)


def _calls(stream: IO[bytes], metadata: pq.FileMetaData) -> Segments:
    if place := metadata.metadata.get(CALLS_KEY):
        offset, length = map(int, place.split())
        stream.seek(offset)
        with suppress(zlib.error):  # another tool has rewritten the file, and kept its metadata
            return decode_segments(zlib.decompress(stream.read(length)))
    return unrecorded(_footer(metadata), metadata.num_rows)


def _selected(tables: Iterable[pa.Table], rows: Ranges) -> Iterator[pa.Table]:
    at = 0
    for table in tables if rows else ():
        for first, end in within(rows, at, at + len(table)):
            yield table[first - at : end - at]
        if (at := at + len(table)) >= rows[-1][1]:
            return


def as_stored(schema: pa.Schema) -> bytes:
    """The schema that a file with this one has when it is read; raises SchemaConflict."""
    if not schema.names:
        return b""
    sink = io.BytesIO()
    try:
        pq.ParquetWriter(sink, schema).close()
    except pa.ArrowException as error:
        raise SchemaConflict(f"Parquet cannot store these columns: {error}") from None
    return _encode(pq.read_schema(sink))


@functools.lru_cache(maxsize=64)
def decode_schema(encoded: bytes) -> pa.Schema:
    """The schema with this stored form."""
    return pa.ipc.read_schema(pa.py_buffer(encoded)) if encoded else _NO_COLUMNS


def _packed(text: bytes) -> bytes:
    return text if len(text) <= MAX_PLAIN_FOOTER_BYTES else base64.b64encode(zlib.compress(text))


def _unpacked(data: bytes) -> bytes:
    return data if data.startswith(b"{") else zlib.decompress(base64.b64decode(data))


def _schema_of(file: pq.ParquetFile) -> bytes:
    schema = file.schema_arrow
    if not file.metadata.num_rows and all(map(pa.types.is_null, schema.types)):
        schema = schema.with_metadata(schemas.NO_ROWS)  # format 1 did not store this
    return _encode(schema)


def _encode(schema: pa.Schema) -> bytes:
    if schema.equals(_NO_COLUMNS):
        return b""
    entries = sorted((schema.metadata or {}).items())
    metadata = {key: value for key, value in entries if key not in (KEY, CALLS_KEY)}
    return bytes(pa.schema([*schema], metadata or None).serialize().to_pybytes())


@functools.lru_cache(maxsize=64)
def _unified(*encoded: bytes) -> bytes:
    return as_stored(schemas.unify(map(decode_schema, encoded)))


def _has_many_values(kind: pa.DataType) -> bool:
    return bool(pa.types.is_nested(getattr(kind, "storage_type", kind)))


@functools.lru_cache(maxsize=64)
def _paths(schema: bytes) -> list[str]:
    """Parquet's names for the innermost columns."""
    sink = io.BytesIO()
    pq.ParquetWriter(sink, decode_schema(schema)).close()
    return [column.path for column in pq.read_metadata(sink).schema]


def _dense_vectors(table: pa.Table) -> list[str]:
    """The `_paths` of floats such as embeddings, whose compression would only cost time."""
    found = []
    for name, column in zip(table.column_names, table.columns, strict=True):
        is_list = pa.types.is_fixed_size_list(column.type) or pa.types.is_list(column.type)
        if is_list and pa.types.is_floating(column.type.value_type):
            sample = column[:SAMPLE_ROWS].combine_chunks().values.buffers()[1]
            if sample and len(pa.compress(sample, "snappy")) > (1 - MIN_SAVING) * len(sample):
                found.append(f"{name}.list.element")
    return found


def read_tables(stream: IO[bytes]) -> Iterator[pa.Table]:
    """Yield the rows of a data file, in small tables."""
    return _read(_open(stream))


def _open(stream: IO[bytes]) -> pq.ParquetFile:
    # Without a buffer, Arrow reads a whole column at once. malloc keeps that much for each thread.
    return pq.ParquetFile(stream, pre_buffer=False, buffer_size=READ_BYTES)


def _read(file: pq.ParquetFile) -> Iterator[pa.Table]:
    """The rows, in small tables: decoding a row group at once takes several times its size."""
    for number in range(file.num_row_groups):
        group = file.metadata.row_group(number)
        rows = max(1, READ_BYTES * group.num_rows // max(group.total_byte_size, 1))
        for batch in file.iter_batches(rows, [number], use_threads=False):
            yield pa.Table.from_batches([batch])


def in_groups(tables: Iterable[pa.Table]) -> Iterator[pa.Table]:
    """Join tables with one schema to the size of row groups."""
    group: list[pa.Table] = []
    size_bytes = 0
    for table in tables:
        group.append(table)
        if (size_bytes := size_bytes + table.nbytes) >= ROW_GROUP_BYTES:
            yield pa.concat_tables(group)
            group, size_bytes = [], 0
    if group:
        yield pa.concat_tables(group)
