"""Tables of round trips, loads, disks and membership, where virtual time gives exact numbers."""

import io
from types import SimpleNamespace
from typing import Any

import numpy as np
import pandas as pd
import pytest

import raycons
from raycons.lab import Experiment
from raycons.lab.variants.links import one_way_delays, table_labels, table_size

from .variants import CommitsAlone

SITES = ["ohio", "paris", "tokyo"]
MATRIX = [[0, 20, 60], [20, 0, 80], [60, 80, 0]]
TABLE = pd.DataFrame(MATRIX, index=SITES, columns=SITES)
PROTOCOLS = ["raft", "multipaxos", "caspaxos"]


def from_csv(*lines: str) -> pd.DataFrame:
    return pd.read_csv(io.StringIO("\n".join(lines)), index_col=0)


MEASURED = TABLE + 1.5 * np.eye(3)  # as `ping` reports it
PINGS = pd.DataFrame(
    [("ohio", "paris", 20), ("ohio", "tokyo", 60), ("paris", "tokyo", 80)],
    columns=["source", "target", "rtt"],
).groupby(["source", "target"])
UNSTACKED = PINGS.mean().unstack()


def measure(x: Experiment, seconds: float = 0.6) -> pd.DataFrame:
    start_s = x.now
    x.run(seconds)
    return x.operations().query(f"start_s > {start_s}")


@pytest.mark.slow
@pytest.mark.parametrize(
    "table",
    [
        TABLE[SITES[::-1]],
        TABLE.where(np.triu(MATRIX) > 0).iloc[:2, 1:],
        TABLE.where(np.tril(MATRIX) > 0).astype("Int64"),
        TABLE.add_prefix("to "),
        pd.DataFrame(MATRIX, columns=SITES),
        np.triu(MATRIX),
        {2: {3: 80}, 1: {2: 20, 3: 60}},
        [[0], [20, 0], [60, 80, 0]],
        [[0, 20, 60], [0, 80], [0]],
        {"ohio": {"tokyo": 60, "paris": 20}, "paris": {"tokyo": 80}},
        {"m3": {"m1": 60, "m2": 80}, "m2": {"m1": 20}},
        MEASURED.rename(columns={"ohio": " Ohio"}),
        MEASURED[SITES[::-1]].rename(columns=str.upper),
        MEASURED.set_axis(["Ohio", "Paris", "Tokyo (Japan)"], axis=1),
        MEASURED.rename(index={"tokyo": "max"}, columns={"tokyo": "max"}),
        MEASURED.assign(total_ms=MEASURED.sum(axis=1).round()),
        MEASURED.assign(**{"Average RTT (ms)": MEASURED.mean(axis=1)}),
        MEASURED.iloc[:2, 1:],
        MEASURED.assign(min=MEASURED.min(axis=1), max=MEASURED.max(axis=1)),
        MEASURED.assign(Total=MEASURED.sum(axis=1)),
        MEASURED.assign(mean=MEASURED.mean(axis=1).round()).T,
        MEASURED.stack().reset_index().pivot_table(0, "level_0", "level_1", margins=True),
        from_csv(",ohio,paris,tokyo", "ohio,-,20,60", "paris,20,-,80", "tokyo,60,80,-"),
        from_csv(",ohio,paris,tokyo", "ohio,x,20,60", "paris,-,x,80", "tokyo,-,-,x"),
        [["-"], [20, "-"], [60, 80, "-"]],
        {"ann": {"bob": 20, "max": 60}, "bob": {"max": 80}},
        UNSTACKED,
        PINGS.mean().unstack("source").T,
        PINGS.agg(["mean"]).unstack(),
        pd.DataFrame(MATRIX).iloc[:2, 1:],
        pd.DataFrame(MATRIX, columns=[1, 2, 3]) + 0.5 * np.eye(3),
        from_csv("source,2,3", "1,20,60", "2,,80"),
        from_csv(",3,1,2", "1,60,0,20", "2,80,20,0", "3,0,60,80"),
        SimpleNamespace(coords={}, values=np.ones((3, 3)), to_pandas=lambda: TABLE[SITES[::-1]]),
    ],
)
def test_every_form_of_a_table_means_the_same(table: Any) -> None:
    assert one_way_delays(table, table_size(table)) == one_way_delays(MATRIX, 3)


@pytest.mark.parametrize("diagonal", [0, 0.1, None])
def test_a_distant_member_is_not_a_total(diagonal: float | None) -> None:
    table = {a: {b: 30 if "e" in (a, b) else 10 for b in "abcde"} | {a: diagonal} for a in "abcde"}
    assert one_way_delays(table, 5)[1, 5] == 0.015


@pytest.mark.parametrize("last", ["dan", "Max", "all"])
def test_a_partial_table_keeps_every_member(last: str) -> None:
    names = ["ann", "bob", "cat", last]
    matrix = [[0, 20, 60, 5], [20, 0, 80, 30], [60, 80, 0, 70], [5, 30, 70, 0]]
    full = pd.DataFrame(matrix, index=names, columns=names)
    for table in full.iloc[:-1, 1:], full.where(full > 0), full.where(np.triu(matrix) > 0):
        assert one_way_delays(table, 4) == one_way_delays(matrix, 4)
    assert table_size(full.iloc[1:, :-1]) == 4


def test_a_table_sets_the_members_and_their_labels() -> None:
    x = Experiment(rtt_ms={"ohio": {"paris": 20}})
    assert x.placement().label.tolist() == ["ohio", "paris"]
    assert "paris" in x._picture().svg
    assert table_labels(UNSTACKED.iloc[:1, :1]) == {1: "ohio", 2: "paris"}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"rtt_ms": TABLE.rename(columns={"tokyo": "tokio"})}, "'tokyo'.*'tokio'"),
        ({"rtt_ms": MEASURED.rename(columns={"ohio": "oiho"})}, "'ohio'.*'oiho'"),
        ({"rtt_ms": MEASURED.iloc[:2, :2].rename(columns={"ohio": "oiho"})}, "'ohio'.*'oiho'"),
        ({"rtt_ms": MEASURED.assign(Summe=MEASURED.sum(axis=1).round())}, "'Summe' is the sum"),
        ({"rtt_ms": from_csv(",a,b", "a,-,20", "b,2O,-")}, r"\['b'\]\['a'\]='2O'"),
        ({"rtt_ms": {"a": {"b": 1, "c": 2}}}, "between 'b' and 'c'"),
        ({"rtt_ms": PINGS.agg(["min", "max"]).unstack()}, "one value for each pair"),
        ({"rtt_ms": TABLE[SITES[::-1]].add_prefix("to ")}, "each member one label"),
        ({"rtt_ms": TABLE[SITES[::-1]].reset_index(drop=True)}, "each member one label"),
        ({"rtt_ms": UNSTACKED.rtt.add_prefix("to ")}, "each member one label"),
        ({"rtt_ms": [TABLE[site][::-1] for site in SITES]}, "rows of rtt_ms have labels"),
        ({"rtt_ms": [[20], [60, 80]]}, "zeros on its diagonal"),
        ({"clients": ["m4"]}, "list of members"),
        ({"clients": ["m1", "m2"], "connections": 1}, "cannot share"),
        ({"rate": 0}, "operations per second"),
        ({"keys": 0}, "1 or more"),
        ({"jitter_ms": -1}, "milliseconds"),
        ({"hosts": 0}, "1 or more"),
    ],
)
def test_bad_arguments_are_explained(options: dict[str, Any], message: str) -> None:
    with pytest.raises(raycons.BadArgument, match=message):
        Experiment(**options)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("protocol", "expected_ms"), [("raft", [20, 40, 80]), ("caspaxos", [20, 20, 60])]
)
def test_each_location_has_its_latency(protocol: str, expected_ms: list[int]) -> None:
    x = Experiment(protocol, rtt_ms=TABLE, clients=SITES)
    if protocol == "raft":
        x.transfer("ohio")
    medians = measure(x, 1).groupby("location").latency_ms.median()
    assert medians[SITES].tolist() == pytest.approx(expected_ms, abs=3)


def test_a_stale_read_stays_in_its_location() -> None:
    x = Experiment(rtt_ms=TABLE, clients=SITES, read_share=1, read_level="stale", rate=60)
    assert measure(x).latency_ms.max() < 2


@pytest.mark.slow
def test_an_open_loop_counts_the_wait_of_every_operation() -> None:
    x = Experiment(rtt_ms=10, rate=500, keys=1)
    x.run(0.2)
    x.pause(x.members)
    x.run(1.4)
    x.resume()
    x.run(0.8)
    operations = x.operations()
    assert operations.start_s.diff().median() == pytest.approx(1 / 500)
    assert len(operations) == pytest.approx(1200, abs=15)
    assert operations.latency_ms.quantile(0.99) > 1300
    assert x.check(timeout=20)


def test_reads_of_shared_keys_reveal_a_lost_write() -> None:
    x = Experiment(CommitsAlone, rtt_ms=20, clients=["m1", "m2", "m3"], keys=2, rate=100)
    x.partition(x.leader)
    x.run(1.5)
    assert {call.key for call in x._workload.calls} == {"key0", "key1"}
    assert not x.check().linearizable
    assert "no reads" in Experiment(keys=1, read_share=0).check().explanation


@pytest.mark.slow
def test_a_shared_connection_batches() -> None:
    def messages_per_write(connections: int) -> float:
        x = Experiment(rtt_ms=20, clients=16, connections=connections)
        operations = measure(x, 0.4)
        assert operations.connection.nunique() == connections
        assert f"on {connections} connection" in repr(x)
        return x.summary()["messages_per_commit"]

    assert messages_per_write(1) < messages_per_write(16) / 2


@pytest.mark.slow
def test_jitter_and_loss_spare_the_clients() -> None:
    x = Experiment(replicas=2, rtt_ms=10, jitter_ms=5, sync_ms=0, clients=["m2"])
    x.transfer("m1")
    assert measure(x, 2).latency_ms[3:].mean() == pytest.approx(10 + 15 + 1, abs=1.5)
    x = Experiment(rtt_ms=10, clients=["m3"])
    x.transfer("m1")
    x.run(0.1)
    x.cut("m1", "m3", loss=0.3, one_way=True)
    assert measure(x, 2).latency_ms.max() < 25
    sent = x.messages().groupby(["sender", "receiver"])["count"].sum()
    assert sent["m3", "m1"] / sent["m1", "m3"] == pytest.approx(0.7, abs=0.12)


def test_a_write_waits_for_the_disks_of_a_quorum() -> None:
    x = Experiment(rtt_ms=10, sync_ms=5)
    one, other = x.followers
    x.slow_disk(one, ms=1e6)
    assert measure(x).latency_ms.median() == pytest.approx(16, abs=1)
    x.slow_disk(other, ms=30)
    assert measure(x).latency_ms.median() == pytest.approx(46, abs=1)
    x.heal(one)
    assert measure(x).latency_ms.median() == pytest.approx(16, abs=1)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("lost", [0, 3, 1000])
def test_consensus_needs_its_syncs(protocol: str, lost: int) -> None:
    x = Experiment(protocol, rtt_ms=20, client_timeout=1)
    x.run(0.3)
    x.kill(x.members, lose_writes=lost)
    x.restart()
    x.run(2)
    assert bool(x.check()) == (lost == 0)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_all_members_can_be_replaced(protocol: str) -> None:
    x = Experiment(protocol, rtt_ms=20)
    for old in x.members:
        x.add()
        x.remove(old)
    x.restart()
    assert x.members == ["m4", "m5", "m6"]
    assert measure(x, 1).latency_ms.median() == pytest.approx(21, abs=2)
    assert x.operations().ok.all() and x.check()


def test_a_new_member_has_a_location_and_a_side() -> None:
    x = Experiment(rtt_ms=TABLE, election_timeout_ms=400)
    x.transfer("m1")
    x.partition("m2")
    x.transfer(x.add(near="tokyo"))
    assert x.placement().label.iloc[-1] == "tokyo"
    assert measure(x).latency_ms.median() == pytest.approx(61, abs=2)
    lengths = x.logs().groupby("member").size()
    assert lengths["m2"] < lengths["m1"] - 10


def test_an_impossible_change_leaves_the_members() -> None:
    x = Experiment(replicas=2, clients=0)
    x.kill("m2")
    with pytest.raises(raycons.Unavailable, match="could not add m3"):
        x.add(timeout=2)
    x.restart()
    x.remove("m2")
    with pytest.raises(raycons.BadArgument, match="last voter"):
        x.remove("m1")
    assert x.members == ["m1"] and x.add() == "m3"
