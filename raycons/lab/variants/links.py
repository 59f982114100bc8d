"""The state of the links between members, and the tables of round trips that it starts from."""

import contextlib
import math
import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, combinations, permutations, product
from random import Random
from typing import Any, NamedTuple

from raycons.arguments import check_milliseconds
from raycons.consensus.quorum import ReplicaId
from raycons.errors import BadArgument
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.util.formatting import brief
from raycons.util.numeric import real_number

Link = tuple[ReplicaId, ReplicaId]  # sender, receiver
# In milliseconds; also an array or a DataFrame.
RoundTrips = float | Sequence[Sequence[float | str | None]] | Mapping[str, Mapping[str, float]]
Cells = Mapping[tuple[Any, Any], Any]  # by the labels of their row and column

BLANKS = ("", "-", "--", "\N{EN DASH}", "\N{EM DASH}", "n/a")
# The labels of rows and columns that summarize the others; "all" is pandas' name for its margins.
SUMMARIES = (
    "total", "totals", "grand total", "sum", "all", "mean", "average", "avg", "median", "min",
    "max",
)  # fmt: skip
SUMMARY = re.compile(rf"({'|'.join(SUMMARIES)})([\W_]+(rtt|latency|ms))*\W*")  # "total (ms)"
AMBIGUOUS = ("all", "min", "max")  # these may also be the names of members


class Links(NamedTuple):
    """The links that are slow, and those that lose messages."""

    delays_s: Mapping[Link, float]
    cut: frozenset[Link] = frozenset()
    loss: Mapping[Link, float] = {}  # the probability that a message is lost
    jitter_s: float = 0.0  # each message takes up to this much longer

    def draw_loss(self, link: Link, random: Random) -> bool:
        """Whether a flaky link loses its next message."""
        return link in self.loss and random.random() < self.loss[link]

    def draw_delay_s(self, link: Link, random: Random) -> float:
        return self.delays_s.get(link, 0.0) + (self.jitter_s and random.uniform(0, self.jitter_s))

    def for_clients(self) -> Links:
        """The links as a client next to a member sees them: without loss and jitter."""
        return Links(self.delays_s, self.cut)


class Table(tuple[tuple[float, ...], ...]):
    """A checked matrix of round trips in milliseconds, with zeros on its diagonal."""

    labels: Mapping[int, str]  # of its rows, from 1
    rows: list[list[float]]  # the same with its diagonal: the round trip within each place

    @classmethod
    def read(cls, rtt_ms: Any) -> Table:
        """Read a table in any form. Raises BadArgument."""
        if isinstance(rtt_ms, Table):
            return rtt_ms
        given = _read_table(rtt_ms)[1]
        delays_s, ids = one_way_delays(rtt_ms, len(given)), range(1, len(given) + 1)
        rows = [[round(2e3 * delays_s.get((a, b), 0), 6) for b in ids] for a in ids]
        table = cls(map(tuple, rows))
        for n, row in enumerate(rows):
            own_ms = real_number(given[n][n]) or 0.0
            row[n] = own_ms if 0 < own_ms < math.inf else 0.0
        table.labels, table.rows = table_labels(rtt_ms), rows
        return table


def matching_labels(given: object, labels: Mapping[int, str]) -> list[int]:
    """The keys with this label. Case, spaces and accents only count if they tell labels apart.

    >>> matching_labels("sao paulo", {1: "Ohio", 2: "São Paulo", 3: "São Paulo"})
    [2, 3]
    """
    similar = {label for label in labels.values() if _plain(label) == _plain(str(given))}
    meant = similar.pop() if len(similar) == 1 else str(given)
    return [key for key, label in labels.items() if label == meant]


def read_pairs(table: Any) -> Cells | None:
    """The cells of a list of pairs; None if the table has another form. Raises BadArgument.

    >>> read_pairs([("ohio", "paris", 90)]), read_pairs([[0, 90], [90, 0]])
    ({('ohio', 'paris'): 90}, None)
    """
    if getattr(getattr(table, "index", None), "nlevels", 1) == 2:  # as `groupby` leaves the places
        table = table.reset_index(allow_duplicates=True)
    if hasattr(table, "to_numpy"):
        table = table.to_numpy()
    if hasattr(table, "tolist"):
        table = table.tolist()
    if isinstance(table, Mapping):
        table = [(*pair, ms) if isinstance(pair, tuple) else () for pair, ms in table.items()]
    cells: dict[tuple[Any, Any], Any] = {}
    for row in table if isinstance(table, Sequence) else ():
        values = row.values() if isinstance(row, Mapping) else row
        values = [*map(_read_cell, values)] if isinstance(values, Iterable) else []
        places = [str(each) for each in values if isinstance(each, str)]
        if isinstance(row, str) or (len(places), len(values)) != (2, 3):
            return None
        (a, b), [ms] = places, [each for each in values if not isinstance(each, str)]
        if not _is_blank(ms) and cells.setdefault((a, b), ms) != ms:
            raise BadArgument(f"rtt_ms has several round trips from {a!r} to {b!r}: keep one")
    return cells or None


def table_size(rtt_ms: Any) -> int | None:
    """The number of members in a table of round trips; None for a number. Raises BadArgument."""
    return None if real_number(rtt_ms) is not None else len(_read_table(rtt_ms)[1])


def table_labels(rtt_ms: Any) -> dict[ReplicaId, str]:
    """Each member's label, such as its region, if the table has any.

    >>> table_labels({"paris": {"tokyo": 220}})
    {1: 'paris', 2: 'tokyo'}
    """
    labels = [] if real_number(rtt_ms) is not None else _read_table(rtt_ms)[0]
    return {
        id: str(label)
        for id, label in enumerate(labels, 1)
        if isinstance(label, str) and label != member_label(id)
    }


def one_way_delays(rtt_ms: Any, size: int) -> dict[Link, float]:
    """The delay of each slow link between `size` members, in seconds. Raises BadArgument.

    >>> one_way_delays([[0, 20, 0], [20, 0, 0], [0, 0, 0]], 3)
    {(1, 2): 0.01, (2, 1): 0.01}
    """
    if real_number(rtt_ms) is not None:
        rtt_ms = [[check_milliseconds("rtt_ms", rtt_ms)] * size] * size
    labels, rows = _read_table(rtt_ms)
    if len(rows) != size:
        raise BadArgument(
            f"rtt_ms={rtt_ms!r}: expected a number, or a matrix with a row and a column for each "
            f"of the {size} members"
        )
    cells = {
        (a, b): check_milliseconds(f"rtt_ms[{labels[a]!r}][{labels[b]!r}]", rows[a][b])
        for a, b in permutations(range(size), 2)
        if not _is_blank(rows[a][b])
    }
    pairs = list(combinations(range(size), 2))
    for a, b in pairs:
        if (a, b) not in cells and (b, a) not in cells:
            raise BadArgument(f"rtt_ms has no round trip between {labels[a]!r} and {labels[b]!r}")
    # The other half of a triangle is blank, or has zeros as after `numpy.triu`.
    if not any(cells.get((a, b)) and cells.get((b, a)) for a, b in pairs):
        cells = {cell: ms for cell, ms in cells.items() if ms}
    cells = {(b, a): ms for (a, b), ms in cells.items()} | cells
    return {(a + 1, b + 1): ms / 2e3 for (a, b), ms in sorted(cells.items()) if ms}


def _read_table(table: Any) -> tuple[list[Any], list[list[Any]]]:
    """The labels, or else numbers from 0, and a square matrix in their order."""
    if isinstance(table, Table):
        return [table.labels.get(n + 1, n) for n in range(len(table))], table.rows
    try:
        if pairs := read_pairs(table):
            return _arrange(_with_one_spelling(pairs))
        if isinstance(table, Mapping):
            return _align(
                {(a, b): _read_cell(ms) for a, row in table.items() for b, ms in row.items()}
            )
        if hasattr(table, "columns"):
            return _read_frame(table)
        if hasattr(table, "coords"):  # of xarray
            return _read_frame(table.to_pandas())
        given = [*getattr(table, "values", table)]
        if any(hasattr(row, "keys") for row in given):
            raise BadArgument("the rows of rtt_ms have labels: pass a DataFrame of them")
        rows = _square([[*map(_read_cell, row)] for row in given])
    except BadArgument:
        raise
    except TypeError, ValueError, AttributeError:
        raise BadArgument(
            f"rtt_ms={table!r}: expected a number, a matrix with a row and a column for each "
            "member, a triangle of one with zeros on its diagonal, or a list of pairs, each with "
            "two places and a time"
        ) from None
    return list(range(len(rows))), rows


def _read_frame(frame: Any) -> tuple[list[Any], list[list[Any]]]:
    index, columns = _read_axis(frame.index), _read_axis(frame.columns)
    if all(str(label).isdecimal() for label in (*index, *columns)):  # a file has them as text
        index, columns = [*map(int, index)], [*map(int, columns)]
    values = frame.astype(object).where(frame.notna(), None).to_numpy().tolist()
    rows = [[*map(_read_cell, row)] for row in values]
    are_unique = len({*index}) + len({*columns}) == len(index) + len(columns)
    shared = {*map(_plain, index)} & {*map(_plain, columns)}
    share_names = any(isinstance(label, str) for label in shared)
    in_place = {a for a, b in zip(map(_plain, index), columns, strict=False) if a == _plain(b)}
    is_restyled = len(index) == len(columns) and {*index}.isdisjoint(columns)
    if share_names and is_restyled and shared == in_place:  # "Ohio, New York" for "ohio, nyc"
        columns = index
    has_own_labels = [*range(len(index))] not in (index, columns)
    is_in_order = _has_diagonal(rows, exact=has_own_labels)
    can_align = share_names or {*index} == {*columns}
    # Numbers also match by chance. The table of a single pair has no label on both sides.
    if are_unique and (can_align or (not is_in_order and (shared or frame.size == 1))):
        return _align(
            {(a, b): rows[i][j] for i, a in enumerate(index) for j, b in enumerate(columns)}
        )
    if index != columns and (share_names or not is_in_order):
        raise BadArgument(
            f"rtt_ms has the rows {brief(index)}, but the columns {brief(columns)}: give each "
            "member one label, and use it for both. For a list of pairs, select three columns: two"
            " places and a time"
        )
    return index if any(isinstance(label, str) for label in index) else columns, _square(rows)


def _read_axis(axis: Any) -> list[Any]:
    """The labels, without a level that only names the values, such as `unstack` leaves."""
    levels = [axis.get_level_values(number) for number in range(axis.nlevels)]
    varying = [level for level in levels if level.nunique() > 1] or levels[-1:]
    if len(varying) > 1:
        raise BadArgument(
            f"rtt_ms has labels such as {axis[0]!r}: select one value for each pair of members, "
            'as in table["rtt"].unstack()'
        )
    return list(varying[0])


def _has_diagonal(rows: list[list[Any]], *, exact: bool) -> bool:
    """Whether the cells show that rows and columns have the same order.

    Each member must be nearest to itself; with `exact`, at a distance of zero or a blank.
    """
    cells = [[real_number(cell) or 0 for cell in row] for row in rows]
    return all(
        len(row) == len(cells) and row[i] <= (0 if exact or len(row) == 1 else min(row))
        for i, row in enumerate(cells)
    )


def _read_cell(cell: Any) -> Any:
    """One dash in a file turns the numbers of its column into text.

    >>> [_read_cell(each) for each in (" 90", "-", "far", 7)]
    [90.0, None, 'far', 7]
    """
    if not isinstance(cell, str):
        return cell
    with contextlib.suppress(ValueError):
        return float(cell)
    return None if _folded(cell) in BLANKS else cell


def _folded(label: Any) -> Any:
    return label.strip().casefold() if isinstance(label, str) else label


def _plain(label: Any) -> Any:
    """A label without case, accents, and whatever separates its words."""
    if not isinstance(label, str):
        return label
    return re.sub(r"[\s_\-\u0300-\u036f]", "", unicodedata.normalize("NFKD", label.casefold()))


def _axes(cells: Cells) -> tuple[list[Any], list[Any]]:
    """The labels of the rows, and those of the columns."""
    return [*dict.fromkeys(a for a, _ in cells)], [*dict.fromkeys(b for _, b in cells)]


def _with_row_spelling(cells: Cells) -> Cells:
    """Rename each column whose label differs from its row's only in case, spaces or accents."""
    rows, columns = _axes(cells)
    unmatched = {_plain(a): a for a in rows if a not in columns}
    renamed = {b: unmatched.pop(_plain(b), b) for b in columns if b not in rows}
    return {(a, renamed.get(b, b)): ms for (a, b), ms in cells.items()}


def _with_one_spelling(cells: Cells) -> Cells:
    """Give each place its first spelling, unless two cells would then be the same."""
    first = {_plain(label): label for label in reversed([*chain(*cells)])}
    renamed = {(first[_plain(a)], first[_plain(b)]): ms for (a, b), ms in cells.items()}
    return renamed if len(renamed) == len(cells) else cells


def _is_nearest_to_itself(cells: Cells, label: Any) -> bool:
    """Whether its cell on the diagonal is that of a member, rather than a grand total."""
    own = real_number(cells.get((label, label)))
    others = (real_number(ms) for pair, ms in cells.items() if pair.count(label) == 1)
    return own is not None and all(own < ms for ms in others if ms)


def _is_member(cells: Cells, label: Any, summaries: set[Any]) -> bool:
    """Whether a label that reads like a summary has the cells of a member."""
    if _folded(label) not in AMBIGUOUS or not _is_blank(cells.get((label, label))):
        return _is_nearest_to_itself(cells, label)
    # A summary is added to one side of a table that has each member on both.
    filled = {(a, b) for (a, b), ms in cells.items() if a != b and not _is_blank(ms)}
    one_way = {(a, b) for a, b in filled if (b, a) not in filled}
    own = {pair for pair in filled if label in pair}
    return not own <= one_way or any(summaries.isdisjoint(pair) for pair in one_way)


def _without_summaries(cells: Cells) -> Cells:
    """Drop totals and averages, but not a member with such a name."""
    labels = {label for pair in cells for label in pair if SUMMARY.fullmatch(_folded(str(label)))}
    dropped = {label for label in labels if not _is_member(cells, label, labels)}
    kept = {pair: ms for pair, ms in cells.items() if dropped.isdisjoint(pair)}
    return kept if min(map(len, _axes(kept))) > 1 else cells


def _check_spelling(cells: Cells) -> None:
    """Refuse a row and a column that are one member. A triangle also has labels on one side."""
    rows, columns = _axes(cells)
    shared = [label for label in rows if label in columns]
    is_full = all(cells.get(pair) for pair in permutations(shared, 2)) and not any(
        _is_blank(cells.get(pair)) for pair in product(rows, columns)
    )
    is_sliced = rows[1:] == columns[:-1] or rows[:-1] == columns[1:]  # as by `iloc[:-1, 1:]`
    for (i, a), (j, b) in product(enumerate(rows), enumerate(columns)):
        if a not in columns and b not in rows:
            is_diagonal = is_full and not is_sliced and (len(shared) > 1 or (shared and i == j))
            if is_diagonal or real_number(cells.get((a, b))) == 0:
                raise BadArgument(f"rtt_ms has a row {a!r}, but calls its column {b!r}")


def _check_no_total(cells: Cells, labels: Sequence[Any]) -> None:
    """Refuse a last row or column with the sums of the others, whatever it is called."""
    if len(labels) < 4 or not isinstance(labels[-1], str):  # fewer can add up by chance
        return
    *members, last = labels
    distances = {real_number(cells.get(pair)) for a in members for pair in ((a, last), (last, a))}
    is_equally_far = len(distances) == 1 and _is_blank(cells.get((last, last)))
    if is_equally_far or _is_nearest_to_itself(cells, last):  # round numbers add up by chance
        return
    for table in cells, {(b, a): ms for (a, b), ms in cells.items()}:
        rows = [[real_number(table.get((a, b))) or 0.0 for b in labels] for a in members]
        if all(
            math.isclose(sum(parts), total, rel_tol=0.01) and total > max(parts)
            for *parts, total in rows
        ):
            raise BadArgument(f"in rtt_ms, {last!r} is the sum of the others: remove it")


def _align(cells: Cells) -> tuple[list[Any], list[list[Any]]]:
    cells = _without_summaries(_with_one_spelling(_with_row_spelling(cells)))
    _check_spelling(cells)
    _check_no_total(cells, [*dict.fromkeys(chain(*_axes(cells)))])
    return _arrange(cells)


def _arrange(cells: Cells) -> tuple[list[Any], list[list[Any]]]:
    labels = [*dict.fromkeys(chain(*_axes(cells)))]
    names = [member_label(id) for id in range(1, len(labels) + 1)]
    if {*labels} == {*names}:
        labels = names
    elif all(real_number(label) is not None for label in labels):
        labels.sort()
    return labels, _square([[cells.get((a, b)) for b in labels] for a in labels])


def _square(rows: list[list[Any]]) -> list[list[Any]]:
    size, lengths = len(rows), [len(row) for row in rows]
    if {*lengths} == {size}:
        return rows
    if rows and lengths == [*range(1, size + 1)] and not any(row[-1] for row in rows):
        return [row + [None] * (size - len(row)) for row in rows]
    if rows and lengths == [*range(size, 0, -1)] and not any(row[0] for row in rows):
        return [[None] * (size - len(row)) + row for row in rows]
    raise ValueError("neither a square nor a triangle")


def _is_blank(cell: Any) -> bool:
    try:
        return cell is None or math.isnan(cell)
    except TypeError:
        return False
