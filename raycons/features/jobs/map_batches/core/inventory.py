"""Works out which stored results a run can use. It changes nothing until `write_parts`."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cached_property, partial
from itertools import chain

from msgspec.structs import replace

from raycons.errors import BadArgument, FileChanged, FileDamaged
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.shards import Shard
from raycons.features.jobs.map_batches.core.contract import SchemaConflict
from raycons.features.jobs.map_batches.core.cutting import Cutter, shares_of
from raycons.features.jobs.map_batches.core.format import PARTS, OutputRecord, file_name
from raycons.features.jobs.map_batches.core.output import Output, Piece, Summary, new_part_name
from raycons.features.jobs.map_batches.core.ranges import Range, merged, size
from raycons.features.jobs.map_batches.core.replaced import ReplacedResults, restorable
from raycons.features.jobs.map_batches.core.reuse import (
    EarlierCalls,
    ReadShard,
    ReusedPart,
    former_paths,
)
from raycons.features.jobs.maps.provenance import CodeVersion


class Inventory:
    """The results in an output folder, and the record that a run is about to store."""

    def __init__(self, output: Output, record: OutputRecord, code: CodeVersion) -> None:
        self._output, self._code = output, code
        self._parts = output.parts(PARTS)  # first: a shard deletes them after it has its file
        self._parts.sort(key=lambda each: each.footer.done)
        self.files = output.summaries()
        self._present = self.files | summaries_of(it for it in self._parts if it.footer.done)
        self._calls: EarlierCalls | None = None
        self._reused: list[ReusedPart] = []
        self._adopt(record)

    @cached_property
    def _replaced(self) -> ReplacedResults:
        return ReplacedResults(self._output)

    def _adopt(self, record: OutputRecord) -> None:
        self.record, self.shards = record, shards_of(record)
        self.kept = current(record, self.shards, self.files)
        self.left = unfinished(self.shards, self.kept)
        self._available = self._replaced.available(self._code) if self.left else []
        self._restored = restorable(self._output, record, self.left, self._parts, self._available)

    def vanished(self) -> list[str]:
        """Return the paths that have results, and are neither inputs nor renamed."""
        return vanished_inputs(self.record, self._present)

    def compare_contents(
        self, earlier: OutputRecord, read: ReadShard, cutter: Cutter | None
    ) -> None:
        """Look for earlier calls in the unfinished inputs, and add their cuts to the record."""
        record, parts = self.record, self._usable_parts()
        done = _rows_by_input(self.kept.values(), parts)
        files = sorted({each.file for each in self.left} - _compared(earlier, record, done))
        if not files:
            return
        calls = EarlierCalls(self._output, record, self._present, summaries_of(self._available))
        vanished = set(self.vanished())
        gone = {each.input for each in self._present.values() if each.input.path in vanished}
        known = {each.input.path for each in self._present.values()}
        former = former_paths([each for each in files if each.path not in known], gone)
        with_restored = _rows_by_input(self.kept.values(), [*parts, *self._restored])
        cuts = {each.file: each for each in record.cuts}
        for file, share in shares_of(files).items() if calls else ():
            spread = partial(cutter.spread, file, share, record.plan) if cutter else None
            with suppress(FileChanged, FileDamaged):  # its worker will report it
                if found := calls.find(file, former.get(file, ""), read, spread):
                    cut, reused = found
                    if cut.reused > done[file] and cut.reused >= with_restored[file]:
                        cuts[file] = cut
                        self._reused += reused
        self._calls = calls
        renamed = (*record.renamed, *self._wholly_reused(calls, sorted(vanished)))
        self._adopt(replace(record, cuts=(*(cuts[it] for it in sorted(cuts)),), renamed=renamed))

    def cut_new_inputs(self, earlier: Iterable[File], cutter: Cutter) -> None:
        """Add cuts to the record for the inputs that have no result, and no worker either."""
        record = self.record
        new = {*record.inputs} - {*earlier} - {each.file for each in record.cuts}
        new -= {each.input for each in self._present.values()}
        new -= {each.footer.input for each in self._replaced.pieces} if new else set()
        shares = shares_of(sorted(new)).items()
        found = self._output.map_in_parallel(
            lambda it: cutter.cut(it[0], it[1], record.plan), shares
        )
        if cuts := [*filter(None, found)]:
            cuts = sorted([*record.cuts, *cuts], key=lambda each: each.file)
            self._adopt(replace(record, cuts=(*cuts,)))

    def _wholly_reused(self, calls: EarlierCalls, paths: list[str]) -> list[str]:
        rows: Counter[str] = Counter()
        for file, count in _rows_by_input(self.files.values(), self._parts).items():
            rows[file.path] += count
        reused = calls.rows_reused_from(paths, self._reused)
        return [path for path in paths if reused[path] >= rows[path]]

    def _usable_parts(self) -> list[Piece]:
        left, accepts = set(self.left), self.record.accepts
        return [it for it in self._parts if it.footer.source in left and accepts(it.footer.code)]

    def pruned_record(self) -> OutputRecord:
        """Return the record without the cuts and renames that no result needs."""
        record, present = self.record, {each.input for each in self._present.values()}
        unused = {each.file for each in record.cuts} - present - {*record.inputs}
        unused -= {each.footer.input for each in self._replaced.pieces} if unused else set()
        paths = {each.path for each in present} - {each.path for each in record.inputs}
        return replace(
            record,
            cuts=(*(each for each in record.cuts if each.file not in unused),),
            renamed=(*(path for path in record.renamed if path in paths),),
        )

    def _new_parts(self) -> list[Piece]:
        """Describe the parts that `write_parts` adds, under the names of their sources."""
        calls = self._calls
        return self._restored + [
            Piece(each.name, each.file.tag, calls.footer(each), each.file.schema)
            for each in self._reused
            if calls is not None
        ]

    def recovered_rows(self) -> int:
        """Count the input rows that `write_parts` saves from being computed again."""
        return _rows_by_input((), self._new_parts()).total()

    def rows_of_other_code(self) -> int:
        """Count the input rows in usable files and parts that other code has worked on."""
        parts = [*self._usable_parts(), *self._new_parts()]
        is_own = self._code.matches
        return _rows_by_input(
            [each for each in self.kept.values() if not all(map(is_own, each.code))],
            [each for each in parts if not all(map(is_own, each.footer.code))],
        ).total()

    def versions(self) -> set[CodeVersion]:
        """Return the versions of the code that have computed usable rows."""
        footers = [each.footer for each in self._usable_parts() + self._new_parts()]
        return {*chain(*(it.code for it in self.kept.values()), *(it.code for it in footers))}

    def with_transient_failures(self) -> frozenset[str]:
        """Return the file names of the shards in which rows have failed with transient errors."""
        failing = [name for name, each in self.kept.items() if each.failed]
        pieces = chain(
            self._usable_parts(), self._output.map_in_parallel(self._output.piece, failing)
        )
        footers = (each.footer for each in pieces if each)
        return frozenset(
            file_name(it.source) for it in footers if any(f.is_transient for f in it.failures)
        )

    def check_schema(self) -> None:
        """Raise BadArgument if the record's schema would change a result that stays."""
        files = staying(self.record, self.shards, self.files)
        files |= summaries_of([*self._usable_parts(), *self._new_parts()])
        check_lossless(self._output, files, self.record.schema)

    def write_parts(self) -> None:
        """Store the restored and the reused results as parts. Raises Overtaken."""

        def restore(piece: Piece) -> None:
            self._output.store.copy(piece.name, new_part_name(piece.footer.source))

        [*self._output.map_in_parallel(restore, self._restored)]
        if self._calls is not None:
            self._calls.write(self._reused)


def shards_of(record: OutputRecord) -> dict[str, Shard]:
    """The shards of the inputs, by the names of their files."""
    return {file_name(shard): shard for file in record.inputs for shard in record.shards(file)}


def summaries_of(pieces: Iterable[Piece]) -> dict[str, Summary]:
    """Summarize files, by name."""
    return {each.name: Summary.of(each) for each in pieces}


def current(
    record: OutputRecord, shards: Mapping[str, Shard], files: Mapping[str, Summary]
) -> dict[str, Summary]:
    """The data files or parts that have the rows which the record asks for."""
    wanted = set(shards.values())
    return {n: it for n, it in files.items() if it.source in wanted and record.accepts(it.code)}


def staying(
    record: OutputRecord, shards: Mapping[str, Shard], files: Mapping[str, Summary]
) -> dict[str, Summary]:
    """The `current` files, and those of vanished inputs unless the user asked to delete them."""
    wanted = current(record, shards, files)
    kept = set(vanished_inputs(record, files) if record.if_vanished != "delete" else ())
    return {n: each for n, each in files.items() if n in wanted or each.input.path in kept}


def unfinished(shards: Mapping[str, Shard], kept: Mapping[str, Summary]) -> list[Shard]:
    """The shards without a file, or with failed rows."""
    return [shard for name, shard in shards.items() if name not in kept or kept[name].failed]


def vanished_inputs(record: OutputRecord, files: Mapping[str, Summary]) -> list[str]:
    """The paths of the inputs that have output, and are no inputs any more."""
    paths = {each.path for each in record.inputs}.union(record.renamed)
    return sorted({each.input.path for each in files.values()} - paths)


def check_lossless(output: Output, files: Mapping[str, Summary], schema: bytes) -> None:
    """Raise BadArgument if the user's schema, if any, would change a value in these files."""
    for name, each in files.items():
        if schema and each.schema != schema:
            try:
                with output.reopen(name, each.tag) as stream:
                    output.codec.check_lossless(stream, schema)
            except SchemaConflict as conflict:
                raise BadArgument(
                    f"schema= does not fit the stored results of {each.input}: {conflict}. Correct "
                    "it, or choose another output"
                ) from None


def _compared(earlier: OutputRecord, record: OutputRecord, done: Counter[File]) -> set[File]:
    """Return the inputs that the last run has searched for the same calls, and stored them."""
    if (earlier.compare, earlier.only_code) != (record.compare, record.only_code):
        return set()
    return {*earlier.inputs} - {cut.file for cut in earlier.cuts if done[cut.file] < cut.reused}


def _rows_by_input(files: Iterable[Summary], parts: Iterable[Piece]) -> Counter[File]:
    """Count the rows with a result. Parts may repeat each other, and their shard's file."""
    ranges: defaultdict[Shard, list[Range]] = defaultdict(list)
    for part in parts:
        ranges[part.footer.source] += part.footer.done
    by_shard = Counter({shard: size(merged(rows)) for shard, rows in ranges.items()})
    found: Counter[File] = Counter()
    for shard, rows in (by_shard | Counter({each.source: each.done for each in files})).items():
        found[shard.file] += rows
    return found
