"""The names and records of an output folder. Later versions must open it.

    NAME-DIGEST-00003.parquet       the rows of one shard; whole or absent, with a `Footer`
    _raycons.json                   an `OutputRecord`
    _SUCCESS                        a `Success`, while every row is there
    _failed/NAME-DIGEST-00003.jsonl a `FailedRow` on each line; derived from the footers
    _parts/SHARD.VERSION/*.part     rows of a shard that still runs, each with a `Footer`
    _parts/*/*.tmp                  files that have no name yet
    _replaced/TIME/SHARD.*          data files and parts that a run has set aside; see `Replaced`
    _schema                         the first complete schema of a file
    _index                          a cache of the footers

Readers of Parquet skip names that begin with `_`. DuckDB's `**/*.parquet` does not, so nothing
there ends with `.parquet`.

Format 2 adds stored cuts, `_replaced`, and the `call_records` in each data file and part.
"""

import re
from bisect import bisect_left
from collections.abc import Iterable
from hashlib import blake2b
from typing import NamedTuple

import msgspec

from raycons.errors import StoreFormatMismatch
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.shards import Cut, ReadPlan, Shard, Span
from raycons.features.jobs.map_batches.core.ranges import Ranges
from raycons.features.jobs.maps.provenance import CodeVersion
from raycons.util.error_groups import group_id

FORMAT = 2

RECORD, SUCCESS, SCHEMA, INDEX = "_raycons.json", "_SUCCESS", "_schema", "_index"
PARTS, FAILED, REPLACED = "_parts", "_failed", "_replaced"
PART_SUFFIX, STAGED_SUFFIX = ".part", ".tmp"
TRANSIENT = "transient"  # in `Round.groups`: all failures with transient errors

_BY_PRODUCT = re.compile(
    rf"{PARTS}/[^/]+/[^/]+(\{PART_SUFFIX}|\{STAGED_SUFFIX})"
    rf"|{FAILED}/[^/]+-[0-9a-f]{{16}}-\d{{5,}}\.jsonl"
)
_REPLACED = re.compile(rf"{REPLACED}/(\d+)/[^/]+\.[0-9a-f]{{16}}\.(input|code)")
_STEM_CHARS = 40  # of up to four bytes, in a name of up to 255


class Round(msgspec.Struct, frozen=True):
    """The circumstances of a failure. In others, the row gets another try."""

    code: CodeVersion
    retry: str = ""  # identifies the last `retry` of the batch; "": there was none
    # The ids of the groups of errors with a later `retry` of their own, and what identifies it.
    groups: tuple[tuple[str, str], ...] = ()

    def accepts(self, earlier: Round) -> bool:
        """Whether the failures of that round stand. A new cluster is no reason for another try."""
        return self.code.matches(earlier.code) and self.retry in ("", earlier.retry)

    def standing(self, earlier: Round, failures: Iterable[Failure]) -> list[Failure]:
        """Those of that round's failures that get no other try."""
        if not self.accepts(earlier):
            return []
        retried = {id for id, _ in {*self.groups} - {*earlier.groups}}
        if TRANSIENT in retried:
            failures = [each for each in failures if not each.is_transient]
        return [each for each in failures if not retried or group_id(each.error) not in retried]


class Failure(msgspec.Struct, frozen=True, omit_defaults=True):
    """A row without a result."""

    position: int  # in its shard
    error: str  # the name of the exception's class, and its message
    traceback: str = ""
    number: int | None = None  # in its file; see `FailedRow`. Parts have none.
    is_transient: bool = False


class Footer(msgspec.Struct, frozen=True):
    """What a data file or a part says about itself."""

    input: File
    shard: int
    shards: int  # of the input
    done: Ranges  # the input rows whose results it has
    code: tuple[CodeVersion, ...]  # all that have computed some of them
    failures: tuple[Failure, ...]
    round: Round  # of the failures
    generation: int = 0  # how often the shard's file was replaced
    span: Span | None = None
    format: int = FORMAT

    @property
    def source(self) -> Shard:
        """The shard whose results the file contains."""
        return Shard(self.input, self.shard, self.shards, self.span)


class OutputRecord(msgspec.Struct, frozen=True):
    """Whose folder this is, how its inputs are cut, and what the last run has asked for."""

    job: str
    id: str  # random: a folder that was deleted and made anew has another one
    plan: ReadPlan  # only its types may change
    run: int = 0  # grows whenever a run changes one of the next fields
    inputs: tuple[File, ...] = ()
    only_code: CodeVersion | None = None  # rows of other code must be computed again
    if_vanished: str = "raise"
    schema: bytes = b""  # that the user has given, in Arrow's form
    cuts: tuple[Cut, ...] = ()  # sorted by file; the plan cuts all other files
    compare: str = "metadata"
    renamed: tuple[str, ...] = ()  # former inputs whose results all belong to other paths now
    order: tuple[int, ...] = ()  # each input's place in the user's list; (): that was sorted
    format: int = FORMAT

    def cut_of(self, file: File) -> Cut | None:
        """Return the stored cut of this version of a file, if it has one."""
        at = bisect_left(self.cuts, file, key=lambda each: each.file)
        return next((each for each in self.cuts[at : at + 1] if each.file == file), None)

    def shards(self, file: File) -> list[Shard]:
        cut = self.cut_of(file)
        return self.plan.cut(file) if cut is None else cut.shards()

    def accepts(self, code: Iterable[CodeVersion]) -> bool:
        """Whether rows that these versions have computed may stay."""
        return self.only_code is None or all(map(self.only_code.matches, code))


class Success(msgspec.Struct, frozen=True):
    """The content of `_SUCCESS`."""

    run: int  # of the `OutputRecord`
    files: list[str]
    format: int = 1


class Replaced(NamedTuple):
    """What the name of a file in `_replaced` says about it."""

    time: int  # when it was set aside, in seconds since 1970
    is_redone: bool  # `if_changed="redo"` rejected its code; otherwise its input changed

    @classmethod
    def parse(cls, name: str) -> Replaced | None:
        """Return None for a name that raycons did not choose."""
        found = _REPLACED.fullmatch(name)
        return cls(int(found[1]), found[2] == "code") if found else None

    def name(self, shard: Shard, original: str) -> str:
        """Return the name for the file of this shard that `original` identifies."""
        stem, cause = file_name(shard).removesuffix(".parquet"), ("input", "code")[self.is_redone]
        return f"{REPLACED}/{self.time}/{stem}.{_digest(original)}.{cause}"


class FailedRow(NamedTuple):
    """An input row that failed on every attempt.

    Attributes:
        file: the path or URL of the input file.
        number: the row in a Parquet file (counted from 0), or the line in a text file (counted from
            1). None if the whole file, or a range of its rows, failed.
        error: the exception's class name and message.
        traceback: the worker's traceback. Only the first 100 failures in a shard have one.
    """

    file: str
    number: int | None
    error: str
    traceback: str


class _Versioned(msgspec.Struct):
    format: int


def decode[T](data: bytes, kind: type[T], where: str) -> T:
    """Read a record; raises StoreFormatMismatch for a newer one, and msgspec.DecodeError."""
    found = msgspec.json.decode(data, type=_Versioned).format
    if found > FORMAT:
        raise StoreFormatMismatch(
            f"{where} has format {found}, but this version of raycons only reads up to {FORMAT}: "
            "upgrade it"
        )
    return msgspec.json.decode(data, type=kind)


def file_name(shard: Shard) -> str:
    """The one name of a shard's data file. The digest keeps inputs of the same name apart.

    >>> file_name(Shard(File("s3://in/day=1/_all [new].csv.gz", 0, ""), 3, 8))
    'all_new-9e3e493161370e4d-00003.parquet'
    """
    words = re.findall(r"[^\W_]+(?:-[^\W_]+)*", shard.file.name.partition(".")[0])
    stem = "_".join(words)[:_STEM_CHARS] or "input"
    return f"{stem}-{_digest(shard.file.path)}-{shard.number:05}.parquet"


def parts_folder(shard: Shard) -> str:
    """The folder for a shard's parts. Each version of the input, and each cut, has its own."""
    cut = f" {shard.span.cut}" if shard.span else ""
    version = _digest(f"{shard.file.size} {shard.file.version}{cut}")
    return f"{PARTS}/{file_name(shard).removesuffix('.parquet')}.{version}"


def failures_name(name: str) -> str:
    """The file that lists the failed rows of the data file with this name."""
    return f"{FAILED}/{name.removesuffix('.parquet')}.jsonl"


def is_by_product(name: str) -> bool:
    """Whether this is the name of a part, of a staged file, or of a list of failed rows."""
    return _BY_PRODUCT.fullmatch(name) is not None


def _digest(text: str) -> str:
    return blake2b(text.encode(errors="surrogateescape"), digest_size=8).hexdigest()
