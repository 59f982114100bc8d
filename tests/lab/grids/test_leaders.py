"""Each round records its leader, which a matrix of round trips or `leader=` places."""

import asyncio
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from raycons import lab
from raycons.errors import BadArgument, ClusterError, Unavailable
from raycons.lab.bench.availability.faults import LeaderFaultInjector
from raycons.lab.bench.suite.leaders import place_leader
from raycons.lab.grids.planning import plan_grid
from tests.lab.calibration import virtual_time

REGIONS = {"tokyo": {"paris": 150, "london": 150}, "paris": {"london": 20}}


def placed(grid: dict[str, Any], too_far: int = 0) -> int | None:
    """The leader of a model cluster that has elected member 3."""
    status = SimpleNamespace(leader=3)

    async def transfer(to: int) -> None:
        if to == too_far:
            raise Unavailable("it did not catch up")
        status.leader = to

    cluster = SimpleNamespace(status=lambda: asyncio.sleep(0, status), transfer_leader=transfer)
    (planned,) = plan_grid(grid).cases
    return virtual_time.run(place_leader(cluster, planned.setup))


@pytest.mark.parametrize(
    ("grid", "leader"),
    [
        ({"rtt_ms": 20}, 3),
        ({"rtt_ms": REGIONS}, 1),
        ({"rtt_ms": REGIONS, "leader": ["paris", "m2", np.int64(2)]}, 2),
        ({"protocol": "multipaxos", "roles": "2,3,3", "leader": 2}, 2),
        ({"protocol": "caspaxos", "rtt_ms": REGIONS}, None),
    ],
)
def test_who_leads(grid: dict[str, Any], leader: int | None) -> None:
    assert placed(grid) == leader


def test_a_member_that_cannot_take_over_is_skipped_unless_it_was_named() -> None:
    assert placed({"rtt_ms": REGIONS}, too_far=1) == 2
    with pytest.raises(ClusterError, match=r"leader=1: .* raise election_timeout_ms"):
        placed({"rtt_ms": REGIONS, "leader": 1}, too_far=1)


@pytest.mark.parametrize(
    ("grid", "message"),
    [
        ({"leader": 0}, "one of 1, 2, 3$"),
        ({"leader": 1.5}, "a member's number"),
        ({"leader": "rome", "rtt_ms": REGIONS}, "one of 'tokyo', 'paris', 'london'"),
        ({"leader": 3, "protocol": "multipaxos", "roles": "2,3,3"}, "one of 1, 2$"),
        ({"leader": 1, "protocol": "caspaxos"}, "CASPaxos has no leader"),
        ({"leader": 1, "storage": "memory", "fault": "kill"}, "cannot lead again"),
    ],
)
def test_an_impossible_leader_is_refused(grid: dict[str, Any], message: str) -> None:
    with pytest.raises(BadArgument, match=message):
        plan_grid(grid)


@pytest.mark.long
@pytest.mark.usefixtures("ray_session")
def test_loads_and_faults_meet_the_placed_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    make, hit = LeaderFaultInjector.make, []

    def recording(faults: LeaderFaultInjector, status: Any) -> Any:
        hit.append(status.leader)
        return make(faults, status)

    monkeypatch.setattr(LeaderFaultInjector, "make", recording)
    grid = {"rtt_ms": REGIONS, "election_timeout_ms": 600, "clients": 1, "rounds": 1, "trials": 2}
    far = lab.sweep(**grid).to_pandas()
    near = lab.sweep("multipaxos", leader="paris", fault=[None, "transfer"], **grid).to_pandas()
    assert [*far.leader, *near.leader] == [1, 2, 2]
    assert near.p50_ms[0] < 149 < far.p50_ms[0]
    assert hit == [2, 2]
