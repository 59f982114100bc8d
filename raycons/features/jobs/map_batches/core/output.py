"""Reads and writes the files of an output folder; `format` lists them.

Rules of this file
- A writer first stages the whole file, and then gives it its final name. The second step succeeds
  only if the name is free, or still belongs to the file that the writer read before.
- Between the two steps, the writer passes its fence: it checks that its work is still wanted. A run
  that invalidates a fence deletes the staged files afterwards. So a writer that was paused just
  after its check finds that its staged file is gone, and publishes nothing.
"""

import secrets
import zlib
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import IO, Any, NamedTuple

import msgspec

from raycons.errors import BadArgument
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.shards import Shard
from raycons.features.jobs.map_batches.core.contract import (
    Codec,
    Computed,
    Overtaken,
    Store,
    Unwanted,
)
from raycons.features.jobs.map_batches.core.format import (
    INDEX,
    PART_SUFFIX,
    PARTS,
    RECORD,
    SCHEMA,
    Footer,
    OutputRecord,
    Replaced,
    decode,
    file_name,
    parts_folder,
)
from raycons.features.jobs.map_batches.core.ranges import size
from raycons.features.jobs.maps.provenance import CodeVersion

REREADS = 3

Fence = Callable[[], object]  # raises Overtaken
MapInParallel = Callable[[Callable[[Any], Any], Iterable[Any]], Iterable[Any]]


class Piece(NamedTuple):
    """A data file or a part."""

    name: str
    tag: str
    footer: Footer
    schema: bytes


class Summary(msgspec.Struct, frozen=True):
    """What a run needs to know about a data file."""

    tag: str
    source: Shard
    done: int  # input rows
    failed: int
    code: tuple[CodeVersion, ...]
    schema: bytes

    @classmethod
    def of(cls, piece: Piece) -> Summary:
        footer = piece.footer
        done, failed = size(footer.done), len(footer.failures)
        return cls(piece.tag, footer.source, done, failed, footer.code, piece.schema)

    @property
    def input(self) -> File:
        """The version of the input that its results came from."""
        return self.source.file


class Output:
    """One output folder. Its methods block, and raise OutputUnreachable."""

    def __init__(
        self,
        store: Store,
        codec: Codec,
        map_in_parallel: MapInParallel = map,
        clock: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self.store, self.codec, self.clock = store, codec, clock
        self.map_in_parallel = map_in_parallel
        self._schema = b""  # the stored one, which only a run with another record deletes
        self._summaries: dict[str, Summary] | None = None
        self._record: tuple[OutputRecord | None, str] = None, ""  # the last one read, and its tag

    # --- data files and parts ---------------------------------------------------------------------

    def piece(self, name: str) -> Piece | None:
        """None if there is no such file. Raises BadArgument for one that raycons did not write."""
        for _ in range(REREADS):
            with suppress(Overtaken):  # a worker has replaced or deleted it during the read
                return self._read_piece(name)
        return self._read_piece(name)

    def _read_piece(self, name: str) -> Piece | None:
        try:
            with self.store.open(name) as (stream, tag):
                found = self.codec.describe(stream, f"{self.store.url}/{name}")
        except FileNotFoundError:
            return None
        if found is None:
            raise self.foreign_error(name)
        return Piece(name, tag, *found)

    def parts(self, folder: str) -> list[Piece]:
        """The parts below a folder."""
        names = [name for name in self.store.walk(folder) if name.endswith(PART_SUFFIX)]
        return [part for part in self.map_in_parallel(self.piece, names) if part is not None]

    def write_part(self, shard: Shard, computed: Computed, schema: bytes, footer: Footer) -> Piece:
        """Write a part, under a name that no other worker uses. Raises Overtaken."""
        name = self.create_part(
            shard, lambda sink: self.codec.write(sink, (), computed, schema, footer)
        )
        return Piece(name, "", footer, schema)

    def create_part(self, shard: Shard, write: Callable[[IO[bytes]], object]) -> str:
        """Store what `write` writes as a new part, and return its name. Raises Overtaken."""
        name = new_part_name(shard)
        with self.store.stage(parts_folder(shard), write) as staged:
            staged.create(name)
        return name

    @contextmanager
    def reopen(self, name: str, tag: str) -> Iterator[IO[bytes]]:
        """Open a file; raises Overtaken unless it still has this tag."""
        try:
            with self.store.open(name) as (stream, found):
                if found != tag:
                    raise Overtaken(f"{name} has changed")
                yield stream
        except FileNotFoundError:
            raise Overtaken(f"{name} is gone") from None

    def copy_aside(self, name: str, file: Summary, record: OutputRecord) -> None:
        """Copy a file that `record` has outdated to `_replaced`. Raises Overtaken."""
        if file.done:
            replaced = Replaced(int(self.clock()), is_redone=not record.accepts(file.code))
            self.store.copy(name, replaced.name(file.source, f"{name} {file.tag}"))

    def publish(
        self,
        shard: Shard,
        pieces: Sequence[Piece],
        computed: Computed,
        schema: bytes,
        footer: Footer,
        *,
        before: Piece | None,
        fence: Fence,
    ) -> None:
        """Write the shard's data file, in the place of `before`. Raises Overtaken."""

        def write(sink: IO[bytes]) -> None:
            self.codec.write(sink, self._streams(pieces), computed, schema, footer)

        with self.store.stage(parts_folder(shard), write) as staged:
            fence()
            if before is None:
                staged.create(file_name(shard))
            else:
                staged.replace(before.name, before.tag)

    def _streams(self, pieces: Sequence[Piece]) -> Iterator[IO[bytes]]:
        # A data file that was replaced since is harmless: its tag no longer lets ours replace it.
        for piece in pieces:
            try:
                with self.store.open(piece.name) as (stream, _):
                    yield stream
            except FileNotFoundError:
                raise Overtaken(f"{piece.name} is gone") from None

    def summaries(self) -> dict[str, Summary]:
        """All data files, by name. It reads only the footers that it has not seen before.

        Raises BadArgument if the folder has files of others.
        """
        listed = {name: tag for name, tag in self.store.list().items() if name[0] not in "_."}
        if self._summaries is None:
            self._summaries = self._indexed()
        known = self._summaries
        found = {name: known[name] for name in known if known[name].tag == listed.get(name)}
        for name, tag in listed.items():
            if not tag or not name.endswith(".parquet"):
                raise self.foreign_error(name)
        found |= filter(None, self.map_in_parallel(self._summary, listed.keys() - found.keys()))
        self._summaries = dict(sorted(found.items()))
        return self._summaries

    def _summary(self, name: str) -> tuple[str, Summary] | None:
        if (piece := self.piece(name)) is None:
            return None
        if name != file_name(piece.footer.source):
            raise self.foreign_error(name)  # a user's copy has the footer, too
        return name, Summary.of(piece)

    def _indexed(self) -> dict[str, Summary]:
        with suppress(zlib.error, msgspec.DecodeError, Overtaken):  # it is only a cache
            data = zlib.decompress(self.read(INDEX)[0])
            return msgspec.msgpack.decode(data, type=dict[str, Summary])
        return {}

    def write_index(self) -> None:
        """Spare the next run the footers that `summaries` has read."""
        with suppress(Overtaken):
            self.overwrite(INDEX, zlib.compress(msgspec.msgpack.encode(self._summaries), 1))

    def foreign_error(self, name: str) -> BadArgument:
        """The error for a file that keeps a job from using this folder."""
        return BadArgument(
            f"the output {self.store.url} contains {name}, which is damaged or was not written by "
            "this job: move it away, or choose an empty folder"
        )

    # --- the schema -------------------------------------------------------------------------------

    def common_schema(self, own: bytes) -> bytes:
        """A schema that holds this one and the first of the folder; raises SchemaConflict."""
        self._schema = self._schema or self.read(SCHEMA)[0]
        if not self._schema and self.codec.is_complete(own):
            with suppress(Overtaken):
                self.write(SCHEMA, own)
            self._schema = self.read(SCHEMA)[0]
        return self.codec.unify([self._schema, own])

    # --- small files ------------------------------------------------------------------------------

    def record(self) -> tuple[OutputRecord | None, str]:
        """The folder's record and its tag; None: it has none."""
        try:
            with self.store.open(RECORD) as (stream, tag):
                if tag != self._record[1]:  # it lists all inputs, and each shard asks
                    self._record = decode(stream.read(), OutputRecord, self.store.url), tag
                    self._schema = b""
        except FileNotFoundError:
            self._record = None, ""
        except msgspec.DecodeError:
            raise self.foreign_error(RECORD) from None
        return self._record

    def record_for(
        self, shard: Shard, code: Sequence[CodeVersion], *, may_be_old: bool
    ) -> OutputRecord:
        """The record; raises Unwanted unless it asks for this shard, and accepts this code."""
        file = shard.file
        for is_old in (True, False) if may_be_old else (False,):
            record, _ = self._record if is_old else self.record()
            if record is not None and record.accepts(code):
                at = bisect_left(record.inputs, file)
                if record.inputs[at : at + 1] == (file,) and shard in record.shards(file):
                    return record
        raise Unwanted(f"the output {self.store.url} was deleted, or another run has started")

    def read(self, name: str) -> tuple[bytes, str]:
        """The content and the tag of a file; both are empty if there is none."""
        try:
            with self.store.open(name) as (stream, tag):
                return stream.read(), tag
        except FileNotFoundError:
            return b"", ""

    def write(self, name: str, content: bytes, tag: str = "", fence: Fence = lambda: None) -> None:
        """Write a file if it is absent, or has this tag; raises Overtaken."""
        with self.store.stage(staging_folder(name), lambda sink: sink.write(content)) as staged:
            fence()
            if tag:
                staged.replace(name, tag)
            else:
                staged.create(name)

    def overwrite(self, name: str, content: bytes, fence: Fence = lambda: None) -> None:
        """Give a file this content; raises Overtaken if another writer interferes."""
        before, tag = self.read(name)
        if before != content:
            self.write(name, content, tag, fence)


def new_part_name(shard: Shard) -> str:
    """Return a name for a part that no other writer uses."""
    return f"{parts_folder(shard)}/{secrets.token_hex(8)}{PART_SUFFIX}"


def staging_folder(name: str) -> str:
    """Where the small file with this name is staged."""
    return f"{PARTS}/{name.replace('/', '-')}"
