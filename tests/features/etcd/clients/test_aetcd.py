"""`aetcd`, the client for asyncio."""

import asyncio
import io
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import aetcd
import pytest

from raycons.features.etcd.gateway import Gateway
from tests.features.etcd.gateway_cluster import GatewayCluster
from tests.safety.local_cluster import DEADLINE_S


def run(gateway: Gateway, use: Callable[[aetcd.Client], Awaitable[None]], **login: Any) -> None:
    async def main() -> None:
        options = {"grpc.enable_http_proxy": 0}
        client = aetcd.Client("127.0.0.1", gateway.port, options=options, **login)
        async with asyncio.timeout(DEADLINE_S), client:
            await use(client)

    asyncio.run(main())


def test_keys_and_nested_transactions(gateway: Gateway) -> None:
    async def use(client: aetcd.Client) -> None:
        await client.put(b"a/a", b"2")
        assert (await client.put(b"a/a", b"3", prev_kv=True)).prev_kv.value == b"2"
        assert await client.replace(b"a/a", b"3", b"4")
        assert not await client.replace(b"a/a", b"3", b"5")

        t = client.transactions
        inner = t.txn([t.version(b"a/a") == 3], [t.put(b"a/b", b"1")], [t.delete(b"a/a")])
        steps = [inner, t.get(b"a/b")]
        done, answers = await client.transaction([t.create(b"a/b") == 0], steps, [])
        assert done and answers[1][0][0] == b"1"

        found = await client.get_prefix(b"a/", sort_order="ascend", sort_target="value")
        assert [(pair.key, pair.value) for pair in found] == [(b"a/b", b"1"), (b"a/a", b"4")]
        assert (await client.delete_prefix(b"a/")).deleted == 2
        assert await client.get(b"a/a") is None

    run(gateway, use)


def test_a_watch_sees_the_keys_of_a_revoked_lease_go(gateway: Gateway) -> None:
    async def use(client: aetcd.Client) -> None:
        lease = await client.lease(600, lease_id=1234)
        watch = await client.watch_prefix(b"b/", prev_kv=True)
        events = aiter(watch)
        await client.put(b"b/a", b"1", lease=lease)
        assert (await anext(events)).kv.lease == 1234
        assert (await lease.refresh()).TTL == await lease.granted_ttl() == 600
        assert await lease.keys() == [b"b/a"]
        await lease.revoke()
        gone = await anext(events)
        assert (gone.kind, gone.prev_kv.value) == (aetcd.EventKind.DELETE, b"1")
        await watch.cancel()

        await client.compact(gone.kv.mod_revision)
        with pytest.raises(aetcd.RevisionCompactedError) as error:
            await anext(aiter(await client.watch(b"b/a", start_revision=1)))
        assert error.value.compacted_revision == gone.kv.mod_revision

    run(gateway, use)


def test_a_lock_guards_a_counter(gateway: Gateway) -> None:
    async def count(client: aetcd.Client) -> None:
        lock = client.lock(b"counting")
        assert await lock.acquire(timeout=None)
        await client.put(b"count", (await client.get(b"count")).value + b"|")
        assert await lock.release()

    async def use(client: aetcd.Client) -> None:
        await client.put(b"count", b"")
        await asyncio.gather(*(count(client) for _ in range(5)))
        assert (await client.get(b"count")).value == b"|" * 5

    run(gateway, use)


def test_the_cluster_is_described(shared: GatewayCluster, gateway: Gateway) -> None:
    async def use(client: aetcd.Client) -> None:
        assert (await client.status()).leader.id == shared.local_cluster.leader()
        assert {member.id async for member in client.members()} == set(shared.local_cluster.members)
        assert [alarm async for alarm in client.list_alarms()] == []
        before = await client.hash()
        await client.put(b"hashed", b"")
        await client.defragment()
        assert await client.hash() != before
        with pytest.raises(aetcd.ClientError, match="use `raycons backup`"):
            await client.snapshot(io.BytesIO())

    run(gateway, use)


def test_a_user_writes_and_watches(shared: GatewayCluster, tmp_path: Path) -> None:
    async def use(client: aetcd.Client) -> None:
        watch = await client.watch(b"theirs")
        await client.put(b"theirs", b"1", lease=await client.lease(600))
        assert (await anext(aiter(watch))).kv.value == b"1"

    (tmp_path / "users").write_text("ann:secret")
    run(shared.gateway(users=str(tmp_path / "users")), use, username="ann", password="secret")
