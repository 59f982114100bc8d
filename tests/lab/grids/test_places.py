"""Members and clients in places: `members`, weights, "each", `down`, and enough samples."""

import io
from collections import Counter
from itertools import combinations
from pathlib import Path
from typing import Any

import numpy as np
import pandas
import pytest

from raycons.errors import BadArgument
from raycons.lab import Experiment, Results, load, sweep
from raycons.lab.bench.suite.loads.processes import share_of
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.grids.files import read_grid
from raycons.lab.grids.planning import plan_grid
from raycons.lab.variants.links import Table
from tests.lab.grids.protocols import Primary, Quorum, example

PAIRS = [
    ("ohio", "paris", 80), ("ohio", "tokyo", 140), ("ohio", "São Paulo", 120),
    ("paris", "tokyo", 220), ("paris", "São Paulo", 200), ("tokyo", "São Paulo", 260),
]  # fmt: skip
PLACES = ["ohio", "paris", "tokyo", "São Paulo"]
THREE = PLACES[:3]


class Patient(example("viewstamped.py", "Viewstamped")):  # type: ignore[misc]
    def wait(self) -> None:
        self.set_timer("timeout", 0.2 if self.leads() else self.random.uniform(1, 2))


def rtt(a: str, b: str) -> int:
    return next((ms for *pair, ms in PAIRS if {*pair} == {a, b}), 0)


def write_ms(client: str, leader: str, running: list[str]) -> int:
    """To the leader, and from there to the nearest other member."""
    return rtt(client, leader) + sorted(rtt(leader, member) for member in running)[1]


def cases(**grid: Any) -> list[Any]:
    return [*plan_grid({"rtt_ms": PAIRS} | grid).cases]


def simulated(protocol: Any, out: Path, **grid: Any) -> Results:
    usual = {"rtt_ms": PAIRS, "members": THREE, "locations": "all", "clients": 4, "seconds": 1}
    return sweep(protocol, **(usual | grid), rounds=1, backend="simulated", out=out)


def medians(x: Experiment) -> Any:
    return pytest.approx(dict(x.operations().groupby("location").latency_ms.median()), abs=4)


@pytest.mark.parametrize(
    "table",
    [
        np.array(PAIRS),
        pandas.DataFrame(PAIRS, columns=["source", "target", "ms"])[["ms", "source", "target"]],
        pandas.DataFrame(PAIRS).groupby([0, 1], sort=False)[2].median(),
        [{"from": a, "to": b, "ms": ms} for a, b, ms in PAIRS],
        {(a, b): ms for a, b, ms in PAIRS},
        [*PAIRS[:-1], (" Tokyo", "sao_paulo", np.float32(260))],
        {
            "ohio": {"Paris": 80, "tokyo": 140, "São Paulo": 120},
            "paris": {"TOKYO": 220, "sao paulo": 200},
            "tokyo": {"saopaulo": 260},
        },
    ],
)
def test_round_trips_can_be_pairs_in_any_spelling(table: Any) -> None:
    (planned,) = cases(rtt_ms=table)
    assert planned.case.labels == tuple(PLACES)
    assert planned.setup.rtt_ms == tuple(tuple(rtt(a, b) for b in PLACES) for a in PLACES)


def test_the_default_timeout_does_not_tell_protocols_apart() -> None:
    planned = cases(protocol=["raft", "caspaxos"], members=THREE)
    assert [it.case.parameters["election_timeout_ms"] for it in planned] == [800, 800]


@pytest.mark.slow
@pytest.mark.usefixtures("processes")
def test_each_row_of_a_ranking_can_be_run_again(tmp_path: Path) -> None:
    ranking = simulated(["raft", "caspaxos", Primary], tmp_path).ranking()
    assert {"transport", "storage", "election_timeout_ms"}.isdisjoint(ranking)
    for _, row in ranking[ranking.protocol != "Primary"].iterrows():
        assert len(cases(protocol=row.protocol, members=row.members, leader=row.leader)) == 1


def test_spelling_counts_if_it_tells_places_apart() -> None:
    table = [("a b", "ab", 10), ("a b", "c", 20), ("ab", "c", 30)]
    assert [*Table.read(table).labels.values()] == ["a b", "ab", "c"]
    assert cases(rtt_ms=table, leader="ab")[0].setup.leader == 2
    with pytest.raises(BadArgument, match="leader='AB'"):
        cases(rtt_ms=table, leader="AB")


@pytest.mark.parametrize(
    ("grid", "message"),
    [
        ({"members": ["ohio", "rome", "paris"]}, "members has 'rome'.*'tokyo'"),
        ({"members": [1, 2, 3]}, "expected the place of each member"),
        ({"members": THREE, "rtt_ms": 20}, "table with their labels"),
        ({"members": THREE, "replicas": 5}, "a place for each of 5 members"),
        ({"members": THREE, "leader": "São Paulo"}, "a member that can lead"),
        ({"rtt_ms": pandas.DataFrame(PAIRS, columns=[*"abc"]).assign(d=0)}, "three columns"),
        ({"down": "rome"}, "down has 'rome'"),
        ({"down": "ohio", "fault": "kill"}, "without a fault"),
        ({"locations": {"ohio": -1}}, "positive weights"),
        ({"locations": {"ohio": 0}}, "positive weights"),
        ({"locations": {"ohio": "many"}}, "positive weights"),
        ({"rtt_ms": PAIRS[1:]}, "no round trip between"),
        ({"rtt_ms": [*PAIRS, ("ohio", "paris", 81)]}, "several round trips"),
        ({"protocol": "caspaxos", "leader": "each"}, "CASPaxos has no leader"),
        ({"protocol": Quorum, "read_level": "stale"}, "read_level= does not apply"),
    ],
)
def test_a_bad_value_is_refused(grid: dict[str, Any], message: str) -> None:
    with pytest.raises(BadArgument, match=message):
        cases(**grid)


def test_each_is_every_leader_and_every_place_of_a_member() -> None:
    grid = {"leader": "each", "down": [None, "each"], "fault": [None, "pause"]}
    planned = cases(members=[["ohio", "OHIO", "paris"]], protocol=["raft", "caspaxos"], **grid)
    found = [tuple(map(it.case.parameters.get, ("leader", "down", "fault"))) for it in planned]
    states = [(None, None), ("ohio", None), ("paris", None), (None, "pause")]
    assert Counter(found) == {(id, *state): 1 for id in (1, 2, 3, None) for state in states}
    assert {it.setup.down for it in planned} == {(), (1, 2), (3,)}


def test_all_choices_of_members_share_their_table_and_timeout() -> None:
    planned = cases(members=[*combinations(PLACES, 3)], locations="all")
    shared = ("rtt_ms", "election_timeout_ms", "locations")
    assert len(planned) == 4
    assert len({(*map(it.case.parameters.get, shared), it.case.places) for it in planned}) == 1
    assert planned[0].setup.election_timeout_ms == 800


@pytest.mark.parametrize(
    "weights",
    [
        {"tokyo": 1, "ohio": np.int64(3), "paris": 0},
        pandas.Series({"Ohio": 0.75, "tokyo": 0.25}),
        ["ohio", "tokyo", "ohio", 1],
    ],
)
def test_weights_spread_the_clients(weights: Any) -> None:
    (planned,) = cases(locations=weights, clients=12, processes=2)
    assert planned.case.clients_by_location == {"ohio": 9, "tokyo": 3}
    assert [share_of(planned, number, 2).clients for number in (0, 1)] == [9, 3]


def test_a_grid_file_has_the_same_arguments() -> None:
    file = io.BytesIO(b"""
        rtt_ms = [["a", "b", 10], ["a", "c", 20], ["b", "c", 30]]
        members = [["a", "a", "b"], ["a", "b", "c"]]
        leader = "each"
        down = ["none", "each"]
        locations = {a = 3, c = 1}
        read_level = "session"
        max_p99_ms = 300
    """)
    file.name = "grid.toml"
    found = [it.case for it in read_grid(file).plan.cases]
    assert len(found) == 3 * 3 + 3 * 4
    assert {(it.weights, it.max_p99_ms, it.parameters["read_level"]) for it in found} == {
        ((3, 1), 300, "session")
    }


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("protocol", ["multipaxos", Patient])
def test_latencies_follow_the_round_trips_after_each_loss(protocol: Any, tmp_path: Path) -> None:
    results = simulated(protocol, tmp_path, leader="paris", down=[None, "each"])
    rows = results.to_pandas().to_dict("records")
    assert [row["down"] for row in rows] == ["none", *THREE]
    for row in rows:
        running = [place for place in THREE if place != row["down"]]
        leader = "paris" if row["down"] == "none" else row["new_leader_label"]
        assert row["leader_label"] == "paris" and row["linearizable"] and not row["failed"]
        assert leader in running and (leader == "paris" or row["down"] == "paris")
        for place in PLACES:  # even the slowest operation: none of them saw the failover
            assert row[f"p99_ms_{place}"] == pytest.approx(write_ms(place, leader, running), abs=5)


@pytest.mark.usefixtures("processes")
def test_a_lost_quorum_is_an_outcome(tmp_path: Path) -> None:
    grid = {"members": ["paris", "ohio", "ohio"], "down": ["ohio", "paris", "tokyo"]}
    results = simulated(["raft", Primary], tmp_path, **grid, locations="São Paulo", clients=1)
    outcomes = results.to_pandas().outcome.fillna("").tolist()
    assert outcomes == ["no quorum", "", "", "", "never recovered", ""]
    assert not results.failures
    alone = simulated(Quorum, tmp_path / "node", **grid | {"down": "ohio"}, locations=1, clients=1)
    assert alone.to_pandas().outcome.item() == "no quorum"


def test_flexible_quorums_and_roles_decide_what_survives() -> None:
    def survivors(**grid: Any) -> list[bool]:
        return [it.setup.has_quorum for it in cases(protocol="multipaxos", down="each", **grid)]

    assert survivors(members=THREE, quorums="prepare=3,accept=1") == [False, True, True]
    assert survivors(members=THREE, quorums="prepare=1,accept=3") == [False] * 3
    members = ["ohio", "paris", *THREE, "tokyo"]  # the only replica is in Tokyo
    assert survivors(members=members, roles="2,3,1,0") == [True, True, False]


@pytest.mark.usefixtures("processes")
def test_a_simulation_runs_until_each_location_has_a_p99(tmp_path: Path) -> None:
    grid = {"locations": {"ohio": 3, "São Paulo": 1}, "clients": 16}
    results = simulated("raft", tmp_path / "open", **grid, seconds=None)
    assert 100 <= results.samples().location.value_counts()["São Paulo"] <= 110
    assert results.to_pandas().seconds.item() == pytest.approx(100 / 4 * 0.2, rel=0.1)
    fixed = simulated("raft", tmp_path / "fixed", **grid, seconds=2)
    assert fixed.to_pandas().seconds.item() == 2
    assert fixed.samples().location.value_counts()["São Paulo"] < 50


@pytest.mark.usefixtures("processes")
def test_another_budget_needs_no_new_rounds(tmp_path: Path) -> None:
    simulated("raft", tmp_path, max_p99_ms=300)
    (before,) = ResultStore(tmp_path).results()
    assert load(tmp_path).to_pandas().max_p99_ms.item() == 300
    assert simulated("raft", tmp_path, max_p99_ms=150).to_pandas().max_p99_ms.item() == 150
    assert next(ResultStore(tmp_path).results()).rounds == before.rounds


@pytest.mark.usefixtures("processes")
def test_stale_reads_go_to_the_nearest_member_and_break_no_promise(tmp_path: Path) -> None:
    grid = {"read_level": "stale", "read_share": 0.5, "conflicts": 1, "leader": "tokyo"}
    results = simulated("raft", tmp_path, **grid, seconds=3)
    reads = results.samples().query("kind == 'read'").groupby("location", observed=True)
    expected = {"ohio": 0, "paris": 0, "tokyo": 0, "São Paulo": 120}
    assert dict(reads.latency_ms.median()) == pytest.approx(expected, abs=2)
    assert results.to_pandas().linearizable.item()


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("protocol", ["raft", Primary])
def test_an_experiment_takes_the_case_of_a_sweep(protocol: Any, tmp_path: Path) -> None:
    case: dict[str, Any] = {"rtt_ms": PAIRS, "members": THREE, "leader": "Tokyo", "clients": 6}
    case |= {"locations": {"paris": 2, "sao paulo": 1}, "connections": 1, "read_share": 0}
    row = simulated(protocol, tmp_path, **case).to_pandas().iloc[0]
    with Experiment(protocol, **case) as x:
        x.run(2)
    assert medians(x) == {at: row[f"p50_ms_{at}"] for at in ("paris", "São Paulo")}
    assert row["p50_ms_paris"] == pytest.approx(360 if protocol == "raft" else 240, abs=4)
    clients = x.operations().groupby("location")
    assert dict(clients.client.nunique()) == {"paris": 4, "São Paulo": 2}
    assert clients.connection.unique().map(list).to_dict() == {"paris": [0], "São Paulo": [1]}
    assert x.outages().empty and x.elections().empty
    x.save(tmp_path / "x.raycons")
    assert load(tmp_path / "x.raycons").arguments["members"] == THREE


@pytest.mark.slow
def test_a_place_can_have_two_members_and_a_table_thirty_places() -> None:
    table = {f"p{a}": {f"p{b}": 4 + 5 * abs(a - b) for b in range(30)} for a in range(30)}
    with Experiment(rtt_ms=table, members=["p0", "p0", "p9"], leader="p0", locations="all") as x:
        x.run(0.3)
    assert medians(x) == {"p0": 4} | {f"p{n}": 8 + 5 * n for n in range(1, 30)}
    assert Experiment(**x.arguments).arguments == x.arguments


@pytest.mark.slow
@pytest.mark.parametrize(("protocol", "ms"), [("caspaxos", 200), (Quorum, 200)])
def test_without_a_leader_a_remote_client_uses_the_nearest_member(protocol: Any, ms: int) -> None:
    with Experiment(protocol, rtt_ms=PAIRS, members=THREE[::-1], clients=["São Paulo"]) as x:
        x.run(3)
    assert medians(x) == {"São Paulo": ms}


@pytest.mark.usefixtures("ray_session")
@pytest.mark.parametrize("protocol", ["raft", pytest.param(Quorum, marks=pytest.mark.long)])
def test_a_place_is_lost_on_ray(protocol: Any, tmp_path: Path) -> None:
    grid: dict[str, Any] = {"rtt_ms": PAIRS, "members": THREE, "down": "ohio", "clients": 4}
    grid["locations"] = {"ohio": 3, "São Paulo": 1}
    results = sweep(protocol, **grid, rounds=1, seconds=1, max_p99_ms=300, out=tmp_path)
    row = results.to_pandas().iloc[0]
    assert not results.failures and row.max_p99_ms == 300
    asked = row.new_leader_label if protocol == "raft" else "paris"
    assert asked != "ohio" and row.get("leader_label", "ohio") == "ohio"
    fastest = results.samples().groupby("location", observed=True).latency_ms.min()
    for place in grid["locations"]:  # a busy host can only add to a latency
        assert -5 < fastest[place] - write_ms(place, asked, ["paris", "tokyo"]) < 50


@pytest.mark.long
@pytest.mark.usefixtures("ray_session")
@pytest.mark.parametrize(("protocol", "ms"), [("raft", 400), (Primary, 280)])
def test_an_experiment_has_places_on_ray(protocol: Any, ms: int) -> None:
    case: dict[str, Any] = {"members": THREE, "leader": "tokyo", "locations": "São Paulo"}
    with Experiment(protocol, rtt_ms=PAIRS, backend="ray", **case) as x:
        x.run(2)
    assert -5 < x.operations().query("kind == 'write'").latency_ms.min() - ms < 50


@pytest.mark.long
@pytest.mark.usefixtures("ray_session")
def test_stale_reads_go_to_the_nearest_member_on_ray(tmp_path: Path) -> None:
    grid: dict[str, Any] = {"members": THREE[::-1], "locations": "São Paulo", "clients": 2}
    results = sweep(rtt_ms=PAIRS, read_level="stale", read_share=1, rounds=1, out=tmp_path, **grid)
    assert 115 < results.samples().latency_ms.min() < 170
