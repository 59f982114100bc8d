"""The Ray that `raycons up` starts runs as long as it has a cluster."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raycons.cli import local_ray, main
from raycons.errors import ClusterError, ClusterHeld
from raycons.runtime.cluster.ray_connection.ray_record import RECORD, LocalRay, read_ray_record
from raycons.runtime.system.processes import start_time
from tests.cli.sandbox import TIMEOUT_S, Sandbox


@pytest.fixture
def empty(processes: None) -> Iterator[Sandbox]:
    """A sandbox without a Ray."""
    sandbox = Sandbox()
    try:
        yield sandbox
    finally:
        sandbox.close()


def record_of(sandbox: Sandbox) -> Path:
    return sandbox.root / "data" / RECORD


def test_a_head_has_our_environment_unless_the_user_says_otherwise(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("RAY_ADDRESS", "elsewhere:1")
    monkeypatch.setenv("RAY_worker_niceness", "5")
    monkeypatch.delenv("RAY_event_stats", raising=False)
    environment = local_ray.head_environment()
    assert environment["RAY_worker_niceness"] == "5"
    assert environment["RAY_event_stats"] == "0"
    assert environment["RAY_AUTH_MODE"] == "token"
    assert "RAY_ADDRESS" not in environment


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (("--replicas", "0"), b"replicas=0"),
        (("--name", "a/b"), b"cluster name 'a/b'"),
    ],
)
def test_no_ray_is_started_for_wrong_arguments(
    empty: Sandbox, arguments: tuple[str, ...], says: bytes
) -> None:
    done = empty.run("up", *arguments)
    assert (done.returncode, done.stdout) == (2, b"")
    assert says in done.stderr
    assert not record_of(empty).exists()
    assert not (empty.root / "data" / local_ray.LOG).exists()


def test_a_cluster_comes_up_in_the_ray_that_stays(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """RAY_ADDRESS=local means a new Ray, and not one more that ends with the command."""
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    monkeypatch.setenv("RAY_ADDRESS", "local")
    monkeypatch.setattr(local_ray, "start", lambda: None)
    chosen: list[str | None] = []

    def start(*_: Any, **__: Any) -> None:
        chosen.append(os.environ.get("RAY_ADDRESS"))
        raise ClusterError("far enough")

    monkeypatch.setattr("raycons.start", start)
    assert main.run(["up"]) == 1
    assert chosen == [None]


@pytest.mark.parametrize("noted", ["1.2.3.4:5", "1.2.3.4:6"])
def test_a_ray_that_died_is_forgotten_but_not_the_next_one(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, noted: str
) -> None:
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    note, record = tmp_path / "ray_current_cluster", tmp_path / RECORD
    note.write_text(noted)
    died = LocalRay(os.getpid(), 1, "1.2.3.4:5", str(note))
    record.write_bytes(msgspec.json.encode(died))
    assert read_ray_record() is None
    assert not record.exists()
    assert note.exists() == (noted != died.address)


@pytest.mark.long
def test_the_ray_of_a_cluster_that_does_not_start_ends(empty: Sandbox) -> None:
    file = empty.root / "file"
    file.touch()
    done = empty.run("up", "--path", str(file / "below"))
    assert (done.returncode, done.stdout) == (1, b"")
    assert b"also stopped the Ray" in done.stderr
    assert b"Traceback" not in done.stderr
    assert not record_of(empty).exists()


@pytest.mark.long
def test_down_ends_an_empty_ray_also_where_it_finds_no_cluster(empty: Sandbox) -> None:
    subprocess.run(
        [sys.executable, "-c", "from raycons.cli import local_ray; local_ray.start()"],
        env=empty.environment,
        timeout=TIMEOUT_S,
        check=True,
    )
    record = json.loads(record_of(empty).read_bytes())
    done = empty.run("down", "--name", "nowhere", "--format", "json")
    assert (done.returncode, done.stdout) == (1, b"")
    assert b"'nowhere'" in done.stderr
    assert not record_of(empty).exists()
    assert start_time(record["pid"]) is None
    # The next one to come finds no Ray here, and may start one of its own.
    started = subprocess.run(
        [sys.executable, "-c", "import ray; ray.init(num_cpus=1, include_dashboard=False)"],
        env=empty.environment,
        timeout=TIMEOUT_S,
        capture_output=True,
        check=False,
    )
    assert started.returncode == 0, started.stderr.decode()


def test_no_ray_is_started_for_a_cluster_that_a_program_runs(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """It would end with the program, and `up` promises that it stays."""
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    monkeypatch.setenv("RAY_ADDRESS", "local")
    monkeypatch.setattr(local_ray, "start", lambda: pytest.fail("started a Ray"))

    def refuse(name: str) -> None:
        raise ClusterHeld("a notebook runs it")

    monkeypatch.setattr("raycons.runtime.cluster.store_holders.check_not_held", refuse)
    assert main.run(["up"]) == 1


def test_the_record_of_an_earlier_release_is_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    running = LocalRay(os.getpid(), start_time(os.getpid()) or 0, "1.2.3.4:5", "a note")
    earlier = msgspec.structs.asdict(running) | {"auth_mode": "token"}
    (tmp_path / RECORD).write_text(json.dumps(earlier))
    assert read_ray_record() == running
