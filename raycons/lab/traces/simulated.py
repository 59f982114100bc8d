"""Runs a script on a simulated cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from raycons.config import RaftSettings
from raycons.consensus.quorum import ReplicaId
from raycons.errors import BadArgument
from raycons.lab.simulation.scripted_cluster import ScriptedCluster
from raycons.trace.pairing import merge_histories
from raycons.trace.trace import Trace

PROTOCOLS = ("raft", "multipaxos")
MAX_REPLICAS = 9
AFTER_S = 0.5  # the time after the last step
ACTIONS = {
    "crash": "a member",
    "restart": "a member, or none for all that are down",
    "pause": "a member",
    "resume": "a member, or none for all that are paused",
    "partition": "the members to disconnect from the others",
    "heal": "no member",
    "transfer": "the new leader",
}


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
    """Run a script on simulated members, which have the code of real ones, in virtual time.

    Args:
        script: steps (seconds, action, member, ...). A member is a number, "leader", or "follower",
            which is the first one not named yet. The actions are "crash", "restart", "pause",
            "resume", "partition" (these members from all others), "heal" and "transfer".
        replicas: the number of members.
        seed: determines the timeouts, and so the trace.
        seconds: the duration; default: until half a second after the last step.
        protocol: "raft" or "multipaxos".
        raft: the timing of the protocol.

    Returns:
        The complete trace. A client writes about ten times a second.

    Raises BadArgument for an invalid step, or one that names a leader when there is none.

    >>> trace = simulate([(1.0, "crash", "leader"), (1.5, "restart")], seed=7)
    >>> [election.leader for election in trace.elections]
    ['m2', 'm3']
    """
    if protocol not in PROTOCOLS:
        raise BadArgument(f"protocol={protocol!r}: expected one of {', '.join(PROTOCOLS)}")
    if not 1 <= replicas <= MAX_REPLICAS:
        raise BadArgument(f"replicas={replicas!r}: expected from 1 to {MAX_REPLICAS}")
    steps = sorted((_parse_step(each) for each in script), key=lambda step: step.at_s)
    end_s = seconds if seconds is not None else max((s.at_s for s in steps), default=0.5) + AFTER_S
    if not 0 < end_s <= 60:
        raise BadArgument(f"{end_s} seconds: expected more than 0, and at most 60")

    stage = ScriptedCluster(seed, replicas, protocol, raft or RaftSettings())
    for step in steps:
        stage.world.run(min(step.at_s, end_s))
        if step.at_s <= end_s:
            _run_step(stage, step)
    stage.world.run(end_s)
    events = merge_histories(stage.histories(), complete=True)
    return Trace(events, begin_s=0.0, end_s=end_s)[:]  # without messages in transit


def _parse_step(given: tuple[Any, ...]) -> _Step:
    match given:
        case (float() | int() as at_s, str(action), *who) if at_s >= 0 and action in ACTIONS:
            return _Step(float(at_s), action, tuple(who))
    known = ", ".join(ACTIONS)
    raise BadArgument(
        f"step {given!r}: expected (seconds, action, member), and one of the actions {known}"
    )


def _run_step(stage: ScriptedCluster, step: _Step) -> None:
    ids: list[ReplicaId] = []
    for who in step.who:
        ids.append(_select_member(stage, step, who, besides=ids))
    if not ids and step.action not in ("restart", "resume", "heal"):
        raise BadArgument(f"step at {step.at_s} s: {step.action!r} needs {ACTIONS[step.action]}")
    match step.action:
        case "partition":
            stage.partition(ids)
        case "heal":
            stage.heal()
        case "transfer":
            stage.transfer(ids[0])
        case _:
            for id in ids or stage.members:
                getattr(stage.members[id], step.action)()


def _select_member(
    stage: ScriptedCluster, step: _Step, who: Any, besides: Sequence[ReplicaId]
) -> ReplicaId:
    followers = [
        id
        for id, member in stage.members.items()
        if member.running and id != stage.leader and id not in besides
    ]
    if who == "leader" and stage.leader:
        return stage.leader
    if who == "follower" and followers:
        return followers[0]
    if isinstance(who, int) and who in stage.members:
        return who
    if who in ("leader", "follower"):
        raise BadArgument(f"step at {step.at_s} s: there is no {who} then; choose a later time")
    raise BadArgument(
        f"step at {step.at_s} s: there is no member {who!r}; expected 'leader', 'follower' or one"
        f" of {', '.join(map(str, stage.members))}"
    )
