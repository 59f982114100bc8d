"""Finds the programs of a peer, starts and checks its processes, and ends them afterward."""

import asyncio
import functools
import importlib.metadata
import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Self

from raycons.errors import ClusterError
from raycons.lab.bench.suite.plan import NotInstalled
from raycons.runtime.system.processes import start_logged

LOOPBACK = "127.0.0.1"
READY_TIMEOUT_S = 60.0  # Java takes ten on a busy laptop
POLL_S = 0.05
LINE_CHARACTERS = 300  # the most that is shown of a line
VERSION = re.compile(r"\d+(\.\d+)+")
VERSION_TIMEOUT_S = 10.0


class ProcessGroup:
    """The processes of one peer, and the folder for their data and output."""

    def __init__(self, subject: str, folder: Path, niceness: int = 0) -> None:
        self.folder = folder
        self._subject = subject
        self._niceness = niceness  # relative to this process
        self._running: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._running.values():
            process.kill()  # a graceful end would take longer, and the data is deleted anyway
        for process in self._running.values():
            process.wait()

    def start(
        self,
        name: str,
        command: Sequence[str],
        environment: Mapping[str, str] | None = None,
        *,
        own_session: bool = False,
    ) -> None:
        """Start a process whose output goes to a file.

        Linux schedules each session as a group (autogroups). So use `own_session` only if each
        member of raycons has one too, as on virtual hosts.
        """
        self._running[name] = start_logged(
            [*command_prefix(self._niceness), *command],
            self._log(name),
            cwd=self.folder,
            env={"PATH": os.environ["PATH"], **(environment or {})},
            start_new_session=own_session,
            process_group=None if own_session else 0,  # Ctrl-C must only reach this process
        )

    def pid(self, name: str) -> int:
        return self._running[name].pid

    def send_signal(self, name: str, number: int) -> None:
        self._running[name].send_signal(number)

    async def wait_until_ready[T](self, look: Callable[[], Awaitable[T | None]]) -> T:
        """Call `look` until it returns a value; it may also fail until then.

        Raises ClusterError if a process ends, or if there is no value in time.
        """
        deadline = time.monotonic() + READY_TIMEOUT_S
        while time.monotonic() < deadline:
            self.check()
            try:
                found = await look()
            except OSError, EOFError, LookupError, ValueError:
                found = None
            if found is not None:
                return found
            await asyncio.sleep(POLL_S)
        said = "; ".join(f"{name}: {self._last_line(name)}" for name in self._running)
        raise ClusterError(
            f"{self._subject} did not serve within {READY_TIMEOUT_S:.0f} s of its start; "
            f"the last output of its processes: {said}"
        )

    def check(self) -> None:
        """Raise ClusterError, with the last line of its output, if a process has ended."""
        for name, process in self._running.items():
            if process.poll() is not None:
                raise ClusterError(
                    f"{self._subject} has lost its process {name!r} (exit code "
                    f"{process.returncode}); its last output: {self._last_line(name)}; fix that, "
                    "and measure again, which uses new ports"
                )

    def _log(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    def _last_line(self, name: str) -> str:
        lines = self._log(name).read_text(errors="replace").split("\n")
        said = next((line.strip() for line in reversed(lines) if line.strip()), "nothing")
        return said if len(said) <= LINE_CHARACTERS else f"... {said[-LINE_CHARACTERS:]}"


def free_ports(count: int) -> list[int]:
    """Find free ports of the loopback interface."""
    sockets = [socket.create_server((LOOPBACK, 0)) for _ in range(count)]
    try:
        return [one.getsockname()[1] for one in sockets]
    finally:
        for one in sockets:
            one.close()


def command_prefix(niceness: int = 0) -> list[str]:
    """The prefix of a command that lowers its priority, and ends it if this process dies."""
    nice = ["nice", "-n", str(niceness)] if niceness > 0 else []
    bound = ["setpriv", "--pdeathsig", "KILL", "--"] if shutil.which("setpriv") else []
    return [*nice, *bound]


def find_program(name: str, package: str) -> str:
    """The path of a program. Raises NotInstalled if it is not on the PATH."""
    path = shutil.which(name)
    if path is None:
        raise NotInstalled(
            f"{name} is not on the PATH; on Debian and Ubuntu: apt-get install {package}"
        )
    return path


def version(name: str, package: str) -> str:
    """The version that a program prints; "" if it prints none. Raises as `find_program`."""
    return _version(find_program(name, package))


@functools.cache
def _version(path: str) -> str:
    told = subprocess.run(
        [path, "--version"],
        capture_output=True,
        text=True,
        timeout=VERSION_TIMEOUT_S,
        check=False,
    )
    found = VERSION.search(told.stdout)
    return found[0] if found else ""


def library_version(name: str) -> str:
    """The version of a Python package. Raises NotInstalled if it cannot be imported."""
    try:
        return importlib.metadata.version(name)
    except importlib.metadata.PackageNotFoundError:
        raise NotInstalled(
            f"the Python package {name} is missing; pip install 'raycons[peers]'"
        ) from None
