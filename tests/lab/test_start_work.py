"""The work that a start costs: processes, and calls to Ray."""

import asyncio
from collections import Counter
from typing import Any
from unittest.mock import Mock

import pytest
import ray

from raycons import lab
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.suite.loads.processes import ClientProcessPool
from raycons.lab.experiments import ray_base
from raycons.lab.experiments.ray_member import RayMember
from raycons.runtime.member.ray_support.lookup import actor_names

pytestmark = pytest.mark.usefixtures("ray_session")


def actors_of(purpose: str) -> list[str]:
    return [name for name in actor_names() if name.startswith(f"{purpose}-")]


def test_an_experiment_uploads_one_class_and_does_not_poll_for_its_leader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    calls: Counter[str] = Counter()
    call = RayMember.call

    def counted(member: RayMember, method: str, *arguments: Any) -> Any:
        calls[method] += member.id == 1
        return call(member, method, *arguments)

    remote = Mock(wraps=ray.remote)
    monkeypatch.setattr(ray, "remote", remote)
    monkeypatch.setattr(RayMember, "call", counted)
    monkeypatch.setattr(ray_base, "OBSERVE_S", 600.0)
    with lab.Experiment("raft", backend="ray", rtt_ms=100, election_timeout_ms=2000):
        assert calls.pop("observe") <= 5
        assert calls == {"introduce": 1, "make": 1, "begin": 1, "locate": 1}
    assert sum("MemberUnderTest" in str(each) for each in remote.call_args_list) <= 1


def test_each_round_of_a_sweep_starts_new_members_and_no_other_actor(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    seen: list[str] = []
    connected = ClientProcessPool.connected

    def looking(*arguments: Any, **named: Any) -> Any:
        seen.extend(actors_of("suite"))
        return connected(*arguments, **named)

    monkeypatch.setattr(ClientProcessPool, "connected", looking)
    lab.sweep(replicas=1, clients=1, rounds=2, seconds=1)
    assert [name.partition("/")[2] for name in set(seen)] == ["replica-1"] * 2
    assert not actors_of("suite")


def test_an_interrupted_start_ends_its_task_and_leaves_no_member(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def interrupt() -> None:
        # With this round trip, the start cannot end before it is interrupted.
        new = throwaway_cluster(Shape(), "interrupted", rtt_ms=60_000, supervised=False)
        starting = asyncio.create_task(new.__aenter__())
        while not (starting.done() or actors_of("interrupted")):
            await asyncio.wait([starting], timeout=0.01)
        starting.cancel()
        await starting

    cancel = Mock(wraps=ray.cancel)
    monkeypatch.setattr(ray, "cancel", cancel)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(interrupt())
    _, running = ray.wait([*cancel.call_args.args], timeout=0)
    assert not running
    assert not actors_of("interrupted")
