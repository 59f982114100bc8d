"""A trace of a simulated group is correct, and recording it changes nothing."""

import pytest

from raycons.charts.events import Kind
from raycons.lab.experiments.simulated import SimulatedBackend
from raycons.lab.experiments.spec import experiment_spec
from raycons.lab.experiments.workload import Workload
from raycons.lab.simulation.environment.network import BlockMode, split
from raycons.lab.simulation.tracing import GroupTracer
from raycons.lab.traces.simulated import simulate
from raycons.selftest.simulation.phases import GroupRun
from raycons.selftest.simulation.protocols import GROUP_PROTOCOLS, simulator_for
from raycons.trace.pairing import merge_histories
from raycons.trace.spans import outages
from raycons.trace.trace import Trace


@pytest.mark.slow
@pytest.mark.parametrize(
    "protocol",
    [
        pytest.param(name, marks=pytest.mark.long if name == "multipaxos" else ())
        for name in GROUP_PROTOCOLS
    ],
)
def test_a_tracer_changes_no_step_and_misses_no_message(protocol: str) -> None:
    draw, begin, _ = simulator_for(protocol)
    life = begin(3, draw(3))
    assert isinstance(life, GroupRun)
    tracer = GroupTracer(life.world, life.network, life.members.values())
    assert life.execute(3.0) == simulator_for(protocol).run(3, 3.0)
    histories = tracer.histories()
    assert len(merge_histories(histories, complete=True)) == sum(map(len, histories))
    heard = sum(event.kind is Kind.RECEIVED for history in histories for event in history)
    assert heard > 100


def test_a_message_that_is_held_back_is_not_called_lost() -> None:
    stage = SimulatedBackend(experiment_spec("raft"), Workload(1, seed=1, timeout_s=3.0), seed=1)
    stage.world.run(0.6)
    stage.network.block(split([1], [2, 3]), BlockMode.HOLD)
    stage.world.run(0.62)
    events = stage.events(messages=True)
    events = Trace(events, begin_s=0.0, end_s=0.62)[0.6:].events
    arrived = {event.message for event in events if event.kind is Kind.RECEIVED}
    assert {event.message for event in events if event.kind is Kind.SENT} == arrived


def test_the_outage_of_a_paused_member_outlasts_its_partition() -> None:
    script = [(0.6, "partition", 1), (0.7, "pause", 1), (0.8, "heal"), (0.9, "resume")]
    trace = simulate(script)
    cut, paused = outages(trace.events, trace.end_s)
    assert (cut[:3], paused) == (("m1", 0.6, 0.7), ("m1", 0.7, 0.9, "paused"))
