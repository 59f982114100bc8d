"""How the files of a job are cut, and what the reader of a shard yields.

By default, a file's cut depends on its name, its size and the stored plan alone, so it opens
no file. A shard is "part 3 of 8", and its worker finds the rows that this means.

A job can also store a `Cut` for one version of a file, whose shards begin at any rows. It names
them by their positions in such even parts, because a reader can seek to those.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.formats import is_compressed
from raycons.features.jobs.input_files.tables.options import LEGACY, ReadOptions

if TYPE_CHECKING:
    import pyarrow as pa

# A job has about this many shards or more, whatever its workers: others may come later.
TARGET_SHARDS = 64
MIN_SHARD_BYTES = 16 << 10
MAX_SHARD_BYTES = 64 << 20


class Extent(NamedTuple):
    """The rows from position `first` to before `end` in the even part `part` of `parts`."""

    part: int
    parts: int
    first: int
    end: int  # may lie beyond the part's last row if no other extent follows in the shard


class Span(NamedTuple):
    """The rows of a shard in a stored cut."""

    cut: str  # its id
    extents: tuple[Extent, ...]


class Shard(NamedTuple):
    """Part `number`, from 0, of the `total` parts of a file. It may turn out to have no rows."""

    file: File
    number: int
    total: int
    span: Span | None = None  # None: the parts are even


class Cut(msgspec.Struct, frozen=True):
    """The stored cut of one version of a file."""

    file: File
    id: str  # results of cuts with different ids are never mixed
    extents: tuple[tuple[Extent, ...], ...]  # of each shard
    reused: int = 0  # input rows whose results come from earlier calls
    lines: tuple[tuple[int, int], ...] = ()  # see `line_index`
    # The rows that had transient errors before the file was edited: (shard, first, end) per range.
    reruns: tuple[tuple[int, int, int], ...] = ()

    def shards(self) -> list[Shard]:
        spans = [Span(self.id, each) for each in self.extents]
        return [Shard(self.file, number, len(spans), span) for number, span in enumerate(spans)]


def describe_shard(path: str, number: int, total: int) -> str:
    """A shard, for people.

    >>> describe_shard("/in/a.csv", 0, 1), describe_shard("/in/a.csv", 2, 8)
    ('/in/a.csv', '/in/a.csv, shard 3 of 8')
    """
    return path if total == 1 else f"{path}, shard {number + 1:,} of {total:,}"


class ReadPlan(msgspec.Struct, frozen=True):
    """All that decides which rows a shard has. A job makes it once, and stores it as JSON."""

    shard_bytes: int  # of a file, for each of its shards
    max_shard_bytes: int = MAX_SHARD_BYTES
    max_small_shards: int = TARGET_SHARDS  # a large file that is added to a small job gets no more
    csv_types: bytes = b""  # of the columns, as a schema of Arrow
    json_types: bytes = b""
    # Passed-on columns keep their types, and a named index is a column. False for a job that 0.3.0
    # began, whose new rows have to match its stored ones.
    keeps_columns: bool = False
    read_options: ReadOptions = LEGACY

    def cut(self, file: File) -> list[Shard]:
        """The shards of a file; at least one.

        >>> [len(ReadPlan(1000).cut(File(name, 4200, ""))) for name in ("/a.csv", "/a.csv.gz")]
        [4, 1]
        """
        small = min(round(file.size / self.shard_bytes), self.max_small_shards)
        total = 1 if is_compressed(file) else max(1, small, -(-file.size // self.max_shard_bytes))
        return [Shard(file, number, total) for number in range(total)]


def shard_bytes_for(inputs: Sequence[File], shards: int = TARGET_SHARDS) -> int:
    """The size at which these files make about so many shards."""
    size = sum(each.size for each in inputs) // shards
    return max(MIN_SHARD_BYTES, min(size, MAX_SHARD_BYTES))


class RowCount(NamedTuple):
    """The rows of a file, including the bad ones."""

    parts: tuple[int, ...]  # in each of so many even parts
    can_seek: bool = True  # otherwise a reader has to scan all rows before its first
    is_exact: bool = True
    lines: tuple[tuple[int, int], ...] = ()  # see `line_index`

    @property
    def rows(self) -> int:
        """Those of the whole file."""
        return sum(self.parts)


class Rows(NamedTuple):
    """Consecutive rows of a shard; at least one."""

    first: int  # the position of the first in the shard, from 0; bad rows have positions too
    table: pa.Table


class BadRow(NamedTuple):
    """A line of a text file that is no row of its table."""

    position: int
    cause: str  # without file and line; see `locate`
    text: str  # the beginning of the line


class Location(NamedTuple):
    """Where a person finds a row in its file."""

    kind: str  # "row" of Parquet or a JSON array, from 0 as in pandas; or "line", from 1
    number: int

    def __str__(self) -> str:
        return f"{self.kind} {self.number}"
