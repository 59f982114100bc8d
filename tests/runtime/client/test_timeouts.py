"""Every `timeout` of a handle does what its docstring says while no member answers.

A call neither gives up at a shorter limit of one of its parts, nor waits for a longer one. Calls
that only ask Ray are in `test_deadlines`.
"""

import asyncio
import inspect
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from decimal import Decimal
from types import SimpleNamespace
from typing import Any

import click
import msgspec
import pytest

import raycons
from raycons.cli import session
from raycons.errors import BadArgument, OutcomeUnknown, QueueEmpty, Unavailable
from raycons.features.api.handle import AsyncCluster
from raycons.features.jobs.maps.handle import AsyncJob, ResultOptions
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.handle import AsyncKv, AsyncTxn
from raycons.features.locks.handles import AsyncElection, AsyncLock
from raycons.features.locks.lease import AsyncLease
from raycons.features.once.handle import AsyncOnce
from raycons.features.queues import AsyncItem, AsyncItems, AsyncQueue, AsyncTicket
from raycons.features.rate_limits.handles import AsyncLimiter
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster import connection, joining, member_actors
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.state_machines.contract import VERSION
from tests.features.api.test_deadlines import BOUNDED, HANDLES
from tests.runtime.client import cluster as fakes

CLUSTER_SPEC = ClusterSpec(name="prod", uuid="1", secret=b"", settings=ClusterSettings())
SETTINGS = ClientSettings(timeout_s=0.5)  # of a request without a timeout of its own
TIMEOUT_S = 1.5
LATEST_S = 8.0  # the limits of parts, which a call must not wait for, are 10 s and more
WAITS = "it still waits"


@dataclass
class Handles:
    """What a program has when its cluster falls silent."""

    cluster: AsyncCluster
    kv: AsyncKv[bytes]
    held: AsyncLock
    lease: AsyncLease
    queue: AsyncQueue[Any]
    ticket: AsyncTicket
    item: AsyncItem[Any]
    items: AsyncItems[Any]
    batch: AsyncJob[Any]


Call = Callable[[Handles, Any], Awaitable[Any]]

# Each call with its result, or its exception, after the timeout.
CALLS: dict[Callable[..., Any], tuple[Call, Any]] = {}


def row(method: Any, on: Callable[[Handles], Any], outcome: Any, *given: Any, **named: Any) -> None:
    async def call(handles: Handles, timeout_s: Any) -> Any:
        made = method(on(handles), *given, **named, timeout=timeout_s)
        return [each async for each in made] if hasattr(made, "__aiter__") else await made

    CALLS[method] = call, outcome


row(AsyncKv.put, lambda h: h.kv, OutcomeUnknown, "a", b"")
row(AsyncKv.append, lambda h: h.kv, OutcomeUnknown, "a", b"")
row(AsyncKv.add, lambda h: h.kv, OutcomeUnknown, "a")
row(AsyncKv.delete, lambda h: h.kv, OutcomeUnknown, "a")
row(AsyncKv.delete_range, lambda h: h.kv, OutcomeUnknown, prefix="a")
row(AsyncKv.compare_and_swap, lambda h: h.kv, OutcomeUnknown, "a", expect=None, value=b"")
row(AsyncKv.compact, lambda h: h.kv, OutcomeUnknown, 1)
row(AsyncKv.get, lambda h: h.kv, Unavailable, "a")
row(AsyncKv.get_entry, lambda h: h.kv, Unavailable, "a")
row(AsyncKv.range, lambda h: h.kv, Unavailable)
row(AsyncKv.scan, lambda h: h.kv, Unavailable)
row(AsyncKv.ttls, lambda h: h.kv, Unavailable, ["a"])
row(AsyncTxn.commit, lambda h: h.kv.txn().then(h.kv.op.put("a", b"")), OutcomeUnknown)

row(AsyncLock.acquire, lambda h: h.cluster.lock("other"), False)
row(AsyncLock.release, lambda h: h.held, OutcomeUnknown)
row(AsyncLock.locked, lambda h: h.held, Unavailable)
row(AsyncLock.claimants, lambda h: h.held, Unavailable)
row(AsyncElection.leader, lambda h: h.cluster.election("a"), Unavailable)
row(AsyncLease.begin, lambda h: h.cluster.lease(), Unavailable)
row(AsyncLease.end, lambda h: h.lease, OutcomeUnknown)
row(AsyncLimiter.take, lambda h: h.cluster.limiter("a", 1), False)
row(AsyncLimiter.reserve, lambda h: h.cluster.limiter("a", 1), None, 1)
row(AsyncOnce.delete, lambda h: h.cluster.once, OutcomeUnknown, "a")

row(AsyncQueue.put, lambda h: h.queue, OutcomeUnknown, 1)
row(AsyncQueue.put_all, lambda h: h.queue, OutcomeUnknown, [1])
row(AsyncQueue.take, lambda h: h.queue, QueueEmpty)
row(AsyncQueue.take_many, lambda h: h.queue, QueueEmpty, 2)
row(AsyncQueue.work, lambda h: h.queue, 0, print)
row(AsyncQueue.length, lambda h: h.queue, Unavailable)
row(AsyncQueue.stats, lambda h: h.queue, Unavailable)
row(AsyncQueue.holders, lambda h: h.queue, Unavailable)
row(AsyncQueue.items, lambda h: h.queue, Unavailable)
row(AsyncQueue.failed, lambda h: h.queue, Unavailable)
row(AsyncQueue.error_groups, lambda h: h.queue, Unavailable)
row(AsyncQueue.retry, lambda h: h.queue, Unavailable)  # both list the items before they write
row(AsyncQueue.discard, lambda h: h.queue, Unavailable)
row(AsyncQueue.every, lambda h: h.queue, (Unavailable, OutcomeUnknown), 60, 1)
row(AsyncQueue.schedules, lambda h: h.queue, Unavailable)
row(AsyncQueue.unschedule, lambda h: h.queue, OutcomeUnknown, "a")
row(AsyncQueue.pause, lambda h: h.queue, OutcomeUnknown)
row(AsyncTicket.result, lambda h: h.ticket, TimeoutError)
row(AsyncTicket.state, lambda h: h.ticket, Unavailable)
row(AsyncItem.done, lambda h: h.item, OutcomeUnknown)
row(AsyncItem.give_back, lambda h: h.item, OutcomeUnknown)
row(AsyncItem.decline, lambda h: h.item, OutcomeUnknown)
row(AsyncItem.next, lambda h: h.item, WAITS)  # its timeout is only for the next item
row(AsyncItems.done, lambda h: h.items, OutcomeUnknown)
row(AsyncItems.give_back, lambda h: h.items, OutcomeUnknown)
row(AsyncItems.decline, lambda h: h.items, OutcomeUnknown)
row(AsyncItems.next, lambda h: h.items, WAITS)

row(AsyncJob.progress, lambda h: h.batch, Unavailable)
row(AsyncJob.watch, lambda h: h.batch, TimeoutError)
row(AsyncJob.failed, lambda h: h.batch, Unavailable)
row(AsyncJob.errors, lambda h: h.batch, Unavailable)
row(AsyncJob.error_groups, lambda h: h.batch, Unavailable)
row(AsyncJob.to_pandas, lambda h: h.batch, TimeoutError)
row(AsyncJob.running, lambda h: h.batch, Unavailable)
row(AsyncJob.durations, lambda h: h.batch, Unavailable)
row(AsyncJob.retry, lambda h: h.batch, OutcomeUnknown)
row(AsyncJob.cancel, lambda h: h.batch, OutcomeUnknown)
row(AsyncJob.delete, lambda h: h.batch, OutcomeUnknown)

row(AsyncCluster.jobs, lambda h: h.cluster, Unavailable)
row(AsyncCluster.queues, lambda h: h.cluster, Unavailable)
row(AsyncCluster.queue_stats, lambda h: h.cluster, Unavailable)
row(AsyncCluster.limit_stats, lambda h: h.cluster, Unavailable)
row(AsyncCluster.schedules, lambda h: h.cluster, Unavailable)
row(AsyncCluster.locks, lambda h: h.cluster, Unavailable)
row(AsyncCluster.members, lambda h: h.cluster, Unavailable)
row(AsyncCluster.digest, lambda h: h.cluster, Unavailable, 1)
row(AsyncCluster.transfer_leader, lambda h: h.cluster, OutcomeUnknown)
row(AsyncCluster.fault, lambda h: h.cluster, Unavailable, 1, isolate=False)

# These need a Ray, or their timeout is not that of the call itself; their own tests have them.
ELSEWHERE = {
    *(AsyncCluster.add_member, AsyncCluster.remove_member, AsyncCluster.status),
    *(AsyncCluster.map, AsyncCluster.job, AsyncCluster.kill_member, AsyncCluster.sync),
    AsyncCluster.map_batches,
    *(AsyncJob.write_parquet, AsyncJob.export),
}


@pytest.mark.slow
def test_no_call_is_missing() -> None:
    missing = {
        method.__qualname__
        for kind in HANDLES
        if not kind.__module__.startswith("raycons.runtime.single_paxos")
        for name, method in inspect.getmembers(kind, inspect.isfunction)
        if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method)
        if not name.startswith("_") and name not in {*BOUNDED, "give_up"}
        if method not in CALLS and method not in ELSEWHERE
    }
    assert not missing


async def prepared(members: fakes.Cluster) -> Handles:
    members.version = VERSION
    client = AsyncClient(members.transport, fakes.ADDRESSES, settings=SETTINGS)
    cluster = AsyncCluster(CLUSTER_SPEC, client)
    held, lease, queue = cluster.lock("held"), cluster.lease(), cluster.queue("a")
    await queue.put_all([1, 2], timeout=60)
    ticket = await queue.put(3, timeout=60)
    await held.acquire()
    await lease.begin()
    item, items = await queue.take(), await queue.take_many(2)
    batch: AsyncJob[Any] = AsyncJob(
        client, "prod", "id", BatchSpec("a", 1), ResultOptions(bar=False)
    )
    return Handles(cluster, AsyncKv(client), held, lease, queue, ticket, item, items, batch)


async def attempt(call: Call, timeout_s: Any, everyone: asyncio.Barrier) -> tuple[Any, float]:
    """The result or the exception of a call to a silent cluster, and the seconds that it took."""
    members = fakes.Cluster()
    handles = await prepared(members)
    await everyone.wait()
    carry_out, members.carry_out = members.carry_out, lambda *_: None  # type: ignore[method-assign]
    began = time.monotonic()
    calling = asyncio.ensure_future(call(handles, timeout_s))
    await asyncio.wait([calling], timeout=LATEST_S)
    took_s = time.monotonic() - began
    outcome = (calling.exception() or calling.result()) if calling.done() else WAITS
    calling.cancel()
    members.carry_out = carry_out  # type: ignore[method-assign]
    await handles.cluster.close()
    return outcome, took_s


def outcomes(timeout_s: Any) -> dict[Callable[..., Any], tuple[Any, float]]:
    """All calls at the same time, each with a cluster of its own."""

    async def main() -> list[tuple[Any, float]]:
        everyone = asyncio.Barrier(len(CALLS))
        return await asyncio.gather(
            *(attempt(call, timeout_s, everyone) for call, _ in CALLS.values())
        )

    return dict(zip(CALLS, asyncio.run(main()), strict=True))


@pytest.fixture
def paused(monkeypatch: pytest.MonkeyPatch) -> dict[int, Any]:
    """Member 1 has an actor; it answers once it is in this dictionary."""
    answering: dict[int, Any] = {}

    async def find_members(*_: object) -> dict[int, Any]:
        return dict(answering)

    for module in (member_actors, connection):
        monkeypatch.setattr(module, "find_members", find_members)
        monkeypatch.setattr(module, "running_members", lambda name: [1])
    monkeypatch.setattr(connection, "is_head_down", lambda: False)
    return answering


def is_like(outcome: Any, expected: Any) -> bool:
    is_error = isinstance(expected, type | tuple)
    if is_error:
        return isinstance(outcome, expected) and isinstance(outcome, TimeoutError)
    return bool(outcome == expected)


@pytest.mark.slow
def test_a_call_ends_at_its_timeout(paused: dict[int, Any]) -> None:
    wrong = {
        method.__qualname__: f"{outcome!r} after {took_s:.1f} s"
        for method, (outcome, took_s) in outcomes(Decimal(TIMEOUT_S)).items()  # of any type
        if not is_like(outcome, CALLS[method][1]) or took_s < 0.9 * TIMEOUT_S
    }
    assert not wrong, "\n".join(map(str, wrong.items()))


@pytest.mark.slow
def test_the_timeout_of_a_request_is_not_taken_for_that_of_the_call(paused: dict[int, Any]) -> None:
    def result(handles: Handles, timeout_s: float) -> Awaitable[Any]:
        return handles.ticket.result(timeout=timeout_s)

    outcome, _ = asyncio.run(attempt(result, 0, asyncio.Barrier(1)))
    assert isinstance(outcome, Unavailable)  # and not "no result after 0 s"


@pytest.mark.slow
@pytest.mark.parametrize("timeout", ["5", -1, math.nan, True])
def test_a_timeout_that_is_no_time_is_refused(paused: dict[int, Any], timeout: Any) -> None:
    wrong = {
        method.__qualname__: repr(outcome)
        for method, (outcome, _) in outcomes(timeout).items()
        if not (isinstance(outcome, BadArgument) and "timeout" in str(outcome))
    }
    assert not wrong, "\n".join(map(str, wrong.items()))


def test_connect_waits_for_a_member_that_is_paused(
    paused: dict[int, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    searches = 0

    def running_members(name: str) -> list[int]:
        nonlocal searches
        searches += 1
        if searches == 3:
            settings = msgspec.json.encode(ClusterSettings())
            said = SimpleNamespace(uuid="1", secret=b"", settings=settings)
            paused[1] = SimpleNamespace(introduction=said)
        return [1]

    async def opened(cluster_spec: ClusterSpec, *_: object) -> ClusterSpec:
        return cluster_spec

    monkeypatch.setattr(member_actors, "running_members", running_members)
    monkeypatch.setattr(joining.Connection, "open", opened)
    assert asyncio.run(joining.open_connection("prod", timeout_s=100)) == CLUSTER_SPEC


def test_the_timeout_of_a_command_is_also_for_its_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    timeouts = []

    def connect(name: str, *, timeout: float) -> Any:
        timeouts.append(timeout)
        return SimpleNamespace(close=lambda: None)

    @click.command()
    @session.timeout_option(10.0)
    def command(timeout: float) -> None:
        with session.connected("prod"):
            pass

    monkeypatch.setattr(raycons, "connect", connect)
    monkeypatch.setattr(session, "configure_ray", lambda: None)
    for arguments in ([], ["--timeout", "100"], ["--timeout", "0.2"]):
        command.main(arguments, standalone_mode=False)
    assert timeouts == [10, 100, 10]
