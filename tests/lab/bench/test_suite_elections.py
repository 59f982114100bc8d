"""The election cases of a suite: their plan, their figures, and one on a real cluster."""

import asyncio
import shutil

import numpy as np
import pytest

from raycons.config import RaftSettings
from raycons.errors import ClusterError
from raycons.lab.bench.availability.failover import Trial, trials_measurement
from raycons.lab.bench.measures import Phases
from raycons.lab.bench.suite.elections import cases, etcd
from raycons.lab.bench.suite.elections.clusters import measure_elections
from raycons.lab.bench.suite.elections.timeline import failover_measurement
from raycons.lab.bench.suite.loads.clusters import LoadRunner


def test_timeouts_are_varied_around_the_usual_ones() -> None:
    planned = [one for one in cases.full() if isinstance(one, cases.ElectionCase)]
    paused = [one for one in planned if one.fault == "pause"]
    timeouts_ms = {one.case.parameters["election_timeout_ms"] for one in paused}
    assert timeouts_ms == {12, 25, 50, 100, 200, 300}
    for one in paused:
        raft = one.shape.raft or RaftSettings()
        assert raft.election_timeout_s * 1e3 == one.case.parameters["election_timeout_ms"]
        assert raft.heartbeat_interval_s / raft.election_timeout_s == pytest.approx(0.3)


def test_a_round_has_the_median_of_each_part() -> None:
    first, second = Phases(0.01, 0.2, 0.005), Phases(0.03, 0.2, 0.007)
    measured = trials_measurement([Trial(0.215, first, True), Trial(0.237, second, False)])
    assert measured.samples.tolist() == [0.215, 0.237]
    assert measured.figures == {
        "p50_ms": 226.0,
        "max_ms": 237.0,
        "detection_ms": 20.0,
        "election_ms": 200.0,
        "first_commit_ms": 6.0,
        "restless_percent": 50.0,
    }


def test_parts_that_no_member_reported_are_left_out() -> None:
    figures = trials_measurement(
        [Trial(0.2, None, False), Trial(0.3, Phases(0.1, 0.1, 0.1), False)]
    ).figures
    assert set(figures) == {"p50_ms", "max_ms", "restless_percent"}


def test_a_failover_without_an_answer_after_the_fault_is_none() -> None:
    with pytest.raises(ClusterError, match="no write was acknowledged after the fault"):
        failover_measurement(np.array([0.1, 0.2]), fault_at_s=0.3)


@pytest.mark.long
@pytest.mark.usefixtures("ray_session")
def test_a_leader_that_stands_still_is_noticed_by_the_timeout() -> None:
    async def measure() -> dict[str, float]:
        async with LoadRunner() as clusters:
            measured = await measure_elections(clusters, cases.election_case("pause", trials=1))
        return dict(measured.figures)

    figures = asyncio.run(measure())
    timeout_ms = RaftSettings().election_timeout_s * 1e3
    heartbeat_ms = RaftSettings().heartbeat_interval_s * 1e3
    # The last heartbeat came up to an interval before the fault.
    assert figures["detection_ms"] > timeout_ms - heartbeat_ms - 10
    parts = ("detection_ms", "election_ms", "first_commit_ms")
    assert sum(figures[part] for part in parts) == pytest.approx(figures["p50_ms"], abs=0.3)


@pytest.mark.skipif(shutil.which("etcd") is None, reason="needs etcd: make setup")
@pytest.mark.usefixtures("ray_session")
def test_etcd_fails_over_after_the_given_timeout() -> None:
    measured = asyncio.run(etcd.measure(cases.etcd_case("kill", trials=1, least_ms=300)))
    assert measured.figures["p50_ms"] > 200  # it does not watch its connections
