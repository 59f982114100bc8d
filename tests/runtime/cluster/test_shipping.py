"""How workers without raycons get it. Ray is simulated here; tests/cli has real workers."""

import asyncio
import os
import subprocess
import sys
import sysconfig
import zipfile
from collections.abc import Callable
from io import BytesIO
from pathlib import Path
from typing import Any

import cloudpickle
import pytest

from raycons.errors import ClusterError
from raycons.runtime.cluster import hosts
from raycons.runtime.cluster.ray_connection import shipping
from raycons.runtime.single_paxos import lifecycle as synods

LACKING = "The remote function failed to import on the worker. No module named 'raycons'"


def run_bare(code: str, *places: Path, stdin: bytes = b"") -> str:
    """Run Python where what is installed can be imported, but raycons only from `places`."""
    path = os.pathsep.join([*map(str, places), sysconfig.get_paths()["purelib"]])
    done = subprocess.run(
        [sys.executable, "-S", "-c", code],
        input=stdin,
        capture_output=True,
        env={"PYTHONPATH": path},
        cwd="/",
        check=True,
    )
    return done.stdout.decode().strip()


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    ("task", "answer"),
    [(shipping.missing_packages_task(), "False"), (shipping.noop_task(), "True")],
)
def test_the_probe_of_a_bare_worker_needs_no_raycons(
    task: Callable[..., bool], answer: str
) -> None:
    ask = "import cloudpickle, sys; print(cloudpickle.load(sys.stdin.buffer)('n1')); "
    ask += "assert 'raycons' not in sys.modules"
    assert run_bare(ask, stdin=cloudpickle.dumps(task)) == answer


@pytest.mark.usefixtures("processes")
def test_what_is_sent_is_the_whole_package(tmp_path: Path) -> None:
    content = shipping._zipped()
    assert content == shipping._zipped()  # Ray keeps one of each
    zipfile.ZipFile(BytesIO(content)).extractall(tmp_path)
    load = "import raycons.runtime.member.process.lifecycle as it; print(it.__file__)"
    assert run_bare(load, tmp_path) == str(
        tmp_path / "raycons" / "runtime/member/process/lifecycle.py"
    )
    assert (tmp_path / "raycons" / "runtime-env.yaml").exists()


def test_a_call_is_made_again_once_the_workers_have_raycons(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sent: list[bool] = []

    async def on_every_node(function: Any, arguments: Any, timeout_s: float = 0) -> dict[str, Any]:
        if function is hosts.look_here and not sent:
            raise RuntimeError(LACKING)
        return {"n1": True}

    def send(*, with_packages: bool) -> None:
        sent.append(with_packages)

    monkeypatch.setattr(hosts, "on_nodes", on_every_node)
    monkeypatch.setattr(shipping, "upload_raycons", send)
    assert asyncio.run(hosts.on_every_node(hosts.look_here, ("prod", None))) == {"n1": True}
    assert sent == [True]


def test_other_failures_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*asked: Any) -> None:
        raise ClusterError("the disk is gone")

    monkeypatch.setattr(hosts, "on_nodes", refuse)
    with pytest.raises(ClusterError, match="the disk is gone"):
        asyncio.run(hosts.on_every_node(hosts.look_here, ("prod", None)))


def test_a_synod_is_made_again_once_the_workers_have_raycons(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    attempts: list[str] = []

    async def start(spec: Any, *asked: Any) -> str:
        attempts.append(spec.name)
        if len(attempts) == 1:
            raise RuntimeError(LACKING)
        return "the synod"

    async def nothing(*asked: Any) -> None: ...

    monkeypatch.setattr(synods, "_start", start)
    for step in ("end_actors", "remove_everywhere", "install_raycons"):
        monkeypatch.setattr(synods, step, nothing)
    settings: Any = None
    codec: Any = None
    assert asyncio.run(synods.start_synod(settings, codec, 10)) == "the synod"
    assert len({*attempts}) == 2  # the name of the first may not be free yet
