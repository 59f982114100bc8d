"""A program whose Ray has ended gets errors, and ends, so that a service manager can restart it."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator

import psutil
import pytest

from tests.cli.sandbox import Sandbox

FIRST = """
import raycons

cluster = raycons.start("shared", replicas=1)
print("ready", flush=True)
input()
"""

SECOND = """
import sys
import ray

former = sys.excepthook  # as a library for error reports wraps it
sys.excepthook = lambda *exception: (print("reported"), former(*exception))

import raycons

cluster = raycons.start("shared", replicas=1)
print("ready", flush=True)
input()
for wait in (
    cluster.lock("a").acquire,
    cluster.queue("a").take,
    cluster.queue("a").ticket(1).result,
    cluster.limiter("a", 1).take,
    lambda: cluster.once.remote("a", int),
):
    try:
        wait()
    except raycons.RayconsError as error:
        print(type(error).__name__)
cluster.members()
"""


@contextlib.contextmanager
def ready(program: str, sandbox: Sandbox) -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE
    command = [sys.executable, "-c", program]
    with subprocess.Popen(
        command, stdin=pipe, stdout=pipe, stderr=pipe, text=True, env=sandbox.environment
    ) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n", process.communicate()
            yield process
        finally:
            process.kill()


def kill_with_its_ray(program: subprocess.Popen[str]) -> None:
    owner = psutil.Process(program.pid)
    for process in (owner, *owner.children(recursive=True)):
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()


@pytest.mark.long
@pytest.mark.parametrize("end", ["is killed", pytest.param("ends", marks=pytest.mark.long)])
def test_the_second_of_two_programs_fails_when_the_first_has_ended(
    sandbox: Sandbox, end: str
) -> None:
    with ready(FIRST, sandbox) as first, ready(SECOND, sandbox) as second:
        if end == "is killed":
            kill_with_its_ray(first)
        first.communicate("\n", timeout=60)
        output, errors = second.communicate("\n", timeout=60)
    assert output.split() == ["Unreachable"] * 5 + ["reported"]
    assert second.returncode == 1
    assert "Traceback" in errors
    assert "shut down with the program that started it" in errors


def test_programs_end_while_the_head_is_paused(sandbox: Sandbox) -> None:
    with (
        ready(FIRST, sandbox) as first,
        ready(f"{FIRST}cluster.status()", sandbox) as ends,
        ready(f"{FIRST}1 / 0", sandbox) as fails,
    ):
        its_ray = psutil.Process(first.pid).children(recursive=True)
        [head] = [process for process in its_ray if process.name() == "gcs_server"]
        head.suspend()
        try:
            for program, code in ((ends, 0), (fails, 1)):
                _, errors = program.communicate("\n", timeout=40)  # Ray waits 30 s, twice
                assert program.returncode == code, errors
            assert "ZeroDivisionError" in errors
        finally:
            head.resume()
        first.communicate("\n", timeout=60)
