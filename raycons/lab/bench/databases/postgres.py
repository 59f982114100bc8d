"""PostgreSQL servers for benchmarks and tests, each with a directory and a Unix socket of its own.

The programs are those on the path, or the newest that the system's packages installed. PostgreSQL
refuses to run as root, so root starts it as the user "nobody".
"""

import os
import pwd
import re
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Self

from raycons.errors import ClusterError
from raycons.lab.bench.harness.scratch import scratch_root
from raycons.lab.bench.suite.peers.processes import command_prefix
from raycons.runtime.system.processes import start_logged

# Where packages of Debian and of PostgreSQL's own repositories put the programs.
INSTALL_DIRECTORIES = ("usr/lib/postgresql/[0-9]*/bin", "usr/pgsql-[0-9]*/bin")
START_TIMEOUT_S = 60.0
EXIT_TIMEOUT_S = 20.0
POLL_S = 0.01
STILL_IN_USE = "is still in use"  # said of the memory of a killed server
SETTINGS = {
    "listen_addresses": "",
    "max_prepared_transactions": "100",
    "shared_buffers": "16MB",
    "autovacuum": "off",
    "max_wal_senders": "0",
    "wal_level": "minimal",
}


class PostgresServer:
    """A server, created and started in `with`, and deleted at its end."""

    def __init__(self, **settings: str) -> None:
        """`settings` are those of postgresql.conf."""
        self._settings = SETTINGS | settings
        self._user = "nobody" if os.geteuid() == 0 else None
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def dsn(self) -> str:
        return f"host={self.folder} dbname=postgres user=postgres"

    @property
    def running(self) -> bool:
        """Whether it was started and has not ended."""
        return self._process is not None and self._process.poll() is None

    def start(self) -> None:
        """Start the server, and wait until it accepts connections."""
        deadline = time.monotonic() + START_TIMEOUT_S
        self._process = self._spawn()
        while not self._accepts_connections(self._process.pid):
            if self._process.poll() is not None or time.monotonic() > deadline:
                said = self._log.read_text(errors="replace").splitlines()[-5:]
                if not any(STILL_IN_USE in line for line in said) or time.monotonic() > deadline:
                    raise ClusterError(f"PostgreSQL did not start: {' / '.join(said)}")
                self._process = self._spawn()  # processes of the killed server are about to end
            time.sleep(POLL_S)

    def _spawn(self) -> subprocess.Popen[bytes]:
        settings = [f"--{name}={value}" for name, value in self._settings.items()]
        server = [self._programs / "postgres", "-D", self._data, "-k", self.folder, *settings]
        command = [*command_prefix(), *map(str, server)]
        return start_logged(
            command, self._log, cwd=self.folder, user=self._user, start_new_session=True
        )

    def _accepts_connections(self, pid: int) -> bool:
        try:
            first, *_, state = (self._data / "postmaster.pid").read_text().split()
        except FileNotFoundError, ValueError:
            return False
        return (first, state) == (str(pid), "ready")

    def end(self, number: int = signal.SIGQUIT) -> None:
        """Send a signal to the server, and wait until it has ended."""
        if self._process is not None:
            self._process.send_signal(number)
            try:
                self._process.wait(EXIT_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()
            self._process = None

    def __enter__(self) -> Self:
        self.folder = Path(tempfile.mkdtemp(prefix="raycons-pg-", dir=scratch_root()))
        self._data = self.folder / "data"
        self._log = self.folder / "log"
        try:
            if self._user is not None:
                shutil.chown(self.folder, self._user)
            self._programs = self._executable_directory(find_binaries())
            self._create()
            self.start()
        except BaseException:
            self.__exit__(None, None, None)
            raise
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self.end()
        shutil.rmtree(self.folder, ignore_errors=True)

    def _create(self) -> None:
        command = [self._programs / "initdb", "-D", self._data, "-U", "postgres"]
        options = ["--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync"]
        made = subprocess.run(
            [*map(str, command), *options],
            capture_output=True,
            text=True,
            cwd=self.folder,
            user=self._user,
            timeout=START_TIMEOUT_S,
            check=False,
        )
        if made.returncode:
            raise ClusterError(f"PostgreSQL's initdb failed: {made.stderr.strip()}")

    def _executable_directory(self, found: Path) -> Path:
        """The folder with the programs; a copy, if only root can reach it."""
        if self._user is None:
            return found
        user = pwd.getpwnam(self._user)
        try:
            command = [str(found / "postgres"), "--version"]
            subprocess.run(command, user=user.pw_uid, capture_output=True, check=True)
        except PermissionError, subprocess.CalledProcessError:
            copy = self.folder / "programs"
            shutil.copytree(found.parent, copy, symlinks=True)
            return copy / found.name
        return found


def find_binaries() -> Path:
    """The folder with PostgreSQL's programs; raises ClusterError if there is none."""
    packaged = [folder for place in INSTALL_DIRECTORIES for folder in Path("/").glob(place)]
    packaged.sort(key=lambda folder: int(re.findall(r"\d+", str(folder))[0]), reverse=True)
    places = [os.environ.get("PATH", ""), *map(str, packaged)]
    installed = shutil.which("postgres", path=os.pathsep.join(places))
    if installed is None:
        raise ClusterError(
            "this needs PostgreSQL's server: `apt-get install postgresql`, or "
            "`conda install -c conda-forge postgresql`"
        )
    return Path(installed).resolve().parent
