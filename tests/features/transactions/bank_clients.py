"""Programs that move money between two servers, and are killed while they do."""

import os
import random
import signal
import time
import uuid
from functools import partial
from pathlib import Path

import psycopg

import raycons
from raycons.features.transactions.commit import TwoPhaseCommit
from tests.features.transactions.bank import ACCOUNTS, move
from tests.features.transactions.interventions import after

Servers = tuple[str, str]  # connection strings


def transfer(
    cluster: str, servers: Servers, id: str, account: int, amount: int = 1, timeout: float = 10.0
) -> None:
    """Move money from an account on the left to the same one on the right, and note it on both."""
    left, right = servers
    with raycons.transaction(cluster, timeout=timeout, left=left, right=right) as t:
        for connection, change in ((t.left, -amount), (t.right, +amount)):
            connection.execute("INSERT INTO transfers VALUES (%s)", (id,))
            move(connection, change, account)


def transfer_and_die(cluster: str, servers: Servers, requests: int) -> None:
    """Begin a transfer, and die once the coordinator has carried out so many requests."""
    die = partial(os.kill, os.getpid(), signal.SIGKILL)
    TwoPhaseCommit._execute = after(requests, die)  # type: ignore[method-assign]
    transfer(cluster, servers, f"dies after {requests}", requests)


def transfer_until(cluster: str, servers: Servers, folder: str, ends: float) -> None:
    """Move money at random until this time; `folder` gets the ids of acknowledged transfers."""
    own = Path(folder) / str(os.getpid())
    with own.open("a", buffering=1) as acknowledged:
        while time.time() < ends:
            id = uuid.uuid4().hex
            try:
                transfer(cluster, servers, id, random.randrange(ACCOUNTS), random.choice((-1, 1)))
            except raycons.RayconsError, psycopg.Error:
                time.sleep(0.05)
            else:
                acknowledged.write(f"{id}\n")
