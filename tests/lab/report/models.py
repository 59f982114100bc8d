"""Folders with all the figures of a real run, from clusters whose behavior is a formula."""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from raycons.config import Roles
from raycons.lab import Experiment
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.elections.cases import election_case
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.loads.cases import LoadCase, closed_loop_case
from raycons.lab.bench.suite.loads.search import search_rates
from raycons.lab.bench.suite.plan import Plan, PlannedCase
from raycons.lab.bench.suite.records import CheckResult, ResultStore
from raycons.lab.bench.suite.runner import Measurement, begin_suite, missing_rounds, run_rounds
from raycons.lab.grids.planning import plan_grid
from raycons.lab.report import write
from raycons.lab.report.elements.parts import Picture
from tests.lab.report.suites import ENVIRONMENT, IDLE_NODE

MATRIX = [[0, 10, 80], [10, 0, 90], [80, 90, 0]]
PHASES = {"detection_ms": 20, "election_ms": 9, "first_commit_ms": 5, "restless_percent": 0}


class Model(NamedTuple):
    """A cluster whose latency grows with the rate, and which loses what exceeds its capacity."""

    capacity: float
    ms_per_thousand: float
    burst: float = 1  # the factor of its capacity in a short run
    leaders: tuple[int, ...] = (1, 1, 1)  # by round

    async def serve(self, rate: float, seconds: float = 2) -> Measurement:
        served = min(rate, self.capacity * (self.burst if seconds <= 2 else 1))
        lost = (rate - served) * seconds / 3
        made = measurement(
            np.full(1000, self.ms_per_thousand * rate / 1e6),
            operations_per_second=served, offered=rate * seconds, completed=served * seconds,
            failed=lost, unanswered=lost, dropped=lost, backlog_growth_percent=0, recovered=0,
            messages_per_commit=4, cpu_per_commit_us=1e6 / rate, client_cpu=0.3, member_cpu=0.5,
            leader_cpu_per_commit_us=2e5 / rate, busiest_cpu_per_commit_us=4e5 / rate,
        )  # fmt: skip
        return replace(made, limited_by="host")


def fill_with(path: Path, plan: Plan, models: Mapping[str, Model]) -> None:
    """Run a plan on two cores, with a model for each protocol."""
    chance = np.random.default_rng(1)

    async def measure(planned: PlannedCase, number: int) -> Measurement:
        model = models[str(planned.case.parameters["protocol"])]
        if not isinstance(planned, LoadCase):
            made = measurement(chance.gamma(9, 0.005, 3), **PHASES)
        elif planned.searches_rate:
            bound = float(planned.case.parameters.get("max_p99_ms", 0))
            made = await search_rates(model.serve, planned.seconds, bound or None)
        else:
            share = planned.clients / (planned.clients + 8) * chance.uniform(0.9, 1)
            made = await model.serve(planned.operations_per_second or share * model.capacity)
        return replace(made, nodes=(replace(IDLE_NODE, cores=2),), leader=model.leaders[number])

    records = ResultStore(path)
    begin_suite(records, plan, ENVIRONMENT)
    rounds = missing_rounds(plan, records)
    asyncio.run(run_rounds(rounds, records, measure, progress=lambda done, name: None))


def sweep(path: Path, model: Model, **grid: object) -> Path:
    """The folder of a grid on one model."""
    fill_with(path, plan_grid(grid), {"raft": model})
    return path


def wide_report(path: Path) -> Path:
    """The page of a grid that has every optional column."""
    faults = [None, "kill", "pause", "partition", "transfer"]
    grid = {"rate": [500, 90_000], "replicas": [3, 5], "fault": faults, "leader": 1}
    return write(sweep(path, Model(40_000, 10), **grid), None, path / "report.html").page


def demo_report(path: Path) -> Path:
    """A page like that of `raycons demo --compare`."""
    apart = Shape(protocol="multipaxos", roles=Roles(proxies=0))
    shapes = Shape(), Shape(protocol="multipaxos"), apart
    loads = [closed_loop_case("write", clients=n, shape=it) for it in shapes for n in (1, 8, 64)]
    kills = [election_case("kill", trials=3, shape=shape) for shape in shapes]
    pauses = [election_case("pause", trials=3, shape=shape) for shape in shapes]
    plan = Plan(profile="demo", cases=(*loads, *kills, *pauses), rounds=3)
    records = ResultStore(path)
    fill_with(path, plan, {"raft": Model(4000, 4), "multipaxos": Model(3000, 7)})
    claims = (CheckResult(f"{it.case.subject} is linearizable", True, "900 calls") for it in kills)
    records.begin(replace(begin_suite(records, plan, ENVIRONMENT), claims=tuple(claims)))
    with Experiment("raft", clients=1, rtt_ms=20) as x:
        x.run(0.2)
        x.kill(x.leader)
        x.run(0.6)
    x.save(path / "election.svg")
    picture = Picture("One election", (path / "election.svg").read_text())
    return write(path, None, path / "report.html", pictures=[picture]).page
