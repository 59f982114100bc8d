"""An experiment accounts for every offered operation, and for the time in which clients rest."""

import pickle
import time
from typing import Any

import pytest

from raycons import RaftSettings
from raycons.lab import Experiment
from raycons.lab.experiments import ray_base, workload
from raycons.lab.experiments.node_backends import simulated

from .test_both_backends import until
from .test_own_protocol import Raft

OUTCOMES = ("completed", "failed", "unanswered", "dropped")


def assert_accounts_for(x: Experiment, offered: float, margin: float = 1) -> dict[str, float]:
    summary = x.summary()
    assert summary["offered"] == sum(summary[outcome] for outcome in OUTCOMES)
    assert summary["offered"] == pytest.approx(offered, abs=margin)
    assert len(x.operations()) == summary["offered"] - summary["dropped"]
    assert pickle.loads(pickle.dumps(x)).summary() == summary
    return summary


@pytest.mark.slow
def test_a_backlog_is_listed() -> None:
    narrow = RaftSettings(max_inflight_messages=1, max_append_bytes=1000)
    x = Experiment(
        rtt_ms=300, election_timeout_ms=3000, raft=narrow, rate=100, clients=8, read_share=0
    )
    x.run(4)
    summary = assert_accounts_for(x, 400)
    assert summary["unanswered"] > 0 == summary["failed"] == summary["dropped"]
    assert x.outages().empty


@pytest.mark.slow
def test_operations_in_flight_are_counted_but_are_no_backlog() -> None:
    x = Experiment(rtt_ms=50, rate=200, read_share=0)
    x.run(0.5)
    assert x.summary()["unanswered"] >= 10 and x.operations().ok.all()


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "caspaxos", Raft])
def test_a_full_backlog_drops_operations(protocol: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workload, "MAX_IN_FLIGHT", 50)
    monkeypatch.setattr(simulated, "MAX_SCHEDULED", 50)  # a backlog is no storm of messages
    x = Experiment(protocol, rtt_ms=40, rate=20_000)
    x.run(0.3)
    summary = assert_accounts_for(x, 6000, margin=21)
    assert summary["dropped"] > 5000 and summary["unanswered"] <= 50
    assert f"{summary['dropped']:,} dropped" in x._picture().svg
    assert x.check()


@pytest.mark.usefixtures("ray_session")
class TestOnRay:
    def test_a_rate_beyond_the_driver_is_counted(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(workload, "MAX_IN_FLIGHT", 500)
        monkeypatch.setattr(ray_base, "LINGER_S", 60)
        with Experiment(backend="ray", replicas=1, rate=1e6) as x:
            x.run(5)
        summary = assert_accounts_for(x, 1e6 * x.now, margin=2e6)
        assert summary["dropped"] > summary["completed"] > 0

    def test_clients_rest_only_after_their_last_answer(
        self, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(ray_base, "LINGER_S", 0.05)
        with Experiment(backend="ray", replicas=1, rate=200, read_share=0) as x:
            x.slow_disk("m1", ms=400)
            x.run(0.2)
            until(x, lambda: x.summary()["offered"])
            time.sleep(4)
        done = x.operations().query("ok")
        busy_s = (done.start_s + done.latency_ms / 1e3).max() - done.start_s.min()
        assert x.summary()["operations_per_second"] < 1.1 * len(done) / busy_s

    def test_idle_time_is_no_outage(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(ray_base, "LINGER_S", 0.05)
        with Experiment(backend="ray", replicas=1, client_timeout=0.2) as x:
            x.pause("m1")
            x.run(0.5)
            time.sleep(4)
            idle_s = x.now - 0.1
            x.resume()
            x.run(0.5)
        for each in (x, pickle.loads(pickle.dumps(x))):
            outage = each.outages().query(f"start_s < {idle_s}").iloc[-1]
            assert outage.start_s + outage.duration_ms / 1e3 < idle_s and not outage.ended
            assert "clients idle" in each._picture().svg
