"""Replays a seed of the simulator, and records its end."""

from raycons.charts.events import Event, Kind
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.tracing import GroupTracer
from raycons.runtime.member.monitoring.trace_recorder import separate_roles
from raycons.selftest.simulation.phases import GroupRun
from raycons.selftest.simulation.protocols import simulator_for
from raycons.trace.pairing import merge_histories
from raycons.trace.trace import Trace

SHOWN_S = 2.0  # a longer trace with many faults would be unreadable


def trace_end_of_seed(
    protocol: str, seed: int, seconds: float, scenario: Scenario | None = None
) -> Trace:
    """A trace of the last two virtual seconds of a seed, which may end with a broken invariant.

    Args:
        protocol: one of `raycons.selftest.simulation.protocols.GROUP_PROTOCOLS`.
        seed: the seed, as in `raycons simulate --seed`.
        seconds: the virtual seconds with faults.
        scenario: replaces the seed's own scenario.
    """
    draw, begin, _ = simulator_for(protocol)
    life = begin(seed, scenario or draw(seed))
    assert isinstance(life, GroupRun), f"{protocol} has no members to draw"
    tracer = GroupTracer(life.world, life.network, life.members.values())
    outcome = life.execute(seconds)
    events = merge_histories(tracer.histories(), complete=True)
    roles = separate_roles({member.address: member.duty for member in life.members.values()})
    trace = Trace(events, begin_s=0.0, end_s=outcome.time_s, roles=roles)
    shown = trace[max(0.0, outcome.time_s - SHOWN_S) :]
    broken = outcome.violation
    if broken is not None:  # show it at the member with the last event
        actor, what = shown.events[-1].actor, f"{broken.invariant} broken"
        end = Event(outcome.time_s, actor, Kind.CHOSEN, what, reason=broken.message)
        shown.events.append(end)
    return shown
