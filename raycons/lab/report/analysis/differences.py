"""What differs along each axis of a comparison, and whether that exceeds the noise.

Two cases are compared only if they are equal on all other axes. `paired` has the test.
"""

from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple

from raycons.lab.bench.suite.records import Result
from raycons.lab.report.analysis.lower_bounds import are_comparable
from raycons.lab.report.analysis.paired import (
    MARGIN,
    MIN_PAIRS,
    are_interleaved,
    direction,
    paired_values,
)
from raycons.lab.report.analysis.searches import THROUGHPUT, common_rate_text, is_search
from raycons.lab.report.analysis.violations import MARK
from raycons.lab.report.content.overview import (
    ANY,
    Column,
    Row,
    axes,
    compared,
    coordinates,
    varies_places,
)
from raycons.lab.report.elements.formatting import remark
from raycons.lab.report.loading import LoadedSuite
from raycons.util.formatting import format_number

METHOD = (
    "Each line changes one axis; a range covers the values of the other axes. Cases whose rounds "
    "alternated are compared round by round. A difference exceeds the noise if its 95% confidence "
    f"interval (paired t-test) lies entirely beyond {MARGIN:.0%}. Equal cases pass this test by "
    "chance in at most about one comparison in twenty. More rounds detect smaller differences."
)
BEYOND, WITHIN = "Exceeds the noise", "Within the noise"
UNKNOWN = f"Noise unknown, with fewer than {MIN_PAIRS} rounds"
APART = "Noise unknown, because the rounds did not alternate"
MISSING = "Not compared"


class Difference(NamedTuple):
    """The effects of one change, in words."""

    change: str
    effects: list[str]  # a sentence for each verdict


def differences(reading: LoadedSuite) -> list[Difference]:
    """Compare each value of each axis with the first one."""
    if varies_places(reading):
        return []
    rows, columns = compared(reading)
    pairs: dict[str, list[tuple[Row, Row]]] = {}
    measured = [row for row in rows if any(it.rounds or it.outcome for it in row.values())]
    for change, first, other in _pairs(measured):
        pairs.setdefault(_with_mark(change, first), []).append((first, other))
    found = [Difference(change, _effects(alike, columns)) for change, alike in pairs.items()]
    faults = [column for column in columns if column.fault]
    for column in faults[1:]:
        old, new = faults[0].fault, column.fault
        pairs = {}
        for row in (row for row in rows if old in row):
            change = _with_mark(f"fault {old} → {new}", row)
            pairs.setdefault(change, []).append(({new: row[old]}, row))
        failover = [column._replace(head="failover")]
        found += [Difference(change, _effects(alike, failover)) for change, alike in pairs.items()]
    return [one for one in found if one.effects]


def _with_mark(change: str, row: Row) -> str:
    """A broken protocol gets its own line, so that no range includes its numbers unmarked."""
    subject = next(iter(row.values())).case.subject
    is_hidden = MARK.search(subject) and not change.startswith("protocol ")
    return f"{change}, for {subject}" if is_hidden else change


def _pairs(rows: Sequence[Row]) -> Iterator[tuple[str, Row, Row]]:
    places, swept = coordinates(rows), axes(rows)
    pairs = []
    for axis in swept:
        firsts: dict[tuple[str, ...], int] = {}
        for number, place in enumerate(places):
            others = (swept[it] if place[it] == ANY else [place[it]] for it in swept if it != axis)
            if place[axis] != ANY:
                alike = (firsts.setdefault(key, number) for key in product(*others))
                pairs += [(first, number) for first in alike if first != number]
    # Where combinations are impossible, a case can differ from all others on several axes.
    paired = {number for pair in pairs for number in pair}
    pairs += [(0, number) for number in range(1, len(rows)) if number not in paired]
    for first, other in dict.fromkeys(pairs):
        old, new = places[first], places[other]
        changed = (it for it in swept if old[it] != new[it] and ANY not in (old[it], new[it]))
        steps = (f"{axis} {old[axis]} → {new[axis]}" for axis in changed)
        yield " and ".join(steps), rows[first], rows[other]


def _effects(pairs: Sequence[tuple[Row, Row]], columns: Sequence[Column]) -> list[str]:
    found: dict[str, list[str]] = {BEYOND: [], WITHIN: [], UNKNOWN: [], APART: [], MISSING: []}
    for column in columns:
        fault, figure = column.fault, column.figure
        judged: dict[tuple[str, str], list[tuple[float, float]]] = {}  # by verdict and rate
        outcomes: dict[str, None] = {}
        uneven: dict[str, None] = {}
        for old, new in (
            (one[fault], two[fault]) for one, two in pairs if fault in one and fault in two
        ):
            outcomes |= {
                f"{it.case.subject}: {it.outcome}": None for it in (old, new) if it.outcome
            }
            if figure != THROUGHPUT and is_search(old) != is_search(new):
                continue
            if are_comparable(old, new, figure):
                rate = "" if figure == THROUGHPUT else common_rate_text([new])
                values = old.value(figure), new.value(figure)
                if old.case.is_node != new.case.is_node:
                    uneven[remark(old.case, figure) or remark(new.case, figure)] = None
                judged.setdefault((_judge(old, new, figure), rate), []).append(values)
        total = sum(map(len, judged.values()))
        for (verdict, rate), alike in judged.items():
            share = f" (in {len(alike)} of {total} pairs)" if len(alike) < total else ""
            name = f"{column.name} {rate}".rstrip()
            found[verdict].append(f"{name} {_amount(alike)}{share}{''.join(uneven)}")
        if outcomes and figure == "p50_ms":
            found[MISSING].append(f"{column.name} ({'; '.join(outcomes)})")
    return [f"{verdict}: {', '.join(told)}." for verdict, told in found.items() if told]


def _judge(old: Result, new: Result, figure: str) -> str:
    if not are_interleaved(old, new):
        return APART
    pairs = paired_values(old, new, figure)
    if len(pairs) < MIN_PAIRS:
        return UNKNOWN
    # The report shows the change of the medians, so the rounds must confirm its direction.
    shown = new.value(figure) - old.value(figure)
    return BEYOND if direction(pairs) * shown > 0 else WITHIN


def _amount(values: Sequence[tuple[float, float]]) -> str:
    """The smallest and the largest change.

    >>> _amount([(10, 8), (10, 15)]), _amount([(2, 25)]), _amount([(0, 4)])
    ('-20% to +50%', '12.5x', 'from 0 to 4')
    """
    ratios = sorted(new / old for old, new in values if old)
    ends = (f"{r - 1:+z.0%}" if r < 2 else f"{r:,.1f}x" for r in ratios[:1] + ratios[-1:])
    told = [" to ".join(dict.fromkeys(ends))] if ratios else []
    if from_zero := [new for old, new in values if not old]:
        told.append(f"from 0 to {format_number(max(from_zero))}")
    return " or ".join(told)
