"""The commands in the README of `benchmarks/` measure, and the test suite does not."""

import json
import shutil
import subprocess
import sys
from pathlib import Path
from statistics import median
from typing import Any

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from tests.cli.sandbox import Sandbox
from tests.docs.pages import ROOT
from tests.test_readme import check_links

QUORUM = "benchmarks/components/test_quorum.py"
CLUSTERS = ("benchmarks/test_throughput.py", "benchmarks/test_election_latency.py")


class Clone:
    """The benchmarks and pytest's settings, beside sources that must not be imported."""

    def __init__(self, path: Path, sandbox: Sandbox) -> None:
        self.path = path
        self._environment = sandbox.environment | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        self._environment.pop("PYTEST_XDIST_WORKER", None)  # with it, nothing would be timed
        shutil.copytree(ROOT / "benchmarks", path / "benchmarks")
        for name in ("conftest.py", "pyproject.toml"):
            shutil.copy(ROOT / name, path)
        (path / "raycons.py").write_text("raise ImportError('this is not the installed raycons')")

    def pytest(self, *arguments: str) -> str:
        """The output of a pytest that has no plugin but pytest-benchmark."""
        done = subprocess.run(
            [sys.executable, "-P", "-m", "pytest", "-p", "pytest_benchmark.plugin", *arguments],
            cwd=self.path,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=280,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def results(self) -> dict[str, Any]:
        found = json.loads((self.path / "results.json").read_text())["benchmarks"]
        return {each["name"]: each for each in found}


@pytest.fixture
def clone(sandbox: Sandbox, tmp_path: Path) -> Clone:
    return Clone(tmp_path, sandbox)


@pytest.mark.long
def test_a_second_run_compares_with_the_first_and_replaces_its_json(clone: Clone) -> None:
    command = (QUORUM, "-k", "3-voters", "--benchmark-max-time=0.01")
    assert "Median" in clone.pytest(*command, "--benchmark-json", "results.json")
    first = clone.results()
    output = clone.pytest(*command, "--benchmark-json", "results.json", "--benchmark-compare")
    assert "[3-voters] (0001" in output and "[3-voters] (NOW)" in output
    assert clone.results().keys() == first.keys() and clone.results() != first


def test_the_table_has_the_throughput_and_the_outage(clone: Clone) -> None:
    cases = "raft and (batching or pause)"
    clone.pytest(
        *CLUSTERS, "-k", cases, "--benchmark-min-rounds=5", "--benchmark-json", "results.json"
    )
    writes, failover = clone.results().values()
    assert writes["stats"]["rounds"] >= 5 and failover["stats"]["rounds"] >= 5
    rates = [1 / seconds for seconds in writes["stats"]["data"]]
    assert median(rates) == pytest.approx(writes["extra_info"]["operations_per_second"], rel=0.02)
    assert failover["stats"]["median"] * 1e3 >= failover["extra_info"]["detection_ms"] > 0


def test_the_test_suite_times_nothing(benchmark: BenchmarkFixture) -> None:
    assert benchmark.disabled
    benchmark(int)


@pytest.mark.usefixtures("processes")
def test_the_test_suite_starts_no_cluster_for_a_benchmark() -> None:
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "raycons/errors.py"]
    listed = subprocess.check_output([*command, *CLUSTERS, QUORUM], cwd=ROOT, text=True)
    assert QUORUM in listed and not any(file in listed for file in CLUSTERS)


def test_the_links_of_the_readme_lead_somewhere() -> None:
    check_links(ROOT / "benchmarks", (ROOT / "benchmarks/README.md").read_text())
