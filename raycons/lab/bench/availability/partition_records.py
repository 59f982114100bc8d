"""Keeps the requests around a partition in a suite's directory, from which a report draws them."""

from raycons.lab.bench.availability.partition import SIDES, WRITES, CapReport, Cut, read_levels
from raycons.lab.bench.runs import save_round
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import Case, ResultStore
from raycons.lab.bench.suite.runner import Measurement, extend_suite

PROFILE = "cap"


class PartitionCase(PlannedCase, frozen=True, kw_only=True):
    """The clients of one side at one level."""

    seconds: float  # of the partition
    rate: float

    @property
    def settings(self) -> dict[str, int | float]:
        """The duration and the load, as settings."""
        return {"seconds": self.seconds, "requests_per_second": self.rate}


def begin_records(path: str, *, seconds: float, rate: float, max_lag_s: float) -> ResultStore:
    """Start a suite in the directory, or extend the one that it holds.

    Raises BadArgument if the directory holds something else.
    """
    records = ResultStore(path)
    levels = WRITES, *read_levels(max_lag_s)
    extend_suite(
        records, PROFILE, (_case(side, it, seconds, rate) for side in SIDES for it in levels)
    )
    return records


def save_results(records: ResultStore, report: CapReport, cut: Cut) -> None:
    """Write the requests and figures of each client; they replace those of an earlier partition."""
    measured = []
    for line, served in zip(cut.lines, report.served, strict=True):
        answered = served.answered_percent
        figures = {
            "unanswered_percent": None if answered is None else round(100 - answered, 1),
            "p50_ms": served.p50_ms,
            "p99_ms": served.p99_ms,
            "oldest_ms": served.oldest_ms,
            "cut_at_s": round(cut.began_s, 3),
            "healed_at_s": round(cut.healed_s, 3),
        }
        known = {name: value for name, value in figures.items() if value is not None}
        planned = _case(line.side, line.level, report.seconds, report.requests_per_second)
        if records.result(planned.case.name):
            records.remove(planned.case.name)
        measured.append((planned, Measurement(known, line.answers)))
    save_round(records, measured)


def _case(side: str, level: str, seconds: float, rate: float) -> PartitionCase:
    case = Case(
        name=f"partition-{side}-{level.replace('=', '-').replace('_', '-')}",
        family="partition",
        subject="raycons",
        parameters={"side": side, "level": level},
    )
    return PartitionCase(case=case, seconds=seconds, rate=rate)
