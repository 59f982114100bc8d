"""Handles that are passed to tasks and actors, and what they bring along."""

import asyncio
import gc
import multiprocessing
import os
import pickle
import subprocess
import sys
import warnings
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
import ray

import raycons
from raycons import aio
from raycons.features.api import shared_clients
from raycons.features.api.blocking import Cluster
from raycons.features.kv.handle import AsyncKv
from tests.runtime.cluster.cluster_factory import ClusterFactory


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One cluster for all of them; each test uses keys of its own."""
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("passing"))
    yield cluster_factory.start(storage="memory", replicas=3)
    cluster_factory.clear()


@ray.remote(num_cpus=0)
def read(kv: Any, key: str, **options: Any) -> tuple[int, Any]:
    return os.getpid(), kv.get(key, **options)


def test_a_task_reads_what_its_caller_has_written(cluster: Cluster) -> None:
    kv = cluster.kv("json")
    for number in range(20):
        kv.put("counter", {"is": number})
        process, value = ray.get(read.remote(kv, "counter", level="session"))
        assert process != os.getpid()
        assert value == {"is": number}


def test_a_queue_of_either_face_keeps_its_options_in_a_task(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0)
    def work(queue: Any) -> Any:
        working = queue.work(lambda number: 1 / number, timeout=0)
        if asyncio.iscoroutine(working):
            asyncio.run(working)
        return queue

    async def pass_on() -> None:
        async with await aio.connect(cluster.name) as there:
            back = await work.remote(there.queue("passed", "json", attempts=1))
            assert (await back.length()).failed == 1

    queue = cluster.queue("passed", "json", attempts=2, delay=[3600], at_most=60)
    ticket, _ = queue.put(2), queue.put(0)
    back = ray.get(work.remote(queue))
    assert (ticket.result(timeout=0), back.length().delayed) == (0.5, 1)
    assert back._builder.options() == queue._builder.options()
    back.put(0)
    asyncio.run(pass_on())


def test_a_cluster_serves_in_a_task_as_it_does_here(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0)
    def work(there: Cluster) -> tuple[str, Any]:
        with there.lock("passing"):
            there.kv().put("done", b"yes")
        return there.uuid, there.kv()

    uuid, kv = ray.get(work.remote(cluster))
    assert uuid == cluster.uuid
    assert kv.get("done", level="session") == b"yes"  # a handle that comes back knows the write
    assert cluster.lock("passing").acquire(timeout=5)


def test_a_handle_that_comes_back_closed_knows_the_write_too(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0)
    def work(there: Cluster) -> Cluster:
        with there:
            there.kv().put("closed", b"yes")
        return there

    before = cluster._cluster.cluster_ref().mark.revision
    assert ray.get(work.remote(cluster))._cluster.cluster_ref().mark.revision > before


def test_a_forked_child_passes_on_what_it_has_written(cluster: Cluster) -> None:
    kv = cluster.kv()
    kv.put("forked", b"parent")

    def child(answer: Any) -> None:
        kv.put("forked", b"child")
        answer.send_bytes(pickle.dumps(kv))

    here, there = multiprocessing.Pipe()
    forked = multiprocessing.get_context("fork").Process(target=child, args=(there,), daemon=True)
    forked.start()
    assert here.poll(timeout=30)
    sent = here.recv_bytes()
    forked.join(timeout=30)
    for _ in range(30):  # any member may serve
        assert pickle.loads(sent).get("forked", level="session") == b"child"


def test_handles_for_asyncio_serve_in_an_actor(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0)
    class Reader:
        async def read(self, kv: AsyncKv[bytes], there: aio.AsyncCluster) -> list[Any]:
            return [await kv.get("a", level="session"), await there.kv().get("a", max_lag=5.0)]

    async def main() -> None:
        async with await aio.connect(cluster.name) as here:
            kv = here.kv()
            reader = Reader.remote()
            for value in (b"1", b"2"):
                await kv.put("a", value)
                assert await reader.read.remote(kv, here) == [value, value]

    asyncio.run(main())


def test_a_received_handle_can_be_passed_on(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0)
    def relay(kv: Any) -> Any:
        return ray.get(read.remote(kv, "on", level="session"))[1]  # before it was used here

    kv = cluster.kv()
    kv.put("on", b"and on")
    assert ray.get(relay.remote(kv)) == b"and on"


def test_a_dropped_handle_closes_without_a_warning(cluster: Cluster) -> None:
    copy = pickle.loads(pickle.dumps(cluster))
    copy.kv().put("dropped", b"")
    gc.collect()  # the garbage of earlier tests may warn
    # Python swallows whatever `__del__` raises, including a warning that was turned into an error.
    with warnings.catch_warnings(record=True) as warned, mock.patch("sys.unraisablehook") as raised:
        warnings.simplefilter("always")
        del copy
        gc.collect()
    assert not [str(each.message) for each in warned]
    raised.assert_not_called()


def test_a_closed_handle_releases_what_it_held(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0)
    def hold(there: Cluster) -> bool:
        with there:
            return there.lock("held").acquire(timeout=5)

    assert ray.get(hold.remote(cluster))
    assert cluster.lock("held").acquire(timeout=5)


def test_a_worker_keeps_no_clients_of_loops_that_have_ended(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0)
    class Worker:
        def read(self, there: aio.AsyncCluster) -> int:
            async def main() -> None:
                async with there:
                    await there.kv().get("a", level="session")

            asyncio.run(main())
            return len(shared_clients._pool)

    async def handle() -> bytes:
        async with await aio.connect(cluster.name) as here:
            return pickle.dumps(here)

    worker, sent = Worker.remote(), asyncio.run(handle())
    assert [ray.get(worker.read.remote(pickle.loads(sent))) for _ in range(4)] == [1, 1, 1, 1]


def test_a_client_that_another_thread_adds_meanwhile_is_kept(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    spares: list[Any] = []
    late = SimpleNamespace(is_loop_closed=False, matches=lambda ref: True, acquire=lambda: None)

    class Early:
        @property
        def is_loop_closed(self) -> bool:
            spares.append(late)
            return True

    spares.append(Early())
    monkeypatch.setattr(shared_clients, "_pool", spares)
    monkeypatch.setattr(shared_clients, "PooledClient", lambda cluster_ref: None)
    shared_clients.client_for(Any)
    assert spares == [late]


def test_an_object_that_cannot_be_pickled_says_why(cluster: Cluster) -> None:
    kv = cluster.kv()
    for handle in (cluster.lease(), kv.txn()):
        with pytest.raises(raycons.BadArgument, match=r"raycons\.connect\(name\)"):
            pickle.dumps(handle)


def test_without_ray_the_error_says_so(cluster: Cluster, tmp_path: Path) -> None:
    stored = tmp_path / "handle"
    stored.write_bytes(pickle.dumps(cluster))
    program = f"import pickle; pickle.load(open({str(stored)!r}, 'rb')).kv().get('a')"
    away = {**os.environ, "RAY_TMPDIR": str(tmp_path), "RAY_ADDRESS": "local"}
    ended = subprocess.run(
        [sys.executable, "-c", program],
        check=False,
        capture_output=True,
        text=True,
        env=away,
        timeout=60,
    )
    assert "ClusterNotFound" in ended.stderr
    assert "Ray is not running here" in ended.stderr


def test_a_worker_that_served_the_destroyed_cluster_says_so_too(
    cluster_factory: ClusterFactory,
) -> None:
    @ray.remote(num_cpus=0)
    class Worker:
        def read(self, kv: Any) -> Any:
            return kv.get("a", level="session")

    worker, kv = Worker.remote(), cluster_factory.start(replicas=1).kv()
    kv.put("a", b"1")
    assert ray.get(worker.read.remote(kv)) == b"1"
    sent = pickle.dumps(kv)
    raycons.stop(cluster_factory.name, destroy=True)
    with pytest.raises(raycons.ClusterLost, match=r"was stopped or destroyed"):
        ray.get(worker.read.remote(pickle.loads(sent)))


def test_after_the_cluster_was_destroyed_the_error_says_so(cluster_factory: ClusterFactory) -> None:
    first = cluster_factory.start(replicas=1)
    sent = pickle.dumps(first.kv())
    raycons.stop(cluster_factory.name, destroy=True)
    with pytest.raises(raycons.ClusterLost, match=r"was stopped or destroyed"):
        pickle.loads(sent).get("a")
    cluster_factory.start(storage="memory", replicas=1)
    with pytest.raises(raycons.ClusterLost, match="another one has since started under its name"):
        pickle.loads(sent).get("a")
