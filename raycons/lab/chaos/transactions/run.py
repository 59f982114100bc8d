"""A whole run: rounds of faults while programs transfer money, and then the proofs."""

import contextlib
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

import msgspec

from raycons.errors import BadArgument, ClusterError
from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.run import ChaosPlan, Progress
from raycons.lab.chaos.schedule import PlannedFault, Round, rounds
from raycons.lab.chaos.transactions import accounts, bank_client, cluster_process
from raycons.lab.chaos.transactions.bank_client import ClientConfig, TransferOutcome, read_journal
from raycons.lab.chaos.transactions.children import SHORT_ROOT, ChildProcess, private_environment

KINDS = ("program", "pause", "database", "leader", "resolver", "ray")
EXCLUSIVE_KINDS = frozenset({"ray"})
CLIENTS = 3
PAUSE_S = 3.0  # longer than other faults, so that the cluster takes the program for dead
RECOVERY_TIMEOUT_S = 120.0  # until each program commits again
CLEANUP_TIMEOUT_S = 60.0  # until the resolver has finished what the last programs have left
POLL_INTERVAL_S = 0.25


class Database(Protocol):
    """A PostgreSQL server that may be killed."""

    @property
    def dsn(self) -> str:
        """The connection string."""

    def end(self, number: int) -> None:
        """Send a signal to the server, and wait until it has ended."""

    def start(self) -> None:
        """Start the server, and wait until it accepts connections."""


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


class BankWorkload:
    """The databases, the programs, and the Ray of a run."""

    def __init__(
        self,
        databases: Sequence[Database],
        keeper: ChildProcess,
        seed: int,
        logs: Path,
        environment: Mapping[str, str],
    ) -> None:
        """`keeper` runs Ray and the cluster, and answers the queries of `cluster_process`."""
        self._databases = databases
        self._dsns = tuple(each.dsn for each in databases)
        self._keeper = keeper
        self._journals = [logs / f"program-{number}.journal" for number in range(CLIENTS)]
        self._clients = [
            ChildProcess(
                bank_client.__name__,
                ClientConfig(self._dsns, journal, f"{seed}/{journal.stem}"),
                journal.with_suffix(".log"),
                environment,
            )
            for journal in self._journals
        ]

    def start_programs(self) -> None:
        """Create the tables, and start the programs; the cluster runs."""
        for dsn in self._dsns:
            accounts.create(dsn)
        for journal, each in zip(self._journals, self._clients, strict=True):
            journal.touch()
            each.start()

    def close(self) -> None:
        """Kill all that the run has started."""
        for each in (*self._clients, self._keeper):
            each.kill()

    def start_ray(self) -> None:
        """Start Ray and the cluster."""
        self._keeper.start_with_ray("leader")

    def run_round(self, planned: Round) -> list[str]:
        """Inject the faults of a round, and lift them; returns the kinds that found a victim."""
        time.sleep(planned.rest_s)
        with contextlib.ExitStack() as faults:
            hit = [one.kind for one in planned.faults if faults.enter_context(self._fault(one))]
            time.sleep(planned.hold_s + PAUSE_S * ("pause" in hit))
        return hit

    @contextlib.contextmanager
    def _fault(self, planned: PlannedFault) -> Iterator[bool]:
        program = self._clients[int(planned.draw * len(self._clients))]
        database = self._databases[int(planned.draw * len(self._databases))]
        match planned.kind:
            case "program":
                program.kill()
                yield True
                program.start()
            case "pause":
                yield bool(program.signal(signal.SIGSTOP))
                program.signal(signal.SIGCONT)
            case "database":
                database.end(signal.SIGKILL)
                yield True
                database.start()
            case "ray":
                self._keeper.kill()
                yield True
                self.start_ray()
            case actor:  # Ray starts it again
                pid = self._keeper.ask(actor)
                yield pid is not None and bool(self._keeper.signal(signal.SIGKILL, only=pid))

    def wait_for_commits(self) -> list[str]:
        """Wait until each program has committed another transfer; returns those that do not."""
        before = [*map(_count_commits, self._journals)]

        def stuck() -> list[str]:
            return [
                f"{journal.stem} ({each.output_tail()})"
                for journal, each, old in zip(self._journals, self._clients, before, strict=True)
                if _count_commits(journal) == old
            ]

        return _wait_until_empty(stuck, RECOVERY_TIMEOUT_S)

    def replies(self) -> dict[str, TransferOutcome]:
        """What all programs were told, by transfer."""
        return {id: reply for each in self._journals for id, reply in read_journal(each).items()}

    def audit(self) -> list[Proof]:
        """Kill all programs in the middle of their work, and check what remains."""
        for each in self._clients:
            each.kill()
        began = time.monotonic()
        left_behind = _wait_until_empty(self._leftover_locks, CLEANUP_TIMEOUT_S)
        after = f"{time.monotonic() - began:.1f} s after the last program was killed"
        left, right = map(accounts.read, self._dsns)
        return [
            accounts.proof("no lock and no open transaction is left", left_behind, after),
            *accounts.proofs(left, right, self._keeper.ask("facts") or (), self.replies()),
        ]

    def _leftover_locks(self) -> list[str]:
        locks = [each for dsn in self._dsns for each in accounts.locks(dsn)]
        if locks:
            return locks
        unfinished: list[str] | None = self._keeper.ask("unfinished")
        return ["the cluster is not responding"] if unfinished is None else unfinished


def _count_commits(journal: Path) -> int:
    return journal.read_bytes().count(TransferOutcome.COMMITTED.encode())


def _wait_until_empty(look: Callable[[], list[str]], timeout_s: float) -> list[str]:
    """Wait until `look` finds nothing; returns what it finds at the deadline."""
    deadline = time.monotonic() + timeout_s
    while (found := look()) and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)
    return found
