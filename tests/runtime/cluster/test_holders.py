"""A start ends orphaned members that hold its stores, but not the members of a living Ray.

The raylets are simulated by processes of that name. Those that ended stay zombies, as in many
containers.
"""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raycons.errors import ClusterExists, ClusterHeld, StoreLocked
from raycons.runtime.cluster import hosts
from raycons.runtime.cluster.markers import ClusterMarker, write_marker
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors
from raycons.runtime.cluster.settings import ClusterSettings, Storage
from raycons.runtime.cluster.store_holders import (
    holding_ray_address,
    kill_orphan,
    lock_cluster,
    lock_holder_of,
)
from raycons.runtime.cluster.supervision import membership, opening
from raycons.runtime.cluster.supervision.supervising import SupervisorLoop
from raycons.runtime.member.ray_support.raylet import RAYLET_PID
from raycons.runtime.store import directory

Start = Callable[..., subprocess.Popen[bytes]]

WAIT = "import sys; print(flush=True); sys.stdin.read()"
HOLD = "import pathlib, sys; from raycons.runtime.store import directory as d; "
HOLD += "held = d.open(pathlib.Path(sys.argv[1]), 'prod', 1); " + WAIT
SUPERVISE = "import sys; from raycons.runtime.cluster.store_holders import lock_cluster; "
SUPERVISE += "lock_cluster('prod'); " + WAIT
WATCH = """
import asyncio
from raycons.runtime.member.ray_support.raylet import exit_with_raylet
async def live():
    exit_with_raylet()
    print(flush=True)
    await asyncio.sleep(60)
asyncio.run(live())
"""


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts Python code in a process of its own, and waits until it says that it is ready."""
    started: list[subprocess.Popen[bytes]] = []

    def begin(code: str, *arguments: str, program: str = sys.executable, raylet: int = 0) -> object:
        process = subprocess.Popen(
            [program, "-c", code, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=os.environ | {RAYLET_PID: str(raylet)},
        )
        started.append(process)
        assert process.stdout is not None
        assert process.stdout.readline() == b"\n"
        return process

    yield begin  # type: ignore[misc]
    for process in started:
        process.kill()
        process.communicate()


@pytest.fixture
def raylet(processes: None, start: Start, tmp_path: Path) -> subprocess.Popen[bytes]:
    """The raylet of another Ray, started by this process."""
    program = tmp_path / "raylet"
    program.symlink_to(sys.executable)
    return start(
        WAIT,
        *("--cluster-id=another", "--gcs-address=192.0.2.7:6379"),
        f"--session-name=session_2026-12-22_04-00-00_1_{os.getpid()}",
        program=str(program),
    )


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the only store of cluster "prod" lies."""
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    directory.create(tmp_path, cluster_name="prod", cluster_id="u", replica=1)
    (tmp_path / "prod/replica-1/settings.json").write_bytes(
        hosts.encode_settings(ClusterSettings())
    )
    return tmp_path / "prod" / "replica-1"


def kill_unreaped(process: subprocess.Popen[bytes]) -> None:
    os.kill(process.pid, 9)
    stat = Path(f"/proc/{process.pid}/stat")
    deadline = time.monotonic() + 10
    while " Z " not in stat.read_text():
        assert time.monotonic() < deadline
        time.sleep(0.001)


@pytest.mark.parametrize(
    "python", ["", "import os; vars(os).pop('pidfd_open', None)"], ids=["usual", "conda"]
)
def test_a_member_ends_with_its_raylet(
    start: Start, raylet: subprocess.Popen[bytes], python: str
) -> None:
    member = start(python + WATCH, raylet=raylet.pid)
    assert member.poll() is None
    kill_unreaped(raylet)
    assert member.wait(10) == 0


@pytest.mark.usefixtures("processes")
def test_a_member_goes_on_where_its_raylet_cannot_be_seen(start: Start) -> None:
    unrelated = start(WAIT)  # has the raylet's number in this container
    member = start(WATCH, raylet=unrelated.pid)
    unrelated.kill()
    unrelated.wait(10)
    with pytest.raises(subprocess.TimeoutExpired):
        member.wait(0.3)


def test_an_orphan_makes_way(
    start: Start,
    raylet: subprocess.Popen[bytes],
    store: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delattr(os, "pidfd_open", raising=False)  # as in Conda's Python
    monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)
    orphan = start(HOLD, str(store.parent.parent), raylet=raylet.pid)
    kill_unreaped(raylet)
    held = lock_holder_of(store)
    assert held is not None
    assert (held.pid, held.orphaned) == (orphan.pid, True)
    assert kill_orphan(store)
    assert orphan.wait(10) == -9
    directory.open(store.parent.parent, "prod", 1).close()


def test_a_cluster_that_runs_in_another_ray_is_left_alone_and_named(
    start: Start, raylet: subprocess.Popen[bytes], store: Path
) -> None:
    member = start(HOLD, str(store.parent.parent), raylet=raylet.pid)
    assert not kill_orphan(store)
    here = hosts.look_here("prod", None, "n1")
    with pytest.raises(ClusterHeld) as refused:
        asyncio.run(opening.create_or_resume("prod", ClusterSettings(), [here]))
    told = str(refused.value)
    assert f"process {os.getpid()} ({sys.orig_argv[0]} " in told
    assert "RAY_ADDRESS=192.0.2.7:6379" in told
    assert "destroy" not in told
    assert member.poll() is None


@pytest.mark.parametrize("path", [None, "elsewhere"])
def test_a_cluster_is_found_by_its_members(
    start: Start, raylet: subprocess.Popen[bytes], store: Path, tmp_path: Path, path: str | None
) -> None:
    assert holding_ray_address("prod") == ""
    root = tmp_path
    if path is not None:
        root = store.parent.parent / path
        root.mkdir()
        store.parent.rename(root / "prod")
        write_marker(ClusterMarker(name="prod", uuid="u", path=str(root)))
    start(HOLD, str(root), raylet=raylet.pid)
    assert holding_ray_address("prod") == "192.0.2.7:6379"
    kill_unreaped(raylet)
    assert holding_ray_address("prod") == ""  # its member is an orphan


def test_two_rays_never_run_one_cluster(
    start: Start, raylet: subprocess.Popen[bytes], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Not even while they create it, and neither has a store."""
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    supervisor = start(SUPERVISE, raylet=raylet.pid)
    assert holding_ray_address("prod") == "192.0.2.7:6379"
    with pytest.raises(ClusterHeld, match=r"ray\.shutdown\(\).*RAY_ADDRESS=192\.0\.2\.7:6379"):
        lock_cluster("prod")
    supervisor.kill()
    supervisor.wait(10)
    assert holding_ray_address("prod") == ""
    lock_cluster("prod")
    lock_cluster("prod")  # the lock is this Ray's own
    assert (tmp_path / "prod" / "lock").read_text() == f"{os.getpid()}\n"
    hosts.destroy_here("prod", None, "")
    assert not (tmp_path / "prod").exists()


@pytest.mark.parametrize(
    ("storage", "fails", "held"),
    [("disk", False, True), ("disk", True, False), ("memory", False, False)],
)
def test_only_a_cluster_on_disk_that_started_is_kept_from_other_rays(
    storage: Storage, fails: bool, held: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def create(*_: object) -> None:
        if fails:
            raise ClusterExists("it was stopped with other settings")

    async def survey(*_: object) -> list[hosts.HostReport]:
        return []

    async def adopt(_: str) -> None:
        return None

    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    monkeypatch.setattr(membership, "find_member_actors", adopt)
    monkeypatch.setattr(membership, "create_or_resume", create)
    monkeypatch.setattr(membership, "inspect_hosts", survey)

    async def start() -> None:
        keeper = membership.MemberManager("prod")
        with contextlib.suppress(ClusterExists):
            await keeper._open_cluster(ClusterSettings(storage=storage), deadline=0.0)
        other = lock_cluster("prod")  # None: the lock is taken
        assert (other is None) == held
        for lock in filter(None, (other, keeper._lock)):
            os.close(lock)

    asyncio.run(start())


def test_a_restarted_supervisor_keeps_other_rays_away_also_if_a_start_reached_it_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def look(*_: object) -> bool:
        return True

    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    monkeypatch.setattr(SupervisorLoop, "_check_all_members", look)
    cluster_spec = ClusterSpec(name="prod", uuid="u", secret=b"s", settings=ClusterSettings())

    async def supervise() -> None:
        supervisor = SupervisorLoop("prod")
        supervisor._task.cancel()
        supervisor._actors = MemberActors(cluster_spec)  # the start has found it
        await supervisor._check_members()
        assert lock_cluster("prod") is None  # the lock is taken
        assert supervisor._lock is not None
        os.close(supervisor._lock)

    asyncio.run(supervise())


def test_a_cluster_starts_where_nothing_can_be_locked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path / "file"))
    lock_cluster("prod")
    assert holding_ray_address("prod") == ""


@pytest.mark.usefixtures("processes")
def test_another_process_with_the_holders_pid_is_not_killed(start: Start, store: Path) -> None:
    """In a container, processes have other numbers than outside."""
    stranger = start(WAIT)
    held = directory.open(store.parent.parent, "prod", 1)
    (store / "lock").write_text(f"{stranger.pid}\n")
    assert lock_holder_of(store) is None
    assert not kill_orphan(store)
    assert stranger.poll() is None
    with pytest.raises(StoreLocked):
        directory.open(store.parent.parent, "prod", 1)
    held.close()
