"""A handle for asyncio raises an error on another event loop, and sends nothing."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any, NamedTuple

import pytest

from raycons import errors
from raycons.features.kv.handle import AsyncKv
from raycons.features.locks.handles import AsyncLock
from raycons.features.locks.lease import AsyncLease
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.protocol import TransferLeadership
from tests.features.locks.test_locks import LocalCluster

from .cluster import ADDRESSES, Cluster
from .test_claim_session import Client

Use = Callable[[AsyncKv[bytes]], Coroutine[Any, Any, Any]]


async def _listed(entries: AsyncIterator[Any]) -> list[Any]:
    return [entry async for entry in entries]


USES: dict[str, Use] = {
    "put": lambda kv: kv.put("a", b"2"),
    "append": lambda kv: kv.append("a", b"2"),
    "delete": lambda kv: kv.delete("a"),
    "delete_range": lambda kv: kv.delete_range(prefix="a"),
    "compare_and_swap": lambda kv: kv.compare_and_swap("a", expect=b"1", value=b"2"),
    "compact": lambda kv: kv.compact(1),
    "txn": lambda kv: kv.txn().then(kv.op.put("a", b"2")).commit(),
    "get": lambda kv: kv.get("a"),
    "get_entry": lambda kv: kv.get_entry("a"),
    "range": lambda kv: kv.range(),
    "scan": lambda kv: _listed(kv.scan()),
    "inspect": lambda kv: kv._client.inspect(),
    "manage": lambda kv: kv._client.change_members(TransferLeadership(0)),
}


async def _watched(kv: AsyncKv[bytes]) -> None:
    watch = kv.watch("a", after=0)
    watch._begun = True  # as if its home had used it
    await anext(watch)


USES["watch"] = _watched


@pytest.mark.slow
@pytest.mark.parametrize("use", USES.values(), ids=USES)
@pytest.mark.parametrize("still_runs", [True, False])
def test_on_another_loop_nothing_is_sent(use: Use, still_runs: bool) -> None:
    cluster = Cluster()

    async def made() -> AsyncKv[bytes]:
        kv = AsyncKv(AsyncClient(cluster.transport, ADDRESSES))
        await kv.put("a", b"1")
        return kv

    async def used(kv: AsyncKv[bytes]) -> None:
        with pytest.raises(errors.NotApplied, match=r"nothing was sent.*aio\.connect") as refused:
            await use(kv)
        assert isinstance(refused.value, RuntimeError)  # as asyncio's own

    with asyncio.Runner() as home:
        kv = home.run(made())
        sent = len(cluster.transports[0].sent)
        if still_runs:
            home.run(asyncio.to_thread(asyncio.run, used(kv)))
            home.run(asyncio.sleep(0.01))  # long enough for what was gathered to leave
            assert home.run(kv.get("a")) == b"1"
            assert len(cluster.transports[0].sent) == sent + 1
    if not still_runs:
        asyncio.run(used(kv))


class Coordinated(NamedTuple):
    """What a client coordinates with."""

    lock: AsyncLock
    held: AsyncLock
    lease: AsyncLease
    begun: AsyncLease


@pytest.mark.parametrize(
    "use",
    [
        lambda each: each.lock.acquire(),
        lambda each: each.lock.locked(),
        lambda each: each.held.release(),
        lambda each: each.lease.begin(),
        lambda each: each.begun.end(),
    ],
    ids=["acquire", "locked", "release", "begin", "end"],
)
@pytest.mark.parametrize("still_runs", [True, False])
def test_coordination_does_not_wait_on_another_event_loop(
    use: Callable[[Coordinated], Coroutine[Any, Any, Any]], still_runs: bool
) -> None:
    async def made() -> Coordinated:
        local_cluster = LocalCluster()
        leases = Client(local_cluster, 9).leases
        each = Coordinated(
            local_cluster.lock(),
            local_cluster.lock(),
            AsyncLease(leases, 5.0, None),
            AsyncLease(leases, 5.0, None),
        )
        await local_cluster.until(each.held.acquire())
        await local_cluster.until(each.begun.begin())
        return each

    async def used(each: Coordinated) -> None:
        with pytest.raises(errors.WrongEventLoop, match="nothing was sent"):
            await asyncio.wait_for(use(each), 1.0)

    with asyncio.Runner() as home:
        each = home.run(made())
        if still_runs:
            home.run(asyncio.to_thread(asyncio.run, used(each)))
    if not still_runs:
        asyncio.run(used(each))
