"""Benches, demos and chaos runs use the user's Ray, data and archive only if they are named."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

import pytest

from raycons import aio
from raycons.cli import main
from raycons.cli.bench import bench
from raycons.cli.tools import chaos, chaos_losses, chaos_transactions, demo
from raycons.errors import ClusterError
from raycons.lab.bench.harness import arena
from raycons.lab.bench.suite.bare_hosts import JOB_CONFIG_VARIABLE
from raycons.lab.chaos.transactions.children import private_environment
from raycons.runtime.cluster.ray_connection import connecting
from tests.lab.bench.test_arena import without_ray

Seen = Callable[[str], dict[str, str]]


@pytest.fixture
def users(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    variables = {
        "RAY_ADDRESS": "127.0.0.1:1",
        "RAY_REDIS_ADDRESS": "127.0.0.1:2",
        "RAYCONS_ARCHIVE": str(tmp_path / "archive"),
        "RAYCONS_HOME": str(tmp_path / "home"),
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    return variables


@pytest.fixture
def seen(users: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> Seen:
    """Runs a command until it would start or join a Ray; returns its values of these variables."""
    found: list[dict[str, str]] = []

    def stop(*arguments: Any, **options: Any) -> NoReturn:
        found.append({name: os.environ[name] for name in users if name in os.environ})
        raise ClusterError("the test ends here")

    for name in ("start_local_ray", "join_or_start_ray", "running_cluster", "throwaway_cluster"):
        monkeypatch.setattr(arena, name, stop)
    monkeypatch.setattr(chaos_losses, "run", stop)
    monkeypatch.setattr(chaos_transactions, "run", stop)
    monkeypatch.setattr(chaos_transactions, "check_options", lambda *_: None)
    monkeypatch.setattr(connecting, "hide_output", lambda: None)

    def run(command: str) -> dict[str, str]:
        before = [*map(os.environ.get, users)]
        assert main.run(command.split()) == 1
        assert [*map(os.environ.get, users)] == before
        return found.pop()

    return run


@pytest.mark.parametrize(
    "command",
    [
        "bench write",
        "demo",
        "demo --compare",
        "demo --dashboard",
        "chaos",
        "chaos --faults everything",
        "chaos --transactions",
    ],
)
def test_a_command_inherits_no_place(command: str, seen: Seen, users: dict[str, str]) -> None:
    variables = seen(command)
    home = variables.pop("RAYCONS_HOME")
    assert not variables
    assert home != users["RAYCONS_HOME"]
    assert not Path(home).exists()


def test_each_bench_is_isolated_that_runs_on_this_host() -> None:
    isolated = chaos.chaos.callback.__code__
    commands = [*bench.commands.values(), demo.demo]
    assert [each.name for each in commands if each.callback.__code__ is not isolated] == ["submit"]


@pytest.mark.parametrize("command", ["bench write", "chaos"])
def test_a_named_cluster_is_found_as_by_other_commands(
    command: str, seen: Seen, users: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = {name: value for name, value in users.items() if name != "RAYCONS_ARCHIVE"}
    assert seen(f"{command} --name prod") == kept
    monkeypatch.delenv("RAYCONS_HOME")  # the default one has the address of `raycons up`
    assert "RAYCONS_HOME" not in seen(f"{command} --name prod")


@pytest.mark.parametrize("command", ["bench write --ray 127.0.0.1:3", "chaos --ray 127.0.0.1:3"])
def test_a_named_ray_is_used(command: str, seen: Seen) -> None:
    variables = seen(command)
    assert variables.keys() == {"RAY_ADDRESS", "RAYCONS_HOME"}
    assert variables["RAY_ADDRESS"] == "127.0.0.1:3"


def test_an_ignored_address_is_mentioned(seen: Seen, capsys: pytest.CaptureFixture[str]) -> None:
    seen("bench write")
    assert "--ray 127.0.0.1:1" in capsys.readouterr().err


def test_a_job_measures_the_ray_that_it_was_submitted_to(
    seen: Seen, users: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(JOB_CONFIG_VARIABLE, "{}")
    variables = seen("bench write")
    assert variables.keys() == {"RAY_ADDRESS", "RAYCONS_HOME"}
    assert variables["RAY_ADDRESS"] == users["RAY_ADDRESS"]


def test_the_programs_of_a_chaos_run_inherit_no_place(users: dict[str, str]) -> None:
    assert not private_environment(Path("/run")).items() & users.items()


def test_a_throwaway_cluster_has_no_archive(monkeypatch: pytest.MonkeyPatch) -> None:
    """Notebooks make one without the command line."""

    async def start(name: str, settings: Any, **options: Any) -> NoReturn:
        raise ClusterError(f"archive={options.get('archive')}")

    async def stop(name: str, **options: Any) -> None:
        pass

    monkeypatch.setenv("RAYCONS_ARCHIVE", "/archive")
    without_ray(monkeypatch)
    monkeypatch.setattr(arena, "start_cluster", start)
    monkeypatch.setattr(aio, "stop", stop)
    with pytest.raises(ClusterError, match="archive=None"):
        asyncio.run(arena.throwaway_cluster(arena.Shape()).__aenter__())
