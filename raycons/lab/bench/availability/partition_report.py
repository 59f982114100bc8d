"""The cases of a partition, one for each side and level, and the report from their results."""

import msgspec

from raycons.aio import AsyncCluster
from raycons.errors import ClusterError
from raycons.lab.bench.availability.partition import (
    SIDES,
    TIMEOUT_S,
    WRITES,
    Cut,
    read_levels,
    run_partition,
    side_measurement,
)
from raycons.lab.bench.runs import run_once
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import Case, MemoryStore, Result, ResultStore
from raycons.lab.bench.suite.runner import Measurement, extend_suite

PROFILE = "cap"


class Served(msgspec.Struct, frozen=True, kw_only=True):
    """What the clients of one side got at one level while the cluster was cut in two."""

    side: str
    level: str
    answered_percent: float | None  # None: no request was due during the partition
    p50_ms: float | None  # None: there was no answer
    p99_ms: float | None
    oldest_ms: float | None  # None for writes, too


class CapReport(msgspec.Struct, frozen=True, kw_only=True):
    """A partition, from both sides."""

    served: tuple[Served, ...]
    cut_off: int  # the member of the smaller side
    cut_off_led: bool
    seconds: float  # the planned duration of the partition
    requests_per_second: float  # of each client
    timeout_ms: float
    replicas: int
    protocol: str


class PartitionCase(PlannedCase, frozen=True, kw_only=True):
    """The clients of one side at one level."""

    seconds: float  # of the partition
    rate: float

    @property
    def settings(self) -> dict[str, int | float]:
        return {"seconds": self.seconds, "requests_per_second": self.rate}


def begin_records(path: str, *, seconds: float, rate: float, max_lag_s: float) -> ResultStore:
    """Start a suite in the directory, or extend the one that it holds.

    Raises BadArgument if the directory holds something else.
    """
    records = ResultStore(path)
    extend_suite(records, PROFILE, _planned_cases(seconds, rate, max_lag_s))
    return records


async def cap_report(
    cluster: AsyncCluster,
    *,
    seconds: float,
    rate: float,
    max_lag_s: float,
    leader: bool,
    records: ResultStore | None = None,
) -> CapReport:
    """Cut the leader off, or a follower, and summarize what the clients got meanwhile.

    `records`, from `begin_records`, gets all requests. They replace those of an earlier partition.
    """
    status = await cluster.status()
    if len(status.voters) < 3:
        raise ClusterError(f"{len(status.voters)} members have no majority without one of them")
    followers = [id for id in status.voters if id != status.server]
    alone = status.server if leader else followers[0]
    cut: Cut | None = None

    async def measure(planned: PlannedCase, _: int) -> Measurement:
        nonlocal cut
        if cut is None:  # the clients of all cases share one partition
            cut = await run_partition(
                cluster, alone, seconds=seconds, rate=rate, max_lag_s=max_lag_s
            )
        return side_measurement(cut.lines[cases.index(planned)], cut.began_s, cut.healed_s)

    cases, store = _planned_cases(seconds, rate, max_lag_s), records or MemoryStore()
    results = await run_once(cases, store, measure)
    return CapReport(
        served=tuple(map(_served, results)),
        cut_off=alone,
        cut_off_led=alone == status.leader,
        seconds=seconds,
        requests_per_second=rate,
        timeout_ms=1e3 * TIMEOUT_S,
        replicas=len(status.voters),
        protocol=status.protocol,
    )


def _served(result: Result) -> Served:
    figures, parameters = result.rounds[0].figures, result.case.parameters
    unanswered = figures.get("unanswered_percent")
    return Served(
        side=str(parameters["side"]),
        level=str(parameters["level"]),
        answered_percent=None if unanswered is None else round(100 - unanswered, 1),
        p50_ms=figures.get("p50_ms"),
        p99_ms=figures.get("p99_ms"),
        oldest_ms=figures.get("oldest_ms"),
    )


def _planned_cases(seconds: float, rate: float, max_lag_s: float) -> list[PlannedCase]:
    """The cases, in the order of `Cut.lines`."""
    levels = WRITES, *read_levels(max_lag_s)
    return [_case(side, level, seconds, rate) for side in SIDES for level in levels]


def _case(side: str, level: str, seconds: float, rate: float) -> PartitionCase:
    case = Case(
        name=f"partition-{side}-{level.replace('=', '-').replace('_', '-')}",
        family="partition",
        subject="raycons",
        parameters={"side": side, "level": level},
    )
    return PartitionCase(case=case, seconds=seconds, rate=rate)
