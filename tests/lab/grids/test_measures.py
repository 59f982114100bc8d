"""Each measure of a simulated sweep, on protocols whose results can be computed by hand."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raycons.lab import Experiment, Node, Results, sweep
from raycons.lab.bench.suite.records import Result, ResultStore, is_comparable
from tests.lab.grids.protocols import BackupReplies, Primary, Quorum, SlowHotKey

pytestmark = [
    pytest.mark.usefixtures("processes"),  # git names the revision
    pytest.mark.filterwarnings("error::UserWarning"),
]

REGIONS = {"ohio": {"paris": 90, "tokyo": 130}, "paris": {"tokyo": 220}}
NEAREST_MS = {"ohio": 90, "paris": 90, "tokyo": 130}


def simulated(*protocols: Any, **grid: Any) -> Results:
    return sweep(protocols, **({"rounds": 1, "backend": "simulated"} | grid))


def stored(results: Results) -> list[Result]:
    return [*ResultStore(results.path).results()]


def medians(results: Results, *by: str) -> dict[Any, float]:
    return dict(results.samples().groupby([*by], observed=True).latency_ms.median())


@pytest.fixture(autouse=True)
def _results_in(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))


@pytest.mark.parametrize("connections", [1, None])
def test_waves_of_operations_count_by_their_shares(connections: int | None) -> None:
    grid = {"rtt_ms": [180, 270, 300, 450, 700], "clients": 8, "connections": connections}
    for row in simulated(Quorum, replicas=4, **grid).to_pandas().itertuples():
        assert row.p50_ms == pytest.approx(row.rtt_ms, abs=1.5)
        assert row.operations_per_second == pytest.approx(8e3 / row.p50_ms, abs=0.06)
        assert row.messages_per_commit == pytest.approx(6, abs=0.01)


def test_a_built_in_protocol_has_the_same_measures() -> None:
    grid = {"rtt_ms": [110, 180], "clients": 8}
    for row in simulated("raft", **grid).to_pandas().itertuples():
        assert row.operations_per_second == pytest.approx(8e3 / row.p50_ms, rel=0.01)


class Forgetful(SlowHotKey):
    """It forgets seven requests during the warm-up."""

    seen = 0

    def on_request(self, request: Any) -> None:
        self.seen += self.name == "m1"
        if not 20 < self.seen < 28:
            super().on_request(request)


def test_clients_that_hang_all_round_keep_their_latency_and_fail() -> None:
    results = simulated(Forgetful, clients=8)
    (row,) = results.to_pandas().itertuples()
    assert (row.failed, row.max_ms) == (7, pytest.approx(5000, abs=20))
    assert row.operations_per_second == pytest.approx(1e3 / row.p50_ms, rel=0.02)
    assert (results.samples().query("latency_ms > 1000").start_s < 0).sum() == 7


def test_a_reply_from_another_member_pays_for_the_link() -> None:
    assert simulated(BackupReplies, rtt_ms=REGIONS, clients=2).to_pandas().p50_ms.item() == (
        pytest.approx(90, abs=1.5)
    )


def test_without_locations_the_clients_of_a_leaderless_node_use_the_first_member() -> None:
    far_first = [[0, 130, 220], [130, 0, 90], [220, 90, 0]]
    (result,) = stored(simulated(Quorum, rtt_ms=far_first, clients=4, connections=None, rounds=5))
    assert [one.client_member for one in result.rounds] == [1] * 5
    assert result.values("max_ms") == pytest.approx([130] * 5, abs=2)
    assert result.values("p50_ms") == pytest.approx([130] * 5, abs=2)


def test_each_location_pays_its_own_way() -> None:
    results = simulated(Quorum, "raft", "caspaxos", rtt_ms=REGIONS, locations="all", clients=6)
    to_leader_ms = {"ohio": 0, **REGIONS["ohio"]}
    expected = {("raft", place): 90 + ms for place, ms in to_leader_ms.items()}
    expected |= {(it, at): ms for it in ("Quorum", "caspaxos") for at, ms in NEAREST_MS.items()}
    assert medians(results, "protocol", "location") == pytest.approx(expected, abs=4)
    (taken,) = stored(results)[0].rounds
    assert {at: it["p50_ms"] for at, it in taken.by_location.items()} == (
        pytest.approx(NEAREST_MS, abs=1.5)
    )
    rate = sum(2e3 / it["p50_ms"] for it in taken.by_location.values())
    assert taken.figures["operations_per_second"] == pytest.approx(rate, rel=0.005)
    assert taken.figures["messages_per_commit"] == pytest.approx(4, rel=0.03)
    assert taken.client_member is None


def test_clients_stay_in_their_places_when_the_leader_of_a_node_moves() -> None:
    grid = {"rtt_ms": REGIONS, "leader": ["paris", "tokyo"], "locations": ["ohio", "paris"]}
    assert medians(simulated(Primary, clients=2, **grid), "leader", "location") == pytest.approx(
        {(2, "ohio"): 110, (2, "paris"): 20, (3, "ohio"): 150, (3, "paris"): 240}, abs=1.5
    )


class NotInTokyo(SlowHotKey):
    def on_request(self, request: Any) -> None:
        if self.name == "m3":
            self.refuse(request)
        else:
            super().on_request(request)


def test_a_refused_client_tries_the_next_nearest_member() -> None:
    rtt_ms = [[0, 90, 220], [90, 0, 130], [220, 130, 0]]
    results = simulated(NotInTokyo, rtt_ms=rtt_ms, locations=3, clients=1)
    assert medians(results, "location") == pytest.approx({"m3": 140}, abs=1.5)


def test_conflicts_are_the_share_of_operations_on_the_hot_key() -> None:
    samples = simulated(SlowHotKey, conflicts=[0, 0.25, 1], clients=16).samples()
    shares = (samples.query("start_s >= 0").latency_ms > 50).groupby(samples.conflicts).mean()
    assert shares.tolist() == [0, pytest.approx(0.25, abs=0.04), 1]


@pytest.mark.parametrize("protocol", ["raft", Primary])
def test_the_other_operations_of_an_experiment_use_the_clients_own_key(protocol: Any) -> None:
    with Experiment(protocol, clients=4, conflicts=0.3, rtt_ms=20) as x:
        x.run(2)
    calls = x._workload.calls
    own = [call for call in calls if call.key != "hot"]
    assert len(own) / len(calls) == pytest.approx(0.7, abs=0.07)
    assert {(call.client, call.key) for call in own} == {(n, f"key{n}") for n in range(4)}
    assert {call.op for call in own} == {"get", "put"} and x.check()


def test_each_setting_is_an_axis_of_the_protocols_that_have_it() -> None:
    results = simulated(Quorum, "raft", settings={"wait_s": [0.01, 0.1]}, rtt_ms=20, clients=1)
    rows = results.to_pandas()
    assert rows.protocol.tolist() == ["Quorum", "Quorum", "raft"]
    assert rows.wait_s.fillna(-1).tolist() == [0.01, 0.1, -1]
    assert rows.p50_ms.tolist() == pytest.approx([30, 120, 20], abs=2.5)
    assert Quorum.wait_s == 0


@pytest.mark.parametrize("rate", [None, 100])
def test_samples_have_the_kind_and_start_of_each_operation(rate: float | None) -> None:
    grid = {"read_share": 0.25, "fault": [None, "pause"], "trials": 2, "clients": 4, "rate": rate}
    samples = simulated("raft", rtt_ms=20, **grid).samples()
    operations = samples.query("kind != 'failover'")
    assert samples.query("kind == 'failover'").failover_ms.notna().tolist() == [True] * 2
    assert (operations.kind == "read").mean() == pytest.approx(0.25, abs=0.08)
    assert operations.start_s.between(-0.05, 2).all() and operations.start_s.max() > 1.95
    assert (operations.start_s < 0).sum() == (0 if rate else 4)
    assert samples.location.isna().all()


@pytest.mark.parametrize("locations", [None, "all"])
@pytest.mark.parametrize(("fault", "wait_ms"), [("kill", 0), ("pause", 5000), ("partition", 5000)])
def test_a_fault_hits_the_member_of_a_leaderless_nodes_clients(
    fault: str, wait_ms: float, locations: str | None
) -> None:
    grid = {"rtt_ms": REGIONS, "fault": fault, "clients": 3, "trials": 1, "locations": locations}
    (taken,) = stored(simulated(Quorum, **grid))[0].rounds
    assert (taken.client_member, taken.leader) == (1, None)
    # The clients turn to Paris, whose only other majority is with Tokyo.
    assert taken.figures["p50_ms"] == pytest.approx(wait_ms + 220, abs=15 + wait_ms / 20)


@pytest.mark.parametrize(
    ("protocol", "grid", "comparable"),
    [
        ("raft", {}, {"p50_ms", "operations_per_second"}),
        ("raft", {"rate": 50}, {"p50_ms", "operations_per_second", "messages_per_commit"}),
        (Primary, {}, {"p50_ms", "operations_per_second"}),
        (Primary, {"seconds": 0.05}, {"p50_ms"}),  # two and a half waves
        (BackupReplies, {}, set()),
        (Quorum, {}, set()),
    ],
)
def test_only_a_figure_that_a_correction_changes_is_not_comparable_with_an_old_one(
    protocol: str | type[Node], grid: dict[str, Any], comparable: set[str]
) -> None:
    (new,) = stored(simulated(protocol, rtt_ms=20, clients=1, **({"seconds": 1.5} | grid)))
    old = replace(new, rounds=tuple(replace(one, method=0, corrected=()) for one in new.rounds))
    names = {"p50_ms", "operations_per_second", "messages_per_commit"}
    assert {name for name in names if is_comparable(old, new, name)} == comparable
    assert all(is_comparable(it, it, name) for it in (old, new) for name in names)


def test_a_median_that_operations_in_flight_change_counts_as_corrected() -> None:
    """raycons 0.9.0 gave 111 ms, halfway between operations of 92 and of 131 ms."""
    grid = {"rtt_ms": REGIONS, "clients": 4, "connections": None, "read_share": 0.3, "seconds": 1}
    results = simulated("caspaxos", **grid)
    samples, (taken,) = results.samples(), stored(results)[0].rounds
    assert samples.query("start_s >= 0").latency_ms.median() == pytest.approx(111, abs=1)
    assert taken.figures["p50_ms"] == pytest.approx(131, abs=1) and "p50_ms" in taken.corrected


def test_built_in_protocols_keep_the_cases_and_numbers_of_a_release() -> None:
    """The values are from raycons 0.9.0."""
    grid = {"rtt_ms": 20, "clients": 4, "read_share": 0.3, "seconds": 1, "rate": 50}
    (row,) = simulated("raft", **grid).to_pandas().itertuples()
    assert row.case == "simulated-load-raft-3-replicas-4-clients-22c19f9c"
    assert row.p50_ms == pytest.approx(20.983, abs=0.3)
    assert row.messages_per_commit == pytest.approx(4.96, rel=0.03)
