"""A run with transactions: rounds of faults while programs transfer money, and then the proofs."""

import contextlib
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from raycons.errors import BadArgument, ClusterError
from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.schedule import rounds
from raycons.lab.chaos.transactions import accounts, bank_client, cluster_process
from raycons.lab.chaos.transactions.bank import CLIENTS, BankWorkload, Database
from raycons.lab.chaos.transactions.bank_client import TransferOutcome
from raycons.lab.chaos.transactions.children import SHORT_ROOT, ChildProcess, private_environment
from raycons.selftest.chaos.run import ChaosPlan, Progress

KINDS = ("program", "pause", "database", "leader", "resolver", "ray")
EXCLUSIVE_KINDS = frozenset({"ray"})


class TransactionsReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a run."""

    verdict: bool  # all proofs hold
    proofs: list[Proof]
    seed: int
    rounds: int
    faults: dict[str, int]  # how often each kind was injected
    clients: int
    acknowledged: int
    unknown: int
    refused: int
    seconds: float


def check_kinds(kinds: Sequence[str]) -> None:
    """Raise BadArgument for a kind of fault that a run with transactions does not have."""
    for kind in kinds:
        if kind not in KINDS:
            raise BadArgument(f"transactions have no fault {kind!r}, only {', '.join(KINDS)}")


def run_chaos(
    databases: Sequence[Database],
    settings: Mapping[str, Any],
    plan: ChaosPlan,
    *,
    scratch: Path,
    progress: Progress,
) -> TransactionsReport:
    """Kill whatever takes part in transfers between two databases, and check their guarantees.

    Args:
        databases: two running servers without tables.
        settings: the arguments of `raycons.start` for the cluster, which the run starts in a Ray of
            its own.
        plan: the parameters.
        scratch: an empty directory. Its folder `logs` gets the journals and the programs' output.
        progress: called before each round, and before the proofs.

    Raises:
        ClusterError: Ray or the cluster does not start, or no transfer commits without faults.
    """
    faults: Counter[str] = Counter()
    with _bank(databases, settings, plan.seed, scratch) as bank:
        bank.start_ray()
        bank.start_programs()
        if stuck := bank.wait_for_commits():
            raise ClusterError(f"no transfer commits, even without faults: {stuck[0]}")
        begin, done = time.monotonic(), 0
        for planned in rounds(plan.seed, plan.kinds or KINDS, EXCLUSIVE_KINDS):
            past = time.monotonic() - begin
            if past >= plan.seconds or stuck:
                break
            progress(past, " and ".join(each.kind for each in planned.faults))
            faults.update(bank.run_round(planned))
            stuck, done = bank.wait_for_commits(), done + 1
        seconds = time.monotonic() - begin
        progress(plan.seconds, "killing all programs, and comparing the databases")
        proofs = [accounts.proof("each program commits after each round", stuck, f"{done} rounds")]
        proofs += bank.audit()
        counts = Counter(bank.replies().values())
    return TransactionsReport(
        verdict=all(each.holds for each in proofs),
        proofs=proofs,
        seed=plan.seed,
        rounds=done,
        faults=dict(sorted(faults.items())),
        clients=CLIENTS * bank_client.THREADS,
        acknowledged=counts[TransferOutcome.COMMITTED],
        unknown=counts[TransferOutcome.UNKNOWN],
        refused=counts[TransferOutcome.UNDONE],
        seconds=round(seconds, 1),
    )


@contextlib.contextmanager
def _bank(
    databases: Sequence[Database], settings: Mapping[str, Any], seed: int, scratch: Path
) -> Iterator[BankWorkload]:
    """A workload that has not begun; its processes and Ray's files end with the block."""
    logs = scratch / "logs"
    logs.mkdir()
    with tempfile.TemporaryDirectory(
        prefix="raycons-", dir=SHORT_ROOT, ignore_cleanup_errors=True
    ) as of_ray:
        environment = private_environment(scratch) | {"RAY_TMPDIR": of_ray}
        keeper = ChildProcess(cluster_process.__name__, settings, logs / "keeper.log", environment)
        with contextlib.closing(BankWorkload(databases, keeper, seed, logs, environment)) as bank:
            yield bank
