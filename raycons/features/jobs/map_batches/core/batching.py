"""Cuts the remaining rows into batches for the function. The rows may be of any sliceable type."""

from collections.abc import Callable, Iterable, Iterator

from raycons.features.jobs.input_files.tables.shards import BadRow, Rows
from raycons.features.jobs.map_batches.core.call_records import Digested
from raycons.features.jobs.map_batches.core.ranges import Ranges, merged, within


class Batch:
    """The rows of one call. They are consecutive, so its results have a place in input order."""

    def __init__(self, pieces: list[Rows]) -> None:
        self.pieces = pieces
        self.size = sum(len(each.table) for each in pieces)
        self.first = pieces[0].first
        self.postponements = 0  # how often it has raised RetryAfter
        self.digests: list[Digested] = []  # taken before the call, which could modify the rows

    @property
    def positions(self) -> Ranges:
        """Those of its rows in the shard."""
        return merged((first, first + len(table)) for first, table in self.pieces)

    @property
    def rows(self) -> range:
        """The same positions, one by one."""
        return range(self.first, self.first + self.size)

    def halves(self) -> tuple[Batch, Batch]:
        """Its first half and its second; it has at least two rows."""
        first, second = _cut(self.pieces, (self.size + 1) // 2)
        return first, second

    def singles(self) -> Iterator[Batch]:
        """One batch per row."""
        return _cut(self.pieces, 1)


def batches_of(
    read: Iterable[Rows | BadRow], wanted: Ranges, size: int, on_bad: Callable[[BadRow], None]
) -> Iterator[Batch]:
    """The wanted rows, in batches of up to this size. It reads no further than the last of them.

    >>> read = [Rows(0, "abcd"), BadRow(4, "torn", ""), Rows(5, "fgh")]
    >>> [each.positions for each in batches_of(read, ((1, 4), (5, 7)), 2, print)]
    [((1, 3),), ((3, 4),), ((5, 7),)]
    """
    return _cut(_wanted_rows(read, wanted, on_bad), size)


def last_row_of(read: Iterable[Rows | BadRow], wanted: Ranges) -> Ranges:
    """The set of the last wanted row that exists; it is empty if none does.

    >>> last_row_of([Rows(0, "abcd"), BadRow(4, "torn", "")], ((1, 100),))
    ((3, 4),)
    """
    pieces = _wanted_rows(read, wanted, lambda _: None)
    end = max((first + len(table) for first, table in pieces), default=0)
    return ((end - 1, end),) if end else ()


def _wanted_rows(
    read: Iterable[Rows | BadRow], wanted: Ranges, on_bad: Callable[[BadRow], None]
) -> Iterator[Rows]:
    for piece in read:
        if isinstance(piece, BadRow):
            end = piece.position + 1
            if within(wanted, piece.position, end):
                on_bad(piece)
        else:
            end = piece.first + len(piece.table)
            for start, stop in within(wanted, piece.first, end):
                yield Rows(start, piece.table[start - piece.first : stop - piece.first])
        if end >= wanted[-1][1]:
            return


def _cut(pieces: Iterable[Rows], size: int) -> Iterator[Batch]:
    taken: list[Rows] = []
    room = size
    for first, table in pieces:
        if taken and not _ends_at(taken[-1], first):
            yield Batch(taken)
            taken, room = [], size
        at = 0
        while at < len(table):
            count = min(room, len(table) - at)
            taken.append(Rows(first + at, table[at : at + count]))
            at, room = at + count, room - count
            if not room:
                yield Batch(taken)
                taken, room = [], size
    if taken:
        yield Batch(taken)


def _ends_at(rows: Rows, position: int) -> bool:
    return rows.first + len(rows.table) == position
