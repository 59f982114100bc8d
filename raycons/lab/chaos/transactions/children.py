"""The processes of a run. The run itself joins no Ray, so it can kill all of Ray and go on."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from raycons.errors import ClusterError
from raycons.runtime.cluster.ray_connection.isolation import isolated_environment
from raycons.runtime.system.processes import session, start_logged
from raycons.runtime.system.python import PYTHON, with_path

ANSWER_TIMEOUT_S = 180.0  # enough for a new Ray and a cluster on a busy host
POLL_S = 0.05
RAY_RETRIES = 2
# For Ray's sockets, whose paths have at most 103 bytes on a Mac. Its TMPDIR takes half of them.
SHORT_ROOT = "/tmp"

# A program cannot leave a Ray that has ended if its parent is process 1, as a run may be.
SHELL = "sh", "-c", '"$@"; exit $?', "sh"


class ChildProcess:
    """A module that runs as a program in a session of its own, and can be started again."""

    def __init__(
        self, module: str, order: object, log: Path, environment: Mapping[str, str]
    ) -> None:
        """The program receives `order` as the first message from `parent_connection()`."""
        self._module = module
        self._order = order
        self._log = log
        self._environment = environment
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the program, without waiting for it."""
        self._line, theirs = Pipe()
        with theirs:
            self._process = start_logged(
                [*SHELL, *PYTHON, "-m", self._module, str(theirs.fileno())],
                self._log,
                mode="ab",
                env=with_path(self._environment),
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )
        self._line.send(self._order)

    def ask(self, question: object) -> Any:
        """The program's answer; raises ClusterError if there is none."""
        with contextlib.suppress(EOFError, OSError):
            self._line.send(question)
            if self._line.poll(ANSWER_TIMEOUT_S):
                return self._line.recv()
        raise ClusterError(f"{self._module} is not responding: {self.output_tail()}")

    def start_with_ray(self, question: str) -> Any:
        """Start a program that starts a Ray; returns its first answer, or raises ClusterError.

        On a busy host, Ray gives up its own start after 30 s. The program is then started again.
        """
        for _ in range(RAY_RETRIES):
            self.start()
            try:
                return self.ask(question)
            except ClusterError as error:
                if "cannot connect to Ray" not in str(error):
                    raise
            self.kill()
        self.start()
        return self.ask(question)

    def output_tail(self) -> str:
        return " / ".join(self._log.read_text(errors="replace").splitlines()[-3:])

    def signal(self, number: int, only: int | None = None) -> int:
        """Send a signal to the processes of the session, or to one of them; returns to how many."""
        found = [] if self._process is None else session(self._process.pid)
        chosen = [pid for pid in found if only in (None, pid)]
        for pid in chosen:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        return len(chosen)

    def kill(self) -> None:
        """Kill the program and all that it has started, if it runs."""
        if self._process is not None:
            while self.signal(signal.SIGKILL):
                time.sleep(POLL_S)
            self._process.wait()
            self._process = None
            self._line.close()


def private_environment(root: Path) -> dict[str, str]:
    """For programs that must find no other Ray or cluster of this host, and write to `root`."""
    return isolated_environment(root / "data") | {"RAY_TMPDIR": str(root)}


def parent_connection() -> Connection:
    """In a child: the connection to the run, which ends with the run."""
    descriptor = int(sys.argv[1])
    os.set_inheritable(descriptor, False)
    return Connection(descriptor)
