"""`raycons chaos --transactions`: each proof can fail, and all hold while everything is killed."""

import json
from pathlib import Path

import psycopg
import pytest

from raycons import errors
from raycons.cli.main import run
from raycons.lab.chaos.transactions.accounts import DatabaseContents, proofs
from raycons.lab.chaos.transactions.bank_client import TransferOutcome, outcome_of, read_journal
from raycons.selftest.chaos.transactions import KINDS
from tests.cli.sandbox import Sandbox
from tests.selftest.seeds import first_seed

LEFT = DatabaseContents({0: -12, 1: 0}, {"a": (0, -5), "b+": (0, -7)})
RIGHT = DatabaseContents({0: 12, 1: 0}, {"a": (0, 5), "b+": (0, 7)})
REPLIES = {
    "a": TransferOutcome.COMMITTED,
    "b+": TransferOutcome.UNKNOWN,
    "c": TransferOutcome.UNDONE,
    "d": TransferOutcome.UNKNOWN,
}


def failing(
    left: DatabaseContents = LEFT,
    right: DatabaseContents = RIGHT,
    facts: tuple[str, ...] = ("b+",),
    **replies: TransferOutcome,
) -> dict[str, str]:
    found = proofs(left, right, facts, REPLIES | replies)
    return {each.claim: each.detail.partition(": ")[2] for each in found if not each.holds}


def test_each_proof_fails_where_its_claim_is_not_true() -> None:
    money, whole = "no money appeared or vanished", "each transfer is everywhere or nowhere"
    assert failing() == {}
    assert failing(right=DatabaseContents({0: 5, 1: 0}, {"a": (0, 5)})) == {
        money: "account 0",
        whole: "b+",
    }
    assert failing(facts=()) == {whole: "b+"}
    assert failing(facts=("b+", "e+")) == {whole: "e+"}
    twice = (LEFT._replace(balances={0: -17, 1: 0}), RIGHT._replace(balances={0: 17, 1: 0}))
    assert failing(*twice) == {money: "account 0"}
    assert failing(d=TransferOutcome.COMMITTED) == {"each acknowledged transfer is committed": "d"}
    assert failing(a=TransferOutcome.UNDONE) == {"nothing of a failed transfer is committed": "a"}
    assert failing(a=TransferOutcome.UNEXPECTED) == {"programs got only the documented errors": "a"}


def test_each_error_is_classified_by_its_guarantee() -> None:
    assert outcome_of(errors.CommitUnfinished()) is TransferOutcome.COMMITTED
    assert outcome_of(errors.OutcomeUnknown()) is TransferOutcome.UNKNOWN
    assert (
        outcome_of(errors.Unavailable())
        is outcome_of(psycopg.OperationalError())
        is TransferOutcome.UNDONE
    )
    assert (
        outcome_of(errors.PartlyCommitted()) is outcome_of(KeyError()) is TransferOutcome.UNEXPECTED
    )


def test_a_journal_whose_program_was_killed_while_it_wrote(tmp_path: Path) -> None:
    (tmp_path / "journal").write_text("a committed\nb undone\nc comm")
    assert read_journal(tmp_path / "journal") == {
        "a": TransferOutcome.COMMITTED,
        "b": TransferOutcome.UNDONE,
    }


@pytest.mark.parametrize(
    ("option", "said"),
    [
        ("--name=prod", "cannot be used with --name"),
        ("--nodes=3", "cannot be used with --nodes"),
        ("--storage=memory", "only --storage disk"),
        ("--protocol=caspaxos", "a protocol with a log"),
        ("--faults=ray,deaf", "no fault 'deaf', only program"),
    ],
)
def test_options_that_do_not_fit(
    option: str, said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["chaos", "--transactions", option]) == 2
    assert said in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.timeout(900)
def test_no_money_and_no_lock_is_lost_while_everything_is_killed(sandbox: Sandbox) -> None:
    # As long as on a Mac, which leaves no room for the names of Ray's sockets.
    temporary = Path(f"{sandbox.root}/".ljust(48, "t"))
    temporary.mkdir()
    sandbox.root.chmod(0o711)  # root starts PostgreSQL as another user
    sandbox.environment["TMPDIR"] = str(temporary)
    arguments = "chaos", "--transactions", "--minutes", "2", "--seed", str(first_seed(0))
    done = sandbox.run(*arguments, "--format", "json", timeout_s=850)
    output = f"raycons {' '.join(arguments)}\n{(done.stdout + done.stderr).decode()}"
    assert done.returncode == 0, output
    report = json.loads(done.stdout)
    assert [each["holds"] for each in report["proofs"]] == [True] * 7
    # A slow host completes fewer rounds, and an actor that restarts is not killed again.
    assert set(report["faults"]) <= set(KINDS)
    assert len(report["faults"]) >= min(report["rounds"], len(KINDS)) - 2, output
    assert report["acknowledged"] > 100, output
