"""The ranking at the top of a report: a sentence, the best setups, and a chart of them."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raycons.charts.plot import Line, Point, bars
from raycons.lab.report.analysis.ranking import (
    FAILOVER,
    P99,
    Ranking,
    Score,
    Setup,
    has_choice,
    lost_place,
    rankings,
)
from raycons.lab.report.analysis.searches import THROUGHPUT
from raycons.lab.report.analysis.violations import MARK
from raycons.lab.report.content.latencies import location_picture, rough_p99
from raycons.lab.report.elements.formatting import (
    common_and_distinct,
    format_parameters,
    heading,
    member_name,
    protocol_color,
    remark,
    sentences,
)
from raycons.lab.report.elements.parts import Picture, Table
from raycons.lab.report.loading import LoadedSuite
from raycons.util.formatting import format_duration, format_number

SHOWN = 5  # rows, besides the best one of each protocol
NAMES = {P99: "worst p99", THROUGHPUT: "throughput", FAILOVER: "median failover"}
TIES = "setups within each other's noise share a rank"
VERDICTS = {True: "within", False: "over", None: ""}  # the budget


class Answer(NamedTuple):
    """The ranking of one workload."""

    sentence: str
    best: Table
    picture: Picture
    whole: Table | None  # if `best` leaves setups out


def answers(reading: LoadedSuite) -> list[Answer]:
    """An answer for each workload of a labeled grid; none without a choice or a budget."""
    has_budget = any(result.case.max_p99_ms for result in reading.results)
    return [*map(_answer, rankings(reading))] if has_budget or has_choice(reading) else []


def _answer(ranking: Ranking) -> Answer:
    labels, best = _labels(ranking), ranking.best_by_protocol
    is_best = [any(setup is it for it in best) for setup in ranking.setups]
    whole = _table(ranking, labels)
    rows = [row for n, row in enumerate(whole.rows) if n < SHOWN or is_best[n]]
    names = [label for label, is_shown in zip(labels, is_best, strict=True) if is_shown]
    rest = whole._replace(caption=f"All setups: {TIES}") if rows != whole.rows else None
    table = whole._replace(rows=rows, leads=True)
    return Answer(_sentence(ranking, labels[0]), table, _picture(ranking, names), rest)


def _labels(ranking: Ranking) -> list[str]:
    """Each begins with its protocol, even if there is only one."""
    cases = [setup.case for setup in ranking.setups]
    labels = common_and_distinct(cases)[1]
    if len({case.subject for case in cases}) > 1:
        return labels
    subject = cases[0].subject
    return [label if subject.startswith(label) else f"{subject}, {label}" for label in labels]


def _sentence(ranking: Ranking, label: str) -> str:
    first, workload = ranking.setups[0], format_parameters(ranking.workload)
    among = f" for {workload}" * bool(workload)
    if first.rank is None or first.worst is None:
        return f"No setup can be ranked{among} ({label}: {_problem(first)})."
    ties = sum(setup.rank == 1 for setup in ranking.setups) - 1
    tied = f" (tied with {ties} other{'s' * (ties > 1)})" * bool(ties)
    value = f"its {NAMES[ranking.measure]} is {_value(first.worst, ranking.measure)}"
    words = " ".join(filter(None, [value, _weak_point(first.worst)]))
    which = "best setup" if ranking.setups[1:] else "only setup"
    which += " so far" * (not ranking.is_final)
    return f"The {which}{among} is {label}{tied}: {words}{_verdict(ranking)}."


def _verdict(ranking: Ranking) -> str:
    """The end of the sentence: what the best setup means for the budget."""
    first, count = ranking.setups[0], len(ranking.setups)
    if first.case.max_p99_ms is None or first.within_budget is None:
        return ""
    budget = f"the budget of {format_duration(first.case.max_p99_ms)}"
    if count == 1 or not ranking.is_final:
        return f", {VERDICTS[first.within_budget]} {budget}"
    if holding := sum(bool(setup.within_budget) for setup in ranking.setups):
        return f", within {budget} ({holding} of {count} setups hold it)"
    return f", so no setup is within {budget}"


def _value(score: Score | None, measure: str) -> str:
    if score is None:
        return ""
    if measure == THROUGHPUT:
        return f"{format_number(score.value)} operations/s"
    return format_duration(score.value)


def _weak_point(score: Score) -> str:
    """Such as "at tokyo when ohio is down and paris leads"."""
    result, lost = score.result, lost_place(score.result)
    words = [f"at {score.location}"] * bool(score.location) + [f"when {lost} is down"] * bool(lost)
    if fault := result.case.parameters.get("fault"):
        words.append(f"after a {fault}")
    if successor := score.new_leader:
        words.append(f"and {member_name(result.case, successor)} leads")
    return " ".join(words)


def _problem(setup: Setup) -> str:
    if (culprit := setup.culprit) is None:
        return setup.problem
    lost, fault = lost_place(culprit), culprit.case.parameters.get("fault")
    return setup.problem + (f" when {lost} is down" if lost else f" after a {fault}" * bool(fault))


def _table(ranking: Ranking, labels: Sequence[str]) -> Table:
    setups, measure = ranking.setups, ranking.measure
    figure = "p50_ms" if measure == FAILOVER else measure
    rows = [
        [
            f"{it.rank}. {label}" if it.rank else label,
            _value(it.worst, measure).replace(" operations/s", "") + remark(it.case, figure),
        ]
        for it, label in zip(setups, labels, strict=True)
    ]
    results = [score.result for setup in setups for score in setup.scores[P99]]
    caption = sentences(f"Best setups: {TIES}", rough_p99(results) * (measure == P99))
    head = heading(measure) if measure == THROUGHPUT else NAMES[measure]
    table = Table(caption.removesuffix("."), ["setup", head], rows)
    budgets = [VERDICTS[it.within_budget] * (not it.problem) for it in setups]
    table = table.with_column("budget", budgets)
    table = table.with_column("weak point", [*map(_weakness, setups)])
    if any(map(lost_place, results)) or measure == THROUGHPUT:
        head = "p99, nothing down" if any(map(lost_place, results)) else "p99"
        table = table.with_column(head, [_value(it.intact, P99) for it in setups])
    return table if measure == FAILOVER else table.with_column("failover", [*_failovers(setups)])


def _weakness(setup: Setup) -> str:
    if setup.problem or setup.worst is None:
        return f"not ranked: {_problem(setup)}"
    return _weak_point(setup.worst)


def _failovers(setups: Sequence[Setup]) -> Iterator[str]:
    for setup in setups:
        score = next(iter(setup.scores[FAILOVER]), None)
        yield _value(score, FAILOVER) + remark(score.result.case, "p50_ms") if score else ""


def _picture(ranking: Ranking, names: Sequence[str]) -> Picture:
    best, measure = ranking.best_by_protocol, ranking.measure
    budget_ms, places = best[0].case.max_p99_ms, best[0].case.locations
    title = f"{NAMES[measure].capitalize()} of each protocol's best setup"
    note = " ".join(
        f"{name}: {_problem(it)}."
        for name, it in zip(names, best, strict=True)
        if it.problem and not MARK.search(name)
    )
    if measure == P99 and places:
        series = [
            Line(name, [*_worst_by_place(it, places)], color=protocol_color(it.case))
            for name, it in zip(names, best, strict=True)
        ]
        title = "Worst p99 latency by location"
        note = sentences("The best setup of each protocol.", note)
        return location_picture(title, "p99_ms", series, places, note, budget_ms=budget_ms)
    rows = [
        Point(it.worst.value, 0, it.worst.rounds.min, it.worst.rounds.max, _weak_point(it.worst))
        if it.worst
        else Point(float("nan"), 0, 0, 0, it.problem)
        for it in best
    ]
    colors = [protocol_color(it.case) or 0 for it in best]
    axis = heading(measure)
    svg = bars(title, axis, rows, names, colors=colors, budget=budget_ms)
    return Picture(title, svg, note=note)


def _worst_by_place(setup: Setup, places: Sequence[str]) -> Iterator[Point]:
    for x, place in enumerate(places):
        for score in [it for it in setup.scores[P99] if it.location == place and setup.worst][:1]:
            hint = f"{_value(score, P99)} {_weak_point(score)}"
            yield Point(x, score.value, score.rounds.min, score.rounds.max, hint)
