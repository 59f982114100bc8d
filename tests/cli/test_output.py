"""Commands print their data unchanged, even if it looks like markup."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from rich.console import Console

from raycons.cli import clusters, main, output
from raycons.cli.tools import demo, mutants, proofs, simulate
from raycons.lab.bench.availability.failover import Milliseconds
from raycons.lab.bench.demo import run
from raycons.lab.bench.demo.run import DemoReport
from raycons.lab.bench.harness import arena
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.chaos.proofs import Proof
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus
from raycons.selftest.mutants.detection import MutantResult, MutationReport
from raycons.selftest.simulation.campaign import SeedFailure
from tests.cli.sandbox import Sandbox
from tests.lab.report.suites import fill

LOOKS_LIKE_MARKUP = ["[/a]", "[bold]m[/bold]", ":heart:", "[link=x]y[/link]"]

STATUS = ClusterStatus(
    name="[/name]",
    uuid="0",
    leader=1,
    term=1,
    commit=1,
    configuration_index=1,
    voters=(1,),
    tolerates=0,
    storage="disk",
    transport="tcp",
    reads="read-index",
    replicas=(
        ReplicaStatus(id=1, state="serving", role="leader", address="[/address]:1"),
        ReplicaStatus(id=2, state="failed", reason="[/reason] of [bold]it[/bold]"),
    ),
    notes=("[/note]",),
)


def demo_report(*, holds: bool) -> DemoReport:
    """What a demo reports whose only proof holds, or does not."""
    return DemoReport(
        verdict=holds,
        proofs=[Proof("[/claim]", holds, "[/detail]")],
        operations_per_second=1,
        p50_ms=1.0,
        p99_ms=1.0,
        failover_ms=Milliseconds(1.0, 1.0, (1.0,)),
        partition_ms=1.0,
        handover_ms=Milliseconds(1.0, 1.0, (1.0,)),
        restart_s=1.0,
        acknowledged=1,
        unknown=0,
        refused=0,
        recorded=1,
        history=None,
        clients=1,
        connections=1,
        replicas=3,
        storage="disk",
        transport="tcp",
        elapsed_s=1.0,
    )


def test_a_status_counts_the_machines_that_may_be_lost(capsys: pytest.CaptureFixture[str]) -> None:
    shared = msgspec.structs.replace(STATUS, machines=1, voters=(1, 2), tolerates=1)
    output.emit(shared, "table", lambda: clusters.status_table(shared))
    told = " ".join(capsys.readouterr().out.split())
    assert "survives the loss of no host" in told


@pytest.mark.parametrize("text", LOOKS_LIKE_MARKUP)
def test_a_line_is_not_read_as_markup(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    output.emit(text, "table", lambda: text)
    output.note(text)
    assert capsys.readouterr() == (f"{text}\n", f"{text}\n")


def test_a_status_is_not_read_as_markup() -> None:
    # By a console that does read markup: what is data says so itself.
    console = Console(width=200)
    with console.capture() as capture:
        console.print(clusters.status_table(STATUS))
    shown = capture.get()
    for text in ("[/name]", "[/address]:1", "[/reason] of [bold]it[/bold]", "[/note]"):
        assert text in shown


def test_a_status_fits_a_terminal_and_says_what_each_column_is() -> None:
    serving = ReplicaStatus(
        id=2,
        state="serving",
        role="follower",
        term=17,
        applied=123_456,
        lag=1_042,
        log_entries=9_876,
        store_bytes=64 * 2**20,
        pid=54_321,
        address="127.0.0.1:40123",
    )
    status = msgspec.structs.replace(STATUS, replicas=(serving,), notes=())
    console = Console(width=80)
    with console.capture() as capture:
        console.print(clusters.status_table(status))
    lines = capture.get().splitlines()
    columns = "id state role term applied lag log store pid address"
    values = "2 serving follower 17 123,456 1,042 9,876 64 MiB 54321 127.0.0.1:40123"
    assert lines[2].split() == columns.split()
    assert lines[4].split() == values.split()


def test_a_ballot_is_shown_by_its_round_and_its_replica() -> None:
    one = ReplicaStatus(id=2, state="serving", term=7 << 32 | 3, ballot="7 of replica 3")
    status = msgspec.structs.replace(
        STATUS, term=one.term, ballot=one.ballot, replicas=(one,), notes=()
    )
    console = Console(width=80)
    with console.capture() as capture:
        console.print(clusters.status_table(status))
    lines = capture.get().splitlines()
    assert "ballot 7.3, commit" in lines[0]
    assert " ballot " in lines[-3] and " 7.3 " in lines[-1]


def test_a_proof_is_not_read_as_markup(capsys: pytest.CaptureFixture[str]) -> None:
    report = demo_report(holds=False)
    output.emit(report, "table", lambda: demo._table(report))
    shown = capsys.readouterr().out
    assert "[/claim]" in shown
    assert "[/detail]" in shown
    assert "Verdict: a check failed (1 s)" in shown


@pytest.mark.slow
@pytest.mark.parametrize(("holds", "code"), [(True, 0), (False, 1)])
def test_a_demo_whose_proof_fails_is_exit_code_one(
    holds: bool,
    code: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    async def told(progress: Callable[[str], None], records: ResultStore) -> DemoReport:
        progress("telling")
        fill(records.path)
        return demo_report(holds=holds)

    monkeypatch.setattr(demo, "configure_ray", lambda: None)
    monkeypatch.setattr(arena, "private_ray", contextlib.nullcontext)
    monkeypatch.setattr(run, "run_demo", told)
    page = tmp_path / "demo.html"
    assert main.run(["demo", "--report", str(page), "--format", "json"]) == code
    assert page.exists()
    assert json.loads(capsys.readouterr().out)["verdict"] is holds


def test_a_long_path_stays_in_one_piece(capsys: pytest.CaptureFixture[str]) -> None:
    path = "/" + "a long name/" * 20
    output.note(f"the report: {path}")
    assert path in capsys.readouterr().err


COMMAND = "raycons check /tmp/" + "a-long-name/" * 20 + "history.jsonl --picture violation.html"


@pytest.fixture
def narrow(monkeypatch: pytest.MonkeyPatch) -> None:
    """A terminal of 80 columns."""
    for module in (output, simulate):
        screen = Console(width=80, soft_wrap=True, markup=False, highlight=False, emoji=False)
        monkeypatch.setattr(module, "stdout", screen)


@pytest.mark.usefixtures("narrow")
def test_a_command_to_copy_stays_in_one_piece(capsys: pytest.CaptureFixture[str]) -> None:
    found = MutantResult("a", "", "", "", "", 1, 1, 1.0, 1, 1, {"leader-completeness": 1}, COMMAND)
    hunt = MutationReport(1, 1, 1.0, [found])
    output.emit(hunt, "table", lambda: mutants._table(hunt))
    assert f"\nreplay: {COMMAND}\n" in capsys.readouterr().out
    told = [Proof("linearizable", False, f"nothing explains it; to see it: {COMMAND}")]
    output.emit(told, "table", lambda: proofs.proof_table(told))
    assert f"nothing explains it; to see it: {COMMAND}\n" in capsys.readouterr().out
    simulate._print_failure(SeedFailure(1, 2, 3.0, "vote-once", "twice", COMMAND, []), "raft")
    assert f"\nreplay: {COMMAND}\n" in capsys.readouterr().out


def test_a_pipe_has_no_width(sandbox: Sandbox) -> None:
    code = "from raycons.cli.output import fields, stdout; stdout.print(fields({'a': 'b' * 500}))"
    done = subprocess.run(
        [sys.executable, "-c", code], env=sandbox.environment, capture_output=True, check=True
    )
    assert b"b" * 500 in done.stdout


def test_a_command_runs_without_a_standard_output(sandbox: Sandbox) -> None:
    history = sandbox.root / "history.jsonl"
    history.write_text(
        '{"client": 0, "op": "put", "key": "x", "value": "1", "call": 1, "return": 2}'
    )
    command = f"exec {sys.executable} -m raycons.cli check {history} >&-"
    done = subprocess.run(
        ["bash", "-c", command], env=sandbox.environment, capture_output=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, b"")
