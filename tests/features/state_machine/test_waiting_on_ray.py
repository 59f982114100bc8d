"""Conditions, timers and the handle's attributes, in real members."""

import asyncio
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

import raycons
from raycons import aio
from raycons.features.state_machine import remote
from tests.releases import ROOT
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.runtime.objects.scheduler import Scheduler
from tests.waiting import eventually

from .test_on_ray import PATIENT, note_with


def wait_for_waiters(cluster: raycons.Cluster, count: int) -> None:
    def counted() -> int:
        copies = (each.state_machine for each in cluster.status().replicas)
        return sum(each.waiters for each in copies if each is not None)

    eventually(lambda: counted() == count, what=f"{count} waiters")


ROLES = {"protocol": "multipaxos", "roles": raycons.Roles(proxies=0, replicas=2)}


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param({}, id="raft"),
        pytest.param({"storage": "memory"}, id="memory", marks=pytest.mark.long),
        pytest.param(
            {"protocol": "multipaxos", "transport": "actor"},
            id="multipaxos-actor",
            marks=pytest.mark.long,
        ),
        pytest.param(ROLES, id="roles", marks=pytest.mark.long),
    ],
)
def test_waiters_and_timers_outlast_a_failover_and_an_upgrade(
    cluster_factory: ClusterFactory, settings: dict[str, Any]
) -> None:
    import ray

    cluster = cluster_factory.start(state_machine=Scheduler, client=PATIENT, **settings)
    scheduler = cluster.state_machine(Scheduler)
    scheduler.submit("abandoned")
    held, _ = scheduler.claim(3600)
    with ThreadPoolExecutor(3) as pool:
        claims = [pool.submit(scheduler.claim, 3600) for _ in range(2)]
        feed = pool.submit(cluster.state_machine(level="stale").changes, 1)
        in_task = ray.remote(num_cpus=0)(lambda handle: handle.claim(3600)).remote(scheduler)
        wait_for_waiters(cluster, 4)
        cluster_factory.start(state_machine=Scheduler, version=1)
        scheduler.heartbeat(held, 2)
        status = cluster.status()
        os.kill(next(it.pid for it in status.replicas if it.id == status.leader), signal.SIGKILL)
        scheduler.submit("a", "b")
        taken = [each.result(120) for each in claims] + [ray.get(in_task, timeout=120)]
        assert sorted(task for _, task in taken) == ["a", "abandoned", "b"]
        assert feed.result(120) == 2


WAITER = """
import sys, raycons
try:
    raycons.connect(sys.argv[1]).state_machine().claim()
except KeyboardInterrupt:
    print("interrupted", flush=True)
    sys.stdin.read()
"""


@pytest.mark.long
def test_a_waiter_that_has_ended_takes_nothing(cluster_factory: ClusterFactory) -> None:
    import ray

    async def cancel_and_flood() -> None:
        small = raycons.ClientSettings(max_in_flight_operations=5, timeout_s=60)
        async with await aio.connect(cluster.name, client=small) as connected:
            handle, claims = connected.state_machine(), []
            for count in range(1, 9):  # more than its window
                claims.append(asyncio.create_task(handle.claim(3600)))
                await asyncio.to_thread(wait_for_waiters, cluster, count)
            for each in claims[1:]:
                each.cancel()
            await asyncio.to_thread(wait_for_waiters, cluster, 1)
            await handle.submit("first")
            assert (await claims[0])[1] == "first"

    cluster = cluster_factory.start(state_machine=Scheduler, replicas=1, client=PATIENT)
    with pytest.raises(TimeoutError, match="claim has waited 1 s") as raised:
        cluster.state_machine(timeout=1).claim()
    assert isinstance(raised.value, raycons.NotApplied)
    wait_for_waiters(cluster, 0)
    asyncio.run(cancel_and_flood())
    environment = {**os.environ, "RAY_ADDRESS": ray.get_runtime_context().gcs_address}
    pipes: dict[str, Any] = {
        "stdin": subprocess.PIPE,
        "stdout": subprocess.PIPE,
        "env": environment,
    }
    for number in signal.SIGKILL, signal.SIGINT:
        with subprocess.Popen([sys.executable, "-c", WAITER, cluster.name], **pipes) as program:
            try:
                wait_for_waiters(cluster, 1)
                program.send_signal(number)
                wait_for_waiters(cluster, 0)
            finally:
                program.kill()
    scheduler = cluster.state_machine(Scheduler)
    scheduler.submit("later")
    assert scheduler.claim() == (2, "later")


def test_timers_need_no_client_and_survive_a_stop_and_a_backup(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    cluster = cluster_factory.start(state_machine=Scheduler, replicas=1, client=PATIENT)
    scheduler = cluster.state_machine(Scheduler)
    scheduler.submit("a")
    scheduler.claim(4)
    scheduler.run(lambda it: raycons.current_call().set_timer(it._expire, 0, "unknown"))
    assert "raised KeyError: 'unknown'" in note_with(cluster, "the timer Scheduler._expire")
    cluster.backup(tmp_path / "backup")
    raycons.stop(cluster.name)
    assert cluster_factory.start(client=PATIENT).state_machine(timeout=120).backlog(1) == 1
    raycons.stop(cluster.name, destroy=True)
    with raycons.restore(tmp_path / "backup", path=tmp_path) as restored:
        assert restored.state_machine(timeout=120).claim() == (2, "a")


def test_the_handle_feels_like_the_object(cluster_factory: ClusterFactory) -> None:
    async def use_asyncio() -> None:
        async with await aio.connect(cluster.name) as connected:
            handle = connected.state_machine(Scheduler)
            assert await asyncio.gather(handle.size, handle.first_size) == [3, 2]
            with mock.patch.object(handle, "submit", return_value="mocked"):
                assert await handle.submit() == "mocked"
            with pytest.raises(AttributeError, match="has no method 'version'"):
                await handle.version
            with pytest.raises(AttributeError, match="cannot assign version"):
                handle.version = 5
            with pytest.raises(raycons.BadArgument, match="not a dict"):
                await connected.state_machine(dict).submit()

    cluster = cluster_factory.start(state_machine=Scheduler, replicas=1, client=PATIENT)
    for name in "version", "size", "submit":
        remote._classes.pop(cluster.uuid, None)  # as in a process that has made no call
        with nullcontext() if name == "submit" else pytest.raises(AttributeError, match="assign"):
            setattr(cluster.state_machine(), name, mock.Mock())
    with pytest.raises(raycons.BadArgument, match="replicates a Scheduler, not a dict"):
        cluster.state_machine(dict)
    scheduler = cluster.state_machine(Scheduler)
    scheduler.submit("a", "b")
    assert (scheduler.size, scheduler.first_size) == (2, 2)
    scheduler.submit("c")
    assert (scheduler.size, scheduler.first_size) == (3, 2)
    for name in "version", "size":
        with pytest.raises(AttributeError, match=f"cannot assign {name} through a handle"):
            setattr(scheduler, name, 5)
    for _ in range(2):  # before and after the handle has the method
        with mock.patch.object(scheduler, "changes", return_value=-1):
            assert scheduler.changes(0) == -1
        assert scheduler.changes(0) == 2
    with pytest.raises(AttributeError, match=r"call submit\(\.\.\.\) directly"):
        scheduler.submit.remote("d")  # type: ignore[attr-defined]
    asyncio.run(use_asyncio())


TYPED = """
import raycons

class Bank:
    @raycons.when(lambda self: True)
    def deposit(self, amount: int) -> int:
        return amount

reveal_type(raycons.connect("bank").state_machine(Bank, timeout=5).deposit)
"""


@pytest.mark.long
@pytest.mark.usefixtures("processes")
def test_mypy_treats_the_handle_as_the_class(tmp_path: Path) -> None:
    (tmp_path / "typed.py").write_text(TYPED)
    command = [sys.executable, "-m", "mypy", tmp_path / "typed.py"]
    printed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    assert 'Revealed type is "def (amount: int) -> int"' in printed
