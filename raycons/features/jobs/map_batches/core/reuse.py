"""Turns earlier calls into parts of a new or changed input, for `compare="content"`.

Rules of this file
- An append moves all even boundaries, and a call cannot be split. So the file gets a stored cut at
  the edges of the reused calls.
- The id of the cut is a digest of the match. Parts of two different matches are therefore never
  joined, which could put one call into the file twice.
- Reused calls keep their identity and their version of the code.
- A row keeps the result that readers see now, unless older results save more calls.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from hashlib import blake2b
from itertools import accumulate, groupby, pairwise
from operator import attrgetter
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.shards import BadRow, Cut, ReadPlan, Rows, Shard
from raycons.features.jobs.map_batches.core.call_records import (
    SEGMENT,
    EncodedRows,
    Segments,
    recoded,
)
from raycons.features.jobs.map_batches.core.contract import Overtaken
from raycons.features.jobs.map_batches.core.cutting import extents_of
from raycons.features.jobs.map_batches.core.format import Footer, OutputRecord, Round, file_name
from raycons.features.jobs.map_batches.core.matching import CallIndex, Match
from raycons.features.jobs.map_batches.core.output import Output, Summary
from raycons.features.jobs.map_batches.core.ranges import Ranges, singles, within

ReadShard = Callable[[Shard, ReadPlan], Iterator[Rows | BadRow]]
Spread = Callable[[int, int], list[int]]  # see `Cutter.spread`
Integers = NDArray[np.int64]

FILES_AT_ONCE = 8  # each holds its record of calls, or a row group, in memory

# A segment with the number of its file, and the first output row of its call in that file.
# This order aligns all fields.
_LOCATED = np.dtype([*SEGMENT.descr[:-2], ("file", "<u4"), *SEGMENT.descr[-2:], ("start", "<i8")])
_BAD_ROW = EncodedRows(b"!", (0, 1))  # no call contains it


class ReusedPart(NamedTuple):
    """The calls that one shard takes from one earlier file."""

    shard: Shard
    name: str
    file: Summary
    entries: Integers  # of their segments, in the order of the output
    leaders: Integers  # for each, the entry of its call's first segment
    positions: Integers  # in the shard


class EarlierCalls:
    """All calls in an output folder whose code the record accepts."""

    def __init__(
        self,
        output: Output,
        record: OutputRecord,
        present: Mapping[str, Summary],
        replaced: Mapping[str, Summary],
    ) -> None:
        """`present` has the data files and the parts. `replaced` begins with the newest."""
        self._output, self._record, self._summaries = output, record, present
        self._failing_inputs = {each.input for each in present.values() if each.failed}
        # A late worker may have left parts beside a data file. Readers have never seen their rows.
        hidden = {n for n, it in present.items() if "/" in n and file_name(it.source) in present}
        ordered = sorted(present.items(), key=lambda it: (it[0] in hidden, it[1].source.number))
        self._files = [
            (name, file)
            for name, file in (*ordered, *replaced.items())
            if any(record.accepts([code]) for code in file.code)
        ]
        self._files.sort(key=lambda each: each[1].input.path)
        # The entries of each path:
        self._present: defaultdict[str, range] = defaultdict(lambda: range(0))
        self._replaced = self._present.copy()
        self._segments = self._load(present)

    def __bool__(self) -> bool:
        return bool(len(self._segments))

    @cached_property
    def _index(self) -> CallIndex:
        return CallIndex(self._segments)

    def _load(self, present: Mapping[str, Summary]) -> Segments:
        data, count = bytearray(), 0
        loaded = zip(self._files, self._each(self._read, range(len(self._files))), strict=True)
        for path, files in groupby(loaded, lambda each: each[0][1].input.path):
            first = middle = count
            known = np.zeros(0, np.uint64)
            for (name, _), found in files:  # each generation repeats most calls of the last
                ids = found["id"]
                new = found[known.searchsorted(ids) == known.searchsorted(ids, "right")]
                known = np.sort(np.concatenate([known, np.sort(new["id"])]), kind="stable")
                data += new.tobytes()
                count += len(new)
                middle = count if name in present else middle
            self._present[path], self._replaced[path] = range(first, middle), range(middle, count)
        return np.frombuffer(data, _LOCATED)

    def _read(self, number: int) -> Segments:
        """Return the reusable segments of a file, in the order of its input."""
        name, file = self._files[number]
        try:
            with self._output.reopen(name, file.tag) as stream:
                stored = self._output.codec.calls(stream)
        except Overtaken:
            if file.input not in self._record.inputs:
                raise
            return np.zeros(0, _LOCATED)  # a running job joins parts all the time
        found = _converted(stored, _LOCATED)
        found["file"], found["start"] = number, stored["outputs"].cumsum() - stored["outputs"]
        is_accepted = np.array([self._record.accepts([code]) for code in file.code])
        usable = np.flatnonzero(is_accepted[stored["code"]] & stored["digest"].any(axis=1))
        return found[usable[stored["first"][usable].argsort()]]

    def _each(self, function: Callable[[Any], Any], values: Sequence[Any]) -> Iterator[Any]:
        for at in range(0, len(values), FILES_AT_ONCE):
            yield from self._output.map_in_parallel(function, values[at : at + FILES_AT_ONCE])

    # --- matching ---------------------------------------------------------------------------------

    def find(
        self, file: File, former: str, read: ReadShard, spread: Spread | None
    ) -> tuple[Cut, list[ReusedPart]] | None:
        """Read an input, and return its cut and its parts; None if it contains no call.

        `former` is the path that it probably had before a rename. Raises what `read` raises.
        """
        even = self._record.plan.cut(file)
        counts = [0] * len(even)

        def rows() -> Iterator[EncodedRows]:
            for shard in even:
                counts[shard.number] = 0
                for piece in read(shard, self._record.plan):
                    is_bad = isinstance(piece, BadRow)
                    encoded = _BAD_ROW if is_bad else self._output.codec.encode_rows(piece[1])
                    counts[shard.number] += len(encoded.offsets) - 1
                    yield encoded

        present = self._present[file.path], self._present[former]
        match = self._index.match(rows(), [*present, self._replaced[file.path]])
        if 0 < match.rows < sum(counts) and self._replaced[file.path]:
            # If an edit was undone, its calls overlap the older ones that cover the file.
            undone = self._index.match(rows(), [self._replaced[file.path], *present])
            match = max(match, undone, key=lambda each: each.rows)
        return self._divide(file, match, counts, spread) if match.rows else None

    def _divide(
        self, file: File, match: Match, counts: list[int], spread: Spread | None
    ) -> tuple[Cut, list[ReusedPart]]:
        segments, (entries, positions, rows) = self._segments, match
        ids = segments["id"][entries]
        digest, leaders = (
            blake2b(ids.data, digest_size=8),
            _leaders(ids, segments["ordinal"][entries]),
        )
        digest.update(positions.data)
        ends = positions + segments["rows"][entries]
        wanted = _spread_starts(counts, positions, ends, spread) if spread else accumulate(counts)
        starts = _shard_starts(wanted, sum(counts), positions, ends, leaders)
        digest.update(repr(starts).encode())
        failed = self._moved_failures(match) if self._failing_inputs else ()
        reruns = tuple(
            (number, first - start, end - start)
            for number, (start, stop) in enumerate(pairwise([*starts, sum(counts)]))
            for first, end in within(failed, start, stop)
        )
        cut = Cut(file, digest.hexdigest(), extents_of(counts, starts), rows, reruns=reruns)
        parts = []
        bounds = pairwise([*positions.searchsorted(starts), len(positions)])
        for shard, start, (low, high) in zip(cut.shards(), starts, bounds, strict=True):
            calls = entries[leaders[low:high]]
            sources = segments["file"][calls]
            order = np.lexsort((ids[low:high], segments["start"][calls], sources))
            for some in filter(len, np.split(order, np.flatnonzero(np.diff(sources[order])) + 1)):
                chosen = entries[low + some], calls[some], positions[low + some] - start
                parts.append(ReusedPart(shard, *self._files[int(sources[some[0]])], *chosen))
        return cut, parts

    def _moved_failures(self, match: Match) -> Ranges:
        """Return the new positions of the rows that have failed with transient errors.

        Such a row has no digest, so it is assumed to move with the reused call before it. A mistake
        only decides whether the row's next errors can pause the job.
        """
        entries, positions, _ = match
        sources, moved = self._segments["file"][entries], list[int]()
        shards = {int(number): self._files[number][1].source for number in np.unique(sources)}
        for file in {each.file for each in shards.values()} & self._failing_inputs:
            starts, failed = self._transient_failures(file)
            offsets = np.full(len(self._files), -1)
            offsets[[*shards]] = [starts.get(each, -1) for each in shards.values()]
            if failed and (own := offsets[sources] >= 0).any():
                old = offsets[sources[own]] + self._segments["first"][entries[own]].astype(np.int64)
                order = old.argsort()
                before = order[np.maximum(old[order].searchsorted(failed) - 1, 0)]
                moved += (positions[own][before] - old[before] + failed).tolist()
        return singles(moved)

    def _transient_failures(self, file: File) -> tuple[dict[Shard, int], list[int]]:
        """Return where the shards of an earlier input start, and the positions of such failures."""
        names = [name for name, each in self._summaries.items() if each.input == file]
        footers = [each.footer for each in self._each(self._output.piece, names) if each]
        starts, failed, end = dict[Shard, int](), list[int](), 0
        for footer in sorted(footers, key=attrgetter("shard")):
            start = starts.setdefault(footer.source, end)
            failed += [start + each.position for each in footer.failures if each.is_transient]
            rows = *footer.done, *singles(each.position for each in footer.failures)
            end = max([end, *(start + stop for _, stop in rows)])
        return starts, failed

    def rows_reused_from(self, paths: Sequence[str], parts: Sequence[ReusedPart]) -> dict[str, int]:
        """Count, for each path, the rows of its present results that these parts contain."""
        if not (paths and parts):
            return dict.fromkeys(paths, 0)
        ids = self._segments["id"]
        reused = np.sort(np.concatenate([ids[each.entries] for each in parts]))
        is_reused = reused.searchsorted(ids) < reused.searchsorted(ids, "right")
        rows = self._segments["rows"] * is_reused
        ranges = {path: self._present[path] for path in paths}
        return {path: int(rows[each.start : each.stop].sum()) for path, each in ranges.items()}

    # --- parts ------------------------------------------------------------------------------------

    def footer(self, part: ReusedPart) -> Footer:
        done = _ranges(part.positions, self._segments["rows"][part.entries])
        code = (*(part.file.code[at] for at in np.unique(self._segments["code"][part.leaders])),)
        file, number, total, span = part.shard
        return Footer(file, number, total, done, code, (), Round(code[0]), span=span)

    def write(self, parts: Sequence[ReusedPart]) -> None:
        """Copy the results into their parts. Raises Overtaken."""
        deque(self._each(self._write, parts), 0)

    def _write(self, part: ReusedPart) -> None:
        output, footer, found = self._output, self.footer(part), self._segments[part.entries]
        rows, calls = _ranges(found["start"], found["outputs"]), _converted(found, SEGMENT)
        calls["first"], calls["code"] = part.positions, self._segments["code"][part.leaders]
        calls = recoded(calls, part.file.code, footer.code)
        with output.reopen(part.name, part.file.tag) as stream:
            output.create_part(
                part.shard, lambda sink: output.codec.extract(sink, stream, rows, calls, footer)
            )


def former_paths(new: Sequence[File], vanished: Iterable[File]) -> dict[File, str]:
    """Guess which vanished file each new one was. This only decides among calls with equal rows.

    >>> old = [File("/a/1.csv", 5, ""), File("/a/2.csv", 5, "")]
    >>> [*former_paths([File("/b/0.csv", 5, ""), File("/b/1.csv", 5, "")], old).values()]
    ['/a/1.csv', '/a/2.csv']
    """
    found: dict[File, str] = {}
    left = {each.path: each for each in sorted(vanished)}
    for key in (attrgetter("name", "size"), attrgetter("name"), attrgetter("size")):
        similar: defaultdict[object, deque[str]] = defaultdict(deque)
        for file in left.values():
            similar[key(file)].append(file.path)
        for file in new:
            if file not in found and similar[key(file)]:
                found[file] = left.pop(similar[key(file)].popleft()).path
    return found


def _leaders(ids: NDArray[np.uint64], ordinals: NDArray[np.uint32]) -> Integers:
    """For each segment, return the index of its call's first segment."""
    assert np.diff(np.sort(ids)).all(), "a call is reused at most once per file"
    by_id, leaders, later = ids.argsort(), np.arange(len(ids)), np.flatnonzero(ordinals)
    leaders[later] = by_id[ids.searchsorted(ids[later] - ordinals[later], sorter=by_id)]
    return leaders


def _shard_starts(
    wanted: Iterable[int], total: int, firsts: Integers, ends: Integers, calls: Integers
) -> list[int]:
    """Move each wanted start of a shard forward until it splits no call.

    The arrays have the range of each segment, and a number below their length for its call.

    >>> _shard_starts([4, 8], 12, np.array([0, 3, 7]), np.array([3, 5, 8]), np.array([0, 1, 1]))
    [0, 8]
    """
    call_ends = np.zeros(len(calls), np.int64)
    np.maximum.at(call_ends, calls, ends)
    reach = np.maximum.accumulate(call_ends[calls], out=call_ends)
    starts = [0]
    for start in wanted:
        at = max(start, starts[-1])
        while (before := firsts.searchsorted(at)) and reach[before - 1] > at:
            at = int(reach[before - 1])
        if starts[-1] < at < total:
            starts.append(at)
    return starts


def _spread_starts(
    counts: list[int], firsts: Integers, ends: Integers, spread: Spread
) -> list[int]:
    """Return the even starts among the reused rows, and those that `spread` puts among the others.

    >>> _spread_starts([4, 4, 4], np.array([1]), np.array([6]), lambda left, rows: [0, 1, 4])
    [4, 6, 9]
    """
    reused, rows = np.append(0, (ends - firsts).cumsum()), sum(counts)
    left = rows - int(reused[-1])
    ranks = np.array(spread(left, rows)[1:] if left else [], np.int64)
    new = ranks + reused[(firsts - reused[:-1]).searchsorted(ranks, "right")]
    even = np.cumsum(counts)
    is_reused = firsts.searchsorted(even, "right") > ends.searchsorted(even, "right")
    return sorted([*new.tolist(), *even[is_reused].tolist()])


def _ranges(firsts: Integers, counts: Integers) -> Ranges:
    """Merge ranges that do not overlap. Unlike `merged`, it needs no object for each."""
    edges = np.setxor1d(firsts[counts > 0], (firsts + counts)[counts > 0], assume_unique=True)
    return (*zip(edges[::2].tolist(), edges[1::2].tolist(), strict=True),)


def _converted(segments: Segments, kind: np.dtype[np.void]) -> Segments:
    found = np.zeros(len(segments), kind)
    for name in SEGMENT.names or ():
        found[name] = segments[name]
    return found
