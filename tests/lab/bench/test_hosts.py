"""A measurement waits for nodes that may hold members."""

import asyncio
import contextlib

import pytest
import ray

from raycons.errors import BadArgument, ClusterError
from raycons.lab.bench.harness import hosts
from raycons.lab.grids.planning import plan_grid
from raycons.runtime.cluster.eligibility import SCALED, SPOT


@pytest.fixture(autouse=True)
def joining_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def excluded(selector: None) -> dict[str, str]:
        return {"spot": SPOT} | dict.fromkeys("bcde", SCALED)

    polls = iter(["a spot dead", "a spot dead", "a spot dead c b"])
    monkeypatch.setattr(hosts, "_demand_for", contextlib.nullcontext)
    monkeypatch.setattr(hosts, "POLL_S", 0)
    monkeypatch.setattr(hosts, "excluded_nodes", excluded)
    monkeypatch.setattr(
        hosts,
        "ray_nodes",
        lambda: [{"NodeID": id, "Alive": id != "dead"} for id in next(polls).split()],
    )


def test_spot_and_dead_nodes_do_not_count(capsys: pytest.CaptureFixture[str]) -> None:
    assert asyncio.run(hosts.wait_for_hosts(2)) == ["a", "b", "c"]
    assert capsys.readouterr().err.count("waiting for 2 hosts") == 1


def test_a_timeout_says_why_nodes_did_not_count() -> None:
    with pytest.raises(ClusterError, match=r"hosts=2, but Ray has 1 .* is a spot host \(1 now\)"):
        asyncio.run(hosts.wait_for_hosts(2, timeout_s=0))


def test_only_the_necessary_nodes_are_held(monkeypatch: pytest.MonkeyPatch) -> None:
    def hold(bundles: object, bundle_label_selector: list[dict[str, str]]) -> str:
        held.append(bundle_label_selector[0][hosts.NODE_ID])
        return held[-1]

    held: list[str] = []
    alive = ["a", "c", "d", "e", "spot"]
    monkeypatch.setattr(hosts, "ray_nodes", lambda: [{"NodeID": id, "Alive": True} for id in alive])
    monkeypatch.setattr(ray.util, "placement_group", hold)
    monkeypatch.setattr(ray.util, "remove_placement_group", held.remove)
    with hosts.HostReservation() as sweep:
        assert asyncio.run(sweep.acquire()) == ["a"] and sweep.selector is None
        assert asyncio.run(sweep.acquire(hosts=3, wanted=2)) == ["a", "c", "d"]
        alive.append("b")
        with hosts.HostReservation() as cluster:
            asyncio.run(cluster.acquire(wanted=2))
            assert cluster.selector == ((hosts.NODE_ID, "in(a,c)"),)
        assert sorted(held) == ["c", "d"]
    assert not held


@pytest.mark.parametrize("count", [0, 1.5, "3", {"disk": "ssd"}])
def test_hosts_is_a_count(count: object) -> None:
    with pytest.raises(BadArgument, match="hosts="):
        plan_grid({"hosts": count})
