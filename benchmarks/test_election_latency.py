"""The time from a fault of the leader to the next acknowledged write, on Ray actors.

A kill (SIGKILL) closes the leader's connections, which the others notice at once. After a pause
(SIGSTOP), they wait for their election timeout. CASPaxos has no leader, so its fault hits the
member that the client uses. The JSON also has the phases: detection, election and first commit.
"""

from collections.abc import Callable

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.aio import AsyncCluster
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.runs import failover_report

PHASES = ("detection_ms", "election_ms", "first_commit_ms")
DURATION_S = 6


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_failover(
    benchmark: BenchmarkFixture,
    measure: Callable[..., None],
    cluster: AsyncCluster,
    fault: FaultKind,
) -> None:
    """A client starts a write every millisecond. All members serve again before the next round."""

    async def one_fault() -> tuple[float, dict[str, float | None]]:
        report = await failover_report(cluster, fault=fault, count=1)
        phases = {name: getattr(report, name) for name in PHASES}
        return report.failover_ms.p50 / 1e3, {name: it and it.p50 for name, it in phases.items()}

    benchmark.group = f"{fault}: from the fault to the next acknowledged write"
    measure(one_fault, DURATION_S)
