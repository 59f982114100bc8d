"""SIGTERM in a program that raycons has connected to Ray."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psutil
import pytest
import ray

from raycons.runtime.cluster.ray_connection import connecting, sigterm
from raycons.runtime.exit_hooks import exit_on_sigterm, has_sigterm_handler
from tests.cli.sandbox import Sandbox
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

HANDLER = "signal.signal(signal.SIGTERM, lambda *_: sys.exit(print('handled')))"
CONNECT = "raycons.connect(sys.argv[1])"
IN_ASYNCIO = "asyncio.run(aio.connect(sys.argv[1]))"

PROGRAM = """
import asyncio, signal, sys, time
import ray, raycons
from raycons import aio

{}
try:
    print("ready", flush=True)
    for _ in range(600):  # a signal just before a sleep is handled only after it
        time.sleep(0.1)
finally:
    print("finally")
"""

WORKER = """
import signal, sys, threading
import ray, raycons

def wait_for_ray(value):
    never = ray.remote(resources={"missing": 1})(lambda: 0).remote()
    signal.raise_signal(signal.SIGTERM)
    threading.Timer(0.5, print, ["ready"], {"flush": True}).start()
    ray.get(never)

ray.init(log_to_driver=False)
queue = raycons.connect(sys.argv[1]).queue("waits", attempts=2)
queue.put(1)
print(queue.work(wait_for_ray), *[f"{each.state} {each.deliveries}" for each in queue.items()])
"""


@pytest.fixture(scope="module")
def name(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A cluster in the Ray of the tests, which other programs join."""
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("sigterm"))
    cluster_factory.start(storage="memory", replicas=1)
    yield cluster_factory.name
    cluster_factory.clear()


def ready(*arguments: str, env: dict[str, str] | None = None) -> subprocess.Popen[str]:
    """A Python program, once it has printed its first line."""
    process = subprocess.Popen(
        [sys.executable, *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=env,
    )
    assert process.stdout is not None
    assert process.stdout.readline(), process.communicate()
    return process


def terminated(process: subprocess.Popen[str]) -> tuple[int, list[str]]:
    """The exit code after SIGTERM, and the rest of the output."""
    process.terminate()
    try:
        output, errors = process.communicate(timeout=60)
    finally:
        process.kill()
    assert "SIGTERM" not in errors
    return process.returncode, output.split()


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("lines", "code", "output"),
    [
        pytest.param([HANDLER, CONNECT], 0, ["handled", "finally"], id="handler"),
        pytest.param([CONNECT], 15, ["finally"], id="none"),
        pytest.param([HANDLER, IN_ASYNCIO], 0, ["handled", "finally"], id="asyncio, handler"),
        pytest.param([IN_ASYNCIO], -15, [], id="asyncio, none", marks=pytest.mark.long),
        pytest.param(
            [HANDLER, CONNECT, "ray.shutdown()"],
            0,
            ["handled", "finally"],
            id="after it left",
            marks=pytest.mark.long,
        ),
    ],
)
def test_a_program_that_connects_keeps_its_handler_and_dumps_nothing(
    name: str, monkeypatch: pytest.MonkeyPatch, lines: list[str], code: int, output: list[str]
) -> None:
    monkeypatch.setenv("RAY_ADDRESS", ray.get_runtime_context().gcs_address)
    assert terminated(ready("-c", PROGRAM.format("\n".join(lines)), name)) == (code, output)


def test_a_second_sigterm_interrupts_an_item_that_waits_for_ray(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAY_ADDRESS", ray.get_runtime_context().gcs_address)
    assert terminated(ready("-c", WORKER, name)) == (0, ["0", "free", "0"])


def test_a_command_dumps_nothing(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAY_ADDRESS", ray.get_runtime_context().gcs_address)
    command = ready("-m", "raycons", "status", "--watch", "--format", "json", "--name", name)
    assert terminated(command)[0] == 15


@pytest.mark.long
@pytest.mark.parametrize(("handler", "code"), [(HANDLER, 0), ("", 15)], ids=["handler", "none"])
def test_a_program_ends_the_ray_that_it_has_started(
    sandbox: Sandbox, handler: str, code: int
) -> None:
    program = PROGRAM.format(f"{handler}\nraycons.start('own', replicas=1)")
    owner = ready("-c", program, env=sandbox.environment)
    its_ray = psutil.Process(owner.pid).children(recursive=True)
    assert terminated(owner) == (code, ["handled", "finally"] if handler else ["finally"])

    def has_ended(process: psutil.Process) -> bool:
        try:
            return not process.is_running() or process.status() == psutil.STATUS_ZOMBIE
        except psutil.NoSuchProcess:
            return True

    eventually(lambda: all(map(has_ended, its_ray)), within_s=60, what="its Ray ends")


@pytest.fixture
def received() -> Iterator[list[int]]:
    """The signals that a handler of this process gets."""
    numbers: list[int] = []
    former = signal.signal(signal.SIGTERM, lambda number, _: numbers.append(number))
    yield numbers
    signal.signal(signal.SIGTERM, former)


def test_the_handler_is_restored_after_ray_shuts_down(
    received: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace(**_: Any) -> None:
        sigterm._set_native(signal.SIGTERM, int(signal.SIG_IGN))

    monkeypatch.setattr(ray, "shutdown", replace)
    with ThreadPoolExecutor(1) as thread:
        thread.submit(connecting._shutdown).result()
    signal.raise_signal(signal.SIGTERM)
    assert received == [signal.SIGTERM]


def test_only_the_programs_own_handler_counts(received: list[int]) -> None:
    assert has_sigterm_handler()
    for handler, counts in (
        (signal.SIG_IGN, True),
        (signal.SIG_DFL, False),
        (exit_on_sigterm, False),
    ):
        signal.signal(signal.SIGTERM, handler)
        assert has_sigterm_handler() == counts
