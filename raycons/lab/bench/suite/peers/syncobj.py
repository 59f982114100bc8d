"""PySyncObj: a Raft library whose replicas are Python programs.

The measuring process is the leader, and two other processes are the followers. The journal is a
memory-mapped file, which the library never syncs.
"""

import asyncio
import contextlib
import functools
import json
from collections.abc import AsyncIterator, Callable
from typing import Any

from raycons.errors import ClusterError
from raycons.lab.bench.suite.peers.contract import Client, Peer
from raycons.lab.bench.suite.peers.processes import (
    LOOPBACK,
    ProcessGroup,
    free_ports,
    library_version,
)
from raycons.runtime.system.python import PYTHON, with_path
from raycons.util import thread_locks

REPLICAS = ("one", "two")
MODULE = "raycons.lab.bench.suite.peers.syncobj_replica"
STARTUP_SETTINGS = {"connectionRetryTime": 0.2}  # for faster connections at the start
# By default PySyncObj batches commands for up to 0.1 s. With few clients it is best to send each
# command at once, and with many to batch for 2 ms: 64 clients get 10,000 writes/s instead of 3,500.
UNBATCHED_SETTINGS = {"appendEntriesUseBatch": False}
BATCHED_SETTINGS = {"appendEntriesPeriod": 0.002, "autoTickPeriod": 0.001}
FEW_CLIENTS = 16

Settings = dict[str, Any]
Outcome = tuple[asyncio.Future[Any], Any, BaseException | None]


def settings(clients: int, *, tuned: bool) -> Settings:
    """The settings that differ from the defaults.

    >>> settings(64, tuned=False), settings(1, tuned=True)
    ({}, {'appendEntriesUseBatch': False})
    """
    return (
        {} if not tuned else dict(UNBATCHED_SETTINGS if clients < FEW_CLIENTS else BATCHED_SETTINGS)
    )


@contextlib.asynccontextmanager
async def replicas(
    processes: ProcessGroup, own: Settings, others: Settings, *, journal: bool
) -> AsyncIterator[tuple[Any, dict[str, str]]]:
    """Start one replica in this process and two in others, each with its settings.

    Yields this process's `Table`, and the names of the other processes by their addresses.
    """
    library_version("pysyncobj")
    from raycons.lab.bench.suite.peers.syncobj_replica import replica

    def completed(name: str, chosen: Settings) -> Settings:
        files = {
            "journalFile": str(processes.folder / f"{name}.journal"),
            "fullDumpFile": str(processes.folder / f"{name}.dump"),
            "useFork": False,  # forking is unsafe with the threads of other libraries
        }
        return STARTUP_SETTINGS | chosen | (files if journal else {})

    ports = free_ports(1 + len(REPLICAS))
    names = {}
    for name, port in zip(REPLICAS, ports[1:], strict=True):
        peers = [str(one) for one in ports if one != port]
        processes.start(
            name,
            (*PYTHON, "-m", MODULE, json.dumps(completed(name, others)), str(port), *peers),
            with_path({}),
        )
        names[f"{LOOPBACK}:{port}"] = name
    table = replica(ports[0], ports[1:], completed("leader", own))
    try:
        yield table, names
    finally:
        await asyncio.to_thread(table.destroy_synchronous)


async def wait_until_leads(processes: ProcessGroup, table: Any) -> None:
    """Wait until this process's replica is the leader."""

    async def leads() -> bool | None:
        return bool(table._isLeader()) or None

    await processes.wait_until_ready(leads)


@contextlib.asynccontextmanager
async def _serve(
    processes: ProcessGroup, clients: int, *, journal: bool, tuned: bool
) -> AsyncIterator[Client]:
    """Start two followers in other processes, and the leader in this one."""
    chosen = settings(clients, tuned=tuned)
    async with replicas(processes, chosen, chosen, journal=journal) as (table, _):
        await wait_until_leads(processes, table)
        yield client_of(table)


class ThreadsafeFutures:
    """Passes answers from the library's thread to the event loop, which many wake only once."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._lock = thread_locks.Lock()
        self._outcomes: list[Outcome] = []

    def create_future(self) -> asyncio.Future[Any]:
        return self._loop.create_future()

    def set_result(
        self, answer: asyncio.Future[Any], value: Any, error: BaseException | None = None
    ) -> None:
        with self._lock:
            self._outcomes.append((answer, value, error))
            wake = len(self._outcomes) == 1
        if wake:
            self._loop.call_soon_threadsafe(self._deliver)

    def _deliver(self) -> None:
        with self._lock:
            outcomes, self._outcomes = self._outcomes, []
        for answer, value, error in outcomes:
            if answer.done():
                continue
            if error is None:
                answer.set_result(value)
            else:
                answer.set_exception(error)


def client_of(table: Any) -> Client:
    """Call this process's replica from the event loop."""
    answers = ThreadsafeFutures()

    def asked(command: Callable[..., None], *arguments: bytes) -> asyncio.Future[Any]:
        answer = answers.create_future()

        def done(value: Any, reason: int) -> None:
            error = (
                ClusterError(f"PySyncObj refused a command, reason {reason}") if reason else None
            )
            answers.set_result(answer, value, error)

        command(*arguments, callback=done)
        return answer

    return Client(
        put=lambda key, value: asked(table.put, key, value), get=lambda key: asked(table.get, key)
    )


def _peer(*, journal: bool, tuned: bool) -> Peer:
    return Peer(
        name="pysyncobj" + "-journal" * journal + "-tuned" * tuned,
        subject=f"PySyncObj {'tuned' if tuned else 'as shipped'}{', journal' * journal}",
        client="a replica itself",
        durable="in files of 2 of 3 replicas, not synced" if journal else "nothing: in memory only",
        reads="linearizable, through the log",
        find=lambda: library_version("pysyncobj"),
        serve=functools.partial(_serve, journal=journal, tuned=tuned),
        restless=tuned,
    )


PYSYNCOBJ = tuple(
    _peer(journal=journal, tuned=tuned) for journal in (False, True) for tuned in (False, True)
)
