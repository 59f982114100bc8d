"""Gives each test its kind, which follows from its fixtures and from the fixtures of those.

    kind            fixture        may
    shared_ray      ray_session    use the Ray of this worker of pytest, and start processes
    own_processes   processes      start processes, and a Ray among them; so may a `long` test
    pure            neither        use threads, files and sockets; a process fails it

Each kind is a marker, so `pytest -m pure` selects one. `make test` runs those marked `quick`: the
pure tests that are not `slow`, and the scenarios that are marked by hand. Of a test that is marked
`sampled(n)`, all cases but the same n are `long`.
"""

import os
import sys
from collections import defaultdict
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from multiprocessing import util
from pathlib import Path
from typing import Any, Literal
from zlib import crc32

import pytest

Kind = Literal["own_processes", "pure", "shared_ray"]
# The order in which they run. A worker that has joined its Ray stays in it, so that kind is last.
KINDS: tuple[Kind, ...] = ("own_processes", "pure", "shared_ray")
# Only `make test-rest` and `make test-full` collect these, because importing them takes seconds.
SLOW_FOLDERS = (
    "tests/dashboard/",
    "tests/deploy/",
    "tests/features/etcd/",
    "tests/features/jobs/",
    "tests/features/transactions/",
    "tests/features/user_functions/",
    "tests/lab/report/",
)

_EVENTS = frozenset({"os.fork", "os.forkpty", "os.posix_spawn", "os.system", "subprocess.Popen"})
# The standard library asks these once in a process, in whichever test comes first.
_OF_PYTHON = frozenset({"ldconfig", "uname"})
_ADVICE = (
    'a pure test starts no process: add @pytest.mark.usefixtures("processes") to the test, or the '
    "argument `processes: None` to the fixture that starts it"
)

_started: list[str] | None = None  # by the pure test that runs; None: none runs


@pytest.fixture(scope="session")
def processes() -> None:
    """Allows a test to start processes."""


def kind(item: pytest.Item) -> Kind:
    fixtures = getattr(item, "fixturenames", ["processes"])  # a notebook has none, and a kernel
    if "ray_session" in fixtures:
        return "shared_ray"
    if "processes" in fixtures or "raycons_cluster" in fixtures or item.get_closest_marker("long"):
        return "own_processes"
    return "pure"


def pytest_configure() -> None:
    sys.addaudithook(_audit)
    # These two raise no audit event: multiprocessing's "spawn", and uvloop, which forks in C.
    spawn = util.spawnv_passfds

    def spawn_if_allowed(path: Any, *arguments: Any) -> int:
        _refuse("multiprocessing")
        return spawn(path, *arguments)

    util.spawnv_passfds = spawn_if_allowed
    os.register_at_fork(before=lambda: _note("fork"))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    only_quick = config.option.markexpr in ("quick", "quick and not long")
    is_slow = any(collection_path == config.rootpath / each for each in SLOW_FOLDERS)
    return (only_quick and is_slow) or None


@pytest.hookimpl(tryfirst=True)  # before -m selects
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    _sample_cases(items)
    items.sort(key=lambda item: KINDS.index(kind(item)))
    for item in items:
        item.add_marker(kind(item))
        if item.nodeid.startswith(SLOW_FOLDERS):
            if item.get_closest_marker("quick"):
                raise pytest.UsageError(f"{item.nodeid} cannot be quick: it is in SLOW_FOLDERS")
        elif kind(item) == "pure" and not item.get_closest_marker("slow"):
            item.add_marker("quick")


def _sample_cases(items: list[pytest.Item]) -> None:
    """Choose by a hash, because every n-th case of a grid can share one of its parameters."""
    cases = defaultdict[tuple[str, int], list[pytest.Item]](list)
    for item in items:
        if (marker := item.get_closest_marker("sampled")) and not item.get_closest_marker("long"):
            cases[item.nodeid.partition("[")[0], marker.args[0]].append(item)
    for (_, count), own in cases.items():
        for item in sorted(own, key=lambda item: crc32(item.name.encode()))[count:]:
            item.add_marker("long")


# Not the teardown: that of a file's last test also ends the fixtures of the other tests.
@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    with _guarded(item):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    with _guarded(item):
        return (yield)


@contextmanager
def _guarded(item: pytest.Item) -> Iterator[None]:
    global _started
    _started = started = [] if kind(item) == "pure" else None
    try:
        yield
    finally:
        _started = None
        if started:  # also if the test has caught the refusal, or a thread got it
            pytest.fail(f"{_ADVICE} ({started[0]})")


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in _EVENTS:
        program = os.path.basename(str(arguments[0])) if arguments else ""
        if program not in _OF_PYTHON:
            _refuse(f"{event} {program}".strip())


def _refuse(start: str) -> None:
    if _note(start):
        raise RuntimeError(_ADVICE)


def _note(start: str) -> bool:
    """Returns whether a pure test runs."""
    if (started := _started) is not None:
        started.append(start)
    return started is not None
