"""Benches leave the user's environment, and a Ray that they did not start, as they were."""

import asyncio
import os
import platform
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import ray
from msgspec.structs import replace

from raycons import aio
from raycons.errors import ClusterError
from raycons.lab.bench.harness import arena, hosts


def without_ray(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `throwaway_cluster` get as far as the start, on one made-up node."""
    node = {"NodeID": "f00d", "NodeManagerHostname": "db2", "NodeManagerAddress": "10.0.0.2"}
    monkeypatch.setattr(arena, "join_or_start_ray", lambda: None)
    monkeypatch.setattr(arena, "remove_after_driver", AsyncMock(return_value=Mock()))
    monkeypatch.setattr(arena, "despite_dying_nodes", lambda step: step())
    monkeypatch.setattr(hosts, "ray_nodes", lambda: [node | {"Alive": True}])
    monkeypatch.setattr(hosts, "excluded_nodes", AsyncMock(return_value={}))


@pytest.mark.parametrize(("failures", "error"), [(1, "measuring"), (2, "host db2, 10.0.0.2")])
def test_a_failed_start_is_retried_once(
    monkeypatch: pytest.MonkeyPatch, failures: int, error: str
) -> None:
    async def measure() -> None:
        async with arena.throwaway_cluster(arena.Shape()):
            raise ClusterError("measuring")

    outcomes = [ClusterError("node f00d is silent") for _ in range(failures)]
    start, stop = AsyncMock(side_effect=[*outcomes, AsyncMock()]), AsyncMock()
    without_ray(monkeypatch)
    monkeypatch.setattr(arena, "start_cluster", start)
    monkeypatch.setattr(arena, "warn_of_slow_disks", AsyncMock())
    monkeypatch.setattr(aio, "stop", stop)
    with pytest.raises(ClusterError, match=error):
        asyncio.run(measure())
    assert start.call_count == stop.call_count == 2


@pytest.mark.usefixtures("ray_session")
@pytest.mark.parametrize("supervised", [True, False])
def test_a_member_that_fails_to_start_is_named_with_its_host(
    monkeypatch: pytest.MonkeyPatch, supervised: bool
) -> None:
    monkeypatch.setattr(arena, "with_held_restarts", lambda it: replace(it, runner=b"no pickle"))
    starting = arena.throwaway_cluster(
        arena.Shape(replicas=1, fault_injection=True), supervised=supervised
    )
    with pytest.raises(ClusterError, match=f"on host {platform.node()}, replica 1"):
        asyncio.run(starting.__aenter__())


def test_in_a_private_ray_no_other_is_known(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arena, "start_local_ray", lambda: None)
    monkeypatch.setattr(ray, "shutdown", lambda: None)
    monkeypatch.setenv("RAY_ADDRESS", "that-of-raycons-up:1")
    with arena.private_ray():
        assert "RAY_ADDRESS" not in os.environ
    assert os.environ["RAY_ADDRESS"] == "that-of-raycons-up:1"


def test_what_an_interrupted_start_has_made_is_destroyed(monkeypatch: pytest.MonkeyPatch) -> None:
    started, stopped = [], []

    async def start(name: str, settings: Any, **_: Any) -> None:
        started.append((name, settings.path))
        raise KeyboardInterrupt

    async def stop(name: str, *, destroy: bool, path: str) -> None:
        assert destroy
        stopped.append((name, str(path)))

    async def measure() -> None:
        async with arena.throwaway_cluster(arena.Shape()):
            pass

    without_ray(monkeypatch)
    monkeypatch.setattr(arena, "start_cluster", start)
    monkeypatch.setattr(aio, "stop", stop)
    with pytest.raises(KeyboardInterrupt):
        asyncio.run(measure())
    assert stopped == started != []


def test_a_node_that_cannot_run_the_job_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    def get(ready: list[object], timeout: float) -> None:
        assert (ready, timeout) == (["a" * 56, "b" * 56], arena.READY_TIMEOUT_S)
        raise ray.exceptions.RuntimeEnvSetupError("no route to\nthe packages.")

    class Task:
        def options(self, scheduling_strategy: Any) -> Task:
            self._node = scheduling_strategy.node_id
            return self

        def remote(self) -> object:
            return self._node

    nodes = [{"NodeID": id * 56, "Alive": id != "c"} for id in "abc"]
    monkeypatch.setattr(arena, "join_or_start_ray", lambda: None)
    monkeypatch.setattr(arena, "ray_nodes", lambda: nodes)
    monkeypatch.setattr(ray, "remote", lambda **options: lambda function: Task())
    monkeypatch.setattr(ray, "get", get)
    with pytest.raises(ClusterError, match=r"not all 2 Ray nodes .* no route to the packages\."):
        arena.join_ray_and_await_nodes()
