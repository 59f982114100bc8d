"""A user's `Node`, and the conditions of an experiment, in a sweep on Ray."""

from pathlib import Path
from typing import Any

import pytest

from raycons.lab import sweep
from tests.lab.grids.protocols import LosesWrites, Primary, StaleReads

pytestmark = pytest.mark.usefixtures("ray_session")


def test_a_node_has_a_throughput_and_a_verdict(tmp_path: Path) -> None:
    with pytest.warns(UserWarning, match="StaleReads is not safe"):
        results = sweep(StaleReads, replicas=2, clients=4, rounds=1, seconds=2, out=tmp_path)
    (row,) = results.to_pandas().itertuples()
    assert 0 < row.operations_per_second <= 4 / 0.02 + 4 and row.p50_ms >= 20
    assert not row.linearizable
    assert row.member_hosts == row.client_hosts != ""


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_node_fails_over_or_never_recovers(tmp_path: Path) -> None:
    with pytest.warns(UserWarning, match="LosesWrites is not safe"):
        results = sweep(
            [LosesWrites, Primary], clients=2, fault="kill", rounds=1, trials=1, out=tmp_path
        )
    recovered, stuck = results.to_pandas().itertuples()
    assert recovered.failover_ms > 0 and stuck.outcome == "never recovered"


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_search_finds_the_highest_rate_of_a_node(tmp_path: Path) -> None:
    class Slow(Primary):
        """Answers at most 100 requests per second."""

        free_at = 0.0

        def serve(self, request: Any) -> None:
            self.free_at = max(self.free_at, self.now) + 0.01
            result = request.apply(self.values)
            self.set_timer("answer", self.free_at - self.now, request=request, result=result)

    results = sweep(Slow, replicas=1, clients=4, rate="auto", rounds=1, seconds=1, out=tmp_path)
    (highest,) = results.to_pandas().query("confirmed").itertuples()
    assert highest.rate < 110 and highest.linearizable


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_conditions_reach_the_members_of_a_built_in_protocol(tmp_path: Path) -> None:
    def measure(name: str, **grid: object) -> object:
        grid |= {"clients": 1, "election_timeout_ms": 1000, "rounds": 1, "trials": 1}
        return next(sweep(**grid, out=tmp_path / name).to_pandas().itertuples())

    assert measure("sync", sync_ms=50).p50_ms > 50
    assert measure("jitter", jitter_ms=100).p50_ms > 30
    assert measure("pre_vote", pre_vote=False, fault="kill").detection_ms > 500
