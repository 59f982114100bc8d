"""A real partition, as the clients of both sides see it at each level."""

import asyncio

import pytest

from raycons import aio
from raycons.lab.bench.availability.partition import WRITES, read_levels
from raycons.lab.bench.availability.partition_report import CapReport, cap_report
from tests.runtime.cluster.cluster_factory import ClusterFactory


@pytest.mark.parametrize("leader", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_real_partition_shows_the_choice(cluster_factory: ClusterFactory, leader: bool) -> None:
    name = cluster_factory.start(storage="memory", replicas=3, fault_injection=True).name

    async def measure() -> CapReport:
        async with await aio.connect(name) as cluster:
            return await cap_report(cluster, seconds=2.5, rate=20.0, max_lag_s=0.5, leader=leader)

    report = asyncio.run(measure())
    assert report.cut_off_led == leader
    share = {(one.side, one.level): one.answered_percent for one in report.served}
    age_ms = {(one.side, one.level): one.oldest_ms or 0.0 for one in report.served}
    assert share["minority", WRITES] == share["minority", "linearizable"] == 0
    assert share["minority", "session"] == share["minority", "stale"] == 100
    assert share["minority", "max_lag=0.5"] < 60
    assert age_ms["minority", "session"] > 1000 > age_ms["minority", "max_lag=0.5"]
    assert min(share["majority", level] for level in (WRITES, *read_levels(0.5))) > 0
    assert age_ms["majority", "linearizable"] == 0
    if leader:  # linearizable reads wait for the next leader, the others do not
        p99_ms = {one.level: one.p99_ms or 0.0 for one in report.served if one.side == "majority"}
        assert p99_ms["session"] < p99_ms["linearizable"]
