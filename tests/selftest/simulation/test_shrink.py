"""Shrinking removes the faults that a failure does not need, and keeps the others."""

import json
from functools import cache
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from raycons.cli.tools.simulate import command
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.nemesis.faults import Nemesis
from raycons.selftest.simulation.replay import trace_end_of_seed
from raycons.selftest.simulation.run import LogRun
from raycons.selftest.simulation.shrink import shrink
from raycons.trace.page import document

SECONDS = 3.0


@pytest.fixture
def seed(monkeypatch: pytest.MonkeyPatch) -> int:
    """A seed that fails at its first pause, and at nothing else."""

    def fail(nemesis: Nemesis) -> None:
        raise Violation("planted", "a pause is too much for it")

    monkeypatch.setattr(Nemesis, "_pause", fail)
    return first_failing_seed()


@cache
def first_failing_seed() -> int:
    return next(seed for seed in range(50) if fails(seed))


def fails(seed: int) -> bool:
    run = LogRun(seed)
    return len(run.scenario.rates) > 3 and run.execute(SECONDS).violation is not None


@pytest.mark.slow
def test_only_what_the_failure_needs_is_left(seed: int) -> None:
    asked: list[str] = []
    shrunk = shrink(seed, SECONDS, asked.append)
    assert shrunk is not None and shrunk.outcome.violation is not None
    assert (shrunk.faults, shrunk.bends) == (["pause"], [])
    assert shrunk.outcome.violation.invariant == "planted"
    assert "pause" in asked and set(shrunk.left_out) == set(asked) - {"pause"}


def test_a_seed_that_holds_is_not_shrunk() -> None:
    assert shrink(1, 0.5) is None


@pytest.mark.slow
def test_the_command_shows_what_is_left(seed: int) -> None:
    arguments = ["--seed", str(seed), "--seconds", str(SECONDS), "--shrink"]
    result = CliRunner().invoke(command, arguments)
    assert result.exit_code == 1
    assert "needs: pause\n" in result.output
    assert "planted: a pause is too much for it" in result.output


@pytest.mark.slow
def test_json_holds_the_scenario_that_is_left(seed: int) -> None:
    arguments = ["--seed", str(seed), "--seconds", str(SECONDS), "--shrink", "--format", "json"]
    result = CliRunner().invoke(command, arguments)
    assert result.exit_code == 1
    told = json.loads(result.stdout)
    [shrunk] = told["shrunk"]
    assert (shrunk["faults"], shrunk["bends"]) == (["pause"], [])
    assert shrunk["outcome"]["violation"]["invariant"] == told["violations"][0]["invariant"]
    scenario = msgspec.convert(shrunk["scenario"], Scenario)
    again = LogRun(seed, scenario).execute(SECONDS)
    assert msgspec.to_builtins(again) == shrunk["outcome"]


@pytest.mark.slow
def test_the_trace_shows_the_shrunk_scenario(seed: int, tmp_path: Path) -> None:
    file = tmp_path / "seed.html"
    arguments = ["--seed", str(seed), "--seconds", str(SECONDS), "--shrink", "--trace", str(file)]
    assert CliRunner().invoke(command, arguments).exit_code == 1
    shrunk = shrink(seed, SECONDS)
    assert shrunk is not None
    left = trace_end_of_seed("raft", seed, SECONDS, shrunk.scenario)
    assert file.read_text() == document(left) != document(trace_end_of_seed("raft", seed, SECONDS))


@pytest.mark.slow
def test_without_the_option_nothing_is_shrunk(seed: int) -> None:
    arguments = ["--seed", str(seed), "--seconds", str(SECONDS), "--format", "json"]
    told = json.loads(CliRunner().invoke(command, arguments).stdout)
    assert told["violations"]
    assert "shrunk" not in told
