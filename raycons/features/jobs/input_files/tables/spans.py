"""Reads a shard of a stored cut, given a reader for the even parts of its file."""

import sys
from collections.abc import Callable, Iterator, Sequence

from raycons.features.jobs.input_files.tables.shards import BadRow, Rows, Shard


def read_span(
    shard: Shard, start: int, read: Callable[[Shard, int, int], Iterator[Rows | BadRow]]
) -> Iterator[Rows | BadRow]:
    """Yield the rows of any shard from position `start` on.

    `read` gets an even part, the first position in it, and the end of those that are needed.
    """
    if shard.span is None:
        yield from read(shard, start, sys.maxsize)
    for part, first, end, shift in _extents(shard):
        for piece in read(part, max(first, start - shift), end) if start - shift < end else ():
            if isinstance(piece, BadRow):
                reached = piece.position + 1
                yield piece._replace(position=piece.position + shift)
            else:
                reached = min(end, piece.first + len(piece.table))
                yield Rows(piece.first + shift, piece.table[: reached - piece.first])
            if reached == end:
                break


def locate_in_span[T](
    shard: Shard, positions: Sequence[int], locate: Callable[[Shard, Sequence[int]], list[T]]
) -> list[T]:
    """Return the locations of the rows at these positions of any shard."""
    if shard.span is None:
        return locate(shard, positions)
    found: dict[int, T] = {}
    for part, first, end, shift in _extents(shard):
        if inside := [at for at in positions if first <= at - shift < end]:
            found.update(zip(inside, locate(part, [at - shift for at in inside]), strict=True))
    return [found[at] for at in positions]


def _extents(shard: Shard) -> Iterator[tuple[Shard, int, int, int]]:
    """Yield each extent's part and range, and what to add for a position in the shard."""
    position = 0
    for number, total, first, end in shard.span.extents if shard.span else ():
        yield Shard(shard.file, number, total), first, end, position - first
        position += end - first
