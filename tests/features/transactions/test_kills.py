"""Transfers while `kill -9` ends whoever takes part: no money and no lock may be left behind."""

import contextlib
import os
import random
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import psycopg
import pytest
import ray

import raycons
from raycons.errors import CommitUnfinished
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import NAMESPACE, ray_name
from raycons.features.transactions.commit import TwoPhaseCommit
from raycons.features.transactions.resolver import PROGRAM, START_S
from raycons.lab.bench.databases.postgres import PostgresServer
from tests.features.transactions.bank import ACCOUNTS, START, Bank
from tests.features.transactions.bank_clients import transfer, transfer_and_die, transfer_until
from tests.features.transactions.interventions import after, intervene
from tests.waiting import eventually

REQUESTS = 5  # two votes, the decision, two commits
TELLERS = 3


def settled(bank: Bank, within_s: float = 10) -> list[set[str]]:
    """The transfers that each server has, after checking that nothing is left of any other."""
    eventually(lambda: not bank.prepared(), within_s=within_s, what="the resolver finishes")
    for side in (0, 1):
        with psycopg.connect(bank.servers[side].dsn) as connection:  # no lock is left
            connection.execute("SET lock_timeout = 100")
            connection.execute("UPDATE accounts SET n = n")
    sums = [bank.ask(side, "SELECT sum(n) FROM accounts")[0][0] for side in (0, 1)]
    assert sum(sums) == 2 * ACCOUNTS * START
    found = [{id for (id,) in bank.ask(side, "SELECT id FROM transfers")} for side in (0, 1)]
    assert found[0] == found[1]
    return found


@pytest.mark.parametrize("resolver_too", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_coordinator_that_dies_after_any_step(
    cluster: Cluster, bank: Bank, resolver_too: bool
) -> None:
    left, right = (server.dsn for server in bank.servers)
    transfer(cluster.name, (left, right), "first", 0)  # starts the resolver
    task = ray.remote(num_cpus=0, max_retries=0)(transfer_and_die)
    dying = [task.remote(cluster.name, (left, right), 1 + n) for n in range(REQUESTS)]
    for each in dying:
        with pytest.raises(ray.exceptions.WorkerCrashedError):
            ray.get(each)
    if resolver_too:
        kill(resolver_of(cluster))
    eventually(lambda: not bank.prepared(), within_s=5, what="the resolver finishes")
    has, _ = settled(bank)
    # One prepared database is not enough, and what is decided happens.
    assert has == {"first", *(f"dies after {n}" for n in (3, 4, 5))}


@pytest.mark.long
@pytest.mark.parametrize("victim", ["leader", "resolver", "left", "right"])
def test_anybody_dies_after_any_step(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch, victim: str
) -> None:
    """What the coordinator says afterwards is true."""
    servers = dict(zip(("left", "right"), bank.servers, strict=True))
    dsns = bank.servers[0].dsn, bank.servers[1].dsn
    transfer(cluster.name, dsns, "first", 0)
    expected = {"first"}
    for requests in range(1, REQUESTS + 1):
        ended = threading.Event()
        if victim in servers:
            end = partial(crash, servers[victim], ended)
        else:
            find = partial(leader_of if victim == "leader" else resolver_of, cluster)
            end = partial(kill, eventually(find, within_s=30, what=f"a {victim}"))
        id = f"{victim} {requests}"
        with monkeypatch.context() as patch, ThreadPoolExecutor(1) as threads:
            patch.setattr(TwoPhaseCommit, "_execute", after(requests, end))
            transferred = threads.submit(transfer, cluster.name, dsns, id, requests)
            if victim in servers:
                assert ended.wait(30)
                servers[victim].start()  # a server ends with the thread that started it
            try:
                transferred.result()
                expected.add(id)
            except raycons.errors.CommitUnfinished:
                expected.add(id)
            except raycons.NotApplied, raycons.Refused:
                pass  # nothing of it is committed
    assert settled(bank)[0] == expected


@pytest.mark.long
def test_everybody_dies_at_random(cluster: Cluster, bank: Bank, tmp_path: Path) -> None:
    kill_at_random(cluster, bank, tmp_path, seconds=120)


def kill_at_random(cluster: Cluster, bank: Bank, folder: Path, seconds: float) -> None:
    """Move money for so long, and kill tellers, databases, the leader and the resolver."""
    servers = bank.servers[0].dsn, bank.servers[1].dsn
    task = ray.remote(num_cpus=0, max_retries=-1)(transfer_until)
    ends = time.time() + seconds
    moving = [task.remote(cluster.name, servers, str(folder), ends) for _ in range(TELLERS)]

    def kill_teller() -> None:
        running = [int(file.name) for file in folder.iterdir() if is_open_in(int(file.name), file)]
        if running:
            kill(random.choice(running))

    def kill_database() -> None:
        server = random.choice(bank.servers)
        server.end(signal.SIGKILL)
        server.start()

    faults: list[Callable[[], None]] = [
        kill_teller,
        kill_database,
        lambda: kill(leader_of(cluster)),
        lambda: kill(resolver_of(cluster)),
    ]
    random.shuffle(faults)
    while time.time() < ends:
        faults[0]()
        faults.append(faults.pop(0))
        time.sleep(random.uniform(0.2, 1.5))
    ray.get(moving, timeout=120)
    has, _ = settled(bank)
    assert acknowledged(folder)
    assert acknowledged(folder) <= has


def acknowledged(folder: Path) -> set[str]:
    """The transfers that some teller has seen committed."""
    return {id for file in folder.iterdir() for id in file.read_text().split()}


def is_open_in(pid: int, file: Path) -> bool:
    """Whether the process lives and has the file open."""
    with contextlib.suppress(OSError):
        return any(os.path.samefile(each, file) for each in Path(f"/proc/{pid}/fd").iterdir())
    return False


def crash(server: PostgresServer, ended: threading.Event) -> None:
    """Kill a database server, and tell when it has ended."""
    server.end(signal.SIGKILL)
    ended.set()


def leader_of(cluster: Cluster) -> int:
    """The leader's process; 0 if there is none."""
    status = cluster.status()
    return next((each.pid for each in status.replicas if each.id == status.leader), 0)


def resolver_of(cluster: Cluster) -> int:
    """The resolver's process; 0 if it has not started, or restarts."""
    with contextlib.suppress(ray.exceptions.RayError, ValueError):
        actor = ray.get_actor(ray_name(cluster.name, PROGRAM, 0), namespace=NAMESPACE)
        return int(ray.get(actor.pid.remote(), timeout=5))
    return 0


def kill(pid: int) -> None:
    """Kill a process, unless there is none or it has just ended."""
    if pid == 0:
        return
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def test_the_resolver_returns_with_its_cluster(
    cluster: Cluster, bank: Bank, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    right = bank.servers[1]
    intervene(monkeypatch, "commit", lambda: right.end(signal.SIGKILL))
    with pytest.raises(CommitUnfinished):
        transfer(cluster.name, (bank.servers[0].dsn, right.dsn), "one", 0, timeout=0.5)
    raycons.stop(cluster.name)
    right.start()
    assert len(bank.prepared()) == 1
    with raycons.start(cluster.name, path=root):
        assert settled(bank, within_s=START_S)[0] == {"one"}  # Ray starts a new resolver first
