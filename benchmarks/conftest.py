"""A cluster of each form, and the rounds that pytest-benchmark reports for it."""

import asyncio
import contextlib
import itertools
import os
from collections.abc import Callable, Iterator

import pytest
import uvloop
from pytest_benchmark.fixture import BenchmarkFixture
from pytest_benchmark.utils import get_tag

from raycons import Roles
from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.arena import Shape, private_ray, throwaway_cluster
from raycons.lab.bench.runs import OneRound, run_case

FORMS = {
    "raft": Shape(),
    "multipaxos": Shape(protocol="multipaxos"),
    "separate-roles": Shape(protocol="multipaxos", roles=Roles()),
    "caspaxos": Shape(protocol="caspaxos"),
    "actor-calls": Shape(transport="actor"),  # Raft
}
MIN_ROUNDS = 3  # fewer than the default of --benchmark-min-rounds, because a round takes seconds


class ReportedTime:
    """A timer that advances only by what the rounds report, so it excludes their preparation."""

    def __init__(self) -> None:
        self._seconds = 0.0

    def now(self) -> float:
        """The seconds reported so far."""
        return self._seconds

    def advance(self, seconds: float) -> None:
        """Report a round."""
        self._seconds += seconds


TIMER = ReportedTime()


def in_test_suite(config: pytest.Config) -> bool:
    """Whether the benchmarks run with the tests; see the conftest at the top of the repository."""
    return config.pluginmanager.has_plugin("tests.kinds")


def pytest_configure(config: pytest.Config) -> None:
    """Collect only `test_*.py`, and print a table that fits a terminal."""
    if not in_test_suite(config):
        config.option.doctestmodules = False
        if not config.option.benchmark_columns:
            config.option.benchmark_columns = ["median", "min", "max", "ops", "rounds"]


def pytest_itemcollected(item: pytest.Function) -> None:
    """Give the benchmarks of clusters their timer. Among the tests, they are long ones."""
    if "measure" in getattr(item, "fixturenames", ()):
        item.add_marker(pytest.mark.benchmark(timer=TIMER.now))
        if in_test_suite(item.config):
            item.add_marker("long")


@pytest.fixture(autouse=True)
def _saved(request: pytest.FixtureRequest) -> None:
    """Save each run, so that the next one has something for `--benchmark-compare`."""
    session = request.config.pluginmanager.getplugin("pytest-benchmark")
    if "benchmark" in request.fixturenames and not (session.disabled or session.autosave):
        session.autosave = get_tag()


@pytest.fixture(scope="module")
def runner(tmp_path_factory: pytest.TempPathFactory) -> Iterator[asyncio.Runner]:
    """An event loop, and a new Ray unless this process already has one."""
    import ray

    with contextlib.ExitStack() as stack:
        stack.enter_context(pytest.MonkeyPatch.context()).delenv("RAYCONS_ARCHIVE", raising=False)
        if not ray.is_initialized():
            # Ray's workers would prefer a raycons in the current directory to the installed one.
            with contextlib.chdir(tmp_path_factory.mktemp("ray")):
                stack.enter_context(private_ray())
        yield stack.enter_context(asyncio.Runner(loop_factory=uvloop.new_event_loop))


@pytest.fixture(scope="module", params=FORMS)
def cluster(request: pytest.FixtureRequest, runner: asyncio.Runner) -> Iterator[AsyncCluster]:
    """A cluster of each form, on disk. Only one exists at a time."""
    stack = contextlib.AsyncExitStack()
    yield runner.run(stack.enter_async_context(throwaway_cluster(FORMS[request.param])))
    runner.run(stack.aclose())


@pytest.fixture
def min_rounds(pytestconfig: pytest.Config) -> int:
    """The value of --benchmark-min-rounds if the user has passed it, or else `MIN_ROUNDS`."""
    option = "--benchmark-min-rounds"
    added = *pytestconfig.getini("addopts"), *os.environ.get("PYTEST_ADDOPTS", "").split()
    is_passed = any(
        str(word).startswith(option) for word in (*pytestconfig.invocation_params.args, *added)
    )
    return int(pytestconfig.getoption(option)) if is_passed else MIN_ROUNDS


@pytest.fixture
def measure(
    benchmark: BenchmarkFixture, runner: asyncio.Runner, min_rounds: int
) -> Callable[[OneRound, float], None]:
    """Repeats a round for some seconds, so that a slow host runs fewer, and reports the rounds.

    The table shows the figure `reported_s`. The JSON has the medians of the others.
    """

    def repeat(one_round: OneRound, duration_s: float) -> None:
        rounds, seconds = (min_rounds, duration_s) if benchmark.enabled else (1, 0)
        result = runner.run(run_case(one_round, rounds, min_seconds=seconds))
        names = {name: None for each in result.rounds for name in each.figures}
        benchmark.extra_info.update({it: result.value(it) for it in names if it != "reported_s"})
        replay = itertools.cycle(result.values("reported_s"))
        benchmark.pedantic(lambda: TIMER.advance(next(replay)), rounds=len(result.rounds))

    return repeat
