"""The world of the model, in memory: each request to it is a step, at which a process can end.

A row is its input's path and its number in that input. A result also names the input's version and
the code.
"""

import io
import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import accumulate, count
from typing import IO, Any, NamedTuple

import msgspec

from raycons.errors import FileChanged
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.shards import BadRow, ReadPlan, Rows, Shard
from raycons.features.jobs.map_batches.core.batching import Batch
from raycons.features.jobs.map_batches.core.call_records import (
    EncodedRows,
    Segments,
    decode_segments,
    recoded,
)
from raycons.features.jobs.map_batches.core.contract import (
    Computed,
    Outcome,
    Overtaken,
    Postponed,
    Raised,
    Returned,
    SchemaConflict,
    Stuck,
)
from raycons.features.jobs.map_batches.core.format import STAGED_SUFFIX, Footer
from raycons.features.jobs.map_batches.core.ranges import Ranges
from raycons.features.user_functions.symptoms import Symptom
from tests.features.jobs.map_batches.model_workers import Services, Worker

Step = Callable[[str], None]
Row = tuple[str, int]

PLAN = ReadPlan(shard_bytes=6)  # a row has one byte
PIECE = 4  # rows that are read at once


class Result(NamedTuple):
    path: str
    number: int
    version: str
    code: str


class Content(msgspec.Struct):
    """A data file."""

    footer: Footer
    schema: bytes
    results: list[Result]
    calls: bytes


decode_content = msgspec.json.Decoder(Content).decode


class MemoryStore:
    """A `Store` that can revoke staged files, as a folder can."""

    url = "/out"

    def __init__(self, step: Step) -> None:
        self.files: dict[str, tuple[bytes, str]] = {}
        self.changes = 0
        self._step = step
        self._numbers = count()

    def make(self) -> None:
        pass

    def list(self) -> dict[str, str]:
        self._step("list")
        return {n.partition("/")[0]: "" if "/" in n else tag for n, (_, tag) in self.files.items()}

    def walk(self, folder: str) -> Sequence[str]:
        self._step("walk")
        return [name for name in self.files if name.startswith(folder + "/")]

    def sizes(self, folder: str) -> dict[str, int]:
        return {name: len(self.files[name][0]) for name in self.walk(folder)}

    @contextmanager
    def open(self, name: str) -> Iterator[tuple[IO[bytes], str]]:
        self._step("open")
        if name not in self.files:
            raise FileNotFoundError(name)
        content, tag = self.files[name]
        yield io.BytesIO(content), tag

    @contextmanager
    def stage(self, folder: str, write: Callable[[IO[bytes]], object]) -> Iterator[_Staged]:
        write(sink := io.BytesIO())
        self._step("stage")
        tag = str(next(self._numbers))
        name = f"{folder}/{tag}{STAGED_SUFFIX}"
        self.files[name] = sink.getvalue(), tag
        try:
            yield _Staged(self, name)
        except Exception:  # a process that is killed leaves it behind
            self.files.pop(name, None)
            raise
        self._step("unstage")
        self.files.pop(name, None)

    def copy(self, name: str, target: str) -> None:
        self._step("copy")
        if name not in self.files:
            raise Overtaken(name)
        self.files[target] = self.files[name]
        self.changes += 1

    def delete(self, names: Sequence[str]) -> None:
        for name in names:
            self._step("delete")
            self.changes += self.files.pop(name, None) is not None

    def name(self, staged: str, name: str, tag: str) -> None:
        self._step("publish")
        if staged not in self.files or self.files.get(name, (b"", ""))[1] != tag:
            raise Overtaken(name)
        self.files[name] = self.files[staged]
        self.changes += 1


class _Staged(NamedTuple):
    store: MemoryStore
    staged: str

    def create(self, name: str) -> None:
        self.store.name(self.staged, name, "")

    def replace(self, name: str, tag: str) -> None:
        self.store.name(self.staged, name, tag)


def columns_of(result: Result) -> set[str]:
    """Few results have a second column, so the files begin with different schemas."""
    return {"number", "rare"} if result.number == 10 else {"number"}


class JsonCodec:
    """A `Codec` whose schemas are lists of names."""

    def __init__(self, on_join: Callable[[], None] = lambda: None) -> None:
        self._on_join = on_join

    def describe(self, stream: IO[bytes], where: str) -> tuple[Footer, bytes] | None:
        try:
            content = decode_content(stream.read())
        except msgspec.DecodeError:
            return None
        return content.footer, content.schema

    def calls(self, stream: IO[bytes]) -> Segments:
        stream.seek(0)
        return decode_segments(decode_content(stream.read()).calls)

    def encode_rows(self, rows: Any) -> EncodedRows:
        lines = [f"{row}\n".encode() for row in rows]
        return EncodedRows(b"".join(lines), [*accumulate(map(len, lines), initial=0)])

    def count_rows(self, results: Sequence[Any]) -> int:
        return len(results)

    def unify(self, schemas: Iterable[bytes], results: Iterable[Any] = ()) -> bytes:
        names = {name for each in schemas if each for name in json.loads(each)}
        names.update(*map(columns_of, results))
        return json.dumps(sorted(names)).encode() if names else b""

    def is_complete(self, schema: bytes) -> bool:
        return bool(schema)

    def write(
        self,
        sink: IO[bytes],
        files: Iterable[IO[bytes]],
        computed: Computed,
        schema: bytes,
        footer: Footer,
    ) -> None:
        contents = [decode_content(each.read()) for each in files]
        if earlier := [row for each in contents for row in each.results]:
            self._on_join()
        records = [(each.calls, each.footer.code) for each in contents]
        calls = b"".join(
            recoded(decode_segments(data), code, footer.code).tobytes()
            for data, code in [*records, (computed.calls, (footer.round.code,))]
        )
        results = [*earlier, *computed.results]
        sink.write(msgspec.json.encode(Content(footer, schema, results, calls)))

    def extract(
        self, sink: IO[bytes], file: IO[bytes], rows: Ranges, calls: Segments, footer: Footer
    ) -> None:
        file.seek(0)
        content = decode_content(file.read())
        results = [row for first, end in rows for row in content.results[first:end]]
        sink.write(msgspec.json.encode(Content(footer, content.schema, results, calls.tobytes())))

    def check_lossless(self, file: IO[bytes], schema: bytes) -> None:
        if self.unify([schema], decode_content(file.read()).results) != schema:
            raise SchemaConflict("a column would be lost")


class MemoryInput:
    """The `Input` of a shard; `disk` has the present version of each file."""

    def __init__(self, shard: Shard, disk: dict[str, File], torn: set[Row], step: Step) -> None:
        self._file, self._disk, self._torn, self._step = shard.file, disk, torn, step
        self._first = shard.file.size * shard.number // shard.total
        self._end = shard.file.size * (shard.number + 1) // shard.total

    def read(self, start: int) -> Iterator[Rows | BadRow]:
        for position in range(start, self._end - self._first, PIECE):
            self._step("read")
            if self._disk.get(self._file.path) != self._file:
                raise FileChanged(self._file.path)
            numbers = range(self._first + position, self._end)[:PIECE]
            for at, number in enumerate(numbers, position):
                row = self._file.path, number
                yield BadRow(at, "torn", "") if row in self._torn else Rows(at, [row])

    def locate(self, positions: Sequence[int]) -> Sequence[int]:
        return [self._first + each for each in positions]


class Function(NamedTuple):
    """The user's code, and the rows that it cannot stand."""

    code: str
    raises: frozenset[Row] = frozenset()
    crashes: frozenset[Row] = frozenset()
    hangs: frozenset[Row] = frozenset()
    holds_gil: frozenset[Row] = frozenset()
    poisons: frozenset[Row] = frozenset()  # then all calls of their worker raise
    gets_500: frozenset[Row] = frozenset()
    gives_up: frozenset[Row] = frozenset()
    quota: int = 1 << 30  # a call with more rows raises RetryAfter

    @property
    def bad(self) -> frozenset[Row]:
        raising = self.raises | self.poisons | self.gets_500 | self.gives_up
        return raising | self.crashes | self.hangs | self.holds_gil


class MemoryCalls:
    """`Calls` that take a second each. `die(is_overdue)` ends the process."""

    def __init__(
        self,
        function: Function,
        version: str,
        step: Step,
        die: Callable[[bool], None],
        called: list[Row],
        services: Services,
        worker: Worker,
    ) -> None:
        self._function, self._version = function, version
        self._step, self._die, self._called = step, die, called
        self._running: list[Batch] = []
        self._services, self._worker = services, worker

    def now(self) -> float:
        return self._services.now

    def sleep(self, seconds: float) -> None:
        self._step("sleep")
        self._services.now += seconds

    def start(self, batch: Batch) -> None:
        self._running.append(batch)

    def wait(self, timeout_s: float) -> Sequence[tuple[Batch, Outcome]]:
        self._step("call")
        self._services.now += 1.0
        if not self._running:
            return []
        batch = self._running.pop()  # the youngest: out of order
        return [(batch, self._outcome(batch))]

    def _outcome(self, batch: Batch) -> Outcome:
        function = self._function
        rows = [row for piece in batch.pieces for row in piece.table]
        self._called += rows
        if not function.crashes.isdisjoint(rows) or not function.holds_gil.isdisjoint(rows):
            self._die(function.crashes.isdisjoint(rows))
        if not function.hangs.isdisjoint(rows):
            return Stuck("TimeoutError", "")
        if len(rows) > function.quota:
            return Postponed(1.0)
        if error := self._error(rows):
            return error
        return Returned([Result(*row, self._version, function.code) for row in rows], 1)

    def _error(self, rows: list[Row]) -> Raised | None:
        function = self._function
        self._worker.is_broken |= not function.poisons.isdisjoint(rows)
        if self._worker.is_broken:
            return Raised("RuntimeError", "", symptom=Symptom.UNKNOWN)
        if self._services.is_down("api") or not function.gets_500.isdisjoint(rows):
            self._services.refused += 1
            symptom = Symptom.UNAVAILABLE if self._services.is_down("api") else Symptom.SERVICE
            return Raised("HTTPError", "", symptom=symptom)
        if not function.raises.isdisjoint(rows):
            return Raised("ValueError", "", symptom=Symptom.UNKNOWN)
        return None if function.gives_up.isdisjoint(rows) else Raised("GiveUp", "", is_final=True)
