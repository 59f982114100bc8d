"""Curves of latency against throughput, each with its highest rate and what limited it."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raycons.charts.plot import Point
from raycons.lab.bench.suite.records import AUTO, Case, Result
from raycons.lab.bench.suite.statistics import is_sustained
from raycons.lab.report.analysis.lower_bounds import bound_mark
from raycons.lab.report.analysis.searches import THROUGHPUT, highest_rate, sustains
from raycons.lab.report.elements.curves import line_pictures
from raycons.lab.report.elements.formatting import format_parameter, title_text
from raycons.lab.report.elements.parts import Picture
from raycons.util.formatting import format_duration, format_number

OFFERED = "offered_per_second"


class Load(NamedTuple):
    """One point of a curve."""

    label: str
    rate: float  # the offered one; 0: a closed loop
    figures: Mapping[str, float]
    rounds: Sequence[Mapping[str, float]]  # for the spread
    limited_by: str
    throughputs: Sequence[float]  # of each round; in a search, each round's highest
    is_sustained: bool  # in a search, also within its latency bound
    result: Result  # the case that measured it


class Curve(NamedTuple):
    """The loads of one cluster, from the lightest to the heaviest."""

    case: Case  # without the parameter in which the loads differ
    loads: Sequence[Load]

    @property
    def peak(self) -> Load:
        """The highest sustained rate, or else the load with the highest throughput."""
        return max(self.loads, key=lambda it: (it.is_sustained * it.rate, it.figures[THROUGHPUT]))

    @property
    def overload(self) -> Load | None:
        """The first load from the peak on that was not sustained."""
        heavier = self.loads[self.loads.index(self.peak) :]
        return next((load for load in heavier if not load.is_sustained), None)


def curves(results: Sequence[Result]) -> list[Curve]:
    """A curve for each search, and for cases that differ only in their rate or their clients."""
    groups: dict[object, tuple[Case, dict[float, Load]]] = {}
    for result in results:
        if not result.values(THROUGHPUT):
            continue
        given = dict(result.case.parameters)
        along = OFFERED if OFFERED in given else "clients"
        value = given.pop(along, 0)
        kind = (
            "rising rate" if value == AUTO else "fixed rates" if along == OFFERED else "closed loop"
        )
        case = replace(result.case, parameters={**given, "load": kind})
        _, loads = groups.setdefault((case.subject, frozenset(case.parameters.items())), (case, {}))
        if isinstance(value, str):
            loads |= {load.rate: load for load in _steps(result)}
        else:
            loads[value] = _load(result, along, value)
    return [Curve(case, [by[key] for key in sorted(by)]) for case, by in groups.values() if by]


def curve_pictures(
    found: Sequence[Curve], figure: str, earlier: Sequence[Curve] = ()
) -> Iterator[Picture]:
    """A latency against the achieved throughput.

    Overloads are left out if possible, because their latency depends on how long they last.
    """
    lines = [(curve.case, points) for curve in found if (points := [*_points(curve, figure)])]
    old = [(curve.case, [*_points(curve, figure)]) for curve in earlier]
    title = f"{title_text(figure)} against throughput"
    yield from line_pictures(title, THROUGHPUT, figure, lines, earlier=old)


def _points(curve: Curve, figure: str) -> Iterator[Point]:
    for load in [one for one in curve.loads if one.is_sustained] or curve.loads:
        if figure in load.figures:
            values = [one[figure] for one in load.rounds if figure in one]
            x, y = load.figures[THROUGHPUT], load.figures[figure]
            latency = bound_mark(figure, load.rounds) + format_duration(y)
            hint = f"{load.label}: {format_number(x)}/s, {title_text(figure)} {latency}"
            yield Point(x, y, min(values), max(values), hint)


def _load(result: Result, along: str, value: float) -> Load:
    rounds = [one.figures for one in result.rounds]
    figures = {name: result.value(name) for one in rounds for name in one}
    return Load(
        label=format_parameter(along, value),
        rate=value if along == OFFERED else 0,
        figures=figures,
        rounds=rounds,
        limited_by=usual_limit(result),
        throughputs=result.values(THROUGHPUT),
        is_sustained=along != OFFERED or is_sustained(figures, value),
        result=result,
    )


def _steps(result: Result) -> Iterator[Load]:
    """The steps of the median round. Rounds end at different rates, so a mix would zigzag."""
    ranked = sorted(result.rounds, key=highest_rate)
    median = ranked[(len(ranked) - 1) // 2]
    for step in median.steps:
        yield Load(
            label=format_parameter(OFFERED, step.rate),
            rate=step.rate,
            figures=step.figures,
            rounds=[it.figures for one in ranked for it in one.steps if it.rate == step.rate],
            limited_by=step.limited_by,
            throughputs=[*map(highest_rate, ranked)],
            is_sustained=sustains(median, step),
            result=result,
        )


def usual_limit(result: Result) -> str:
    """The most frequent `limited_by` of a case's rounds; "" if none has it."""
    counts = Counter(one.limited_by for one in result.rounds if one.limited_by)
    return max(counts, key=counts.__getitem__, default="")
