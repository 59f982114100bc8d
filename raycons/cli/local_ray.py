"""A Ray on this host that outlives the command that started it.

`raycons up` needs a Ray that keeps running after the command. One that was started by `ray start`
ends only with `ray stop`, which ends every Ray of this user on the host. So the head runs in the
foreground mode of `ray start --block`, as a detached process whose id is recorded: ending that
process ends exactly the Ray that it started.
"""

import contextlib
import os
import re
import signal
import socket
from pathlib import Path

import msgspec

from raycons.errors import ClusterError
from raycons.runtime.cluster.ray_connection.connecting import ENVIRONMENT
from raycons.runtime.cluster.ray_connection.ray_record import RECORD, LocalRay, remove_ray_record
from raycons.runtime.cluster.ray_connection.tokens import MODE, make_token
from raycons.runtime.ray_internals.host import address_file, ray_command
from raycons.runtime.store.host import default_root, make_directory, replace_file
from raycons.runtime.store.permissions import FILE, restrict_root
from raycons.runtime.system.processes import start_logged, start_time
from raycons.runtime.transport.contract import Address
from raycons.runtime.transport.files import raise_file_limit
from raycons.util.tasks import wait_until

LOG = "local-ray.log"
START_TIMEOUT_S = 90.0  # Ray itself gives up after some 60 s
STOP_TIMEOUT_S = 20.0

_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_ERROR = re.compile(r"^(\S*Error|\S*Exception)\b|unexpectedly")


def start() -> LocalRay:
    """Start a Ray head on this host, and wait until programs can join it.

    Raises ClusterError, with the reason from its log, if it does not start.
    """
    import ray

    log = writable_data_root(default_root()) / LOG
    host: str = ray.util.get_node_ip_address()  # type: ignore[no-untyped-call]
    port, note = _free_port(), address_file()
    environment = head_environment()
    if environment[MODE].lower() == "token":
        make_token()
    raise_file_limit()  # Ray inherits it, and a Mac's is 256
    command = [
        *(*ray_command(), "start", "--head", "--block"),
        *(f"--port={port}", f"--node-ip-address={host}", "--include-dashboard=false"),
        "--disable-usage-stats",
        "--dashboard-agent-listen-port=0",  # its fixed one may be among those drawn
        # Any free port, as with `ray.init`. Two Rays on a host would both begin at 10002.
        *("--min-worker-port=0", "--max-worker-port=0"),
    ]
    # In its own session, because a Ctrl-C at this terminal must not reach it.
    process = start_logged(command, log, env=environment, start_new_session=True)
    started = start_time(process.pid)
    address = str(Address(host, port))
    record = LocalRay(process.pid, started or 0, address, note)
    replace_file(log.parent / RECORD, msgspec.json.encode(record))
    try:
        up = wait_until(
            lambda: process.poll() is not None or _address_recorded(record), START_TIMEOUT_S
        )
    except BaseException:
        stop(record)
        raise
    if not up or process.poll() is not None:
        why = last_error(log.read_text(errors="replace"))
        stop(record)
        raise ClusterError(f"Ray did not start on this host: {why} (all of its output is in {log})")
    return record


def writable_data_root(root: Path) -> Path:
    """The data root, if this user can write to it. Raises ClusterError."""
    try:
        make_directory(root)
        (root / LOG).touch(FILE)
        restrict_root(root)
    except OSError as error:
        raise ClusterError(
            f"the data directory {root} cannot be written ({error.strerror}): set RAYCONS_HOME to "
            "a writable directory"
        ) from error
    return root


def head_environment() -> dict[str, str]:
    """The environment of a Ray head: the present one, with better defaults than Ray's.

    The head listens on the host's network address. `ray.init` then requires a token by default, but
    `ray start` does not, so this turns tokens on.
    """
    environment = {**ENVIRONMENT, **os.environ}
    environment.setdefault(MODE, "token")
    environment.pop("RAY_ADDRESS", None)
    return environment


def last_error(output: str) -> str:
    r"""The last error that `ray start` wrote, without colours.

    >>> last_error("Local node IP: 1.2.3.4\nError: no token\n\n")
    'Error: no token'
    """
    lines = [line.strip() for line in _COLOUR.sub("", output).splitlines() if line.strip()]
    for at, line in reversed(list(enumerate(lines))):
        if _ERROR.search(line):
            return " ".join(lines[at : at + 2]) if line.endswith(":") else line
    return lines[-1] if lines else f"it wrote nothing in {START_TIMEOUT_S:.0f} s"


def stop(record: LocalRay) -> None:
    """End the Ray that `start` started, and every process of its session."""
    with contextlib.suppress(ProcessLookupError):
        if start_time(record.pid) == record.started:
            os.kill(record.pid, signal.SIGTERM)
            if not wait_until(lambda: start_time(record.pid) != record.started, STOP_TIMEOUT_S):
                os.killpg(record.pid, signal.SIGKILL)
    remove_ray_record(record)


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("", 0))
        port: int = probe.getsockname()[1]
        return port


def _address_recorded(record: LocalRay) -> bool:
    """Whether `ray start` has recorded the address for `ray.init()`: its node is up by then."""
    try:
        return Path(record.note).read_text().strip() == record.address
    except OSError:
        return False
