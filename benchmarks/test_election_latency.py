"""The time from a fault of the leader to the next acknowledged write, on Ray actors.

A kill (SIGKILL) closes the leader's connections, which the others notice at once. After a pause
(SIGSTOP), they wait for their election timeout. CASPaxos has no leader, so its fault hits the
member that the client uses. The JSON also has the phases: detection, election and first commit.
"""

from collections.abc import Callable

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.aio import AsyncCluster
from raycons.lab.bench.availability.failover import PHASES, failover_trials
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.runs import Figures

DURATION_S = 6


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_failover(
    benchmark: BenchmarkFixture,
    measure: Callable[..., None],
    cluster: AsyncCluster,
    fault: FaultKind,
) -> None:
    """A client starts a write every millisecond. All members serve again before the next round."""

    async def one_fault() -> Figures:
        found = (await (await failover_trials(cluster, fault))(1)).figures
        phases = {name: found[name] for name in PHASES if name in found}
        return {"reported_s": found["p50_ms"] / 1e3, **phases}

    benchmark.group = f"{fault}: from the fault to the next acknowledged write"
    measure(one_fault, DURATION_S)
