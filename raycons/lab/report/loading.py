"""Reads the records of a benchmark suite, even if some of them are damaged."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from raycons.errors import BadArgument
from raycons.lab.bench.measures import PERCENTILES
from raycons.lab.bench.suite.failures import explain
from raycons.lab.bench.suite.records import (
    GRID,
    NAME,
    PER_CLIENT,
    PER_PROCESS,
    SUITE,
    Case,
    CheckResult,
    Family,
    Result,
    ResultStore,
    Samples,
    Suite,
    UnsupportedFormat,
)
from raycons.lab.bench.suite.statistics import with_statistics

# The families whose raw samples are read at once. The others have one per operation: too many.
PLOTTED_FAMILIES: tuple[Family, ...] = ("election", "simulated-election", "failover", "partition")
# Earlier releases measured faults only on this cluster, and did not record its parameters.
FAULT_CLUSTER: dict[str, str | int] = {
    "replicas": 3,
    "protocol": "raft",
    "transport": "tcp",
    "storage": "disk",
}

OLD_MEASURES = (
    "raycons 0.4.0 or earlier measured this run, with other definitions: messages include replies "
    "to clients, a bundle of CASPaxos counts once, detection ends at the first campaign, a killed "
    "member restarts at once, and a partition also cuts off clients."
)
OLD_METHOD = (
    "the method of raycons 0.6.0 and earlier, which did not confirm the highest rate with a long "
    "run, did not choose the leader, and left out operations in flight at the end of a closed loop."
)


class LoadedSuite(NamedTuple):
    """The content of a directory."""

    path: Path
    suite: Suite | None  # None: its file is damaged or missing
    results: list[Result]  # in the order of the plan, at least one
    # For the families in `PLOTTED_FAMILIES`, in seconds, by the name of the case and the number of
    # the round.
    samples: dict[str, dict[str, Samples]]
    problems: list[str]  # what is unreadable, and what to do about it
    has_old_measures: bool = False  # see `OLD_MEASURES`
    # Of closed loops with several locations, by case and round; see `analysis.locations`.
    weighted_percentiles: Mapping[str, Mapping[str, Mapping[str, float]]] = {}

    @property
    def is_grid(self) -> bool:
        """Whether it has all combinations; a profile varies one parameter at a time."""
        return self.suite is not None and self.suite.profile == GRID

    @property
    def is_simulated(self) -> bool:
        """Whether it is a grid that ran in virtual time."""
        return any(result.case.is_simulated for result in self.results)

    @property
    def claims(self) -> tuple[CheckResult, ...]:
        return () if self.suite is None else self.suite.claims

    @property
    def method(self) -> int | None:
        """The version of the measuring method; None if it is unknown."""
        return None if self.suite is None else self.suite.method

    def latencies(self, result: Result) -> dict[str, tuple[Samples, Samples | None]]:
        """Read the samples of a load and their weights, by round. Damage is added to `problems`."""
        try:
            return _latencies(result, ResultStore(self.path))
        except BadArgument as error:
            self.problems.extend({str(error)} - {*self.problems})
            return {}


def read(path: str | os.PathLike[str]) -> LoadedSuite:
    """Read everything that is readable.

    Raises BadArgument if nothing is readable, or if another release wrote the directory.
    """
    directory = Path(path)
    if not directory.is_dir():
        raise BadArgument(f"there is no directory {directory}; {_advice(directory)}")
    records = ResultStore(directory)
    problems: list[str] = []
    suite: Suite | None = None
    try:
        suite = records.suite()
    except UnsupportedFormat:
        raise
    except BadArgument as error:
        problems.append(str(error))
    names = suite.rounds if suite is not None else _cases_on_disk(directory)
    results: list[Result] = []
    samples: dict[str, dict[str, Samples]] = {}
    percentiles: dict[str, dict[str, dict[str, float]]] = {}
    is_old = False
    for name in names:
        try:
            result = records.result(name)
            if result is None:
                continue
            is_old |= result.case.family != "peer" and _lacks_connections(result.case)
            results.append(_upgrade(result))  # it stays if its samples are damaged
            results[-1] = with_statistics(results[-1], records)
            if result.case.family in PLOTTED_FAMILIES:
                samples[name] = records.samples(name)
            elif result.case.family == "throughput" and result.case.locations[1:]:
                rounds = _latencies(result, records).items()
                percentiles[name] = {number: _percentiles(*it) for number, it in rounds}
        except ValueError as error:  # a damaged file, or a plan with an invalid name
            problems.append(str(error))
    if not results:
        if problems:
            raise BadArgument(f"nothing in {directory} can be reported: {problems[0]}")
        what = (
            "no case has been measured yet" if suite is not None else "it contains no measurements"
        )
        raise BadArgument(f"nothing in {directory} to report: {what}; {_advice(directory)}")
    if suite is None and not problems:
        problems.append(
            f"{directory / SUITE} is missing, so the plan and the properties of the host are "
            "unknown"
        )
    return LoadedSuite(directory, suite, results, samples, problems, is_old, percentiles)


def _latencies(result: Result, records: ResultStore) -> dict[str, tuple[Samples, Samples | None]]:
    """With these weights, each location counts as much as its clients. None: all are equal."""
    case, found = result.case, {}
    operations = records.operations(case.name) if case.locations[1:] else {}
    for number, times_s in records.samples(case.name).items():
        weights = None
        if number in operations:
            places = operations[number]["location"]
            clients = np.array([*case.clients_by_location.values()])
            weights = clients[places] / np.bincount(places)[places]
        if int(number) < len(result.rounds) and len(times_s):
            found[number] = times_s, weights
    return found


def _percentiles(times_s: Samples, weights: Samples | None) -> dict[str, float]:
    percents = [*PERCENTILES.values()]
    values_s = np.percentile(times_s, percents, weights=weights, method="inverted_cdf")
    return dict(zip(PERCENTILES, np.round(1e3 * values_s, 3).tolist(), strict=True))


def _upgrade(result: Result) -> Result:
    """Fill in what an earlier release has not stored."""
    case = result.case
    if case.family in ("election", "failover") and "protocol" not in case.parameters:
        case = replace(case, parameters={**case.parameters, **FAULT_CLUSTER})
    if _lacks_connections(case):
        case = replace(case, parameters={**case.parameters, "connections": _connections(case)})
    return replace(result, case=case, problem=explain(result.problem))


def _lacks_connections(case: Case) -> bool:
    names = case.parameters.keys()
    return names >= {"protocol", "operation"} and "connections" not in names


def _connections(case: Case) -> str | int:
    """In earlier releases, the clients of a process always shared one connection."""
    if "processes" not in case.parameters:
        return 1
    return PER_CLIENT if case.family == "peer" else PER_PROCESS


def _advice(directory: Path) -> str:
    if experiments := sorted(directory.glob("*.raycons")):
        return f"to open the experiment there, name its file: {experiments[0]}"
    return f"run a benchmark first: raycons bench suite --out {directory}"


def _cases_on_disk(directory: Path) -> list[str]:
    """The cases with a file, if the plan is unreadable."""
    names = sorted(file.stem for file in (directory / "results").glob("*.json"))
    return [name for name in names if NAME.fullmatch(name)]
