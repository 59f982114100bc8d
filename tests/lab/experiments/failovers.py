"""Every form, step and kind of client, and how long the clients wait in virtual time."""

import math
from random import Random
from typing import Any, NamedTuple

from raycons import Roles
from raycons.config import RaftSettings
from raycons.consensus.common.election_timer import FIRST_FOLLOWER_TIMEOUTS, leader_timeout_s
from raycons.consensus.paxos.multipaxos.delegation import PATIENCE
from raycons.lab import Experiment
from raycons.runtime.client.settings import ClientSettings

RTT_MS = 4
RATE = 100  # several operations between two heartbeats
SETTINGS = RaftSettings(idle_after_s=0.1)  # so that Raft's heartbeats slow down soon
IDLE_S = 0.3
RECOVERY_S = 0.08  # for round trips and back-offs; well below the election timeout of 0.2 s
GIVE_UP_S = 3.0

SHARED = ("raft", "multipaxos", "caspaxos")
PROXIES = {"proxies": 2, "no proxies": 0}
LOADS = ("writes", "reads", "idle")
# For CASPaxos, the "leader" is the member that the client uses.
LEADER_FAULTS = ["kill leader", "pause leader", "partition leader"]
SHARED_STEPS = [*LEADER_FAULTS, "kill follower", "pause follower"]
SHARED_STEPS += ["transfer", "remove leader", "remove follower", "add"]
ROLE_STEPS = [*LEADER_FAULTS, "kill acceptor", "pause acceptor", "kill proxy", "pause proxy"]
ROLE_STEPS += ["kill replica", "pause replica", "partition replica", "transfer"]


class Case(NamedTuple):
    form: str
    step: str
    load: str
    is_degraded: bool  # one other member of each role is already down

    def __str__(self) -> str:
        words = f"{self.form} {self.step} {self.load}" + " degraded" * self.is_degraded
        return words.replace(" ", "-")


class Wait(NamedTuple):
    longest_s: float  # of any operation, counted from the step
    allowed_s: float


CASES = [
    Case(form, step, load, is_degraded)
    for form in (*SHARED, *PROXIES)
    for step in (SHARED_STEPS if form in SHARED else ROLE_STEPS)
    if (form, step) != ("caspaxos", "transfer") and not (form == "no proxies" and "proxy" in step)
    for load in LOADS
    for is_degraded in (False, True)
]


def _cluster(case: Case) -> dict[str, Any]:
    """The default size, or the smallest that survives two failures in each role."""
    if case.form in SHARED:
        settings = {"raft": SETTINGS} if case.form == "raft" else {}
        return {"protocol": case.form, "replicas": 5 if case.is_degraded else 3, **settings}
    larger = {"proposers": 3, "acceptors": 5} if case.is_degraded else {}
    return {"protocol": "multipaxos", "roles": Roles(proxies=PROXIES[case.form], **larger)}


def _in_use(x: Experiment) -> str:
    """The member that the client uses."""
    return f"m{x._workload._connections[0].leader}"


def _others(x: Experiment, role: str) -> list[str]:
    """The running members in this role, except the leader and the client's member."""
    playing = x.proxies if role == "proxy" else getattr(x, f"{role}s")
    return [each for each in x.followers if each in playing and each != _in_use(x)]


def _take_step(x: Experiment, step: str, random: Random) -> None:
    action, _, role = step.partition(" ")
    if action == "add":
        x.add()
    elif action == "transfer":
        x.transfer(random.choice(_others(x, "proposer")))
    elif role in ("leader", "replica"):
        getattr(x, action)(x.leader if role == "leader" else _in_use(x))
    else:
        getattr(x, action)(random.choice(_others(x, role)))


def _kill_one_of_each_role(x: Experiment, random: Random) -> None:
    is_shared = x.acceptors == x.replicas
    roles = ["follower"] if is_shared else ["proposer", "proxy", "acceptor", "replica"]
    x.kill([random.choice(them) for role in roles if (them := _others(x, role))])


def allowed_wait_s(case: Case, is_successor_down: bool) -> float:
    """The time until someone must notice the step, and then a few round trips."""
    action, _, role = case.step.partition(" ")
    if action not in ("pause", "partition") or role in ("follower", "acceptor"):
        noticed_s = 0.0
    elif role == "replica" or case.form == "caspaxos":  # only the client can notice it
        noticed_s = ClientSettings().silence_s
    elif role == "proxy":  # at the next heartbeat after its time is up
        noticed_s = (PATIENCE + 1) * SETTINGS.heartbeat_interval_s
    else:
        is_idle = (case.form, case.load) == ("raft", "idle")
        timeout_s = leader_timeout_s(SETTINGS, SETTINGS.idle_pace if is_idle else 1)
        # Only the first in line has a short timer. The others wait for up to two timeouts.
        noticed_s = timeout_s * (2 if is_successor_down else FIRST_FOLLOWER_TIMEOUTS[1])
    return noticed_s + RECOVERY_S


def measure(case: Case, seed: int) -> Wait:
    """Take the step, and run until the operations around it have ended."""
    random = Random(seed)
    load: dict[str, Any] = {"rate": RATE, "read_share": float(case.load == "reads")}
    with Experiment(**_cluster(case), **load, rtt_ms=RTT_MS, seed=seed) as x:
        workload = x._workload
        successor = next(each for each in x.proposers if each != x.leader)
        if case.is_degraded:
            _kill_one_of_each_role(x, random)
        allowed_s = allowed_wait_s(case, successor not in x.followers)
        # The client measures its latency, and the seeds cover the time between two heartbeats.
        x.run(random.uniform(1, 2) * SETTINGS.heartbeat_interval_s)
        if case.load == "idle":  # until the step
            workload.idle_from_s = x._backend.now
            x.run(IDLE_S + random.uniform(0, SETTINGS.idle_pace * SETTINGS.heartbeat_interval_s))
            workload.idle_from_s = math.inf
        step_s = x._backend.now
        _take_step(x, case.step, random)
        x.run(2 * SETTINGS.heartbeat_interval_s)  # for each proxy to have a turn
        calls = list(workload.calls)
        x._run(GIVE_UP_S, lambda: all(call.end_s is not None for call in reversed(calls)))
    assert all(call.ok for call in calls), f"an operation failed with seed {seed}"
    return Wait(max(call.end_s - max(call.start_s, step_s) for call in calls), allowed_s)
