"""`at_most`: a clock that can stop and restart, and an overdue call that ends with its children."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import psutil
import pytest
import uvloop

from raycons.calling import deadlines
from raycons.calling.deadlines import Deadline, clock_stopped, current_deadline, within
from raycons.system.processes import has_ended

from .ways import QUEUES, WORKERS

PATIENCE_S = 30.0
LIMIT_S = 0.3


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(deadlines, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


def test_the_clock_stands_still_from_the_first_wait_to_the_end_of_the_last(clock: Any) -> None:
    deadline = Deadline(10.0)
    first, second = deadline.stopped(), deadline.stopped()
    clock.now += 1
    first.__enter__()
    clock.now += 100
    second.__enter__()
    first.__exit__(None, None, None)
    clock.now += 100
    assert deadline.left_s() == 9
    second.__exit__(None, None, None)
    clock.now += 2
    assert deadline.left_s() == 7


def test_a_restart_gives_the_whole_time_also_during_a_wait(clock: Any) -> None:
    deadline = Deadline(10.0)
    clock.now += 11
    with deadline.stopped():
        assert deadline.left_s() == -1
        clock.now += 100
        deadline.restart()
        clock.now += 100
    assert deadline.left_s() == 10


def waits_for_a_permit(_: Any) -> str:
    with clock_stopped():
        time.sleep(2 * LIMIT_S)
    return "done"


async def awaits_a_permit(hangs: bool) -> str:
    with clock_stopped():
        await asyncio.sleep(2 * LIMIT_S)
    if hangs:
        await asyncio.sleep(PATIENCE_S)
    return "done"


@pytest.mark.slow
@pytest.mark.parametrize("way", ["map, side by side", "work, side by side"])
def test_a_wait_for_a_permit_does_not_count(way: str) -> None:
    with mock.patch("raycons.batches.running.watchdog.Watchdog._end"):  # it ends the process
        assert WORKERS[way](waits_for_a_permit, [0], at_most=LIMIT_S) == ["done"]
        done, overdue = WORKERS[way](awaits_a_permit, [False, True], at_most=LIMIT_S)
    assert done == "done"
    assert "at_most" in overdue.error


# --- children -------------------------------------------------------------------------------------

# The shell waits for a child of its own, whose id it writes to a file.
SHELL = "sleep 600 & echo $! > {}; wait"


@pytest.fixture
def file(tmp_path: Path, processes: None) -> Iterator[Path]:
    yield (file := tmp_path / "pid")
    with suppress(FileNotFoundError, psutil.Error):
        child = psutil.Process(int(file.read_text()))
        if child.cmdline() == ["sleep", "600"]:
            child.kill()


def wait_for_the_end(pid: int) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not has_ended(pid):
        assert time.monotonic() < deadline, "the child runs on"
        time.sleep(0.01)


def wait_for_the_start(file: Path) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not (file.exists() and file.read_text()):
        assert time.monotonic() < deadline, "the child has not started"
        time.sleep(0.01)


def runs_a_command(file: Path) -> int:
    with clock_stopped():
        child = subprocess.Popen(["sh", "-c", SHELL.format(file)])
        wait_for_the_start(file)
    return child.wait()


async def runs_it_in_a_thread(file: Path) -> int:
    return await asyncio.to_thread(runs_a_command, file)


async def runs_it_in_an_executor(file: Path) -> int:
    return await asyncio.get_running_loop().run_in_executor(None, runs_a_command, file)


async def awaits_a_command(file: Path, *, kills: bool = False) -> int:
    with clock_stopped():
        child = await asyncio.create_subprocess_shell(SHELL.format(file))
        await asyncio.to_thread(wait_for_the_start, file)
    try:
        return await child.wait()
    finally:
        if kills:  # only the shell
            child.kill()
        await asyncio.wait_for(child.wait(), PATIENCE_S)


async def kills_its_command(file: Path) -> int:
    return await awaits_a_command(file, kills=True)


@pytest.mark.parametrize(
    ("way", "function"),
    [
        ("map", awaits_a_command),
        ("map, side by side", runs_it_in_a_thread),
        ("map", runs_it_in_an_executor),
        ("work", kills_its_command),
        ("aio work, side by side", awaits_a_command),
        *((way, runs_a_command) for way in QUEUES),
    ],
)
def test_an_overdue_call_ends_with_its_processes(way: str, function: Any, file: Path) -> None:
    with mock.patch("raycons.batches.running.watchdog.Watchdog.look"):  # it ends the process
        (failed,) = WORKERS[way](function, [file], at_most=0.05)
    assert "at_most" in failed.error
    wait_for_the_end(int(file.read_text()))


async def overdue(call: Any) -> None:
    current_deadline.set(deadline := Deadline(0.05))
    with pytest.raises(TimeoutError, match="at_most"):
        await within(deadline, call)


def test_on_rays_event_loop_the_children_of_other_calls_live_on(file: Path) -> None:
    async def main() -> None:
        call = asyncio.create_task(overdue(awaits_a_command(file)))
        await asyncio.sleep(0)
        current_deadline.set(Deadline(PATIENCE_S))
        other = await asyncio.create_subprocess_exec("cat", stdin=subprocess.PIPE)
        await call
        await other.communicate(b"\n")
        assert other.returncode == 0

    uvloop.run(main())
    wait_for_the_end(int(file.read_text()))


@pytest.mark.usefixtures("processes")
def test_a_forked_child_has_no_deadline() -> None:
    token = current_deadline.set(Deadline(PATIENCE_S))
    if not (pid := os.fork()):
        os._exit(current_deadline.get() is not None)
    current_deadline.reset(token)
    assert os.waitpid(pid, 0)[1] == 0


@pytest.mark.usefixtures("processes")
def test_a_process_of_multiprocessing_ends_and_a_pool_that_calls_share_does_not() -> None:
    context = multiprocessing.get_context("spawn")
    child = context.Process(target=time.sleep, args=[60], daemon=True)

    async def call() -> None:
        with clock_stopped():
            await asyncio.wrap_future(pool.submit(abs, 0))
            child.start()
        await asyncio.sleep(PATIENCE_S)

    with ProcessPoolExecutor(1, context) as pool:
        asyncio.run(overdue(call()))
        child.join(PATIENCE_S)
        assert (child.exitcode, pool.submit(abs, -1).result()) == (-9, 1)
