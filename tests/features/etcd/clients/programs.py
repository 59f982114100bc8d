"""Finds and runs the programs that speak etcd's protocol."""

import contextlib
import json
import os
import queue
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.safety.local_cluster import DEADLINE_S

INSTALLS = {
    "curl": "`apt-get install curl`",
    "etcdctl": "`make setup`, or `apt-get install etcd-client`",
    "kube-apiserver": "`make kubernetes`",
    "patroni": "`pip install -c constraints.txt -e '.[dev-etcd]'`",
}


def find(name: str) -> str:
    """The path of a program. A variable with its name (ETCDCTL, KUBE_APISERVER) selects another."""
    wanted = os.environ.get(name.upper().replace("-", "_"), name)
    places = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"]))
    path = shutil.which(wanted, path=places)
    if path is None:
        pytest.fail(f"{wanted} is missing; install it with {INSTALLS[name]}", pytrace=False)
    return path


def until[T](look: Callable[[], T], what: str, patience_s: float = DEADLINE_S) -> T:
    """Call `look` until its result is true."""
    deadline = time.monotonic() + patience_s
    while not (found := look()):
        assert time.monotonic() < deadline, f"waited {patience_s:.0f} s for {what}"
        time.sleep(patience_s / 500)
    return found


class Running:
    """A program whose output is read line by line."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self) -> None:
        for line in self.process.stdout:
            self._lines.put(line.rstrip("\n"))
        self._lines.put(None)

    def line(self) -> str:
        line = self._lines.get(timeout=DEADLINE_S)
        assert line is not None, f"it ended with {self.process.wait()}"
        return line

    def lines(self, count: int) -> list[str]:
        return [self.line() for _ in range(count)]

    def send(self, line: str) -> None:
        self.process.stdin.write(f"{line}\n")
        self.process.stdin.flush()


@contextlib.contextmanager
def running(command: list[str]) -> Iterator[Running]:
    """Run a program, and kill it at the end."""
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=bare_environment()
    ) as process:
        started = Running(process)
        try:
            yield started
        finally:
            process.kill()
            started.reader.join(DEADLINE_S)


def bare_environment() -> dict[str, str]:
    """Without the proxies, endpoints and passwords of whoever runs the tests."""
    return {"PATH": os.environ["PATH"]}


class Etcdctl:
    """etcd's command line, with the options that all its commands get."""

    def __init__(self, url: str, *options: str) -> None:
        self.url = url
        self._options = options
        patience = (f"--command-timeout={DEADLINE_S}s", f"--dial-timeout={DEADLINE_S}s")
        self._command = [find("etcdctl"), f"--endpoints={url}", *patience, *options]

    def using(self, *options: str) -> Etcdctl:
        return Etcdctl(self.url, *self._options, *options)

    def run(
        self, *arguments: object, stdin: str = "", timeout_s: float = 2 * DEADLINE_S
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self._command, *map(str, arguments)],
            input=stdin,
            capture_output=True,
            text=True,
            env=bare_environment(),
            timeout=timeout_s,
            check=False,
        )

    def __call__(self, *arguments: object, stdin: str = "") -> list[str]:
        """The lines that a successful command prints, without the empty ones."""
        done = self.run(*arguments, stdin=stdin)
        assert done.returncode == 0, done.stdout + done.stderr
        return [line for line in done.stdout.splitlines() if line]

    def json(self, *arguments: object) -> Any:
        return json.loads("".join(self("--write-out=json", *arguments)))

    def put(self, *arguments: object) -> int:
        """Returns the revision."""
        return self.json("put", *arguments)["header"]["revision"]

    def grant(self, ttl_s: int = 600) -> str:
        return self("lease", "grant", ttl_s)[0].split()[1]

    def refused(self, *arguments: object, stdin: str = "") -> str:
        """What a command that fails prints."""
        done = self.run(*arguments, stdin=stdin)
        assert done.returncode != 0, done.stdout
        return done.stdout + done.stderr

    def start(self, *arguments: object) -> contextlib.AbstractContextManager[Running]:
        """Run a command that does not end by itself."""
        return running([*self._command, *map(str, arguments)])
