"""Cuts new inputs into shards, by their rows, the batch size and the workers.

Rules of this file
- Bytes say nothing about cost, so even a tiny file is spread over the workers. Rows are counted
  only in files that may get several shards, so a job with many files opens none of them.
- A shard holds whole batches, enough for all call slots of a worker, unless a worker would idle.
- Each shard of a compressed file decompresses the rows before its own, so it gets few shards.
- A worker needs the line index to find its shard in CSV, and to number a failed line in JSON Lines.
  If more than two workers share a file, planning scans it once for all of them.
- A count may be an estimate. The last shard has no end, so a cut always covers its file.
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import replace
from hashlib import blake2b
from itertools import accumulate, pairwise
from typing import NamedTuple

import msgspec

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.formats import format_of, is_compressed
from raycons.features.jobs.input_files.tables.options import ReadOptions
from raycons.features.jobs.input_files.tables.shards import (
    TARGET_SHARDS,
    Cut,
    Extent,
    ReadPlan,
    RowCount,
)

Extents = tuple[tuple[Extent, ...], ...]  # of each shard

SHARDS_PER_WORKER = 4
# Without `parallel`, Ray may add nodes. So large inputs get many shards of at least this size.
SCALING_SHARDS, SCALING_SHARD_BYTES = 1000, 3 << 20
ASSUMED_WORKERS = 8  # while Ray has room for none, and for a later run with more of them
MANY_BATCHES = 16  # in a shard, whose last one then need not be full
COUNTED_BYTES = 64 << 20  # of text, in all files together; the rows after them are estimated
RESCANNED_BYTES = 32 << 20  # the size of compressed inputs times their shards, unless workers idle
INDEXED_BYTES = 4 << 30  # of JSON Lines; the scan delays the start, even if no row fails
NO_END = 1 << 53


class Cutter(NamedTuple):
    """Chooses the cuts for one run. A `share` is a file's fraction of the new inputs' bytes."""

    # Counts in so many bytes; None: the file is unreadable.
    count_rows: Callable[[File, int, ReadOptions], RowCount | None]
    batch_size: int
    concurrency: int = 1
    workers: int = 1  # for which Ray has room now
    may_scale: bool = False
    index_lines: Callable[[File, int, ReadOptions], tuple[tuple[int, int], ...]] = lambda *_: ()

    def target(self, size_bytes: float) -> int:
        """Return the number of shards for inputs of this size, if they have enough batches."""
        by_size = min(int(size_bytes / SCALING_SHARD_BYTES), SCALING_SHARDS) * self.may_scale
        return max(TARGET_SHARDS, SHARDS_PER_WORKER * self.workers, by_size)

    def cut(self, file: File, share: float, plan: ReadPlan) -> Cut | None:
        """Return the cut of a file; None if the plan's even parts are good enough."""
        if self._max_shards(file, share, plan, can_seek=not is_compressed(file)) == 1:
            return None
        count = self.count_rows(file, int(COUNTED_BYTES * share), plan.read_options)
        if count is None or not count.rows:
            return None
        starts = self._starts(file, share, plan, count)
        total, batches = len(starts), count.rows // self.batch_size
        needs_rows = count.is_exact and batches < MANY_BATCHES * total
        if total > 2 and count.can_seek and not count.is_exact and self._needs_index(file, share):
            count = count._replace(lines=self.index_lines(file, total, plan.read_options))
        if total > 1 and (needs_rows or not count.can_seek):
            extents = extents_of([*count.parts[:-1], NO_END], starts)
        elif total == len(plan.cut(file)) and not count.lines:
            return None
        else:
            extents = (*((Extent(part, total, 0, NO_END),) for part in range(total)),)
        id = blake2b(msgspec.json.encode(extents), digest_size=8).hexdigest()
        return Cut(file, id, extents, lines=count.lines)

    def spread(self, file: File, share: float, plan: ReadPlan, left: int, rows: int) -> list[int]:
        """Return the starts of shards among the rows that are `left` to compute in a file."""
        if is_compressed(file):
            return self._starts(file, share, plan, RowCount((left,), can_seek=False))
        rest = replace(file, size=math.ceil(file.size * left / rows))
        return self._starts(rest, share, plan, RowCount((left,)))

    def _starts(self, file: File, share: float, plan: ReadPlan, count: RowCount) -> list[int]:
        rows, batches = count.rows, math.ceil(count.rows / self.batch_size)
        # If a cut by bytes aimed at one batch, half of the shards would get a tiny second one.
        filled = batches // max(self.concurrency, 1 if count.is_exact else 2)
        by_size = math.ceil(file.size / plan.max_shard_bytes) * count.can_seek
        workers = max(self._workers_for(share), min(ASSUMED_WORKERS * share, batches // 2))
        wanted = max(filled, by_size, round(min(workers, rows / self.concurrency)), 1)
        total = min(wanted, rows, self._max_shards(file, share, plan, can_seek=count.can_seek))
        if total > batches:
            return [rows * number // total for number in range(total)]
        return [batches * number // total * self.batch_size for number in range(total)]

    def _needs_index(self, file: File, share: float) -> bool:
        workers = max(self._workers_for(share), ASSUMED_WORKERS * share * self.may_scale)
        return workers > 2 and (format_of(file) == "csv" or file.size <= INDEXED_BYTES * share)

    def _workers_for(self, share: float) -> float:
        return (self.workers or ASSUMED_WORKERS) * share

    def _max_shards(self, file: File, share: float, plan: ReadPlan, *, can_seek: bool) -> int:
        most = len(plan.cut(file))
        if file.size and (self.may_scale or self.workers > 1):
            most = max(most, round(self.target(file.size / share) * share))
        if can_seek or most == 1:
            return most
        affordable = int(RESCANNED_BYTES * share / file.size)
        return min(most, max(affordable, math.ceil(self._workers_for(share))))


def shares_of(files: Sequence[File]) -> dict[File, float]:
    """Return each file's fraction of their bytes."""
    total_bytes = max(sum(each.size for each in files), 1)
    return {each: each.size / total_bytes for each in files}


def extents_of(counts: Sequence[int], starts: Sequence[int]) -> Extents:
    """Describe the shards that begin at these rows of a file, whose even parts have `counts`."""
    edges = [*accumulate(counts, initial=0)]
    shards: list[list[Extent]] = [[] for _ in starts]
    for first, end in pairwise(sorted({*edges, *starts})):
        part = bisect_right(edges, first) - 1
        extent = Extent(part, len(counts), first - edges[part], end - edges[part])
        shards[bisect_right(starts, first) - 1].append(extent)
    return (*map(tuple, shards),)
