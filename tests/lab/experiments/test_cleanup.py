"""An experiment on Ray leaves no process and no file, however it ends."""

import gc
import signal
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from raycons.lab import Experiment
from raycons.lab.experiments import on_ray, ray_base
from raycons.lab.experiments.ray_member import RayMember
from raycons.runtime.system.processes import has_ended

pytestmark = pytest.mark.usefixtures("ray_session")


@pytest.fixture
def pids(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[int]:
    """The processes of the test's members, whose data is in `tmp_path`."""
    started: list[int] = []
    spawn = RayMember.spawn

    async def recording(*arguments: Any) -> Any:
        info = await spawn(*arguments)
        started.append(info.pid)
        return info

    monkeypatch.setattr(RayMember, "spawn", recording)
    monkeypatch.setattr(ray_base, "store_root", lambda: tmp_path)
    return started


def is_clean(pids: list[int], folder: Path) -> bool:
    return len(pids) == 3 and all(map(has_ended, pids)) and not any(folder.glob("raycons-*"))


def interrupt() -> None:
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)


def test_after_an_interrupt_with_a_paused_member(pids: list[int], tmp_path: Path) -> None:
    x = Experiment(backend="ray", rtt_ms=20)
    x.kill("m1")
    assert sum(map(has_ended, pids)) == 1
    x.pause("m2")
    threading.Timer(0.5, interrupt).start()
    with pytest.raises(KeyboardInterrupt), x:
        x.run(60)
    assert is_clean(pids, tmp_path)


def test_after_an_interrupted_start(
    pids: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    configuration = on_ray.initial_configuration
    monkeypatch.setattr(
        on_ray, "initial_configuration", lambda *made: interrupt() or configuration(*made)
    )
    with pytest.raises(KeyboardInterrupt):
        Experiment(backend="ray")
    assert is_clean(pids, tmp_path)


def test_after_a_notebook_drops_it(pids: list[int], tmp_path: Path) -> None:
    Experiment(backend="ray", rtt_ms=20)
    deadline = time.monotonic() + 60
    while not is_clean(pids, tmp_path):
        assert time.monotonic() < deadline
        gc.collect()
        time.sleep(0.1)
