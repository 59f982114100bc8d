"""The reports of all hosts, with a simulated Ray: hung disks, shared hosts and clones."""

import asyncio
import errno
import shutil
import socket
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import ray

from raycons.runtime.cluster import hosts
from raycons.runtime.cluster.markers import MARKER, ClusterMarker, write_marker
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.store import directory
from tests.runtime.cluster.heads import closed_port


@pytest.fixture
def hung_disk(monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """One host, the caller's own, whose disk answers nobody; the event: somebody looks at it."""
    looking, mended = threading.Event(), threading.Event()

    def look_here(cluster: str, path: str | None, node: str) -> None:
        looking.set()
        mended.wait(20)

    context = SimpleNamespace(get_node_id=lambda: "here")
    monkeypatch.setattr(ray, "get_runtime_context", lambda: context)
    monkeypatch.setattr(hosts, "in_worker", lambda: True)
    monkeypatch.setattr(hosts, "ray_nodes", lambda: [{"NodeID": "here", "Alive": True}])
    monkeypatch.setattr(hosts, "look_here", look_here)
    monkeypatch.setattr(hosts, "TASK_S", 0.05)
    yield looking
    mended.set()


def test_a_disk_that_hangs_takes_no_thread_from_the_rest(hung_disk: threading.Event) -> None:
    async def story() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        async with asyncio.timeout(10):
            for _ in range(3):
                [report] = await hosts.inspect_hosts("prod", ClusterSettings())
                assert (report.node, report.silent) == ("here", True)
            assert hung_disk.is_set()
            assert await asyncio.to_thread(lambda: "answered") == "answered"

    asyncio.run(story())


def test_a_host_that_accepts_no_connection_is_not_waited_for(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Ray still counts it as alive, and the task for it never ends."""
    slow, silent = "a" * 56, "b" * 56

    class Task:
        """What `ray.remote` makes; the last argument is the node."""

        def options(self, **options: object) -> Task:
            return self

        def remote(self, *arguments: str) -> asyncio.Future[str]:
            answer = asyncio.get_running_loop().create_future()
            if arguments[-1] == slow:
                asyncio.get_running_loop().call_later(0.05, answer.set_result, "answer")
            return answer

    async def ask(port: int) -> dict[str, str]:
        nodes = [
            {"NodeID": node, "Alive": True, "NodeManagerAddress": "127.0.0.1", **at}
            for node, at in (
                (slow, {"NodeManagerPort": port}),
                (silent, {"NodeManagerPort": closed_port()}),
            )
        ]
        monkeypatch.setattr(hosts, "ray_nodes", lambda: nodes)
        async with asyncio.timeout(10):
            return await hosts.on_every_node(hosts.look_here, ())

    monkeypatch.setattr(hosts, "in_worker", lambda: False)
    monkeypatch.setattr(hosts, "ray_connection_id", lambda: b"a Ray")
    monkeypatch.setattr(ray, "remote", lambda **_: lambda function: Task())
    with socket.create_server(("127.0.0.1", 0)) as server:
        answers = asyncio.run(ask(server.getsockname()[1]))
    assert answers == {slow: "answer", silent: None}


@pytest.mark.slow
def test_nodes_of_one_machine_remove_the_same_cluster_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    for attempt in range(10):
        cluster = f"prod-{attempt}"
        for replica in (1, 2):
            directory.create(tmp_path, cluster_name=cluster, cluster_id="uuid", replica=replica)
        held = directory.open(tmp_path, cluster, 1)
        held.retire("damaged")
        held.close()
        assert write_marker(ClusterMarker(name=cluster, uuid="uuid")) == ""
        with ThreadPoolExecutor(3) as nodes:
            told = nodes.map(
                lambda _, name=cluster: hosts.destroy_here(name, str(tmp_path), "uuid"), range(3)
            )
        removed = [Path(path).name for paths in told for path in paths]
        assert sorted(name for name in removed if name != MARKER) == ["replica-1", "replica-2"]
        assert not (tmp_path / cluster).exists()


def report(node: str, host: str, place: str, *, occupied: bool = False) -> hosts.HostReport:
    return hosts.HostReport(
        host=host, node=node, hostname="h", root="/r", place=place, occupied=occupied
    )


def test_of_clones_all_but_one_need_another_id() -> None:
    one = report("1", "x", "a")
    assert hosts.cloned_hosts([one, report("2", "x", "a")]) == {}  # two Ray nodes of one machine
    assert hosts.cloned_hosts([one, report("2", "y", "b")]) == {}
    assert hosts.cloned_hosts([report("1", "", ""), report("2", "", "")]) == {}  # no usable disk
    twice = [report("2", "x", "b"), report("3", "x", "b")]
    assert hosts.cloned_hosts([one, *twice, report("4", "x", "c")]) == {"2": "x", "4": "x"}


def test_the_clone_that_holds_stores_keeps_the_id() -> None:
    last = report("3", "x", "c", occupied=True)
    assert hosts.cloned_hosts([report("1", "x", "a"), report("2", "x", "b"), last]) == {
        "1": "x",
        "2": "x",
    }
    assert hosts.cloned_hosts([report("1", "x", "a", occupied=True), last]) == {}


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["read-only", "full"])
def test_a_host_that_cannot_write_gets_no_replica_but_reports_its_stores(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    directory.create(tmp_path, cluster_name="prod", cluster_id="u", replica=1)
    assert hosts.usable([hosts.look_here("prod", str(tmp_path), "n")])
    if fault == "full":
        monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1 << 20))
    else:
        error = OSError(errno.EROFS, "Read-only file system")
        monkeypatch.setattr(tempfile, "TemporaryFile", Mock(side_effect=error))
    reports = {node: hosts.look_here("prod", str(tmp_path), node) for node in ("n", "m")}
    monkeypatch.setattr(hosts, "on_every_node", AsyncMock(return_value=reports))
    monkeypatch.setattr(hosts, "excluded_nodes", AsyncMock(return_value={}))
    found = asyncio.run(hosts.inspect_hosts("prod", ClusterSettings()))
    assert hosts.usable(found) == hosts.ineligible(found) == []
    assert str(tmp_path) in hosts.why_unusable(found)
    assert [store.id for host in found for store in host.stores] == [1]
    in_memory = asyncio.run(hosts.inspect_hosts("prod", ClusterSettings(storage="memory")))
    assert hosts.usable(in_memory) == ["m", "n"]


@pytest.mark.slow
@pytest.mark.parametrize("content", [b"", b"\n", bytes(32), b"\xff" * 32])
def test_a_damaged_host_id_is_written_again_as_the_stores_know_it(
    tmp_path: Path, content: bytes
) -> None:
    (tmp_path / "host-id").write_bytes(content)
    (new,) = hosts.usable([hosts.look_here("prod", str(tmp_path), "n")])
    assert directory.create(tmp_path, cluster_name="prod", cluster_id="u", replica=1).host == new
    (tmp_path / "host-id").write_bytes(content)
    assert hosts.usable([hosts.look_here("prod", str(tmp_path), "n")]) == [new]
    assert (tmp_path / "host-id").read_text() == new
