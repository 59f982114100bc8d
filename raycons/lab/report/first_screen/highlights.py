"""The highlights of a report: each protocol's latency, highest rate and failover time."""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raycons.lab.bench.suite.records import Case, Result
from raycons.lab.report.analysis.locations import WEIGHTED
from raycons.lab.report.analysis.lower_bounds import AT_LEAST, NOTE
from raycons.lab.report.analysis.ranking import has_choice
from raycons.lab.report.analysis.regressions import EarlierRun
from raycons.lab.report.analysis.searches import THROUGHPUT, is_search
from raycons.lab.report.analysis.violations import MARK
from raycons.lab.report.content.capacity import Curve, curve_pictures, curves
from raycons.lab.report.content.conditions import (
    client_members,
    disks,
    hung,
    leaders,
    round_settings,
)
from raycons.lab.report.content.failovers import MIN_TRIALS
from raycons.lab.report.content.overview import CLUSTER, varies_places
from raycons.lab.report.content.peers import OWN_PREFIX
from raycons.lab.report.content.text import SIMULATION
from raycons.lab.report.content.trends import trend_pictures, trends
from raycons.lab.report.elements.curves import (
    bar_chart,
    distributions,
    line_panels,
    varying_only,
    without_parameters,
)
from raycons.lab.report.elements.formatting import (
    IMPLIED,
    ROLES,
    Value,
    common_and_distinct,
    remark,
    roles_text,
)
from raycons.lab.report.elements.parts import Picture
from raycons.lab.report.first_screen.headlines import (
    VARIED,
    Headline,
    common_parameters,
    completeness,
    headlines,
)
from raycons.lab.report.first_screen.operating_points import (
    BOUND,
    light_load,
    peak_load,
    rate_within,
    stated_p99_ms,
)
from raycons.lab.report.loading import LoadedSuite
from raycons.util.formatting import format_duration, format_number, listed
from raycons.util.grouping import group_by

OTHERS = "Other results"  # the title of `Highlights.others`

GridPoint = Mapping[str, Value | None]  # None: the parameter is not set


class Card(NamedTuple):
    """The main figures of one protocol."""

    name: str
    figures: list[Headline]


class Highlights(NamedTuple):
    """The opening of a report."""

    cards: list[Card]
    pictures: list[Picture]
    others: list[Headline]  # what the cards do not cover: other operations, faults and systems
    note: str  # how all this was measured


def highlights(reading: LoadedSuite, before: LoadedSuite | None = None) -> Highlights:
    """A card for each protocol, all at one point of the grid. The charts also show `before`."""
    loads, faults = _loads(reading), _faults(reading)
    found = curves(loads)
    groups = group_by(found, lambda it: (it.case.subject, it.case.parameters.get(BOUND)))
    point, best = _at_common_point([*groups.values()])
    cards = {
        key: Card(
            _name(curve, found),
            [*_load_figures(curve, best), *_failover(curve.case.subject, point, reading)],
        )
        for key, curve in zip(groups, best, strict=True)
    }
    subjects = {curve.case.subject for curve in best}
    for case in (it.case for it in (*faults, *(one for one in reading.results if one.outcome))):
        if case.subject not in subjects:
            subjects.add(case.subject)
            point = point or case.parameters
            figures = [*_failover(case.subject, point, reading)]
            cards[case.subject, None] = Card(case.subject, figures)
    for (subject, _), card in cards.items():
        card.figures.extend(_outcomes(subject, reading))
    earlier = EarlierRun(before, reading)
    pictures = [picture for trend in trends(reading, earlier) for picture in trend_pictures(trend)]
    has_trends = bool(pictures)
    if reading.is_simulated:
        if not has_trends and earlier.of(loads):  # otherwise the comparison has the same chart
            pictures += _median_bars(loads, earlier, "Median latency")
        elif not has_trends and faults and len(best) > 1:  # beside the chart of failovers
            on_cards = [curve.loads[0].result for curve in best]
            pictures += bar_chart(on_cards, "p50_ms", "Median latency")
    elif not has_trends or any(len(curve.loads) > 1 for curve in found):
        shown = found if _fit_one_picture([curve.case for curve in found]) else best
        pictures += curve_pictures(shown, "p50_ms", curves(earlier.of(loads)))
    if further := _shared_faults(reading):
        pictures += _failover_bars([*faults, *further], earlier)
    elif not has_trends or any(one.pooled.get("trials", 0) >= MIN_TRIALS for one in faults):
        pictures += distributions(faults, reading.samples, earlier.samples)
    # A card describes one point of the grid, which says little about where members belong.
    is_placed = varies_places(reading) or any(result.case.locations[1:] for result in loads)
    if is_placed and has_choice(reading):
        cards = {}
    rest = [] if reading.is_grid else [*_uncovered(reading, loads, faults + further)]
    has_bounds = any(AT_LEAST in "".join(one) for card in cards.values() for one in card.figures)
    notes = [
        SIMULATION * reading.is_simulated,
        common_parameters(rest),
        NOTE * has_bounds,
        WEIGHTED * bool(reading.weighted_percentiles and pictures),
        *(() if reading.is_grid else round_settings([*loads, *faults, *further])),
        *disks(reading),
        completeness(reading),
    ]
    return Highlights([*cards.values()], pictures, headlines(rest), " ".join(filter(None, notes)))


def _load_figures(curve: Curve, shown: Sequence[Curve]) -> Iterator[Headline]:
    """The latency and the highest rates. A simulation has the cost of a commit instead of rates."""
    if curve.case.is_simulated:
        yield from light_load(curve, shown)
        load = curve.loads[0]
        cost = format_number(load.figures["messages_per_commit"])
        uneven = remark(load.result.case, "messages_per_commit")
        yield Headline(cost, f"messages per commit ({load.label}){uneven}")
        return
    yield from rate_within(curve, stated_p99_ms(shown))
    yield from light_load(curve, shown)
    figure, words = peak_load(curve)
    yield Headline(figure, words + remark(curve.peak.result.case, THROUGHPUT))


def _fit_one_picture(cases: Sequence[Case]) -> bool:
    return len(line_panels(cases)) <= 1


def _failover_bars(faults: Sequence[Result], earlier: EarlierRun) -> Iterator[Picture]:
    """A bar for each protocol and fault. As on the cards, its name stands for its cluster."""
    results = without_parameters(faults, CLUSTER)
    kinds = dict.fromkeys(f"a {_fault_name(result)}" for result in faults)
    return _median_bars(results, earlier, f"Median failover after {listed(kinds, 'or')}")


def _median_bars(new: Sequence[Result], earlier: EarlierRun, title: str) -> Iterator[Picture]:
    results = []
    for result in new:
        case = replace(result.case, subject=f"{result.case.subject}, earlier run")
        results += [result, *(replace(old, case=case) for old in earlier.of([result]))]
    return bar_chart(results, "p50_ms", title)


def _uncovered(
    reading: LoadedSuite, loads: Sequence[Result], faults: Sequence[Result]
) -> Iterator[Result]:
    """The results of a profile whose operation or fault is on no card."""
    for family, varied, name, covered in (
        ("throughput", VARIED, "operation", loads),
        ("election", ("fault",), "fault", faults),
    ):
        values = {result.case.parameters.get(name) for result in covered}
        usual = varying_only(_measured(reading, family), varied)
        yield from (result for result in usual if result.case.parameters.get(name) not in values)
    families = ("peer",) if loads or faults else ("peer", "simulated-election")
    yield from (result for result in reading.results if result.case.family in families)


def _loads(reading: LoadedSuite) -> list[Result]:
    closed, at_rates = _measured(reading, "throughput"), _measured(reading, "rate")
    if reading.is_grid:
        return closed + at_rates
    searches = [*filter(is_search, at_rates)]
    return searches or varying_only(closed, (*CLUSTER, "clients")) or at_rates


def _faults(reading: LoadedSuite) -> list[Result]:
    """All cases of a small grid; otherwise the first of each protocol, with the same fault."""
    faults = _measured(reading, "election")
    if reading.is_grid and _fit_one_picture([result.case for result in faults]):
        return faults
    return next(iter(_first_cases_by_fault(faults)), [])


def _first_cases_by_fault(faults: Sequence[Result]) -> list[list[Result]]:
    """For each fault, the first case of each protocol."""
    return [
        [own[0] for own in group_by(alike, lambda it: it.case.subject).values()]
        for alike in group_by(faults, lambda it: it.case.parameters.get("fault")).values()
    ]


def _shared_faults(reading: LoadedSuite) -> list[Result]:
    """The first case of each protocol with each further fault that all of a comparison have."""
    shown = _faults(reading)
    if reading.is_grid or len(shown) < 2:
        return []
    subjects = {result.case.subject for result in shown}
    further = _first_cases_by_fault(_measured(reading, "election"))[1:]
    return [it for own in further if {one.case.subject for one in own} == subjects for it in own]


def _measured(reading: LoadedSuite, family: str) -> list[Result]:
    return [
        replace(it, case=replace(it.case, subject=it.case.subject.removeprefix(f"{OWN_PREFIX}, ")))
        for it in reading.results
        if it.case.family == family and (it.rounds or it.outcome)
    ]


def _name(curve: Curve, found: Sequence[Curve]) -> str:
    """The protocol, with what distinguishes this curve from its others."""
    details = [_distinction(curve.case, [one.case for one in found])]
    leader = leaders(curve.peak.result)
    if (leader.isdigit() or leader in curve.case.labels) and "leader" not in details[0]:
        details.append(f"leader {leader}")
    if members := client_members(curve.peak.result):
        details.append(f"clients at {listed(members, 'or')}")
    words = ", ".join(filter(None, details))
    subject = curve.case.subject
    if MARK.search(subject):
        return ", ".join(filter(None, [subject, words]))
    return f"{subject} ({words})" if words else subject


def _distinction(case: Case, cases: Sequence[Case]) -> str:
    alike = [one for one in cases if one.subject == case.subject]
    label = common_and_distinct(alike)[1][alike.index(case)]
    return "" if case.subject.startswith(label) else label


def _failover(subject: str, point: GridPoint, reading: LoadedSuite) -> Iterator[Headline]:
    """A protocol's faults nearest to `point`, and those that all cards share."""
    faults = _measured(reading, "election") if reading.is_grid else _faults(reading)
    for alike in group_by(
        (it for it in faults if it.case.subject == subject), _fault_name
    ).values():
        if own := [result for result in alike if result.values("p50_ms")]:
            result = min(own, key=lambda it: _distance(it.case, point))
            yield _failover_headline(result, _distinction(result.case, [it.case for it in alike]))
    for result in _shared_faults(reading):
        if result.case.subject == subject and result.values("p50_ms"):
            yield _failover_headline(result)


def _failover_headline(result: Result, label: str = "") -> Headline:
    words = f"median failover after a {_fault_name(result)}"
    if client_members(result):
        words += " of the clients' member"
    words += f" ({label})" * bool(label) + remark(result.case, "p50_ms")
    return Headline(format_duration(result.value("p50_ms")), words)


def _outcomes(subject: str, reading: LoadedSuite) -> Iterator[Headline]:
    """What a protocol showed instead of numbers, even if only in cases that its card omits."""
    own = (
        it for it in reading.results if it.case.subject.removeprefix(f"{OWN_PREFIX}, ") == subject
    )
    for when, alike in group_by(own, _occasion).items():
        for outcome, count in Counter(it.outcome for it in alike if it.outcome).items():
            share = f", in {count} of {len(alike)} cases" if count < len(alike) else ""
            yield Headline(outcome, when + share)
        if stuck := [*filter(hung, alike)]:
            share = f", in {len(stuck)} of {len(alike)} cases" if len(stuck) < len(alike) else ""
            yield Headline(hung(stuck[0]), f"hung or failed {when}{share}")


def _occasion(result: Result) -> str:
    return f"after a {_fault_name(result)}" if "fault" in result.case.parameters else "under load"


def _fault_name(result: Result) -> str:
    fault = result.case.parameters.get("fault", "fault")
    return "node failure" if fault == "node" else str(fault)


def _at_common_point(groups: Sequence[Sequence[Curve]]) -> tuple[GridPoint, list[Curve]]:
    """The point that all cards describe, and for each card its curve that is nearest to it.

    Of the points that the most protocols were measured at, a simulation takes the first one. On
    Ray, it is the one where they are fastest, by the geometric mean of their peaks.
    """
    anchors = [curve for group in groups for curve in group]
    return max((_around(anchor, groups) for anchor in anchors), key=_point_rank, default=({}, []))


def _distance(case: Case, point: GridPoint) -> int:
    """The number of parameters in which a case differs from a point, of those that both have."""
    own = _coordinates(case, point)
    return sum(own[name] != point[name] for name in own.keys() & point.keys())


def _around(anchor: Curve, groups: Sequence[Sequence[Curve]]) -> tuple[GridPoint, list[Curve]]:
    names = dict.fromkeys(name for group in groups for it in group for name in it.case.parameters)
    point, chosen = _coordinates(anchor.case, names), []
    for group in groups:
        chosen.append(min(group, key=lambda curve: _distance(curve.case, point)))
        point = _coordinates(chosen[-1].case, names) | point  # adds the axes that others lack
    return point, chosen


def _coordinates(case: Case, names: GridPoint) -> dict[str, Value | None]:
    ignored = {*IMPLIED, BOUND, "fault", *case.inapplicable}
    has_roles = bool(roles_text(case.parameters))
    # Among separate roles, replicas are not the size of the cluster.
    ignored |= {name for name in ROLES if has_roles or name != "replicas"}
    own = {name: case.parameters.get(name) for name in names if name not in ignored}
    return own | ({"roles": roles_text(case.parameters)} if has_roles else {})


def _point_rank(candidate: tuple[GridPoint, Sequence[Curve]]) -> tuple[int, int, float]:
    point, curves = candidate
    peaks = [curve.peak for curve in curves if not curve.case.is_simulated]
    return (
        -sum(_distance(curve.case, point) for curve in curves),
        sum(peak.is_sustained for peak in peaks),
        sum(math.log1p(peak.figures[THROUGHPUT]) for peak in peaks),
    )
