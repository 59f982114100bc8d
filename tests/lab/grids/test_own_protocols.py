"""A user's `Node` in a sweep."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pandas as pd
import pytest

from raycons.cli import main
from raycons.errors import BadArgument
from raycons.lab import Raft, Results, load, sweep
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.grids.files import read_grid
from raycons.lab.grids.planning import plan_grid
from tests.lab.grids.protocols import (
    EXAMPLES,
    LosesWrites,
    Primary,
    Silent,
    StaleReads,
    WithoutClients,
    WriteOnly,
    example,
)

pytestmark = [
    pytest.mark.usefixtures("processes"),  # git names the revision
    pytest.mark.filterwarnings("error::UserWarning"),
]

Viewstamped, ABD = example("viewstamped.py", "Viewstamped"), example("abd.py", "ABD")
REGIONS = {"ohio": {"paris": 10, "tokyo": 50}, "paris": {"tokyo": 60}}
SMALL: dict[str, Any] = {"clients": 1, "rtt_ms": 20, "rounds": 1, "seconds": 0.3, "trials": 1}


def simulated(out: Path, *protocols: Any, **grid: Any) -> Results:
    results = sweep(protocols, **(SMALL | grid), backend="simulated", out=out)
    assert not results.failures
    return results


def test_a_node_is_measured_next_to_raft_with_its_leader_in_each_region(tmp_path: Path) -> None:
    grid = {"rtt_ms": REGIONS, "leader": ["ohio", "tokyo"], "fault": [None, "pause"]}
    results = simulated(tmp_path, "raft", Viewstamped, **grid)
    rounds = results.to_pandas().set_index(["fault", "protocol", "leader_label"]).sort_index()
    for protocol in "raft", "Viewstamped":
        loads, faults = rounds.loc["none", protocol], rounds.loc["pause", protocol]
        assert loads.p50_ms.to_dict() == pytest.approx({"ohio": 10, "tokyo": 50}, abs=4)
        assert loads.messages_per_commit.between(2, 9).all()
        assert faults.failover_ms.between(200, 900).all()
    assert rounds.linearizable.tolist() == [True] * 8
    assert "Viewstamped" in results.report().page.read_text()


def test_a_history_of_writes_is_audited_with_reads(tmp_path: Path) -> None:
    with pytest.warns(UserWarning, match="StaleReads is not safe .* not linearizable"):
        rounds = simulated(tmp_path, Primary, StaleReads, WriteOnly).to_pandas()
    assert rounds.linearizable.tolist() == [True, False, None]
    assert rounds.violation.fillna("").tolist() == ["", "linearizability", ""]
    assert rounds.p50_ms.notna().all()


def test_a_write_that_the_failover_loses_is_found(tmp_path: Path) -> None:
    with pytest.warns(UserWarning, match="not linearizable"):
        rounds = simulated(tmp_path, LosesWrites, fault=[None, "kill", "pause"]).to_pandas()
    assert rounds.linearizable.tolist() == [True, False, False]
    # The writes that m2 has forwarded to the dead leader do not hold up the measurement.
    assert 200 < rounds.failover_ms[1] < 300


class AnswersAlone(LosesWrites):
    """Clients stay with m1, which needs nobody else."""

    def on_request(self, request: Any) -> None:
        Primary.on_request(self, request)


class NeverLeads(Primary):
    def on_start(self) -> None:
        self.values, self.leader = {}, "m1"
        self.announce("leader" if self.name == "m9" else "follower")


class CommitsAlone(Raft):
    def is_commit_quorum(self, members: Any, voters: Any) -> bool:
        return len(members) >= 1


@pytest.mark.parametrize("protocol", [AnswersAlone, CommitsAlone])
def test_a_leader_that_serves_despite_a_partition_is_found(protocol: Any, tmp_path: Path) -> None:
    with pytest.warns(UserWarning, match="is not safe"):
        (row,) = simulated(tmp_path, protocol, fault="partition").to_pandas().itertuples()
    assert row.failover_ms < 50 and row.violation


@pytest.mark.parametrize(
    ("node", "grid", "outcome"),
    [
        (Primary, {"fault": "pause"}, "never recovered"),
        (NeverLeads, {"fault": "kill"}, "no leader"),
        (Silent, {}, "no progress"),
        (WithoutClients, {}, "no such operation"),
        (WriteOnly, {"read_share": 0.5}, "no such operation"),
        (Primary, {"fault": "transfer"}, "no such operation"),
    ],
)
def test_a_protocol_without_numbers_has_an_outcome(
    node: Any,
    grid: dict[str, Any],
    outcome: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    rounds = simulated(tmp_path, node, "raft", **grid).to_pandas()
    assert rounds.outcome.fillna("").tolist() == [outcome, ""]
    assert rounds["failover_ms" if "fault" in grid else "p50_ms"].isna().tolist() == [True, False]
    simulated(tmp_path, node, "raft", **grid)
    assert "reusing 2 of 2 rounds" in capsys.readouterr().err


def test_an_exception_in_a_handler_fails_only_its_case(tmp_path: Path) -> None:
    class Broken(Primary):
        def serve(self, request: Any) -> None:
            raise KeyError("oops")

    with pytest.warns(UserWarning, match="Broken.*oops"):
        results = sweep([Broken, "raft"], **SMALL, backend="simulated", out=tmp_path)
    assert results.to_pandas().p50_ms.isna().tolist() == [True, False]


def test_an_axis_that_a_node_lacks_is_not_claimed_for_it(tmp_path: Path) -> None:
    simulated(tmp_path, "raft", ABD)
    grid = {"election_timeout_ms": [200, 400], "leader": [None, 2], "pre_vote": [True, False]}
    rounds = simulated(tmp_path, "raft", ABD, **grid).to_pandas()
    (row,) = rounds.query("protocol == 'ABD'").to_dict("records")
    assert all(pd.isna(row[name]) for name in (*grid, "heartbeat_ms", "transport", "storage"))
    assert rounds.query("protocol == 'raft'").pre_vote.tolist() == [True, False] * 4
    *_, node = ResultStore(tmp_path).results()
    assert set(node.case.inapplicable) == set(grid)
    with pytest.raises(BadArgument, match="election_timeout_ms= does not apply to ABD"):
        plan_grid({"protocol": ABD, "election_timeout_ms": 400})


def test_a_node_called_raft_is_not_taken_for_the_built_in_one() -> None:
    plan = plan_grid({"protocol": ["raft", example("raft.py", "Raft")]})
    assert len({planned.case.subject for planned in plan.cases}) == 2


def write_grid(folder: Path, protocol: str) -> Path:
    settings = "".join(f"{name} = {value}\n" for name, value in SMALL.items())
    file = folder / "grid.toml"
    file.write_text(f'protocol = ["raft", "{protocol}"]\nbackend = "simulated"\n{settings}')
    return file


@pytest.mark.long
def test_a_grid_file_resumes_until_the_code_changes_and_opens_without_it(tmp_path: Path) -> None:
    code = tmp_path / "mine" / "queue.py"  # also the name of a module of Python's
    code.parent.mkdir()
    code.write_text((EXAMPLES / "chain.py").read_text())
    grid, out = write_grid(tmp_path, "mine/queue.py:Chain"), tmp_path / "out"

    def run() -> str:
        command = [sys.executable, "-m", "raycons", "bench", "suite", "--grid", grid, "--out", out]
        done = subprocess.run(command, capture_output=True, text=True, timeout=200, check=False)
        return " ".join(done.stderr.split())

    run()
    assert "reusing 2 of 2 rounds" in run()
    code.write_text(code.read_text().replace("-1 if request.op", "0 if request.op"))
    assert "node_code_digest was" in run()
    code.unlink()
    assert load(out).to_pandas().protocol.tolist() == ["raft", "Chain"]


def test_a_job_gets_the_files_of_a_grid_in_one_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(tmp_path)  # restores what `read_grid` appends
    with write_grid(tmp_path, f"{EXAMPLES}/gossip.py:Gossip").open("rb") as stream:
        grid = read_grid(stream)
    assert '"gossip.py:Gossip"' in grid.text
    assert set(grid.code) == set(EXAMPLES.resolve().glob("*.py"))


@pytest.mark.parametrize("name", ["missing.py:Mine", "raises.py:Mine", "empty.py:Mine"])
def test_a_class_that_cannot_be_loaded_is_refused(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "raises.py").write_text("1 / 0")
    (tmp_path / "empty.py").touch()
    grid = write_grid(tmp_path, name)
    assert main.run(["bench", "suite", f"--grid={grid}", f"--out={tmp_path}/out"]) == 2
    assert "cannot be imported" in " ".join(capsys.readouterr().err.split())
