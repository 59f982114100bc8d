"""Compares the systems of a run by ratios, because absolute figures depend on the host."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from raycons.charts.plot import Point, bars
from raycons.lab.bench.suite.records import Result, Spread
from raycons.lab.report.analysis.lower_bounds import is_lower_bound
from raycons.lab.report.analysis.paired import are_interleaved
from raycons.lab.report.elements.formatting import (
    MORE_IS_BETTER,
    format_parameters,
    protocol_color,
    split_unit,
    title_text,
)
from raycons.lab.report.elements.parts import Picture
from raycons.util.formatting import format_short

OWN_PREFIX = "raycons"  # the prefix of raycons's own variants among the systems
# The parameters that must be equal to compare systems; replication and storage may differ.
LOAD = ("operation", "value_bytes", "clients", "processes")
NOT_INTERLEAVED_NOTE = (
    "measured at a different time from raycons, so there is no ratio; to get one, measure both in "
    "a new directory"
)
MEANINGS = {
    "operations_per_second": "ratio; above 1, raycons has higher throughput",
    "p50_ms": "speedup; above 1, raycons has lower latency",
}


class Ratio(NamedTuple):
    """raycons's result divided by another system's, round by round; above 1, raycons is better."""

    ours: Result
    other: Result
    spread: Spread


def ratios(results: Sequence[Result], figure: str) -> list[Ratio]:
    """The ratios to all systems whose rounds alternated with raycons's."""
    return _ratios(_pairs(results), figure)


def ratios_with_one_client(results: Sequence[Result], figure: str) -> list[Ratio]:
    """The further ratios, of raycons in another system's protocol, measured by the same client."""
    pairs = (
        (ours, other)
        for usual, other in _pairs(results)
        for ours in results
        if ours is not usual
        and ours.case.subject.startswith(OWN_PREFIX)
        and _has_same_load(ours, other)
        if ours.case.parameters.get("client", "") == other.case.parameters.get("client")
    )
    return _ratios(pairs, figure)


def _ratios(pairs: Iterable[tuple[Result, Result]], figure: str) -> list[Ratio]:
    found = []
    for ours, other in pairs:
        if not are_interleaved(ours, other):
            continue
        if is_lower_bound(ours, figure) or is_lower_bound(other, figure):
            continue  # the ratio would favor the system that lost operations
        # Rounds with the same number ran in the same minute.
        better, worse = (ours, other) if MORE_IS_BETTER[split_unit(figure)[1]] else (other, ours)
        rounds = zip(better.values(figure), worse.values(figure), strict=False)
        quotients = [one / two for one, two in rounds if two > 0 and one > 0]
        if quotients:
            found.append(Ratio(ours, other, Spread.of(quotients)))
    return found


def not_interleaved(results: Sequence[Result]) -> list[Result]:
    """Systems without a ratio, because their rounds did not alternate with raycons's."""
    return [
        msgspec.structs.replace(other, problem=NOT_INTERLEAVED_NOTE)
        for ours, other in _pairs(results)
        if not are_interleaved(ours, other)
    ]


def ratio_pictures(results: Sequence[Result]) -> Iterator[Picture]:
    """Throughput and median latency compared with other systems, for each number of clients."""
    found = {figure: ratios(results, figure) for figure in MEANINGS}
    together = {_load(one): None for all in found.values() for one in all}
    for common in together:
        for figure, meaning in MEANINGS.items():
            part = [o for o in found[figure] if _load(o) == common]
            if not part:
                continue
            rows = [
                Point(one.spread.median, 0, one.spread.min, one.spread.max, _tooltip(one))
                for one in part
            ]
            names = [one.other.case.subject for one in part]
            title = f"{part[0].ours.case.subject}: {title_text(figure)} compared with other systems"
            colors = [protocol_color(one.other.case) or 0 for one in part]
            svg = bars(title, meaning, rows, names, origin=1.0, colors=colors)
            yield Picture(title, svg, note=common)


def _tooltip(ratio: Ratio) -> str:
    middle, least, most = (format_short(value) for value in ratio.spread)
    return f"{middle} times as good as {ratio.other.case.subject} ({least} to {most})"


def _pairs(results: Sequence[Result]) -> Iterator[tuple[Result, Result]]:
    """Each result of another system, after the first result of raycons for the same load."""
    own = [result for result in results if result.case.subject.startswith(OWN_PREFIX)]
    for other in results:
        ours = next((one for one in own if _has_same_load(one, other)), None)
        if ours is not None and other not in own:
            yield ours, other


def _has_same_load(ours: Result, other: Result) -> bool:
    mine, theirs = ours.case.parameters, other.case.parameters
    if mine.get("processes") != theirs.get("processes"):
        return False
    return all(mine.get(name) == theirs[name] for name in LOAD if name in theirs)


def _load(ratio: Ratio) -> str:
    given = ratio.other.case.parameters
    return format_parameters({name: given[name] for name in LOAD if name in given})
