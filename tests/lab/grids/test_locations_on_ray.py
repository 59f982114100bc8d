"""`locations`, `conflicts` and `settings` on Ray, where a busy host can only add to a latency."""

from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from raycons.features.kv.handle import AsyncKv
from raycons.lab import Results, sweep
from tests.lab.grids.protocols import BackupReplies, Primary, Quorum

pytestmark = pytest.mark.usefixtures("ray_session")

REGIONS = {"ohio": {"paris": 100, "tokyo": 200}, "paris": {"tokyo": 300}}


def on_ray(protocol: Any, out: Path, **grid: Any) -> Results:
    results = sweep(protocol, **({"rtt_ms": REGIONS, "rounds": 1} | grid), out=out)
    assert not results.failures
    return results


def fastest_ms(results: Results) -> dict[str, Any]:
    """The lowest latency of each location, rounded down to the 100 ms that links differ by."""
    lowest = results.samples().groupby("location", observed=True).latency_ms.min()
    return dict((lowest + 5) // 100 * 100)


def test_clients_of_raft_have_places_and_a_hot_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put, keys = AsyncKv.put, Counter[bytes]()

    def counted(kv: Any, key: bytes, *arguments: Any) -> Any:
        keys[key] += kv._client.routing.nearest > 0
        return put(kv, key, *arguments)

    monkeypatch.setattr(AsyncKv, "put", counted)
    grid = {"locations": "all", "conflicts": 0.5, "clients": 30, "election_timeout_ms": 1000}
    results = on_ray("raft", tmp_path, **grid)
    assert fastest_ms(results) == {"ohio": 100, "paris": 200, "tokyo": 300}
    (_, hot), *own = (+keys).most_common()
    assert hot / keys.total() == pytest.approx(0.5, abs=0.15) and 25 <= len(own) <= 30
    assert set(results.samples().kind) == {"write"}


@pytest.mark.long
def test_a_node_has_places_and_settings(tmp_path: Path) -> None:
    grid = {"locations": ["paris", "tokyo"], "conflicts": 1, "settings": {"wait_s": 0.1}}
    results = on_ray(Quorum, tmp_path, clients=4, **grid)
    assert fastest_ms(results) == {"paris": 200, "tokyo": 300}
    assert results.to_pandas().wait_s.item() == 0.1


def test_a_leaderless_node_fails_over_from_its_first_member(tmp_path: Path) -> None:
    (row,) = on_ray(Quorum, tmp_path, clients=1, fault="kill", trials=1).to_pandas().itertuples()
    assert row.failover_ms > 295 and row.member_hosts


@pytest.mark.long
def test_a_reply_from_another_member_pays_for_the_link(tmp_path: Path) -> None:
    assert on_ray(BackupReplies, tmp_path, clients=1).samples().latency_ms.min() > 97


@pytest.mark.long
def test_clients_stay_in_their_places_when_the_leader_of_a_node_moves(tmp_path: Path) -> None:
    results = on_ray(Primary, tmp_path, clients=3, locations="all", leader="tokyo")
    assert fastest_ms(results) == {"ohio": 200, "paris": 300, "tokyo": 0}


@pytest.mark.long
@pytest.mark.parametrize("transport", ["tcp", "actor"])
def test_client_processes_of_caspaxos_use_their_nearest_members(
    transport: str, tmp_path: Path
) -> None:
    grid = {"locations": "all", "clients": 6, "processes": 2, "rate": 30, "read_share": 0.5}
    results = on_ray("caspaxos", tmp_path, transport=transport, seconds=4, **grid)
    assert fastest_ms(results) == {"ohio": 100, "paris": 100, "tokyo": 200}
    samples = results.samples()
    assert samples.location.value_counts().tolist() == pytest.approx([40] * 3, abs=2)
    assert set(samples.kind) == {"read", "write"} and samples.start_s.between(0, 4).all()


@pytest.mark.long
def test_a_fault_is_timed_under_a_spread_load(tmp_path: Path) -> None:
    grid = {"locations": "all", "clients": 3, "conflicts": 0, "election_timeout_ms": 1000}
    results = on_ray("raft", tmp_path, fault="partition", trials=1, **grid)
    assert results.to_pandas().failover_ms.item() > 1000
