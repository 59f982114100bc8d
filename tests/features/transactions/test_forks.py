"""Transactions in forked children, where neither threads nor Ray go on."""

import multiprocessing
import threading
from collections.abc import Callable

import pytest

import raycons
from raycons.errors import InsideForkedProcess
from raycons.features.api.blocking import Cluster
from raycons.features.transactions import resolver, sessions, transaction
from tests.features.transactions.bank import START, Bank, move


def in_a_child(call: Callable[[], object]) -> int | None:
    """The exit code of a forked child that makes this call; None if it does not end."""
    child = multiprocessing.get_context("fork").Process(target=call, daemon=True)
    child.start()
    child.join(timeout=60)
    code = child.exitcode
    child.kill()
    child.join()
    return code


def test_a_fork_while_another_thread_begins(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(transaction._clusters, cluster.name, cluster)
    dsn = bank.servers[0].dsn

    def write() -> None:
        with raycons.transaction(cluster.name, left=dsn) as t:
            move(t.left, 1)

    connecting = transaction._changing.setdefault(cluster.name, threading.Lock())
    for lock in (connecting, sessions._reserved_lock):
        with lock:
            assert in_a_child(write) == 0


def test_a_child_that_could_not_start_the_resolver(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It keeps its connection to the cluster, because it could not make another one."""
    monkeypatch.setitem(transaction._clusters, cluster.name, cluster)
    monkeypatch.setattr(resolver, "PROGRAM", "raycons/never started")
    left, right = (server.dsn for server in bank.servers)

    def transfer() -> None:
        with raycons.transaction(cluster.name, left=left, right=right) as t:
            move(t.left, -1)
            move(t.right, +1)

    def write() -> None:
        with pytest.raises(InsideForkedProcess, match="the first transaction of a cluster needs"):
            transfer()
        with raycons.transaction(cluster.name, left=left) as t:  # needs no resolver
            move(t.left, 1)

    assert in_a_child(write) == 0
    assert bank.money() == (START + 1, START)
