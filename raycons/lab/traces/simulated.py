"""Runs a timed script of an experiment's steps on a simulated cluster."""

import math
import warnings
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from raycons.arguments import check_choice, check_int, check_number
from raycons.charts.events import Kind, ordered
from raycons.config import RaftSettings
from raycons.errors import BadArgument
from raycons.lab.experiments.contract import ImpossibleStep
from raycons.lab.experiments.faults import ScriptedCluster
from raycons.lab.experiments.simulated import SimulatedBackend
from raycons.lab.experiments.spec import ExperimentSpec, experiment_spec, member_name
from raycons.lab.experiments.workload import Workload
from raycons.lab.simulation.environment.network import NetworkConditions
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.trace.trace import Trace
from raycons.util.numeric import real_number

PROTOCOLS = ("raft", "multipaxos")
MAX_REPLICAS = 9
AFTER_S = 0.5  # the time after the last step
ACTIONS = {
    "crash": "a member",
    "restart": "a member, or none for all that are down",
    "pause": "a member",
    "resume": "a member, or none for all that are paused",
    "partition": "the members to disconnect from the others",
    "heal": "a member, or none for all",
    "transfer": "the new leader",
    "kill": "a member",
    "cut": "two members",
    "time_out": "a member",
}
UNDONE_BY = {"kill": "restart", "pause": "resume", "partition": "heal", "cut": "heal"}

# The members that a word such as "leader" meant in earlier faults, by undoing action and word.
_Victims = dict[tuple[str, str], list[str]]


class _Step(NamedTuple):
    at_s: float
    action: str
    who: tuple[Any, ...]


def simulate(
    script: Sequence[tuple[Any, ...]] = (),
    *,
    replicas: int = 3,
    seed: int = 1,
    seconds: float | None = None,
    protocol: str = "raft",
    raft: RaftSettings | None = None,
) -> Trace:
    """Run a script in virtual time, on simulated members that use the same code as real ones.

    Args:
        script: steps (seconds, action, member, ...). The actions are "kill" (or "crash"),
            "restart", "pause", "resume", "cut", "partition", "heal", "transfer" and "time_out", as
            in `raycons.lab.Experiment`. A member is a name such as "m1", its number, "leader", or
            "follower", which is the first one not named yet. In a step that undoes a fault, these
            two words refer to the same members as in that fault.
        replicas: the number of members.
        seed: determines the timeouts, and therefore the trace.
        seconds: the duration; default: until half a second after the last step.
        protocol: "raft" or "multipaxos".
        raft: the timing of the protocol.

    Returns:
        The complete trace. A client writes about ten times per second.

    Raises BadArgument for an invalid step. One without an effect, such as restarting a running
    member, is skipped with a warning.

    >>> trace = simulate([(1.0, "crash", "leader"), (1.5, "restart")], seed=7)
    >>> [election.leader for election in trace.elections]
    ['m2', 'm1']
    """
    check_choice("protocol", protocol, PROTOCOLS)
    check_int("replicas", replicas, 1, MAX_REPLICAS)
    steps = sorted((_parse_step(each) for each in script), key=lambda step: step.at_s)
    end_s = seconds if seconds is not None else max((s.at_s for s in steps), default=0.5) + AFTER_S
    check_number("seconds", end_s, "more than 0, and at most 60", above=0, most=60)

    spec = _spec(protocol, replicas, raft)
    backend = SimulatedBackend(
        spec,
        Workload(clients=1, seed=seed, timeout_s=3.0),
        seed,
        network=NetworkConditions(),
        think_s=0.1,
        traced_messages=math.inf,
    )
    cluster = ScriptedCluster(spec, backend)
    victims: _Victims = {}
    for step in steps:
        if step.at_s <= end_s:
            backend.world.run(step.at_s)
            try:
                for reason in _run_step(cluster, step, victims):
                    warnings.warn(f"step at {step.at_s} s: {reason}", stacklevel=2)
            except BadArgument as error:
                raise BadArgument(f"step at {step.at_s} s: {error}") from None
    backend.world.run(end_s)
    events = ordered([backend.events(messages=True), cluster._link_events])
    trace = Trace(events, begin_s=0.0, end_s=float(end_s))
    return trace[:]  # without messages in transit


def _spec(protocol: str, replicas: int, raft: RaftSettings | None) -> ExperimentSpec:
    """A trace may show what a timeout below the heartbeat interval does to a cluster."""
    if not (
        isinstance(raft, RaftSettings) and 0 < raft.election_timeout_s <= raft.heartbeat_interval_s
    ):
        return experiment_spec(protocol, replicas=replicas, raft=raft)
    warnings.warn("election_timeout_s should be more than heartbeat_interval_s", stacklevel=3)
    valid = replace(raft, heartbeat_interval_s=raft.election_timeout_s / 2)
    spec = experiment_spec(protocol, replicas=replicas, raft=valid)
    return spec._replace(settings=replace(spec.settings, raft=raft))


def _parse_step(given: tuple[Any, ...]) -> _Step:
    match given:
        case (time, str(action), *who) if action in ACTIONS:
            if (at_s := real_number(time)) is not None and at_s >= 0:
                return _Step(at_s, action, tuple(who))
    known = ", ".join(ACTIONS)
    raise BadArgument(
        f"step {given!r}: expected (seconds, action, member), and one of the actions {known}"
    )


def _run_step(cluster: ScriptedCluster, step: _Step, victims: _Victims) -> Iterator[ImpossibleStep]:
    """Run what is possible of the step, and yield the reasons for skipping the rest."""
    action = "kill" if step.action == "crash" else step.action
    names: list[str] = []
    for who in step.who:
        earlier = victims.get((action, str(who)))
        names.append(earlier.pop() if earlier else _select_member(cluster, who, besides=names))
        if action in UNDONE_BY:
            victims.setdefault((UNDONE_BY[action], str(who)), []).append(names[-1])
    if (not names and action not in UNDONE_BY.values()) or (action == "cut" and len(names) != 2):
        raise BadArgument(f"{step.action!r} needs {ACTIONS[step.action]}")
    if action == "transfer":
        action, calls = "_begin_transfer", [names[:1]]  # later steps may fall into the transfer
    elif names and action in ("kill", "restart", "pause", "resume"):
        calls = [[name] for name in names]
    else:
        calls = [names if action == "cut" else list(dict.fromkeys(names))]
    for arguments in calls:
        try:
            getattr(cluster, action)(*arguments)
        except ImpossibleStep as reason:
            yield reason


def _select_member(cluster: ScriptedCluster, who: Any, besides: Sequence[str]) -> str:
    if who in ("leader", "follower"):
        followers = (name for name in cluster.followers if name not in besides)
        chosen = cluster.leader if who == "leader" else next(followers, None)
        chosen = chosen or _paused_member(cluster, who, besides)
        if chosen is None:
            raise BadArgument(f"there is no {who} at that time; choose a later time")
        return chosen
    name = member_name(who, {})
    if name not in cluster.members:
        known = ", ".join(cluster.members)
        raise BadArgument(
            f"there is no member {who!r}; expected 'leader', 'follower' or one of {known}"
        )
    return name


def _paused_member(cluster: ScriptedCluster, who: str, besides: Sequence[str]) -> str | None:
    """A member that was the "leader" or a "follower" when it was paused."""
    backend = cluster._backend
    roles = {e.actor: e.text for e in backend.events(messages=False) if e.kind is Kind.ROLE}
    paused = list(map(member_label, sorted(backend.paused)))
    if who == "leader":
        return next((name for name in paused if roles[name] == "leader"), None)
    others = (name for name in paused if cluster.leader or roles[name] != "leader")
    return next((name for name in others if name not in besides), None)
