"""The databases, programs and Ray of a run, with the faults that each can suffer."""

import contextlib
import signal
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Protocol

from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.schedule import PlannedFault, Round
from raycons.lab.chaos.transactions import accounts, bank_client
from raycons.lab.chaos.transactions.bank_client import ClientConfig, TransferOutcome, read_journal
from raycons.lab.chaos.transactions.children import ChildProcess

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
