"""Keeps the requests around a partition in a suite's directory, from which a report draws them."""

import datetime

from raycons.lab.bench.availability.partition import SIDES, WRITES, CapReport, Cut, read_levels
from raycons.lab.bench.suite.environment import describe_environment
from raycons.lab.bench.suite.plan import Plan, PlannedCase
from raycons.lab.bench.suite.records import Case, Result, ResultStore, Round
from raycons.lab.bench.suite.runner import begin_suite, utc_now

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
    held = records.suite()
    cases = tuple(
        PartitionCase(case=case_of(side, level), most_rounds=1, seconds=seconds, rate=rate)
        for side in SIDES
        for level in (WRITES, *read_levels(max_lag_s))
    )
    profile = PROFILE if held is None else held.profile
    machines = 1 if held is None else held.environment.machines
    begin_suite(
        records, Plan(profile=profile, cases=cases, rounds=1), describe_environment(machines)
    )
    return records


def save_results(records: ResultStore, report: CapReport, cut: Cut) -> None:
    """Write the requests and figures of each client; they replace those of an earlier partition."""
    suite = records.suite()
    assert suite is not None
    at_s = (utc_now() - datetime.datetime.fromisoformat(suite.started)).total_seconds()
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
        taken = Round(at_s=round(at_s, 3), figures=known)
        settings = {"seconds": report.seconds, "requests_per_second": report.requests_per_second}
        result = Result(case=case_of(line.side, line.level), settings=settings, rounds=(taken,))
        records.save(result, line.answers)


def case_of(side: str, level: str) -> Case:
    """The case of one client."""
    return Case(
        name=f"partition-{side}-{level.replace('=', '-').replace('_', '-')}",
        family="partition",
        subject="raycons",
        parameters={"side": side, "level": level},
    )
