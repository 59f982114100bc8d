"""The rankings of a run as one flat table, for pandas."""

import math
from collections.abc import Sequence

from raycons.lab.bench.suite.records import OMITTED_DEFAULTS, Case
from raycons.lab.report.analysis.ranking import FAILOVER, P99, Ranking, Score, Setup, lost_place
from raycons.lab.report.analysis.searches import THROUGHPUT
from raycons.lab.report.elements.formatting import Value, own_parameters, stored_case

Row = dict[str, object]


def ranking_rows(rankings: Sequence[Ranking]) -> list[Row]:
    """One row per setup, with the parameters that tell the rows apart. All have the same keys."""
    setups = [(setup, ranking) for ranking in rankings for setup in ranking.setups]
    given = [own_parameters(setup.case) for setup, _ in setups]
    names = dict.fromkeys(name for parameters in given for name in parameters)
    varied = [name for name in names if len({it.get(name) for it in given}) > 1]
    has_down = any(lost_place(result) for setup, _ in setups for result in setup.results)
    rows = [
        {"rank": setup.rank}
        | _parameters(setup, [str(name) for name in varied])
        | _figures(setup, ranking.measure, has_down=has_down)
        for setup, ranking in setups
    ]
    empty: Row = dict.fromkeys(name for row in rows for name in row if name != "problem")
    return [empty | row for row in rows]


def _parameters(setup: Setup, varied: Sequence[str]) -> Row:
    """`protocol`, `members` and `leader` are as a sweep takes them."""
    case, given = setup.case, stored_case(setup.case).parameters
    row: Row = {"protocol": given.get("protocol", case.subject)}
    if "members" in given:
        row["members"] = case.labels
    if "leader" in given or case.labels:
        elected = (taken.leader for result in setup.results for taken in result.rounds)
        row["leader"] = _member(case, given.get("leader") or next(elected, None))
    return row | {name: case.parameters.get(name) for name in varied if name not in row}


def _member(case: Case, number: Value | None) -> Value | None:
    if not (isinstance(number, int) and number <= len(case.labels)):
        return number
    label = case.labels[number - 1]
    return label if case.labels.count(label) == 1 else f"m{number}"


def _figures(setup: Setup, measure: str, *, has_down: bool) -> Row:
    worst = setup.worst
    row: Row = {measure: _value(worst)}
    if measure == THROUGHPUT and setup.scores[P99]:
        row[P99] = _value(worst and setup.scores[P99][0])
    if setup.within_budget is not None:
        row["within_budget"] = setup.within_budget
    if measure == P99:
        row["worst_location"] = (worst and worst.location) or None
    if has_down:
        result = worst.result if worst else setup.culprit
        row["worst_down"] = (result and lost_place(result)) or OMITTED_DEFAULTS["down"]
        row["new_leader"] = _member(setup.case, worst.new_leader) if worst else None
        row["intact_p99_ms"] = _value(setup.intact)
    faults = [result for result in setup.results if "fault" in result.case.parameters]
    if faults and measure != FAILOVER:
        scores = setup.scores[FAILOVER]
        row[FAILOVER] = _value(scores[0] if len(scores) == len(faults) else None)
    return row | {"problem": setup.problem or None}


def _value(score: Score | None) -> float:
    return math.nan if score is None else score.value
