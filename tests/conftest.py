"""Fixtures for tests of several layers.

Four plugins beside this file apply to all tests: `environment`, `kinds`, `scheduling` and `budget`.
"""

import gc
import os
import shutil
import signal
import subprocess
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from hypothesis import settings

from raycons.runtime.cluster.ray_connection.connecting import ENVIRONMENT
from raycons.runtime.cluster.settings import TransportKind
from raycons.runtime.ray_internals import patches
from tests.cli.sandbox import Sandbox
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory

# Examples take milliseconds, and much longer while the machine has other work.
settings.register_profile("busy", deadline=None)
settings.load_profile("busy")

# A shell's background jobs, and all that they start, ignore what tests send to interrupt.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# The servers that the Makefile has installed, for a pytest that it has not started.
for programs in sorted(Path(__file__).parent.parent.glob(".venv/*/bin")):
    os.environ["PATH"] += f"{os.pathsep}{programs}"

QUIET = {"SCAN_EVENT_DIR_INTERVAL_SECONDS": "60"}
# Its import would make the process that collects doctests look like one on a Mac.
collect_ignore = ["runtime/system/like_macos"]
FORKED_WORKERS = str(Path(__file__).with_name("forked_workers"))


def pytest_addoption(parser: pytest.Parser) -> None:
    """The options of this suite."""
    parser.addoption(
        "--fresh-workers",
        action="store_true",
        help="start Ray as usual: with all its services, and each worker as a new interpreter",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Let every Ray that the tests start fork its workers."""
    paths = os.environ.get("PYTHONPATH", "").split(os.pathsep)
    if not config.getoption("fresh_workers") and FORKED_WORKERS not in paths:
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [*paths, FORKED_WORKERS]))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Hide the collected tests and their modules from the garbage collector; they never die."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


def pytest_collection_finish(session: pytest.Session) -> None:
    """Some long tests read Ray's metrics, which need its agent."""
    if any(item.get_closest_marker("long") for item in session.items):
        os.environ["ALL_RAY_SERVICES"] = "1"


@pytest.fixture
def sandbox(processes: None) -> Iterator[Sandbox]:
    """A home, a data root and a Ray of its own for the `raycons` command."""
    made = Sandbox()
    try:
        yield made
    finally:
        made.close()


@pytest.fixture(scope="session")
def ray_session(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """One small Ray for all tests that need a real one; its default data root is thrown away."""
    for name, value in (ENVIRONMENT | QUIET).items():
        os.environ.setdefault(name, value)
    import ray

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RAYCONS_HOME", str(tmp_path_factory.mktemp("home")))
        _start_ray()
    yield
    ray.shutdown()


def _start_ray() -> None:
    import ray

    ray.init(
        address="local",  # whatever `ray start` may have left on this machine
        num_cpus=4,
        num_gpus=1,  # which Ray only counts
        include_dashboard=False,
        log_to_driver=False,
        object_store_memory=80 * 1024 * 1024,
        namespace="raycons-tests",
    )
    # It would look for news in the logs of all workers so far, hundreds, for nobody.
    ray._private.worker._global_node.kill_log_monitor()
    # Ray would print its warnings about many workers into the output of whichever test runs.
    patches.filter_notices(lambda _: False)


@pytest.fixture
def cluster_factory(ray_session: None, tmp_path: Path) -> Iterator[ClusterFactory]:
    """A place for one test's cluster."""
    cluster_factory = ClusterFactory(tmp_path)
    yield cluster_factory
    cluster_factory.clear()


@pytest.fixture(params=["tcp", pytest.param("actor", marks=pytest.mark.long)])
def transport(request: pytest.FixtureRequest) -> TransportKind:
    """Each of the transports; what holds on one has to hold on the other."""
    chosen: TransportKind = request.param
    return chosen


@pytest.fixture
def recordings(tmp_path: Path) -> Iterator[Recordings]:
    """Handles that record; at the end of the test their histories must be linearizable."""
    with Recordings(tmp_path) as recordings:
        yield recordings


@pytest.fixture
def small_disk(processes: None, tmp_path: Path) -> Iterator[Path]:
    """A file system of 4 MiB."""
    with mounted(tmp_path / "disk", size_mib=4) as disk:
        yield disk


@contextmanager
def mounted(point: Path, *, size_mib: int) -> Iterator[Path]:
    """A file system of its own at `point`; skips the test where it may not be mounted."""
    point.mkdir()
    mount = shutil.which("mount")
    if mount is None or os.geteuid() != 0:
        pytest.skip("mounting a small file system needs root")
    made = subprocess.run(
        [mount, "-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs", str(point)],
        check=False,
        capture_output=True,
    )
    if made.returncode != 0:
        pytest.skip(f"cannot mount a small file system: {made.stderr.decode().strip()}")
    try:
        yield point
    finally:
        subprocess.run(["umount", "-l", str(point)], check=True)
