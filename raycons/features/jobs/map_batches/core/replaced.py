"""Keeps the results that a run replaces in `_replaced`, and finds those that a later run needs.

Rules of this file
- A file is copied before it is deleted, because a bucket cannot rename.
- A mistaken run often succeeds, so success deletes nothing here. Only age does, or the user.
- Results come back as parts of their shard. The copy in `_replaced` stays.
- Results that `if_changed="redo"` rejected come back only with code that computed some of them.
  Otherwise, resuming an interrupted redo without that argument would reverse it. A redo also
  rejects the results of that code which were set aside earlier.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cached_property

from raycons.errors import BadArgument, OutputUnreachable
from raycons.features.jobs.input_files.tables.shards import Shard
from raycons.features.jobs.map_batches.core.format import (
    REPLACED,
    OutputRecord,
    Replaced,
    file_name,
)
from raycons.features.jobs.map_batches.core.output import Fence, Output, Piece, Summary
from raycons.features.jobs.map_batches.core.ranges import Ranges, merged, size, without
from raycons.features.jobs.maps.provenance import CodeVersion

KEEP_DAYS = 7


def set_aside(
    output: Output, record: OutputRecord, files: Mapping[str, Summary], fence: Fence
) -> None:
    """Remove data files and parts. Keep a copy, unless the user asked to delete their rows."""
    if files:
        paths, is_deleting = {each.path for each in record.inputs}, record.if_vanished == "delete"
        saved = [name for name in files if files[name].input.path in paths or not is_deleting]
        [*output.map_in_parallel(lambda name: output.copy_aside(name, files[name], record), saved)]
        fence()
        output.store.delete([*files])


def purge(output: Output) -> int:
    """Delete all replaced results, and return their size in bytes."""
    if output.record()[0] is None:
        raise OutputUnreachable(
            f"this host cannot see the output {output.store.url}, or it was deleted"
        )
    return ReplacedResults(output).delete_all()


class ReplacedResults:
    """One listing of `_replaced`. It reads footers only when they are needed."""

    def __init__(self, output: Output) -> None:
        self._output, self._sizes = output, output.store.sizes(REPLACED)
        self._names = {name: it for name in self._sizes if (it := Replaced.parse(name))}

    @cached_property
    def pieces(self) -> list[Piece]:
        """The files, newest first."""
        names = sorted(self._names, key=lambda name: -self._names[name].time)
        return [*filter(None, self._output.map_in_parallel(self._piece, names))]

    def _piece(self, name: str) -> Piece | None:
        with suppress(BadArgument):  # a damaged copy must not block the job
            return self._output.piece(name)
        return None

    def available(self, code: CodeVersion) -> list[Piece]:
        """Return the files that may come back in a run of this code, newest first."""
        rejected_at = {
            version: self._names[each.name].time
            for each in reversed(self.pieces)
            if self._names[each.name].is_redone
            for version in each.footer.code
        }
        return [
            each
            for each in self.pieces
            if any(map(code.matches, each.footer.code))
            or all(rejected_at.get(it, -1) < self._names[each.name].time for it in each.footer.code)
        ]

    def expire(self, record: OutputRecord) -> int:
        """Delete what is too old, or what `if_vanished` asks to. Return the remaining bytes."""
        oldest = self._output.clock() - KEEP_DAYS * 86_400
        names = {name for name, each in self._names.items() if each.time < oldest}
        if record.if_vanished == "delete":
            paths = {each.path for each in record.inputs}
            names |= {each.name for each in self.pieces if each.footer.input.path not in paths}
        return sum(self._sizes[name] for name in self._names) - self._delete(names)

    def delete_all(self) -> int:
        """Delete all files, and return their size in bytes."""
        return self._delete(self._names)

    def _delete(self, names: Iterable[str]) -> int:
        if names := sorted(names):
            self._output.store.delete(names)
        return sum(self._sizes[name] for name in names)


def restorable(
    output: Output,
    record: OutputRecord,
    unfinished: Iterable[Shard],
    parts: Iterable[Piece],
    available: Iterable[Piece],
) -> list[Piece]:
    """Return the `available` files that the attempts of these shards would use as parts."""
    by_shard: defaultdict[Shard, list[Piece]] = defaultdict(list)
    for piece in (*parts, *available):
        if record.accepts(piece.footer.code):
            by_shard[piece.footer.source].append(piece)

    def choose(shard: Shard) -> list[Piece]:
        base, chosen = output.piece(file_name(shard)), []
        done: Ranges = ()
        if base and base.footer.source == shard and record.accepts(base.footer.code):
            done = base.footer.done
        for piece in sorted(by_shard[shard], key=lambda each: -size(each.footer.done)):
            if without(piece.footer.done, done) == piece.footer.done:
                done = merged((*done, *piece.footer.done))
                chosen.append(piece)
        return [*filter(_is_replaced, chosen)]

    shards = [shard for shard in unfinished if any(map(_is_replaced, by_shard[shard]))]
    return [piece for chosen in output.map_in_parallel(choose, shards) for piece in chosen]


def _is_replaced(piece: Piece) -> bool:
    return piece.name.startswith(f"{REPLACED}/")
