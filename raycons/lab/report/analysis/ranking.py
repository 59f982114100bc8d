"""Ranks the setups of a run, for its report and for `Results.ranking`.

A workload is what the clients ask for, and the network that they face. A setup is everything else:
the protocol, its members, its leader and its settings. Its cases differ only in `down` and `fault`,
and the worst of them counts. A setup without a trustworthy value gets a reason instead of a rank.
"""

from collections.abc import Collection, Hashable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raycons.lab.bench.suite.records import AUTO, Case, Result, Spread, case_digest
from raycons.lab.bench.suite.statistics import is_sustained
from raycons.lab.report.analysis.locations import at_location
from raycons.lab.report.analysis.lower_bounds import is_lower_bound
from raycons.lab.report.analysis.noise import differ
from raycons.lab.report.analysis.searches import THROUGHPUT, at_common_rate, is_search
from raycons.lab.report.analysis.violations import MARK
from raycons.lab.report.elements.formatting import Value, missing_reason, stored_case
from raycons.lab.report.loading import LoadedSuite
from raycons.util.grouping import group_by

P99, FAILOVER = "worst_p99_ms", "failover_ms"  # with `THROUGHPUT`, what a ranking can go by
RATE = "offered_per_second"
WORKLOAD = (
    "operation", "read_share", "read_level", "conflicts", "value_bytes", "clients", "connections",
    "processes", RATE, "max_p99_ms", "locations", "rtt_ms", "jitter_ms", "sync_ms",
)  # fmt: skip
FAILURES = ("down", "fault")
UNFINISHED = "unfinished"


class Score(NamedTuple):
    """A value of one case, or of one of its locations."""

    value: float
    rounds: Spread
    result: Result
    location: str = ""

    @property
    def new_leader(self) -> int | None:
        """The member that replaced a lost leader, in the round with the highest p99."""
        own = at_location(self.result, self.location) if self.location else self.result
        taken = max(own.rounds, key=lambda it: it.figures.get("p99_ms", 0))
        return None if taken.new_leader == taken.leader else taken.new_leader


class Setup(NamedTuple):
    """A row of a ranking. Each list of scores has the worst first."""

    case: Case  # without `FAILURES`
    results: Sequence[Result]
    scores: dict[str, list[Score]]  # by measure
    worst: Score | None  # by the ranking's measure; None if one of its cases has no value
    problem: str  # why it has no rank
    culprit: Result | None  # the case with that problem
    rank: int | None = None  # from 1; setups that tie have the same

    @property
    def within_budget(self) -> bool | None:
        """Whether it has shown that it holds `max_p99_ms`; None without a budget."""
        if self.case.max_p99_ms is None or not any(it.case.is_load for it in self.results):
            return None
        return not self.problem and self.scores[P99][0].value <= self.case.max_p99_ms

    @property
    def intact(self) -> Score | None:
        """The p99 of its worst location while nothing is down."""
        return next((it for it in self.scores[P99] if not lost_place(it.result)), None)


class Ranking(NamedTuple):
    """The setups of one workload, best first."""

    workload: dict[str, Value]  # what distinguishes it from the other workloads
    measure: str
    setups: list[Setup]
    is_final: bool  # False if rounds are missing, which may show a better setup

    @property
    def best_by_protocol(self) -> list[Setup]:
        """The first setup of each protocol."""
        return [own[0] for own in group_by(self.setups, lambda it: it.case.subject).values()]


def rankings(reading: LoadedSuite) -> list[Ranking]:
    """A ranking for each workload of a labeled run."""
    loads = [result for result in reading.results if result.case.is_load]
    faults = [result for result in reading.results if result.case.family == "election"]
    cases = [stored_case(result.case) for result in loads or faults]
    varied = [
        name
        for name in WORKLOAD
        if len({it.parameters.get(name) for it in cases if name not in it.inapplicable}) > 1
    ]
    failovers = group_by(faults if loads else (), _cluster_key)
    workloads = group_by(
        loads or faults, lambda it: tuple(map(stored_case(it.case).parameters.get, varied))
    )
    planned = {} if reading.suite is None else reading.suite.rounds
    unmeasured = planned.keys() - {result.case.name for result in reading.results}
    found = []
    for alike in workloads.values():
        measure = _measure(alike[0])
        rows = [
            _setup([*results, *failovers.get(key, ())], measure, planned, unmeasured)
            for key, results in group_by(alike, _cluster_key).items()
        ]
        given = {**stored_case(rows[0].case).parameters, **rows[0].case.parameters}
        workload = {name: given[name] for name in varied if name in given}
        is_final = not unmeasured and all(row.problem != UNFINISHED for row in rows)
        found.append(Ranking(workload, measure, [*_ranked(rows, measure)], is_final))
    return found


def has_choice(reading: LoadedSuite) -> bool:
    """Whether a run is a grid with several setups for a workload."""
    return reading.is_grid and any(ranking.setups[1:] for ranking in rankings(reading))


def lost_place(result: Result) -> str:
    """The place that was down in a case, or ""."""
    return str(stored_case(result.case).parameters.get("down", ""))


def _cluster_key(result: Result) -> Hashable:
    """A fault is measured without a search, so a search is no part of the key."""
    given = stored_case(result.case).parameters_without(*FAILURES).items()
    kept = (it for it in given if it[0] != "max_p99_ms" and it != (RATE, AUTO))
    return result.case.subject, frozenset(kept)


def _measure(result: Result) -> str:
    """Only a search, or a closed loop of nearby clients on Ray, finds a limit of throughput."""
    case = result.case
    if not case.is_load:
        return FAILOVER
    is_latency = case.is_simulated or case.locations or case.max_p99_ms or RATE in case.parameters
    return P99 if is_latency and case.parameters.get(RATE) != AUTO else THROUGHPUT


def _setup(
    results: Sequence[Result], measure: str, planned: dict[str, int], unmeasured: Collection[str]
) -> Setup:
    loads = [result for result in results if result.case.is_load and result.rounds]
    faults = [result for result in results if not result.case.is_load]
    steady = [result for result in loads if result.values("p99_ms") and not is_search(result)]
    places = ((it, place) for it in steady for place in it.case.locations or [""])
    scores = {
        P99: _worst_first(score for it, place in places for score in _score(it, "p99_ms", place)),
        FAILOVER: _worst_first(score for it in faults for score in _score(it, "p50_ms")),
        THROUGHPUT: sorted(
            (score for it in at_common_rate(loads) for score in _score(it, THROUGHPUT)),
            key=lambda score: score.value,
        ),
    }
    first = results[0].case
    case = replace(first, parameters=first.parameters_without(*FAILURES))
    problems = [(problem, it) for it in results if (problem := _problem(it, measure))]
    is_known = not any(it.case.is_load or measure == FAILOVER for _, it in problems)
    worst = scores[measure][0] if is_known else None
    if mark := MARK.search(case.subject):
        return Setup(case, results, scores, worst, mark[1], None)
    if problems:
        return Setup(case, results, scores, worst, *problems[0])
    lacks_rounds = any(len(it.rounds) < planned.get(it.case.name, 0) for it in results)
    is_unfinished = lacks_rounds or _lacks_cases(stored_case(first), unmeasured)
    return Setup(case, results, scores, worst, UNFINISHED * is_unfinished, None)


def _score(result: Result, figure: str, location: str = "") -> Iterator[Score]:
    own = at_location(result, location) if location else result
    if own.values(figure):
        rounds = own.spread(figure)
        # After a loss, chance decides who leads, so any of the rounds can be what users get.
        is_chance = figure == "p99_ms" and len({it.new_leader for it in result.rounds}) > 1
        yield Score(rounds.max if is_chance else rounds.median, rounds, result, location)


def _worst_first(times: Iterator[Score]) -> list[Score]:
    return sorted(times, key=lambda score: -score.value)


def _problem(result: Result, measure: str) -> str:
    """Why a case cannot support a rank; "" if it can."""
    figure = "p50_ms" if not result.case.is_load else "p99_ms" if measure == P99 else THROUGHPUT
    if result.problem or not result.values(figure):
        return missing_reason(result, figure) or "failed"
    if not result.case.is_load:
        return ""
    if is_search(result):
        return "no rate sustained" * (not at_common_rate([result])[0].value(THROUGHPUT))
    for place in result.case.locations:
        if any(place not in taken.by_location for taken in result.rounds):
            return f"no answers at {place}"
    if is_lower_bound(result, "p99_ms"):
        return "operations failed or got no response"
    rate = result.case.parameters.get(RATE)
    if rate and not all(is_sustained(taken.figures, float(rate)) for taken in result.rounds):
        return "fell behind the rate"
    return ""


def _lacks_cases(case: Case, unmeasured: Collection[str]) -> bool:
    """Whether a case of this setup has not run. The plan has only its name, with a digest."""
    given = case.parameters_without(*FAILURES)
    given.pop("backend", None)  # the name has it as a prefix
    members = (f"m{number}" for number in range(1, int(given.get("replicas", 0)) + 1))
    others: list[dict[str, Value]] = [{}]
    others += [{"down": place} for place in (*case.places, *case.labels, *members)]
    others += [{"fault": name.removeprefix("simulated-").split("-")[0]} for name in unmeasured]
    digests = {name.rpartition("-")[2] for name in unmeasured}
    return bool(digests) and any(case_digest(given | other) in digests for other in others)


def _ranked(setups: Sequence[Setup], measure: str) -> Iterator[Setup]:
    """Sort the setups. One that is within the noise of the best of a rank shares that rank."""
    sign = -1 if measure == THROUGHPUT else 1
    known = [(setup, setup.worst) for setup in setups if setup.worst]
    known.sort(key=lambda it: sign * it[1].value)
    ranked: list[Setup] = []
    rank, best = 0, None
    for setup, worst in (it for it in known if not it[0].problem):
        own = replace(worst.rounds, median=worst.value)
        if best is None or differ(best, own, is_simulated=setup.case.is_simulated):
            rank, best = len(ranked) + 1, own
        ranked.append(setup._replace(rank=rank))
    if measure == P99:
        ranked.sort(key=_order_in_tie)
    yield from ranked
    yield from (setup for setup, _ in known if setup.problem)
    yield from (setup for setup in setups if not setup.worst)


def _order_in_tie(setup: Setup) -> tuple[int | None, bool, float]:
    """Setups often share their worst loss, but differ while nothing is down."""
    return setup.rank, not setup.within_budget, setup.intact.value if setup.intact else 0
