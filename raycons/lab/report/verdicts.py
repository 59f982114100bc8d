"""The changes since an earlier run as plain records, and those that should fail a build.

Two runs do not alternate, so a host that was slower during the second one looks like slower code.
And among many metrics, some exceed the noise by chance. So only a large change of a main metric
counts as a regression. A simulation has no host, so any change beyond its noise does. A new
violation of safety always does.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from raycons.arguments import check_number
from raycons.errors import BadArgument
from raycons.lab.bench.options import TOLERANCE_PERCENT
from raycons.lab.bench.suite.records import SIMULATED_BACKEND, Result
from raycons.lab.bench.suite.statistics import POOLED_FAMILIES
from raycons.lab.report.analysis.noise import MIN_ROUNDS, Significance
from raycons.lab.report.analysis.regressions import changes, matching_results
from raycons.lab.report.analysis.searches import THROUGHPUT
from raycons.lab.report.analysis.violations import new_violations
from raycons.lab.report.content.peers import OWN_PREFIX
from raycons.lab.report.elements.formatting import Value
from raycons.lab.report.loading import LoadedSuite
from raycons.lab.report.output.rows import FAILOVER_COLUMNS

MAIN_METRICS = (THROUGHPUT, "p50_ms", "failover_ms")
MISSING = "not measured"
VIOLATION = "violation"  # a metric that is 0 without one, and else 1


@dataclass(frozen=True)
class MetricChange:
    """One metric of a case in two runs. `pandas.DataFrame` accepts a list of these."""

    case: str
    """The name of the case, as in `Results.to_pandas`."""
    system: str
    """What was measured, such as "raycons, Raft"."""
    parameters: Mapping[str, Value]
    """The parameters of the case."""
    metric: str
    """The name of its column in `Results.to_pandas`. A new "violation" goes from 0 to 1."""
    before: float
    """The median of the earlier run."""
    after: float | None
    """The median of this run; None if the case failed or has not run."""
    percent: float | None
    """The change of the median; None if `before` is 0, or cannot be compared with `after`."""
    verdict: str
    """One of "better", "worse", "within the noise", "with too few rounds", "not measured" and
    "not comparable". The last means that raycons has corrected the metric's definition since the
    earlier run, or that the protocol has a new violation."""


def metric_changes(before: LoadedSuite, after: LoadedSuite) -> list[MetricChange]:
    """New violations, the metrics of both runs, and the main ones that this run lacks."""
    lost = [*_lost_results(before, after)]
    names = {result.case.name for result in lost}
    found = [
        _record(it.before, it.figure, it.after.value(it.figure), it.percent, it.judgement.value)
        for it in changes(before.results, after.results)
        if it.before.case.name not in names
    ]
    worse = Significance.WORSE.value
    unsafe = [
        MetricChange(case.name, case.subject, dict(case.parameters), VIOLATION, 0, 1, None, worse)
        for case in (result.case for result in new_violations(before.results, after.results))
    ]
    missing = [
        _record(result, figure, None, None, MISSING)
        for result in lost
        for figure in MAIN_METRICS
        if result.values(figure)
    ]
    return unsafe + found + missing


def regressions(
    found: Sequence[MetricChange], tolerance_percent: float | None
) -> list[MetricChange]:
    """New violations, and raycons' main metrics that are missing, or worse beyond the tolerance.

    Raises BadArgument if no main metric has enough rounds, or if it finds nothing but cannot
    compare one of them, because a build must not pass unchecked.
    """
    tolerance = TOLERANCE_PERCENT if tolerance_percent is None else tolerance_percent
    tolerance = check_number("tolerance", tolerance, "a percentage, 0 or more")
    simulated_tolerance = 0.0 if tolerance_percent is None else tolerance_percent
    main = [it for it in found if it.metric in MAIN_METRICS and it.system.startswith(OWN_PREFIX)]
    unsafe = [change for change in found if change.metric == VIOLATION]
    main += unsafe
    if all(change.verdict == Significance.UNKNOWN for change in main):
        raise BadArgument(
            "nothing can be judged: this run and an earlier one need a case in common, with at"
            f" least {MIN_ROUNDS} rounds in each"
        )

    def is_large(change: MetricChange) -> bool:
        is_simulated = change.parameters.get("backend") == SIMULATED_BACKEND
        allowed = simulated_tolerance if is_simulated else tolerance
        return change.percent is None or abs(change.percent) > allowed

    worse = [it for it in main if it.verdict in (Significance.WORSE, MISSING) and is_large(it)]
    if not worse and (skipped := [it for it in main if it.verdict == Significance.INCOMPARABLE]):
        raise BadArgument(
            f"{len(skipped)} of {len(main)} main metrics cannot be judged, such as"
            f" {skipped[0].metric} of {skipped[0].case}, because raycons has corrected them since"
            " the earlier run: measure that run again"
        )
    return worse


def _lost_results(before: LoadedSuite, after: LoadedSuite) -> Iterator[Result]:
    """The earlier results of the cases that have now failed, or stopped short of a verdict."""
    planned = {} if after.suite is None else after.suite.rounds
    for old, new in matching_results(before.results, after.results):
        needed = min(MIN_ROUNDS, len(old.rounds), planned.get(new.case.name, 0))
        is_lost = len(new.rounds) < needed or (new.problem and not old.problem)
        if is_lost and (new.outcome or not new.absent):
            yield old
    unmeasured = planned.keys() - {result.case.name for result in after.results}
    yield from (old for old in before.results if old.case.name in unmeasured)


def _record(
    before: Result, figure: str, after: float | None, percent: float | None, verdict: str
) -> MetricChange:
    case = before.case
    columns = FAILOVER_COLUMNS if case.family in POOLED_FAMILIES else {}
    return MetricChange(
        case.name,
        case.subject,
        dict(case.parameters),
        columns.get(figure, figure),
        before.value(figure),
        after,
        None if percent is None else round(percent, 1),
        verdict,
    )
