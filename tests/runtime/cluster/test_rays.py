"""Which Ray is joined or started, and the errors if it refuses. Ray itself is simulated."""

import asyncio
import logging
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import ray
from ray._private import services, utils

from raycons import errors
from raycons.features.api.handle import AsyncCluster
from raycons.features.api.lifecycle import start_cluster
from raycons.runtime.cluster import host_count, hosts, joining, lifecycle, listing, member_actors
from raycons.runtime.cluster.ray_connection import connecting, heads, tokens
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.ray_support.lookup import ray_connection_id


class Inits:
    """Takes `ray.init`'s calls."""

    def __init__(self, error: BaseException | None = None) -> None:
        self.calls: list[dict[str, Any]] = []
        self.error = error

    def __call__(self, **arguments: Any) -> None:
        self.calls.append(arguments)
        if self.error is not None:
            raise self.error


@pytest.fixture
def alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """A process that no Ray has been connected to, on a machine without one."""
    monkeypatch.setattr(ray, "is_initialized", lambda: False)
    for name in connecting.ENVIRONMENT | connecting.DRIVER_ENVIRONMENT:
        monkeypatch.setenv(name, "7")
    monkeypatch.setattr(connecting, "address_to_join", lambda *_: None)
    monkeypatch.setattr(connecting, "_log_worker_deaths", lambda: None)


@pytest.mark.parametrize("is_command", [False, True])
def test_only_commands_hide_notices_that_are_not_about_raycons(
    monkeypatch: pytest.MonkeyPatch, is_command: bool
) -> None:
    from ray._private import worker

    shown: list[str] = []
    monkeypatch.setattr(connecting, "_output", {"log_to_driver": False} if is_command else {})
    monkeypatch.setattr(worker, "print_to_stdstream", lambda data, *_: shown.extend(data["lines"]))
    connecting._log_worker_deaths()
    retried = "Task {} failed. There are infinite retries remaining".format
    others = ["A worker died or was killed", retried("Model.call"), "Out of memory"]
    for notice in (*others, retried("Host.call")):
        worker.print_to_stdstream({"pid": "raylet", "lines": [notice]}, False)
    worker.print_to_stdstream({"pid": 7, "lines": ["what a worker prints"]}, False)
    assert shown == [*([] if is_command else others), "what a worker prints"]


def test_without_a_ray_a_local_one_is_started(alone: None, monkeypatch: pytest.MonkeyPatch) -> None:
    init = Inits()
    monkeypatch.setattr(ray, "init", init)
    monkeypatch.delenv("RAY_worker_niceness")
    connecting.join_or_start_ray()
    assert [call["address"] for call in init.calls] == ["local"]
    assert connecting.os.environ["RAY_worker_niceness"] == "0"
    assert connecting.os.environ["RAY_event_stats"] == "7"  # the user's own choice


def test_output_appears_as_after_the_users_own_init(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    logger = logging.getLogger("ray")
    monkeypatch.setattr(ray, "init", init := Inits())
    monkeypatch.setattr(connecting, "_output", {})  # a command in this process may have changed it
    for chosen, then in ((logging.NOTSET, logging.INFO), (logging.CRITICAL, logging.CRITICAL)):
        monkeypatch.setattr(logger, "level", chosen)
        connecting.join_or_start_ray()
        assert logger.level == then
    assert not any("log_to_driver" in call for call in init.calls)
    connecting.hide_output()
    connecting.join_or_start_ray()
    assert init.calls[-1]["log_to_driver"] is False


def test_a_ray_outlasts_the_event_loop_that_it_was_started_for(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Linux ends Ray's processes with the thread that started them."""
    threads: list[threading.Thread] = []
    monkeypatch.setattr(ray, "init", lambda **_: threads.append(threading.current_thread()))
    asyncio.run(asyncio.to_thread(connecting.join_or_start_ray))
    assert [thread.is_alive() for thread in threads] == [True]
    monkeypatch.setattr(ray, "init", Inits(RuntimeError("no room")))
    with pytest.raises(errors.ClusterError, match="no room"):
        asyncio.run(asyncio.to_thread(connecting.join_or_start_ray))


def test_a_ray_that_runs_here_is_joined(alone: None, monkeypatch: pytest.MonkeyPatch) -> None:
    init = Inits()
    monkeypatch.setattr(ray, "init", init)
    monkeypatch.setattr(connecting, "address_to_join", lambda *_: "127.0.0.1:6379")
    connecting.join_or_start_ray()
    assert [call["address"] for call in init.calls] == ["127.0.0.1:6379"]


class Started(Inits):
    """Takes `ray.init`'s calls, and connects."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.members: list[int] = []
        self.number = 0
        monkeypatch.setattr(ray, "init", self)
        monkeypatch.setattr(ray, "is_initialized", lambda: self.number > 0)
        monkeypatch.setattr(ray, "shutdown", self.leave)
        monkeypatch.setattr(connecting, "ray_connection_id", lambda: b"%d" % self.number)
        monkeypatch.setattr(connecting, "running_clusters", lambda: ["prod"])
        monkeypatch.setattr(connecting, "running_members", lambda name: self.members)

    def __call__(self, **arguments: Any) -> None:
        super().__call__(**arguments)
        self.number = len(self.calls)

    def leave(self) -> None:
        self.number = 0


def test_a_ray_ends_that_was_started_for_a_cluster_that_did_not_start(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = Started(monkeypatch)

    def goes_on() -> bool:
        connecting.shutdown_unused_ray()
        return ray.is_initialized()

    connecting.join_or_start_ray("prod")
    assert not goes_on()
    connecting.join_or_start_ray("prod")
    started.members = [1]  # it is late
    assert goes_on()
    started.members = []
    connecting.join_ray("other")  # another thread uses it, too
    assert goes_on()
    ray.shutdown()
    ray.init(address="the user's own")
    connecting.join_or_start_ray("prod")
    assert goes_on()


@pytest.mark.parametrize("has_ray", [False, True], ids=["own Ray", "the user's"])
def test_the_slower_of_two_programs_joins_the_faster(
    monkeypatch: pytest.MonkeyPatch, has_ray: bool
) -> None:
    tries, joined = iter([errors.ClusterHeld("another was faster"), None]), []

    started = SimpleNamespace(client=None, wait_for_all_operations=lambda _: asyncio.sleep(0))

    async def start(*_: Any) -> SimpleNamespace:
        if (error := next(tries)) is not None:
            raise error
        return started

    async def no_archive(client: None) -> None:
        return None

    monkeypatch.setattr("raycons.features.archive.lifecycle.link_of", no_archive)
    monkeypatch.setattr(lifecycle, "with_raycons", start)
    monkeypatch.setattr(AsyncCluster, "_of", lambda connection: connection)
    monkeypatch.setattr(lifecycle, "shutdown_unused_ray", lambda: None)
    monkeypatch.setattr(lifecycle, "join_ray", lambda *cluster: joined.append(cluster))
    monkeypatch.setattr(ray, "is_initialized", lambda: has_ray)
    starting = start_cluster("prod", ClusterSettings(path="/data"), timeout_s=1.0)
    if has_ray:
        with pytest.raises(errors.ClusterHeld):
            asyncio.run(starting)
    else:
        assert asyncio.run(starting) is started
    assert joined == ([] if has_ray else [("prod", "/data")])


def test_only_a_ray_that_was_started_to_last_is_for_several_hosts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = SimpleNamespace(head=False, gcs_address="192.0.2.7:6379")
    monkeypatch.setattr(ray._private.worker, "_global_node", node)
    monkeypatch.setattr(host_count, "joined_head", lambda: node.gcs_address)
    monkeypatch.setattr(host_count, "read_ray_record", lambda: None)
    monkeypatch.setattr(services, "find_bootstrap_address", lambda _: "192.0.2.7:6379")
    assert not host_count._is_single_host_ray()
    node.gcs_address = "127.0.0.1:50007"  # of another program
    assert host_count._is_single_host_ray()


def test_a_program_leaves_a_ray_that_has_ended(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As that of another program, which ends with it."""
    started = Started(monkeypatch)
    monkeypatch.setattr(connecting, "address_to_join", lambda *_: "127.0.0.1:6379")
    monkeypatch.setattr(connecting, "is_node_gone", lambda: False)
    connecting.join_ray("prod")
    connecting.join_ray("prod")
    assert len(started.calls) == 1
    monkeypatch.setattr(connecting, "is_node_gone", lambda: True)
    monkeypatch.setattr(connecting, "address_to_join", lambda *_: None)
    monkeypatch.setattr(connecting.os, "getppid", lambda: 1)  # Ray would end this program, too
    with pytest.raises(errors.ClusterError, match="Restart the program or the notebook's kernel"):
        connecting.join_or_start_ray("prod")
    monkeypatch.setattr(connecting.os, "getppid", lambda: 7)
    connecting.join_or_start_ray("prod")
    assert [call["address"] for call in started.calls] == ["127.0.0.1:6379", "local"]
    connecting.join_ray("prod")  # the user's own, or one that this process started, is never left
    assert len(started.calls) == 2


@pytest.mark.parametrize("head_exits", [True, False])
def test_a_program_that_lost_its_node_rejoins_only_a_head_that_stays(
    alone: None, monkeypatch: pytest.MonkeyPatch, head_exits: bool
) -> None:
    started, head = Started(monkeypatch), "127.0.0.1:6379"
    answers = iter([True] * 3)  # one for the first join, and two after the node has ended
    monkeypatch.setattr(heads, "is_alive", lambda at: at == head and next(answers, not head_exits))
    monkeypatch.setattr(heads, "SHUTDOWN_S", 60.0 if head_exits else 0.0)
    monkeypatch.setattr(connecting, "joined_head", lambda: head)
    monkeypatch.setattr(
        connecting, "address_to_join", lambda *_: head if heads.is_alive(head) else None
    )
    monkeypatch.setattr(connecting.os, "getppid", lambda: 7)
    connecting.join_ray("prod")
    monkeypatch.setattr(connecting, "is_node_gone", lambda: True)
    connecting.join_or_start_ray("prod")
    assert [call["address"] for call in started.calls] == [head, "local" if head_exits else head]


def test_a_join_that_hangs_times_out_and_is_not_started_twice(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    started, head_returns = Started(monkeypatch), threading.Event()
    init = ray.init
    # Ray counts as initialized before `ray.init` returns.
    monkeypatch.setattr(ray, "init", lambda **given: (init(**given), head_returns.wait(15)))
    monkeypatch.setattr(connecting, "address_to_join", lambda *_: "127.0.0.1:6379")
    monkeypatch.setattr(connecting, "JOIN_S", 0.01)
    for join in (connecting.join_ray, connecting.join_or_start_ray):
        with pytest.raises(errors.ClusterError, match=r"timed out after 0\.01 s\. Its head"):
            join("prod")
    assert connecting.is_head_lost()  # so the program exits without waiting for Ray
    monkeypatch.setattr(connecting, "JOIN_S", 60.0)
    head_returns.set()
    connecting.join_ray("prod")
    assert len(started.calls) == 1


def test_a_program_that_joins_outlasts_an_absent_head(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = "RAY_gcs_rpc_server_reconnect_timeout_s"
    monkeypatch.setattr(connecting, "address_to_join", lambda *_: "127.0.0.1:6379")
    read: list[str] = []
    monkeypatch.setattr(
        connecting, "reload_ray_settings", lambda: read.append(connecting.os.environ[name])
    )
    monkeypatch.setattr(ray, "init", Inits())
    monkeypatch.delenv(name, raising=False)
    connecting.join_or_start_ray()
    monkeypatch.setenv(name, "7")
    connecting.join_or_start_ray()
    assert read == ["1000000", "7"]


def test_a_command_line_that_is_no_text_does_not_keep_a_program_from_ray(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ray sends the command line of a driver to its head."""
    sent: list[bytes] = []
    arguments = ["raycons", "kv", "put", "k", "\udcff"]  # how Python writes the byte 0xff
    monkeypatch.setattr(sys, "orig_argv", arguments)
    monkeypatch.setattr(utils, "get_entrypoint_name", utils.get_entrypoint_name)  # restored later
    monkeypatch.setattr(connecting, "address_to_join", lambda *_: "127.0.0.1:6379")
    monkeypatch.setattr(ray, "init", lambda **_: sent.append(utils.get_entrypoint_name().encode()))
    connecting.join_or_start_ray()
    assert sent == [rb"raycons kv put k \udcff"]


def test_threads_that_begin_together_join_once(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    joined = threading.Event()
    together = threading.Barrier(4)
    monkeypatch.setattr(ray, "is_initialized", joined.is_set)
    calls: list[str] = []

    def init(address: str, **_: Any) -> None:
        calls.append(address)
        time.sleep(0.01)  # here the others would call it, too
        joined.set()

    def begin() -> None:
        together.wait()
        connecting.join_ray("prod")

    monkeypatch.setattr(ray, "init", init)
    monkeypatch.setattr(connecting, "address_to_join", lambda *_: "127.0.0.1:6379")
    with ThreadPoolExecutor(4) as threads:
        for done in [threads.submit(begin) for _ in range(4)]:
            done.result()
    assert len(calls) == 1


def test_a_cluster_is_not_looked_for_without_a_ray(alone: None) -> None:
    with pytest.raises(errors.ClusterNotFound, match="Ray is not running here"):
        connecting.join_ray("prod")


def test_a_missing_token_is_named_with_its_remedy(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    refused = RuntimeError("Token authentication is enabled, but no token was found")
    monkeypatch.setattr(ray, "init", Inits(refused))
    with pytest.raises(errors.ClusterError) as told:
        connecting.join_or_start_ray()
    for word in ("RAY_AUTH_TOKEN", "RAY_AUTH_TOKEN_PATH", "authentication is enabled"):
        assert word in str(told.value)


def test_a_home_that_cannot_hold_a_token_is_named_with_the_remedy(
    alone: None, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in (tokens.TOKEN, tokens.PATH):
        monkeypatch.delenv(name, raising=False)
    for refused in (  # by Ray 2.60 and 2.61
        OSError(30, "Read-only file system", f"{tmp_path}/.ray"),
        RuntimeError(f"Failed to create {tmp_path}/.ray: Read-only file system"),
    ):
        monkeypatch.setattr(ray, "init", Inits(refused))
        with pytest.raises(errors.ClusterError, match=r"Read-only.*as the token in RAY_AUTH_TOKEN"):
            connecting.join_or_start_ray()


def test_a_ray_that_does_not_start_is_an_error_of_the_cluster(
    alone: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ray raises a bare Exception where its own processes do not come up in time."""
    monkeypatch.setattr(ray, "init", Inits(Exception("The current node timed out")))
    for address in (None, "127.0.0.1:6379"):
        monkeypatch.setattr(connecting, "address_to_join", lambda *_, address=address: address)
        with pytest.raises(errors.ClusterError, match="The current node timed out"):
            connecting.join_or_start_ray()


def test_a_ray_that_keeps_silent_does_not_keep_a_program_from_ending(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Python waits for the threads of its executors, but not for daemon threads."""
    daemons: list[bool] = []

    def ask(*_: Any) -> None:
        daemons.append(threading.current_thread().daemon)
        raise errors.Unavailable("Ray does not answer")

    monkeypatch.setattr(member_actors, "running_members", ask)
    monkeypatch.setattr(hosts, "ray_nodes", ask)
    for module in (joining, listing):
        monkeypatch.setattr(module, "running_clusters", ask)
    for question in (
        member_actors.find_cluster("prod"),
        hosts.on_every_node(ask, ()),
        joining.not_found_error("prod", ""),
        listing.list_clusters(with_ray=True),
    ):
        with pytest.raises(errors.Unavailable):
            asyncio.run(question)
    assert daemons == 4 * [True]


def test_a_ray_that_another_thread_is_leaving_is_no_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with monkeypatch.context() as patch:
        leaving = SimpleNamespace(core_worker=object(), node=None)
        patch.setattr(ray._private.worker, "global_worker", leaving)
        assert ray_connection_id() == b""
