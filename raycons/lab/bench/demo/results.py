"""Saves the results of a demonstration as a suite, for a report."""

from collections.abc import Sequence

import msgspec
import numpy as np

from raycons.lab.bench.harness.workload import ClosedLoopResult
from raycons.lab.bench.suite.elections.cases import election_case, failover_case
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.loads.cases import closed_loop_case
from raycons.lab.bench.suite.plan import Plan, PlannedCase
from raycons.lab.bench.suite.records import CheckResult, Environment, Result, ResultStore, Round
from raycons.lab.bench.suite.runner import Measurement, begin_suite
from raycons.lab.chaos.proofs import Proof


def save_results(
    records: ResultStore,
    environment: Environment,
    *,
    load: ClosedLoopResult,
    kills_s: Sequence[float],
    partition_s: float,
    around_a_kill: Measurement,
    proofs: Sequence[Proof],
) -> None:
    """Write the results into an empty directory, as a suite with one round of each case."""
    measured: tuple[tuple[PlannedCase, Measurement], ...] = (
        (
            closed_loop_case("write", clients=load.clients),
            measurement(load.latencies_s, operations_per_second=load.operations_per_second),
        ),
        (election_case("kill", trials=len(kills_s)), _wait_measurement(kills_s)),
        (election_case("partition", trials=1), _wait_measurement([partition_s])),
        (failover_case("kill", clients=load.clients, connections=1), around_a_kill),
    )
    plan = Plan(profile="demo", cases=tuple(planned for planned, _ in measured), rounds=1)
    claims = tuple(CheckResult(proof.claim, proof.holds, proof.detail) for proof in proofs)
    records.begin(msgspec.structs.replace(begin_suite(records, plan, environment), claims=claims))
    for planned, one in measured:
        taken = Result(case=planned.case, rounds=(Round(at_s=0.0, figures=one.figures),))
        records.save(taken, samples=one.samples)


def _wait_measurement(seconds: Sequence[float]) -> Measurement:
    waits_ms = 1e3 * np.array(seconds)
    figures = {"p50_ms": float(np.median(waits_ms)), "max_ms": float(waits_ms.max())}
    rounded = {name: round(value, 1) for name, value in figures.items()}
    return Measurement(figures=rounded, samples=np.array(seconds))
