"""Selects the objects that make up the archived state: a snapshot, and the segments after it.

A run that was superseded may still write, so a listing can contain objects that were never
archived. They do no harm. Either the next run saw them, and then they are part of its state; or it
did not, and then its own snapshot, or the index in its `from`, excludes them.
"""

from collections.abc import Sequence
from typing import NamedTuple

from raycons.consensus.quorum import Index
from raycons.features.archive.core import format
from raycons.features.archive.core.format import Stored


class Chain(NamedTuple):
    """The objects of an archived state, in the order in which they are read."""

    snapshot: Stored
    parts: tuple[Stored, ...]  # of any attempt at that snapshot
    following: tuple[Stored, ...]  # segments, and the `from` of each later run

    @property
    def newest(self) -> Stored:
        """The object with the last entry; its run is the one that the archive continues."""
        return self.following[-1] if self.following else self.snapshot

    @property
    def snapshot_bytes(self) -> int:
        return sum(each.size_bytes for each in (self.snapshot, *self.parts))


def newest_chain(objects: Sequence[Stored], since: int, begun: int, url: str) -> Chain | None:
    """The newest state of the cluster whose first run is `since`; None if it never had one.

    `begun` is a run that had data before the listing. Raises ArchiveCorrupt if objects are missing.
    """
    bases = [each.run for each in objects if each.kind in ("snapshot", "from")]
    run = max((each for each in bases if each >= since), default=0)
    if run < begun:
        raise format.damaged(url, f"run {begun} had a snapshot or a `from`, which is missing")
    if not run:
        return None
    runs: dict[int, list[Stored]] = {}
    for each in objects:
        runs.setdefault(each.run, []).append(each)
    end = max(each.last for each in runs[run] if each.kind != "part")
    following: list[Stored] = []
    while True:
        own = [each for each in runs.get(run, ()) if each.last <= end]
        snapshots = [each for each in own if each.kind == "snapshot"]
        candidates = snapshots or [each for each in own if each.kind == "from"]
        if not candidates:
            raise format.damaged(url, f"the snapshot of run {run} is missing")
        base = max(candidates, key=lambda each: each.last)
        following[:0] = _segments(own, base, end, url)
        if snapshots:
            parts = [each for each in own if each.kind == "part" and each.last == base.last]
            return Chain(base, tuple(parts), tuple(following))
        following.insert(0, base)
        if base.numbers[0] >= run:
            raise format.damaged(url, f"{base.name} names no earlier run")
        run, end = base.numbers


def _segments(own: Sequence[Stored], base: Stored, end: Index, url: str) -> list[Stored]:
    """Segments of one run that cover all entries after `base` up to `end`."""
    chosen, reached = [], base.last
    for each in sorted((each for each in own if each.kind == "log"), key=lambda each: each.numbers):
        if each.numbers[0] <= reached + 1 <= each.last:
            chosen.append(each)
            reached = each.last
    if reached < end:
        raise format.damaged(
            url, f"the segment of run {base.run} with entry {reached + 1} is missing"
        )
    return chosen


def obsolete(objects: Sequence[Stored], run: int, index: Index) -> list[str]:
    """The objects that nobody needs once the snapshot of `run` at `index` is archived."""
    return [each.name for each in objects if each.run < run or _is_covered(each, run, index)]


def _is_covered(each: Stored, run: int, index: Index) -> bool:
    if each.run != run or each.kind in ("heartbeat", "summary"):
        return False
    # Another archiver of this run may have written a snapshot at the same index, with other parts.
    return each.last < index or (each.last == index and each.kind in ("log", "from"))
