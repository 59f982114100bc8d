"""A sweep in virtual time."""

import json
import re
from pathlib import Path
from typing import Any

import pytest

from raycons.cli import main
from raycons.errors import BadArgument
from raycons.lab import Raft, Results, load, sweep
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.grids.planning import plan_grid
from tests.lab.report.suites import fill_plan

pytestmark = pytest.mark.usefixtures("processes")  # git names the revision

RTT_MS, TIMEOUT_MS = 20, 200
SMALL: dict[str, Any] = {"clients": 1, "rtt_ms": RTT_MS, "rounds": 1, "seconds": 0.3, "trials": 2}


def simulated(out: Path, **grid: Any) -> Results:
    results = sweep(**(SMALL | grid), backend="simulated", out=out)
    assert not results.failures
    return results


def test_each_fault_costs_its_timeout_and_round_trips(tmp_path: Path) -> None:
    faults = ["kill", "pause", "partition", "transfer"]
    rounds = simulated(tmp_path, protocol=["raft", "multipaxos"], fault=faults).to_pandas()
    assert len(rounds) == 8
    for row in rounds.itertuples():
        waited_ms = TIMEOUT_MS if row.fault in ("pause", "partition") else 0
        assert waited_ms < row.detection_ms < 1.5 * waited_ms + 2 * RTT_MS
        votes = 1 if row.fault == "transfer" else 2  # a pre-vote comes first
        assert row.election_ms == pytest.approx(votes * RTT_MS, rel=0.15)
        assert row.first_commit_ms == pytest.approx(RTT_MS, rel=0.2)
        phases_ms = row.detection_ms + row.election_ms + row.first_commit_ms
        assert row.failover_ms == pytest.approx(phases_ms, abs=0.5)


def test_caspaxos_and_separate_roles_fail_over(tmp_path: Path) -> None:
    for name, grid in ("caspaxos", {}), ("multipaxos", {"roles": "2,3,3"}):
        rounds = simulated(tmp_path / name, protocol=name, fault=["kill", "pause"], **grid)
        killed_ms, paused_ms = rounds.to_pandas().failover_ms
        assert RTT_MS < killed_ms < paused_ms


def test_a_load_measures_latency_and_messages(tmp_path: Path) -> None:
    results = simulated(tmp_path, protocol="caspaxos", replicas=[3, 5], rate=[None, 20])
    rounds = results.to_pandas()
    assert rounds.p50_ms.between(RTT_MS, RTT_MS + 3).all()
    assert (rounds.messages_per_commit / (rounds.replicas - 1)).round(0).eq(2).all()
    assert rounds.sustained.dropna().tolist() == [True, True]
    assert rounds.offered.dropna().between(5, 7).all()
    assert results.samples().latency_ms.min() > RTT_MS


def test_the_chosen_member_leads(tmp_path: Path) -> None:
    table = {"ohio": {"paris": 10, "tokyo": 50}, "paris": {"tokyo": 60}}
    rounds = simulated(tmp_path, rtt_ms=table, leader=["ohio", "tokyo"]).to_pandas()
    assert rounds.leader.tolist() == [1, 3]
    assert rounds.p50_ms.tolist() == pytest.approx([10, 50], abs=3)


def test_a_variant_can_leave_out_the_pre_vote(tmp_path: Path) -> None:
    class Paper(Raft):
        pre_vote = False

    rounds = simulated(tmp_path, protocol=["raft", Paper], fault="kill").to_pandas()
    assert rounds.detection_ms[0] < TIMEOUT_MS < rounds.detection_ms[1]


def test_the_arguments_of_an_experiment_take_effect(tmp_path: Path) -> None:
    def ratio(column: str, **grid: Any) -> float:
        usual, changed = simulated(tmp_path / min(grid), **grid).to_pandas()[column]
        return float(changed / usual)

    assert ratio("detection_ms", pre_vote=[True, False], fault="kill") > 5
    assert ratio("p50_ms", sync_ms=[None, 30]) > 2
    assert ratio("p50_ms", jitter_ms=[0, 40]) > 1.5
    assert ratio("messages_per_commit", heartbeat_ms=[60, 5], rate=10) > 2
    assert ratio("messages_per_commit", raft=[None, {"heartbeat_interval_s": 0.005}], rate=10) > 2


def test_a_cluster_without_service_never_recovers(tmp_path: Path) -> None:
    class NeedsAll(Raft):
        def is_election_quorum(self, members: Any, voters: Any) -> bool:
            return bool(members == voters)

    with pytest.warns(UserWarning, match="NeedsAll.*no write was acknowledged"):
        results = sweep(NeedsAll, **SMALL, fault="kill", backend="simulated", out=tmp_path)
    assert len(results.failures) == 1
    assert not next(ResultStore(tmp_path).results()).absent  # so `bench suite` exits with 1
    (row,) = results.to_pandas().itertuples()
    assert row.outcome == "never recovered" and "within 60 s after the fault" in row.problem


def test_the_results_repeat_and_resume(tmp_path: Path) -> None:
    whole = simulated(tmp_path / "whole", fault=[None, "pause"], rounds=2)
    simulated(tmp_path / "parts")
    parts = simulated(tmp_path / "parts", fault=[None, "pause"], rounds=2)
    assert whole.to_pandas().equals(parts.to_pandas())
    assert whole.samples().failover_ms.nunique() == 4
    page = whole.report(against=parts).page.read_text()
    assert re.search('aria-label="Median latency[^"]*Raft, earlier run', page)


def test_the_report_says_simulated_and_shows_no_throughput(tmp_path: Path) -> None:
    results = simulated(tmp_path / "run", replicas=[3, 9], clients=[1, 2], rate=[None, 50])
    report = results.report(against=results)
    for text in report.page.read_text(), report.summary.read_text(), results._repr_html_():
        assert "These results are simulated" in text and "messages per commit" in text
        assert not re.findall('(?i).{20}(?:throughput[^"-]|operations/s|too few cores)', text)
    assert "Median latency against replicas" in report.page.read_text()
    fill_plan(tmp_path / "ray", plan_grid(SMALL))
    assert not results.report(against=tmp_path / "ray").changes
    with pytest.raises(BadArgument, match="they ran on Ray"):
        simulated(tmp_path / "ray")


@pytest.mark.filterwarnings("error::UserWarning")
def test_an_even_size_is_measured_without_advice(tmp_path: Path) -> None:
    simulated(tmp_path, replicas=2)


@pytest.mark.parametrize(
    "option",
    [
        {"rate": [100, "auto"]},
        {"processes": 2},
        {"value_bytes": [64, 4096]},
        {"transport": "actor"},
        {"storage": "memory"},
        {"hosts": 3},
    ],
)
def test_what_depends_on_the_hardware_is_refused(option: dict[str, Any], tmp_path: Path) -> None:
    with pytest.raises(BadArgument, match=f"{min(option)}=.* cannot be measured in a simulation"):
        simulated(tmp_path / "out", **option)
    assert not (tmp_path / "out").exists()


def test_a_file_can_choose_the_simulator(tmp_path: Path) -> None:
    file, grid = tmp_path / "grid.toml", SMALL | {"backend": "simulated"}
    file.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in grid.items()))
    assert main.run(["bench", "suite", "--grid", str(file), "--out", str(tmp_path / "out")]) == 0
    assert load(tmp_path / "out").to_pandas().backend.tolist() == ["simulated"]
    with pytest.raises(BadArgument, match="expected 'ray' or 'simulated'"):
        plan_grid({"backend": "simulator"})
