"""Each step of an experiment delays writes about as long on Ray as in the simulator.

The manual's table of behavior comes from the simulator, so it holds only if both agree. The
election timeout is long, so that one timeout too many stands out from a host's noise.
"""

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import pytest

import raycons
from raycons.lab import Experiment
from raycons.lab.experiments import experiment
from raycons.lab.experiments.faults import ScriptedCluster

SEEDS = range(3)
# The distance keeps the load light: the simulator does not model a busy host.
LOAD: dict[str, Any] = {"clients": 2, "rtt_ms": 80, "client_timeout": 60}

Steps = dict[str, Callable[[Experiment], object]]

FORMS: dict[str, dict[str, Any]] = {
    "raft": {"protocol": "raft"},
    "multipaxos": {"protocol": "multipaxos"},
    "roles": {"protocol": "multipaxos", "roles": raycons.Roles(replicas=2, proxies=0)},
    "proxies": {"protocol": "multipaxos", "roles": raycons.Roles(replicas=2)},
    "caspaxos": {"protocol": "caspaxos"},
}


class Script(NamedTuple):
    """Steps that run in this order on one cluster. Each name begins with its method."""

    steps: Steps
    election_timeout_ms: float
    settle_s: float  # after each step


def standby(x: Experiment) -> str:
    return next(member for member in x.proposers if member != x.leader)


PLANNED_STEPS: Steps = {
    "transfer": lambda x: x.transfer(standby(x)),
    "add": lambda x: x.add(),
    "remove the leader": lambda x: x.remove(x.leader),
    "remove a follower": lambda x: x.remove(standby(x)),
}
FAULT_STEPS: Steps = {
    "kill a follower": lambda x: x.kill(standby(x)),
    "restart the follower": lambda x: x.restart(),
    "kill the leader": lambda x: x.kill(x.leader),
    "restart the leader": lambda x: x.restart(),
    "pause the leader": lambda x: x.pause(x.leader),
    "resume": lambda x: x.resume(),
    "partition the leader": lambda x: x.partition(x.leader),
    "heal the partition": lambda x: x.heal(),
    "cut the leader's messages": lambda x: x.cut(x.leader, x.followers, one_way=True),
    "heal the cut": lambda x: x.heal(),
    "delay the leader": lambda x: x.delay(x.leader, ms=70),
    "heal the delay": lambda x: x.heal(),
    "slow_disk of the leader": lambda x: x.slow_disk(x.leader, ms=20_000),
}
PLANNED = Script(PLANNED_STEPS, 6000, settle_s=0.1)  # no step waits for the timeout
FAULTS = Script(FAULT_STEPS, 2000, settle_s=3.0)  # a member that returns has time to disturb


def longest_writes(form: str, script: Script, **where: Any) -> dict[str, float]:
    """The longest write in ms from each step to the next, for the steps that the form has.

    The median of all writes comes first. If it differs too, the host is too busy for this test.
    """
    began_s = {}
    options = FORMS[form] | LOAD | where
    if form != "caspaxos":
        options |= {"election_timeout_ms": script.election_timeout_ms, "heartbeat_ms": 600}
    with Experiment(**options) as x:
        for name, step in script.steps.items():
            now_s = x.now
            try:
                step(x)
            except raycons.BadArgument, raycons.Unsupported:
                assert script is PLANNED and form not in ("raft", "multipaxos")
                continue
            began_s[name] = now_s
            x.run(script.settle_s)
            serve_both_clients(x)
    assert x.check()
    writes = x.operations().query("ok")
    ends_s = writes.start_s + writes.latency_ms / 1e3
    periods = zip(began_s.items(), [*began_s.values(), x.now][1:], strict=True)
    return {"median": float(writes.latency_ms.median())} | {
        name: float(writes.latency_ms[ends_s.between(start_s, end_s)].max())
        for (name, start_s), end_s in periods
    }


def serve_both_clients(x: Experiment) -> None:
    new, deadline = f"ok and start_s > {x.now}", x.now + 60
    while x.operations().query(new).client.nunique() < 2:
        assert x.now < deadline
        x.run(0.25)


@pytest.fixture(params=["tcp", "actor"])
def transport(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    spec = partial(experiment.experiment_spec, transport=request.param)
    monkeypatch.setattr(experiment, "experiment_spec", spec)


@pytest.mark.sampled(1)
@pytest.mark.usefixtures("ray_session", "transport")
@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize(
    "script", [PLANNED, pytest.param(FAULTS, marks=pytest.mark.long)], ids=["planned", "faults"]
)
def test_steps_cost_the_same(form: str, script: Script) -> None:
    simulated = [longest_writes(form, script, seed=seed) for seed in SEEDS]
    on_ray = longest_writes(form, script, backend="ray")
    assert on_ray.keys() == simulated[0].keys()
    differing, tolerance_ms = [], script.election_timeout_ms / 2
    for name, real_ms in on_ray.items():
        low_ms, *_, high_ms = sorted(run[name] for run in simulated)
        row = f"{name}: {low_ms:.0f} to {high_ms:.0f} ms simulated, {real_ms:.0f} ms on Ray"
        print(row)  # noqa: T201  for `pytest -s`
        if not low_ms - tolerance_ms < real_ms < high_ms + tolerance_ms:
            differing.append(row)
    assert not differing


def test_the_tables_have_every_step() -> None:
    methods = {name for name, _ in inspect.getmembers(ScriptedCluster, inspect.isfunction)}
    public = {name for name in methods if not name.startswith("_")}
    covered = {name.split()[0] for name in PLANNED_STEPS | FAULT_STEPS}
    assert public - covered == {"run", "wait_for", "time_out"}  # the last needs virtual time
