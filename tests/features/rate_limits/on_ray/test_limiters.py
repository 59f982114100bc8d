"""Limiters on a real Ray: passed to tasks, and while the leader and a borrower are killed."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import ray

import raycons
import raycons.aio
from raycons.features.rate_limits.handles import AsyncLimiter, Limiter
from raycons.lab.bench.coordination.limiters import max_in_window
from raycons.runtime.cluster.settings import Protocol
from raycons.runtime.member.clock import boottime
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

HOUR = 3600.0
SOON_S = 30.0


@ray.remote(num_cpus=0.5)
def take_one(limiter: Limiter) -> bool:
    return limiter.take(timeout=1.0)


@ray.remote(num_cpus=0)
class Server:
    async def take(self, limiter: AsyncLimiter, n: int) -> bool:
        return await limiter.take(n, blocking=False)


@ray.remote(num_cpus=0, max_retries=0)
def take_forever(limiter: Limiter, notes: Path) -> None:
    with (notes / str(os.getpid())).open("a", buffering=1) as file:
        while True:
            called = boottime()
            with limiter:
                file.write(f"{called} {boottime()}\n")


@pytest.mark.long
def test_tasks_actors_and_programs_share_a_rate_limit(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory.start(storage="memory", replicas=1)
    program = (
        f"import raycons; limiter = raycons.connect({cluster.name!r}).limiter('a', 400, per=3600)\n"
        "for _ in range(100): limiter.take()"
    )
    address = {"RAY_ADDRESS": ray.get_runtime_context().gcs_address}
    subprocess.run(
        [sys.executable, "-c", program], env=os.environ | address, check=True, timeout=60
    )

    async def in_an_actor() -> bool:
        async with await raycons.aio.connect(cluster.name) as other:
            server = Server.remote()  # type: ignore[attr-defined]
            return bool(await server.take.remote(other.limiter("a", 400, per=HOUR), 100))

    assert asyncio.run(in_an_actor())
    limiter = cluster.limiter("a", 400, per=HOUR)
    assert sum(ray.get([take_one.remote(limiter) for _ in range(204)])) == 200


ENDS_NORMALLY = """
import asyncio, multiprocessing, sys, ray, raycons, raycons.aio
cluster = raycons.connect(sys.argv[1])

def work(name):
    limiter = cluster.limiter(name, 1000, per=3600)
    for _ in range(100):
        limiter.take()

async def work_async(name):
    global other
    other = await raycons.aio.connect(cluster.name)
    for _ in range(100):
        await other.limiter(name, 1000, per=3600).take()

@ray.remote(num_cpus=0)
class Actor:
    async def work(self):
        await work_async("actor")

child = multiprocessing.get_context("fork").Process(target=work, args=("child",))
child.start()
child.join()
ray.get(Actor.remote().work.remote())
asyncio.run(work_async("asyncio"))
ray.get(ray.remote(num_cpus=0)(work).remote("task"))
"""


def test_processes_that_end_normally_lose_no_permit(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory.start(storage="memory", replicas=1)
    address = {"RAY_ADDRESS": ray.get_runtime_context().gcs_address}
    command = [sys.executable, "-c", ENDS_NORMALLY, cluster.name]
    subprocess.run(command, env=os.environ | address, check=True, timeout=120)
    for name in ("child", "actor", "asyncio", "task"):
        limiter = cluster.limiter(name, 1000, per=HOUR)
        assert limiter.take(900, timeout=SOON_S), name
        assert not limiter.take(blocking=False), name


def test_the_instances_of_a_map_lose_no_permit(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory.start(storage="memory", replicas=1)
    limiter = cluster.limiter("a", 1000, per=HOUR)

    class Ask:
        def __call__(self, number: int) -> bool:
            return limiter.take()

    assert all(cluster.map("asking", Ask, range(100), parallel=1))
    assert limiter.take(900, timeout=SOON_S)


@pytest.mark.long
def test_a_restored_cluster_counts_the_permits_of_its_backup(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    cluster = cluster_factory.start(storage="memory", replicas=1)
    assert cluster.limiter("a", 5, per=HOUR).take(3)
    cluster.backup(tmp_path / "backup")
    cluster_factory.clear()
    with raycons.restore(tmp_path / "backup", path=cluster_factory.root) as restored:
        limiter = restored.limiter("a", 5, per=HOUR)
        assert not limiter.take(3, blocking=False)
        assert limiter.take(2, blocking=False)


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_no_window_has_more_when_the_leader_and_a_borrower_are_killed(
    cluster_factory: ClusterFactory, tmp_path: Path, protocol: Protocol
) -> None:
    cluster = cluster_factory.start(storage="memory", replicas=3, protocol=protocol)
    limit, per_s, notes = 50, 0.25, tmp_path / "notes"
    notes.mkdir()

    def times() -> np.ndarray:
        lines = [line for file in notes.iterdir() for line in file.read_text().split("\n")[:-1]]
        return np.array([line.split() for line in lines], float).reshape(-1, 2)

    def go_on(what: str) -> None:
        since = boottime()
        eventually(lambda: sum(times()[:, 1] > since) >= 4 * limit, within_s=SOON_S, what=what)

    tasks = [take_forever.remote(cluster.limiter("a", limit, per=per_s), notes) for _ in range(3)]
    try:
        eventually(lambda: len([*notes.iterdir()]) == 3, within_s=SOON_S, what="all take")
        go_on("permits are taken")
        status = cluster.status()
        os.kill(next(one.pid for one in status.replicas if one.id == status.leader), signal.SIGKILL)
        go_on("the next leader lends permits")
        os.kill(int(next(notes.iterdir()).name), signal.SIGKILL)
        go_on("the other takers go on")
    finally:
        for task in tasks:
            ray.cancel(task, force=True)
    assert limit // 2 < max_in_window(times(), per_s) <= limit
