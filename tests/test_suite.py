"""The plugins of this suite, in a small project with a pytest of its own."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.environment import suite_environment

PLUGINS = ("xdist.plugin", "tests.environment", "tests.kinds", "tests.scheduling", "tests.budget")

KINDS = """
import asyncio, contextlib, multiprocessing, os, subprocess, threading
import pytest, uvloop

async def with_a_loop():
    await (await asyncio.create_subprocess_exec("true")).wait()

def caught_in_a_thread():
    def start():
        with contextlib.suppress(Exception):
            subprocess.run("true")
    thread = threading.Thread(target=start)
    thread.start()
    thread.join()

STARTS = {
    "run": lambda: subprocess.run("true"),
    "fork": lambda: os.fork() or os._exit(0),
    "spawn": lambda: multiprocessing.get_context("spawn").Process(target=int).start(),
    "uvloop": lambda: uvloop.run(with_a_loop()),
    "caught": caught_in_a_thread,
}

@pytest.fixture
def ray_session(): ...

@pytest.fixture
def cluster(ray_session): ...

@pytest.fixture
def server(processes):
    subprocess.run("true")

@pytest.fixture
def undeclared():
    subprocess.run("true")

def test_on_ray(cluster):
    subprocess.run("true")

@pytest.mark.parametrize("start", STARTS)
def test_refused(start):
    STARTS[start]()

def test_refused_fixture(undeclared): ...

def test_computes(): ...

@pytest.mark.slow
def test_computes_long(): ...

@pytest.mark.quick
def test_scenario(server): ...

def test_served(server):
    subprocess.run("true")
"""

SAMPLED = """
import pytest

@pytest.mark.sampled(2)
@pytest.mark.parametrize("case", range(5))
def test_some(case): ...

@pytest.mark.parametrize("case", range(5))
def test_all(case): ...
"""

SHARING = """
import os, pytest

@pytest.fixture(scope="module")
def server(processes):
    with open("setups", "a") as setups:
        print(__name__, file=setups)

@pytest.mark.parametrize("number", range(8))
def test_shares(server, number):
    assert "RAYCONS_ARCHIVE" not in os.environ

@pytest.mark.parametrize("number", range(8))
def test_alone(processes, number):
    with open("workers", "a") as workers:
        print(os.environ["PYTEST_XDIST_WORKER"], file=workers)
"""

BUDGET = """
import pytest
from tests import budget

budget.LIMIT_LOOPS, budget.ALWAYS_ALLOWED_S = 2, 0

def test_fast(): ...

def test_grown():
    for _ in range(12):
        budget.loop()

def test_importing():
    import this
    test_grown()

@pytest.mark.slow
def test_marked():
    test_grown()
"""

HANGS = """
import atexit, threading, pytest
from tests import hangs

hangs.GRACE_S = 1
hang = threading.Event().wait

@pytest.fixture
def hung_teardown():
    yield
    hang()

@pytest.mark.timeout(0.2)
def test_twice():
    try:
        hang()
    finally:
        hang()

@pytest.mark.timeout(0.2)
def test_teardown(hung_teardown):
    assert False

@pytest.mark.timeout(0.2)
def test_exit():
    atexit.register(hang)
    hang()

def test_exit_is_not_followed(): ...
"""


def outcomes(project: Path, *arguments: str) -> dict[str, str]:
    """By the names of the tests, in the order in which they ran."""
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-v", *(f"-p{each}" for each in PLUGINS), *arguments],
        cwd=project,
        env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "RAYCONS_ARCHIVE": str(project)},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode in (0, 1), done.stdout + done.stderr
    return dict(re.findall(r"^\S+::test_(\S+) ([A-Z]+)", done.stdout, re.MULTILINE))


@pytest.mark.usefixtures("processes")
def test_fixtures_decide_what_a_test_may_do_and_when_it_runs(tmp_path: Path) -> None:
    (tmp_path / "test_kinds.py").write_text(KINDS)
    refused = [f"refused[{start}]" for start in ("run", "fork", "spawn", "uvloop", "caught")]
    assert [*outcomes(tmp_path).items()] == [
        ("scenario", "PASSED"),
        ("served", "PASSED"),
        *((name, "FAILED") for name in refused),
        ("refused_fixture", "ERROR"),
        ("computes", "PASSED"),
        ("computes_long", "PASSED"),
        ("on_ray", "PASSED"),
    ]
    assert [*outcomes(tmp_path, "-m", "not quick")] == ["served", "computes_long", "on_ray"]


@pytest.mark.usefixtures("processes")
def test_a_slow_folder_is_imported_and_run_only_with_the_rest(tmp_path: Path) -> None:
    (folder := tmp_path / "tests/deploy").mkdir(parents=True)
    (folder / "test_far.py").write_text("open('imported', 'w').close()\ndef test_far(): ...")
    (tmp_path / "tests/test_near.py").write_text("def test_near(): ...")
    assert [*outcomes(tmp_path, "-m", "quick and not long")] == ["near"]
    assert not (tmp_path / "imported").exists()
    assert [*outcomes(tmp_path, "-m", "not quick and not long")] == ["far"]


@pytest.mark.usefixtures("processes")
def test_all_cases_of_a_sampled_test_but_some_are_long(tmp_path: Path) -> None:
    (tmp_path / "test_sampled.py").write_text(SAMPLED)
    sample = outcomes(tmp_path, "-m", "not long")
    assert sorted(name.partition("[")[0] for name in sample) == ["all"] * 5 + ["some"] * 2


@pytest.mark.usefixtures("processes")
def test_workers_share_the_tests_and_set_a_files_fixture_up_once(tmp_path: Path) -> None:
    for name in ("test_one", "test_two"):
        (tmp_path / f"{name}.py").write_text(SHARING)
    outcomes(tmp_path, "-n", "2", "--junitxml", "report.xml")
    assert 'errors="0" failures="0" skipped="0" tests="32"' in (tmp_path / "report.xml").read_text()
    assert sorted((tmp_path / "setups").read_text().split()) == ["test_one", "test_two"]
    assert {*(tmp_path / "workers").read_text().split()} == {"gw0", "gw1"}


@pytest.mark.usefixtures("processes")
def test_a_quick_test_fails_when_it_grows_slow(tmp_path: Path) -> None:
    (tmp_path / "test_budget.py").write_text(BUDGET)
    assert outcomes(tmp_path) == {
        "fast": "PASSED",
        "grown": "FAILED",
        "importing": "FAILED",
        "marked": "PASSED",
    }


@pytest.mark.sampled(1)
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("workers", ["0", "1"])
@pytest.mark.parametrize("place", ["twice", "teardown", "exit"])
def test_a_hung_test_fails_and_pytest_ends(tmp_path: Path, place: str, workers: str) -> None:
    (tmp_path / "test_hangs.py").write_text(HANGS)
    plugins = "-ppytest_timeout", "-ptests.hangs", "-pxdist.plugin"
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-v", *plugins, "-n", workers, "-k", f"test_{place}"],
        cwd=tmp_path,
        env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode != 0
    assert f"test_hangs.py::test_{place}" in done.stdout
    assert "PASSED" not in done.stdout or workers == "1"  # a worker has its next test already


def test_nothing_of_the_developer_reaches_a_test(tmp_path: Path) -> None:
    names = """AWS_PROFILE ETCDCTL_ENDPOINTS HOME KUBECONFIG PGHOST RAY_ADDRESS RAY_TMPDIR
        RAYCONS_ARCHIVE RAYCONS_HOME XDG_DATA_HOME PATH"""
    given = dict.fromkeys(names.split(), str(tmp_path / "developer"))
    assert dict(given.items() & suite_environment(tmp_path, given).items()).keys() == {"PATH"}
