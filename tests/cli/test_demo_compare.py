"""`raycons demo --compare`. `tests/test_distribution.py` runs it with correct protocols."""

import contextlib
import os
import signal
import subprocess
import sys
import time

import msgspec
import psutil
import pytest
from rich.console import Console

from raycons.cli import main
from raycons.cli.tools.demo_compare import comparison_table
from raycons.lab.bench.demo.comparison import CLIENTS, ComparisonReport, ProtocolResult
from tests.cli.sandbox import TIMEOUT_S, Sandbox

SHORT = """
import sys
from raycons.cli import main
from raycons.lab.bench.demo import comparison

comparison.SLICES, comparison.LOAD_S = 2, 0.16
comparison.CLIENTS, comparison.ROUNDS, comparison.KILLS, comparison.PAUSES = (1, 8), 3, 1, 1
{change}
sys.exit(main.run(["demo", "--compare", "--format", "json"]))
"""
# Asynchronous replication: the writes that the leader has not sent yet die with it.
LEADER_COMMITS_ALONE = """
import asyncio
from raycons.lab import MultiPaxos
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.variants.runner import ExperimentRunner

def send_later(runner, to, message):
    asyncio.get_running_loop().call_later(0.1, super(ExperimentRunner, runner).send, to, message)

class CommitsAlone(MultiPaxos):
    def __init__(self):
        ExperimentRunner.send = send_later

    def is_accept_quorum(self, members, voters):
        return bool(members)

comparison.SETUPS = [Setup(Shape(protocol="multipaxos"), CommitsAlone)]
comparison.CLIENTS, comparison.KILLS, comparison.PAUSES = (1,), 3, 0
"""
UNTIL_STOPPED = """
import asyncio, signal
from raycons.cli import main
from raycons.cli.tools import demo_compare
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster

async def compare_protocols(records, note):
    async with throwaway_cluster(Shape(replicas=1), supervised=False):
        try:
            note("running")
            await asyncio.sleep(240)
        finally:
            signal.raise_signal(signal.SIGTERM)  # `make` repeats the signal
            await asyncio.sleep(0.1)
            note("cleaned up")

demo_compare.compare_protocols, demo_compare._draw_election = compare_protocols, str
main.main(["demo", "--compare"])
"""


def short_comparison(
    sandbox: Sandbox, change: str = "", python: str = sys.executable
) -> tuple[int, ComparisonReport, str]:
    """The exit code, the output and the page."""
    done = subprocess.run(
        [python, "-c", SHORT.format(change=change)],
        cwd=sandbox.root,
        env=sandbox.environment | {"TMPDIR": str(sandbox.root)},
        stdout=subprocess.PIPE,
        timeout=540,
        check=False,
    )
    report = msgspec.json.decode(done.stdout, type=ComparisonReport)
    return done.returncode, report, (sandbox.root / "raycons-demo.html").read_text("utf-8")


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_variant_that_loses_writes_fails_the_demo(sandbox: Sandbox) -> None:
    code, report, page = short_comparison(sandbox, LEADER_COMMITS_ALONE)
    [row] = report.protocols
    assert (code, report.verdict, row.linearizable) == (1, False, False)
    assert "CommitsAlone is linearizable" in page and '<li class="holds">' not in page
    history = row.problems[0].partition("raycons check ")[2]
    assert sandbox.run("check", history).returncode == 1


@pytest.mark.long
def test_a_sigterm_to_its_process_group_ends_the_demo_like_ctrl_c(sandbox: Sandbox) -> None:
    """If Ray got that signal too, the cleanup would wait for it, until Ray aborts the program."""
    data = sandbox.root / "data"
    with subprocess.Popen(
        [sys.executable, "-c", UNTIL_STOPPED],
        cwd=sandbox.root,
        env=sandbox.environment,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as demo:
        try:
            assert "running\n" in demo.stderr
            started = psutil.Process(demo.pid).children(recursive=True)
            assert list(data.glob("raycons-*.tmp"))
            os.killpg(demo.pid, signal.SIGTERM)
            assert "cleaned up\n" in demo.stderr
            assert demo.wait(TIMEOUT_S) == 130
        finally:
            demo.kill()
    assert not list(data.glob("raycons-*.tmp"))
    deadline = time.monotonic() + 45  # an orphaned agent of Ray exits after a minute
    while running := [each for each in started if is_running(each)]:
        assert time.monotonic() < deadline, running
        time.sleep(0.1)


def is_running(process: psutil.Process) -> bool:
    with contextlib.suppress(psutil.NoSuchProcess):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False


def test_the_table_fits_80_columns_and_says_what_failed() -> None:
    measured = ProtocolResult(
        protocol="MultiPaxos with separate roles",
        operations_per_second=dict.fromkeys(CLIENTS, 123_456),
        p50_ms=dict.fromkeys(CLIENTS, 1234.5),
        failover_ms=2345,
        pause_failover_ms=3456,
        linearizable=True,
        problems=[],
    )
    failed = ProtocolResult(
        protocol="Raft",
        operations_per_second={},
        p50_ms={},
        failover_ms=None,
        linearizable=None,
        problems=["its cluster did not start"],
    )
    report = ComparisonReport(verdict=False, clients=CLIENTS, kills=3, protocols=[measured, failed])
    console = Console(width=80, record=True)
    console.print(comparison_table(report))
    text = console.export_text()
    assert "…" not in text and "linearizable" in text
    assert text.count("123,456/s") == text.count("1,234.5 ms") == len(CLIENTS)
    assert "kill 2,345 ms" in text and "pause 3,456 ms" in text
    assert "Raft: its cluster did not start" in text


@pytest.mark.parametrize("options", [["--dashboard"], ["--port", "1"], ["--report", "demo.txt"]])
def test_bad_options_are_refused_before_measuring(
    options: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["demo", "--compare", *options]) == 2
    assert options[0] in capsys.readouterr().err
