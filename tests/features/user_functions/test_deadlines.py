"""`at_most`: a clock that can stop and restart, and an overdue call that ends with its children."""

import asyncio
import multiprocessing
import os
import pickle
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import psutil
import pytest
import uvloop
from ray._private.services import ConsolePopen

from raycons.features.jobs.maps.running import watchdog
from raycons.features.jobs.maps.running.monitor import Monitor
from raycons.features.jobs.maps.running.worker import CannotRun
from raycons.features.user_functions import deadlines
from raycons.features.user_functions.deadlines import (
    Deadline,
    clock_stopped,
    current_deadline,
    within,
)
from raycons.runtime.system.processes import has_ended
from tests.waiting import eventually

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
    with mock.patch(
        "raycons.features.jobs.maps.running.watchdog.Watchdog._end"
    ):  # it ends the process
        assert WORKERS[way](waits_for_a_permit, [0], at_most=LIMIT_S) == ["done"]
        done, overdue = WORKERS[way](awaits_a_permit, [False, True], at_most=LIMIT_S)
    assert done == "done"
    assert "at_most" in overdue.error


# --- children -------------------------------------------------------------------------------------

# The shell waits for a child of its own, whose id it writes to a file.
SHELL = "sleep 600 & echo $! > {}; wait"
ORPHAN = SHELL.removesuffix("; wait")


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


def calls_the_system(file: Path) -> int:
    def hold_the_clock() -> None:
        with clock_stopped():
            held.set()
            wait_for_the_start(file)

    held = threading.Event()
    threading.Thread(target=hold_the_clock).start()
    held.wait(PATIENCE_S)
    return os.system(SHELL.format(file))


async def calls_the_system_in_a_thread(file: Path) -> int:
    return await asyncio.to_thread(calls_the_system, file)


def runs_it_in_its_own_pool(file: Path) -> int:
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(runs_a_command, file).result()


def runs_it_in_its_own_thread(file: Path) -> None:
    (thread := threading.Thread(target=runs_a_command, args=[file], daemon=True)).start()
    thread.join(PATIENCE_S)


async def leaves_an_orphan(file: Path) -> None:
    with clock_stopped():
        shell = await asyncio.create_subprocess_shell(ORPHAN.format(file))
        await shell.wait()
    await asyncio.sleep(PATIENCE_S)


@pytest.mark.parametrize(
    ("way", "function"),
    [
        ("map", calls_the_system_in_a_thread),
        ("work", calls_the_system),
        ("work", runs_it_in_its_own_pool),
        ("work, side by side", runs_it_in_its_own_thread),
        ("aio work", leaves_an_orphan),
        ("map", awaits_a_command),
        ("map, side by side", runs_it_in_a_thread),
        ("map", runs_it_in_an_executor),
        ("work", kills_its_command),
        ("aio work, side by side", awaits_a_command),
        *((way, runs_a_command) for way in QUEUES),
    ],
)
def test_an_overdue_call_ends_with_its_processes(way: str, function: Any, file: Path) -> None:
    with mock.patch(
        "raycons.features.jobs.maps.running.watchdog.Watchdog.look"
    ):  # it ends the process
        (failed,) = WORKERS[way](function, [file], at_most=LIMIT_S)
    assert "at_most" in failed.error
    wait_for_the_end(int(file.read_text()))


def test_a_worker_that_ends_for_a_stuck_call_takes_its_orphans_along(file: Path) -> None:
    reported, system = threading.Event(), mock.Mock()

    def hangs(_: Any) -> None:
        with clock_stopped():
            subprocess.call(ORPHAN.format(file), shell=True)
        reported.wait(PATIENCE_S)

    async def report_stuck(monitor: Monitor) -> None:
        monitor.fail(CannotRun("killed"))
        reported.set()

    with (
        mock.patch("raycons.features.jobs.maps.running.worker.load_function", return_value=hangs),
        mock.patch.multiple(watchdog, os=system, processes=mock.MagicMock(), EXIT_S=0),
        mock.patch.object(Monitor, "report_stuck", report_stuck),
    ):
        with pytest.raises(CannotRun, match="killed"):
            WORKERS["map"](abs, [0], at_most=LIMIT_S)
        eventually(lambda: system._exit.called)
    wait_for_the_end(int(file.read_text()))


async def overdue(call: Any) -> None:
    current_deadline.set(deadline := Deadline(0.05))
    with pytest.raises(TimeoutError, match="at_most"):
        await within(deadline, call)


@pytest.mark.parametrize("function", [awaits_a_command, leaves_an_orphan])
def test_on_rays_event_loop_the_children_of_other_calls_live_on(function: Any, file: Path) -> None:
    async def main() -> None:
        call = asyncio.create_task(overdue(function(file)))
        await asyncio.sleep(0)
        current_deadline.set(Deadline(PATIENCE_S))
        other = await asyncio.create_subprocess_exec("cat", stdin=subprocess.PIPE)
        await call
        await other.communicate(b"\n")
        assert other.returncode == 0

    uvloop.run(main())
    wait_for_the_end(int(file.read_text()))


@pytest.mark.usefixtures("processes")
def test_a_task_that_outlives_an_overdue_call_serves_others_and_its_thread_does_not() -> None:
    command, is_over, later = ["sleep", "0.2"], threading.Event(), []

    def go_on() -> int:
        is_over.wait(PATIENCE_S)
        return subprocess.call(["sleep", "30"])

    async def serve() -> list[int]:
        await asyncio.to_thread(is_over.wait, PATIENCE_S)
        child = await asyncio.create_subprocess_exec(*command)
        return [await child.wait(), await asyncio.to_thread(subprocess.call, command)]

    async def call() -> None:
        with clock_stopped():
            later.extend(map(asyncio.create_task, (serve(), asyncio.to_thread(go_on))))
            await asyncio.sleep(0)
        await asyncio.sleep(PATIENCE_S)

    async def main() -> list[Any]:
        await overdue(call())
        is_over.set()
        return await asyncio.gather(*later)

    assert asyncio.run(main()) == [[0, 0], -9]


@pytest.mark.usefixtures("processes")
def test_a_time_limit_changes_nothing_for_the_processes_of_a_call() -> None:
    def call(_: Any) -> list[Any]:
        show = "echo $SET_IN_C"
        return [
            pickle.loads(pickle.dumps(os.system))("exit 3"),
            os.system("kill -9 $$"),
            subprocess.getoutput(show),
            subprocess.check_output(show, shell=True, env={b"SET_IN_C": b"given"}),
            subprocess.check_output(show, shell=True, env={}),
        ]

    os.putenv("SET_IN_C", "inherited")
    try:
        assert QUEUES["work"](call, [0], at_most=PATIENCE_S) == [call(0)]
    finally:
        os.unsetenv("SET_IN_C")


@pytest.mark.usefixtures("processes")
def test_a_ray_that_an_overdue_call_has_started_lives_on() -> None:
    async def call() -> None:
        started.append(ConsolePopen(["cat"], stdin=subprocess.PIPE))
        await asyncio.sleep(PATIENCE_S)

    started: list[subprocess.Popen[bytes]] = []
    asyncio.run(overdue(call()))
    started[0].communicate(timeout=PATIENCE_S)
    assert started[0].returncode == 0


@pytest.mark.usefixtures("processes")
def test_a_forked_child_has_no_deadline() -> None:
    token = current_deadline.set(Deadline(PATIENCE_S))
    if not (pid := os.fork()):
        os._exit(current_deadline.get() is not None)
    current_deadline.reset(token)
    assert os.waitpid(pid, 0)[1] == 0


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("method", ["forkserver", "spawn"])
def test_a_process_of_multiprocessing_ends_and_a_pool_that_calls_share_does_not(
    method: str,
) -> None:
    context = multiprocessing.get_context(method)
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
