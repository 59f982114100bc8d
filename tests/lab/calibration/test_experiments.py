"""An experiment's results, compared with what was planted in its simulation."""

import asyncio
import pickle
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from raycons.lab import Experiment
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.experiments import ray_clients, saved
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.outages import OutageDetector
from raycons.lab.experiments.workload import Done, Workload
from tests.lab.calibration.servers import ModelServer, Stall, collects_garbage
from tests.lab.calibration.virtual_time import now, run
from tests.waiting import eventually


@pytest.mark.slow
def test_a_low_rate_with_a_higher_latency() -> None:
    x = Experiment(rate=50, rtt_ms=10, read_share=0)
    x.run(0.5)
    x.delay(x.leader, ms=50)
    x.run(0.5)
    for _ in range(4):
        x.run(0.25)
        assert x.operations().ok.all()
    truth = {"offered": 100, "completed": 95, "unanswered": 5, "failed": 0, "dropped": 0}
    truth |= {"operations_per_second": 47.5, "p50_ms": 111, "p99_ms": 112, "max_ms": 112}
    summary = x.summary()
    assert {name: summary[name] for name in truth} == pytest.approx(truth, abs=1.5)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_no_write_waits_for_a_session(protocol: str) -> None:
    x = Experiment(protocol, rtt_ms=200, election_timeout_ms=2000, rate=20, clients=16)
    x.run(2)
    assert x.operations().query("kind == 'write'").latency_ms.between(200, 210).all()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("planted", "is_overloaded"),
    [
        ({"capacity": 50}, True),
        ({"capacity": 95}, True),
        ({"capacity": 50, "timeout_s": 0.5}, True),
        ({"capacity": 110, "stall": Stall(0, 0.2, every_s=1)}, True),
        ({"latencies_s": [0.3]}, False),
        ({"latencies_s": [0.1, 0.9, 0.25]}, False),
        ({"capacity": 105, "stall": Stall(1, 1)}, False),
    ],
)
def test_only_a_growing_backlog_is_overload(
    planted: dict[str, Any], is_overloaded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ray_clients, "boottime", now)
    server, workload = ModelServer(), Workload(1, 0, 5, rate=100, write="put")

    def execute(call: Call, timeout_s: float, done: Done) -> None:
        answer: Any = asyncio.create_task(server())
        answer.add_done_callback(lambda it: it.cancelled() or done(it.exception()))

    async def main() -> None:
        connection = Mock(execute=execute, think_s=float)
        workload.start(ray_clients.LoopScheduler(), [connection], collector_paused)
        await asyncio.sleep(1)
        vars(server).update(planted)
        await asyncio.sleep(5)
        workload.stop(now())

    run(main())
    for steps_s in ([], [1], [1, 5.99]):
        detector = OutageDetector(
            workload.calls, [None], now=6, idle=[], steps_s=steps_s, expected_s=0.01, floor_s=0.005
        )
        assert workload.in_flight > 10
        assert len([*detector.backlog()]) == workload.in_flight * is_overloaded


Step = Callable[[Experiment, str, str], None]  # gets the leader and a follower
CAUSES: dict[str, Step] = {
    "hung disk": lambda x, leader, _: x.slow_disk(leader, ms=60_000),
    "loss": lambda x, leader, _: x.cut(leader, x.followers, loss=0.4),
    "pause": lambda x, leader, _: x.pause(leader),
}
HARMLESS: dict[str, Step] = {
    "delay": lambda x, leader, _: x.delay(leader, ms=1),
    "little loss": lambda x, leader, other: x.cut(leader, other, loss=0.001),
    "lost follower": lambda x, _, other: x.kill(other),
}


def assert_cause(x: Experiment, number: int) -> None:
    x.wait_for("election")
    x.run(0.6)
    won, step = x.elections().dropna(subset="leader").iloc[0], x.steps().iloc[number]
    assert won.cause == step.step
    if x.arguments["clients"]:
        ends_s = x.operations().query("ok").eval("start_s + latency_ms / 1e3")
        served_s = ends_s[ends_s > won.start_s + 0.04].min()  # the votes take a round trip
        assert won.failover_ms == pytest.approx(1e3 * (served_s - step.start_s))


@pytest.mark.slow
@pytest.mark.parametrize("harmless", HARMLESS)
@pytest.mark.parametrize(("cause", "clients"), [*((it, 1) for it in CAUSES), ("loss", 0)])
@pytest.mark.parametrize("place", [0, 1])
def test_a_harmless_step_is_no_cause(cause: str, harmless: str, place: int, clients: int) -> None:
    x, steps = Experiment(replicas=5, rtt_ms=40, clients=clients), [HARMLESS[harmless]]
    steps.insert(place, CAUSES[cause])
    members: Any = x.leader, x.followers[0]
    for step in steps:
        step(x, *members)
    assert_cause(x, place)


def test_a_step_after_the_leader_has_stepped_down_is_no_cause() -> None:
    x = Experiment(replicas=5, rtt_ms=40)
    x.slow_disk(leader := x.leader, ms=60_000)
    while x.leader == leader:
        x.run(0.01)
    x.heal()
    x.pause(leader)
    assert_cause(x, 0)


def test_a_disk_that_was_healed_is_no_cause() -> None:
    x = Experiment(replicas=5, rtt_ms=40)
    x.slow_disk(x.leader, ms=600)
    x.heal(x.leader)
    x.cut(x.leader, x.followers, loss=0.3)
    assert_cause(x, 2)


def test_a_file_with_only_the_texts_of_steps_has_the_same_changes() -> None:
    x = Experiment(replicas=5, clients=0)
    x.transfer(x.followers[0])
    x.remove(x.add())
    x.time_out(x.followers[:2])
    x.kill(1, 2, lose_writes=2)
    x.restart()
    x.pause(3)
    x.resume()
    x.slow_disk(1, 2, ms=1e6)
    x.cut(1, [2, 3], one_way=True)
    x.cut(4, 5, loss=0.25)
    x.delay(2, ms=0.5)
    x.partition([3, 1], [2])
    x.heal(1)
    x.heal()
    older = saved.decode(saved.encode(msgspec.structs.replace(x._snapshot(), changes=[])))
    assert older.faults() == pickle.loads(pickle.dumps(x))._faults == x._faults


@pytest.mark.usefixtures("ray_session")
def test_the_collector_pauses_only_while_clients_run_on_ray() -> None:
    with Experiment(backend="ray", replicas=1) as x:
        backend: Any = x._backend
        for _ in range(2):
            eventually(collects_garbage)
            assert backend.run(30, until=lambda: not collects_garbage())
    assert collects_garbage()
