"""The process that Ray's workers are forked from; see `sitecustomize`."""

import contextlib
import gc
import importlib.util
import json
import os
import signal
import socket
import sys
import time
import zlib
from collections.abc import Iterable

IDLE_S = 60.0  # a template without children exits after this time without a request,
LOOK_S = 0.2  # or after this time if its node has ended
# What most workers import. Nothing here may start a thread, or draw a random number as `ray.dag`
# does: all children would then draw the same ids.
IMPORTED = (
    "argparse",
    "caio",
    "ray",
    "ray._common.pydantic_compat",
    "ray._common.usage.usage_lib",
    "ray._private.arrow_serialization",
    "uvloop",
    "pyarrow.json",  # Ray registers serializers for these two in every worker
    "pydantic.v1",
)
# Otherwise, importing numpy and pyarrow starts threads.
NO_THREADS = {"OPENBLAS_NUM_THREADS": "1", "JE_ARROW_MALLOC_CONF": "background_thread:false"}
# Only if they come from this clone: tests replace other installations while their Ray runs.
OF_RAYCONS = (
    "raycons.runtime.cluster.supervision.supervising",
    "raycons.runtime.member.caspaxos.engine",
    "raycons.runtime.member.actor",
    "raycons.runtime.member.process.lifecycle",
)
# Variables that differ between programs. Each child sets its own, so no import may keep them.
PER_WORKER = frozenset(
    {"RAY_JOB_ID", "RAY_task_oom_retries", "RAYCONS_ENV", "RAYCONS_INHERITED", "RAYCONS_PROGRAM"}
)
NO_JOB = "ffffffff"
PACKAGE = os.path.normpath(f"{__file__}/../../../raycons/__init__.py")


def start_worker() -> None:
    """Returns only in the process that runs as the worker."""
    (node,) = (each.partition("=")[2] for each in sys.argv if each.startswith("--raylet-name="))
    shared = sorted(each for each in os.environ.items() if each[0] not in PER_WORKER)
    circumstances = repr((sys.executable, os.getcwd(), shared))
    path = f"{os.path.dirname(node)}/{zlib.crc32(circumstances.encode()):08x}"
    with socket.socket(socket.AF_UNIX) as own:
        try:
            own.bind(path)
        except OSError:
            _hand_over(own, path)
        else:
            _serve(own, path)


def _hand_over(connection: socket.socket, path: str) -> None:
    """Exit if the template takes the arguments; otherwise this worker starts in the usual way."""
    with contextlib.suppress(OSError):
        connection.connect(path)
        connection.sendall(json.dumps([sys.argv, dict(os.environ)]).encode() + b"\n")
        if connection.recv(1):
            os._exit(0)


def _serve(listener: socket.socket, path: str) -> None:
    """Fork a worker for the own arguments, and one for each request. Only the children return."""
    node = os.getppid()
    listener.listen()
    listener.settimeout(LOOK_S)
    # Ray's core reads the job only during the import. Without one, each child joins the job of its
    # first task, like a worker that Ray has started in advance.
    original = dict(os.environ)
    os.environ.update(temporary := NO_THREADS | {"RAY_JOB_ID": NO_JOB})
    found = importlib.util.find_spec("raycons")
    for module in IMPORTED + (OF_RAYCONS if found and found.origin == PACKAGE else ()):
        with contextlib.suppress(ImportError):  # another version of Ray, or another environment
            importlib.import_module(module)
    _copy_variables(temporary, original)
    gc.freeze()  # or each child's collector would copy all memory
    usual = signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # children leave no zombies
    while os.fork():
        sys.argv[:], variables = _next_request(listener, path, node)
        _copy_variables(PER_WORKER, variables)
    sys.modules["ray._raylet"].Config.initialize("")  # reads Ray's variables again
    signal.signal(signal.SIGCHLD, usual)
    os.setpgid(0, 0)  # the node kills the group of a worker that has ended


def _copy_variables(names: Iterable[str], source: dict[str, str]) -> None:
    for name in names:
        if name in source:
            os.environ[name] = source[name]
        else:
            os.environ.pop(name, None)


def _next_request(
    listener: socket.socket, path: str, node: int
) -> tuple[list[str], dict[str, str]]:
    idle_at = time.monotonic() + IDLE_S
    while True:
        try:
            connection, _ = listener.accept()
            with connection, connection.makefile() as lines:
                arguments, variables = json.loads(lines.readline())
                connection.sendall(b"!")
        except OSError, ValueError:  # no request came, or its sender was killed
            if time.monotonic() >= idle_at or os.getppid() != node:
                _exit_without_children(path)
        else:
            return arguments, variables


def _exit_without_children(path: str) -> None:
    try:
        os.waitpid(-1, os.WNOHANG)
    except ChildProcessError:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)
        os._exit(0)
