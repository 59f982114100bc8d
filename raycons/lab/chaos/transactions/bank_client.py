"""A program that transfers money in several threads, and notes in a journal what it was told.

It uses only what any user's program has, and names its cluster, so it has to outlive its Ray.
"""

import contextlib
import os
import threading
import time
import traceback
import uuid
from enum import StrEnum
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import psycopg

from raycons import errors
from raycons.features.transactions.interface import transaction
from raycons.lab.chaos.transactions.children import parent_connection

CLUSTER = "chaos"
KEY_PREFIX = "transfers/"  # the keys of transfers that also write in the cluster
KV_WRITE_SUFFIX = "+"  # ends their ids
SHARE_WITH_KV_WRITE = 0.25
ACCOUNTS = 50  # in each database; few enough that transfers wait for each other's locks
THREADS = 4
# The pause after an error doubles until a transfer commits. Each new connection is a process of
# PostgreSQL, and hundreds per second would keep a Ray on the same host from starting.
PAUSE_S, MAX_PAUSE_S = 0.1, 1.0

Connection = psycopg.Connection[Any]


class TransferOutcome(StrEnum):
    """What the end of a block said about a transfer."""

    COMMITTED = "committed"
    UNDONE = "undone"
    UNKNOWN = "unknown"
    UNEXPECTED = "unexpected"  # an error that no fault of a run justifies


class ClientConfig(NamedTuple):
    """What one client does."""

    databases: tuple[str, ...]  # two connection strings
    journal: Path
    seed: str


def read_journal(journal: Path) -> dict[str, TransferOutcome]:
    """What the client was told, by transfer. One during which it was killed is absent."""
    *lines, _ = journal.read_text().split("\n")  # the last one may be half written
    return {id: TransferOutcome(reply) for id, reply in map(str.split, lines)}


def outcome_of(error: Exception) -> TransferOutcome:
    """What an exception of a transaction promises."""
    if isinstance(error, errors.CommitUnfinished):
        return TransferOutcome.COMMITTED
    if isinstance(error, errors.PartlyCommitted):
        return TransferOutcome.UNEXPECTED
    if isinstance(error, errors.OutcomeUnknown | errors.ClusterLost):
        return TransferOutcome.UNKNOWN
    undone = errors.NotApplied | errors.Conflict | errors.ClusterError | psycopg.OperationalError
    return TransferOutcome.UNDONE if isinstance(error, undone) else TransferOutcome.UNEXPECTED


def _transfer(left: Connection, right: Connection, id: str, account: int, amount: int) -> None:
    with transaction(CLUSTER, left=left, right=right) as t:
        for connection, change in ((t.left, -amount), (t.right, +amount)):
            connection.execute("INSERT INTO transfers VALUES (%s, %s, %s)", (id, account, change))
            connection.execute("UPDATE accounts SET n = n + %s WHERE id = %s", (change, account))
        if id.endswith(KV_WRITE_SUFFIX):
            t.kv.put(KEY_PREFIX + id, b"")


def _keep_transferring(order: ClientConfig, journal: int, random: Random) -> None:
    pause_s = PAUSE_S
    while True:
        with contextlib.suppress(psycopg.OperationalError), contextlib.ExitStack() as opened:
            left, right = (
                opened.enter_context(contextlib.closing(psycopg.connect(each)))
                for each in order.databases
            )
            reply = TransferOutcome.COMMITTED
            while reply is TransferOutcome.COMMITTED and not (left.closed or right.closed):
                id = uuid.uuid4().hex + KV_WRITE_SUFFIX * (random.random() < SHARE_WITH_KV_WRITE)
                try:
                    _transfer(left, right, id, random.randrange(ACCOUNTS), random.randint(1, 100))
                    pause_s = PAUSE_S
                except Exception as error:  # noqa: BLE001 - the proofs judge it
                    reply = outcome_of(error)
                    if reply is TransferOutcome.UNEXPECTED:
                        traceback.print_exc()
                os.write(journal, f"{id} {reply}\n".encode())
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, MAX_PAUSE_S)


def main() -> None:
    """Transfer until the run ends."""
    run = parent_connection()
    order: ClientConfig = run.recv()
    journal = os.open(order.journal, os.O_WRONLY | os.O_APPEND)
    for thread in range(THREADS):
        random = Random(f"{order.seed}/{thread}")
        threading.Thread(target=_keep_transferring, args=(order, journal, random)).start()
    with contextlib.suppress(EOFError):
        run.recv()
    os._exit(0)


if __name__ == "__main__":
    main()
