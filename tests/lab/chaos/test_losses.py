"""The fault `everything`: each proof can fail, and all hold while Ray and its disks are lost."""

import json
import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons.cli.main import run
from raycons.lab.bench.archive.minio import minio_server
from raycons.lab.bench.databases.postgres import PostgresServer
from raycons.lab.chaos.losses.files import FIRST_BAD, OutputReader
from raycons.lab.chaos.losses.journal import (
    Journal,
    Kind,
    Note,
    Outcome,
    one_result_each,
    other_proofs,
    read,
)
from raycons.lab.chaos.losses.run import LossPlan, run_losses
from tests.cli.sandbox import Sandbox
from tests.selftest.seeds import first_seed

ANSWERS = [
    Note(Kind.RESULT, 0, "a"),
    Note(Kind.TICKET, 11, "1"),
    Note(Kind.RECEIPT, 11, "r"),
    Note(Kind.WRITE, 5, "50"),
    Note(Kind.TOKEN, 0, "7"),
]
CONFIRMED = [note._replace(confirmed=True) for note in ANSWERS]
LOST = [Note(Kind.RESULT, 1, "x"), Note(Kind.TICKET, 12, "2"), Note(Kind.WRITE, 6, "51")]
NOTES = [Note(Kind.PUT, 11), Note(Kind.PUT, 12), *ANSWERS, *CONFIRMED, *LOST]
OUTCOME = Outcome([(0, "a"), (1, "b")], {"r": 11}, {5: 50})


def failing(*more: Note, **changed: object) -> list[str]:
    notes, outcome = [*NOTES, *more], OUTCOME._replace(**changed)
    proofs = [one_result_each(notes, outcome, 2), *other_proofs(notes, outcome)]
    return [proof.detail for proof in proofs if not proof.holds]


def test_each_proof_fails_where_its_claim_is_not_true() -> None:
    assert failing() == []
    assert failing(results=[(0, "a")]) == ["1 results for 2 units"]
    assert failing(results=[(0, "c"), (1, "b")]) == ["1 changed, unit 0 first"]
    assert failing(receipts={}) == ["1 were lost, item 11 first", "1 are, receipt 11 first"]
    assert failing(receipts={"r": 11, "s": 11}) == ["1 were finished twice, item 11 first"]
    assert failing(writes={}) == failing(writes={5: 49}) == ["1 are, write 5 first"]
    assert failing(Note(Kind.TOKEN, 0, "7")) == ["token 7 came after 7"]
    assert failing(Note(Kind.TICKET, 13, "2")) == ["ticket 2 came after 2"]


@pytest.mark.parametrize(
    ("fault", "found"),
    [
        ("", []),
        ("partial", ["the output cannot be read"]),
        ("repeated", ["row 9 was there twice"]),
        ("changed", ["row 0 has changed"]),
        ("early", ["_SUCCESS was there with 10 of 20 rows"]),
        ("unfinished", ["without _SUCCESS"]),
        ("blamed", ["2 rows were listed as failed; expected 1"]),
    ],
)
def test_the_reader_finds_each_fault_of_an_output(
    fault: str, found: list[str], tmp_path: Path
) -> None:
    def write(name: str, ids: Iterable[int], value: str = "first") -> None:
        rows = [{"id": id, "value": value} for id in ids]
        pq.write_table(pa.Table.from_pylist(rows), tmp_path / f"{name}.parquet")

    reader = OutputReader(str(tmp_path), 20)
    write("a", range(10))
    if fault == "partial":
        (tmp_path / "b.parquet").write_bytes(b"PAR1")
    if fault == "repeated":
        write("b", [9])
    if fault == "early":
        (tmp_path / "_SUCCESS").touch()
    reader.look()
    write("b", range(10, 20))  # most of the faults are gone by the end
    if fault == "changed":
        write("a", range(10), "the second")
    if fault != "unfinished":
        (tmp_path / "_SUCCESS").touch()
    proofs = reader.proofs([FIRST_BAD, 14] if fault == "blamed" else [FIRST_BAD])
    details = [proof.detail for proof in proofs if not proof.holds]
    assert all(words in detail for words, detail in zip(found, details, strict=True))


def test_a_sync_confirms_only_the_answers_before_it(tmp_path: Path) -> None:
    file = tmp_path / "journal"
    file.write_text("write 1 1")  # torn by a kill
    journal = Journal(file)
    journal.note(Kind.WRITE, 2, 20)
    journal.confirm(lambda: journal.note(Kind.WRITE, 3, 30))
    assert [(each.subject, each.confirmed) for each in read(file)] == [
        (2, False),
        (3, False),
        (2, True),
    ]


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ("--losses=2", "--faults everything"),
        ("--minio", "--faults everything"),
        ("--faults=everything,kill", "must be the only one"),
        ("--faults=everything --name=prod", "cannot be used with --name"),
        ("--faults=everything --protocol=caspaxos", "a protocol with a log"),
    ],
)
def test_options_that_do_not_fit(
    options: str, said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["chaos", *options.split()]) == 2
    assert said in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.parametrize("place", [[], pytest.param(["--minio"], marks=pytest.mark.long)])
@pytest.mark.usefixtures("processes")
def test_a_map_a_queue_and_a_job_over_files_go_on_after_a_loss(
    sandbox: Sandbox, place: list[str]
) -> None:
    options = ("--faults=everything", "--losses=1", "--replicas=1", *place)
    done = subprocess.run(
        [sys.executable, "-m", "raycons.cli", "chaos", *options, "--format=json"],
        env=sandbox.environment,
        capture_output=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, (done.stdout + done.stderr).decode()
    report = json.loads(done.stdout)
    assert (report["losses"], len(report["proofs"])) == (1, 8)
    assert ("s3://" in report["proofs"][5]["detail"]) == bool(place)


@pytest.mark.long
@pytest.mark.alone  # its programs and its twenty starts of Ray leave no core for other tests
@pytest.mark.timeout(3600)
def test_twenty_losses_with_a_bucket(
    sandbox: Sandbox, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with minio_server() as server, PostgresServer() as left, PostgresServer() as right:
        for name in [name for name in os.environ if name.startswith(("AWS_", "RAY_"))]:
            monkeypatch.delenv(name)
        for name, value in (sandbox.environment | server.environment).items():
            if not name.startswith("AWS_") or name in server.environment:
                monkeypatch.setenv(name, value)
        report = run_losses(
            {"archive": server.new_url()},
            LossPlan(losses=20, seed=first_seed(0), output=server.new_url()),
            scratch=tmp_path,  # kept after a failure, with the programs' output
            progress=print,
            databases=(left, right),
        )
    assert report.verdict and report.losses == 20, str(report)  # pytest shortens only objects
    print(report)  # noqa: T201  the figures, for `pytest -s`
