"""Runs and kills programs of a user's own in a sandbox."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil

from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.waiting import eventually


class Program:
    """A script that runs in a session of its own, and prints lines of JSON.

    Its output goes to files: the processes of a Ray that it starts would hold a pipe open.
    """

    def __init__(self, sandbox: Sandbox, text: str, release: Path | None = None) -> None:
        """`release` is a folder with another version of raycons, which the script then imports."""
        folder = Path(tempfile.mkdtemp(dir=sandbox.root))
        self._stdout, self._stderr = folder / "stdout", folder / "stderr"
        with self._stdout.open("wb") as stdout, self._stderr.open("wb") as stderr:
            self.process = subprocess.Popen(
                [sys.executable, "-u", "-c", textwrap.dedent(text)],
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                cwd=release or folder,
                env=sandbox.environment | {"SANDBOX": str(sandbox.root)},
                start_new_session=True,
            )

    def printed(self) -> list[Any]:
        """The complete lines so far, but for Ray's reports about other processes."""
        *lines, _ = self._stdout.read_text().split("\n")
        return [json.loads(line) for line in lines if line.startswith(("[", "{"))]

    def wait_for(self, count: int, within_s: float = TIMEOUT_S) -> list[Any]:
        """Wait until it has printed `count` lines."""
        deadline = time.monotonic() + within_s
        while True:
            running = self.process.poll() is None
            if len(printed := self.printed()) >= count:
                return printed
            assert running and time.monotonic() < deadline, self._stderr.read_text()
            time.sleep(0.05)

    def finish(self, within_s: float = TIMEOUT_S) -> list[Any]:
        """Wait for its successful end, and return what it printed."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(within_s)
        assert self.process.returncode == 0, self._stderr.read_text()
        return self.printed()

    def kill(self) -> None:
        """`kill -9` of the script alone."""
        self.process.kill()
        self.process.wait()


@contextlib.contextmanager
def running_script(sandbox: Sandbox, text: str, release: Path | None = None) -> Iterator[Program]:
    """A running script. At the end it is killed, with all that it has started."""
    program = Program(sandbox, text, release)
    try:
        yield program
    finally:
        kill_session(program.process.pid)
        program.process.wait()


def run(sandbox: Sandbox, text: str, release: Path | None = None) -> list[Any]:
    """Run a script to its end, and return what it printed."""
    with running_script(sandbox, text, release) as program:
        return program.finish()


def session(leader: int) -> list[int]:
    """The living processes in the session that the process `leader` began."""
    found = []
    for process in psutil.process_iter():
        with contextlib.suppress(ProcessLookupError, psutil.NoSuchProcess):
            if os.getsid(process.pid) == leader and process.status() != psutil.STATUS_ZOMBIE:
                found.append(process.pid)
    return found


def kill_session(leader: int) -> None:
    """`kill -9` of a whole session. All are stopped first, so that none sees another die."""

    def is_empty() -> bool:
        left = session(leader)
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in left:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)
        return not left

    eventually(is_empty, within_s=TIMEOUT_S, what="the killed processes are gone")


def ray_head(sandbox: Sandbox) -> int:
    """The process that leads the session of the Ray that `raycons up` has started."""
    return json.loads((sandbox.root / "data" / "local-ray.json").read_bytes())["pid"]
