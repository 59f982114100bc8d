"""Names of any length, and of any bytes: refused before they are sent, or the same everywhere."""

import asyncio
import os
import sys
from collections.abc import Callable, Coroutine
from typing import Any

import msgspec
import pytest

from raycons.errors import BadArgument, RayconsError
from raycons.features.kv.handle import AsyncKv
from raycons.features.locks.handles import AsyncLock, lock_claim_request
from raycons.features.once.handle import AsyncOnce
from raycons.features.queues import AsyncQueue
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.runtime.client.claims.lease_manager import LeaseOwner
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.state_machines.kv.formats import ALL_OPERATIONS

from .cluster import ADDRESSES, Cluster

Use = Callable[[AsyncClient, str], Coroutine[Any, Any, Any]]

FILE = os.fsdecode(b"caf\xe9.csv")  # a name that is not UTF-8
DEEP: list[Any] = []
for _ in range(100_000):
    DEEP = [DEEP]


def lock(client: AsyncClient, name: str, kind: str = "lock") -> AsyncLock:
    return AsyncLock(
        client.coordinator.claim_session, name, lock_claim_request(kind, name, 1, 1, None)
    )


def queue(client: AsyncClient, name: str, codec: str = "cloudpickle") -> AsyncQueue[Any]:
    return AsyncQueue(client, QueueOperationBuilder(name, codec_named(codec), client.settings))


def with_client(use: Callable[[AsyncClient, Cluster], Coroutine[Any, Any, None]]) -> None:
    async def main() -> None:
        cluster = Cluster()
        cluster.version = ALL_OPERATIONS
        client = AsyncClient(cluster.transport, ADDRESSES)
        await use(client, cluster)
        await client.close()

    asyncio.run(main())


USES: list[Use] = [
    lambda client, name: lock(client, name).acquire(),
    lambda client, name: lock(client, name).locked(),
    lambda client, name: queue(client, name).put(1),
    lambda client, name: queue(client, name).take(),
    lambda client, name: queue(client, name).length(),
    lambda client, name: queue(client, name).failed(),
    lambda client, name: queue(client, name).discard(),
    lambda client, name: AsyncOnce(client)(name, len, "abc"),
    lambda client, name: AsyncOnce(client).delete(name),
    lambda client, name: AsyncKv(client).put(name, b""),
    lambda client, name: queue(client, "jobs").put(name),
    lambda client, name: queue(client, "jobs", "json").put([name]),
]


@pytest.mark.slow
@pytest.mark.parametrize("use", USES)
def test_an_argument_that_is_too_long_is_refused_before_it_is_sent(use: Use) -> None:
    async def refuse(client: AsyncClient, cluster: Cluster) -> None:
        with pytest.raises(BadArgument, match=r"has (more than )?[0-9]+ bytes.*allowed") as caught:
            await use(client, "x" * 10_000_000)
        assert len(str(caught.value)) < 300
        await asyncio.sleep(0)
        assert len(msgspec.msgpack.encode(cluster.transports[0].sent)) < 1000

    with_client(refuse)


@pytest.mark.parametrize("codec", ["msgpack", "json", "cloudpickle"])
def test_a_value_that_is_nested_too_deeply_is_refused_at_once(codec: str) -> None:
    with pytest.raises(BadArgument, match="nested too deeply") as caught:
        codec_named(codec).encode(DEEP)
    assert len(str(caught.value)) < 300


def test_pickling_ends_as_soon_as_the_value_is_too_large() -> None:
    class Counted:
        pickled = 0

        def __reduce__(self) -> tuple[Any, ...]:
            Counted.pickled += 1
            return bytes, (100_000,)

    async def refuse(client: AsyncClient, cluster: Cluster) -> None:
        values = [(Counted(), b"x" * 100_000, number) for number in range(1000)]
        with pytest.raises(BadArgument, match="more than 1048576 bytes as cloudpickle"):
            await AsyncKv(client, "cloudpickle").put("a", values)
        assert Counted.pickled < 20

    with_client(refuse)


def test_messages_stay_short() -> None:
    text = str(RayconsError(f"the name {'x' * 10_000_000!r} is taken; choose another"))
    assert len(text) == 2000
    assert text.endswith("is taken; choose another")


def test_a_name_that_is_not_utf8_is_the_same_everywhere() -> None:
    async def use(client: AsyncClient, cluster: Cluster) -> None:
        async with lock(client, FILE) as held:
            assert await lock(client, FILE).locked()
            assert [each.name for each in await held.claimants()] == [FILE]
        jobs = queue(client, FILE)
        await jobs.put(1)
        assert await jobs.length() == (FILE, 1, 0, 0)
        once = AsyncOnce(client)
        assert await once(FILE, len, "abc") == 3
        assert await once.delete(FILE)
        kv = AsyncKv(client)
        await kv.put(FILE, b"1")
        assert await kv.get(os.fsencode(FILE)) == b"1"

    with_client(use)


def test_a_program_whose_file_is_not_utf8_can_hold_locks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", [f"/home/ada/{FILE}"])
    assert LeaseOwner.this_process().program == r"caf\udce9.csv"

    async def use(client: AsyncClient, cluster: Cluster) -> None:
        async with lock(client, "reindex") as held:
            assert [each.program for each in await held.claimants()] == [r"caf\udce9.csv"]

    with_client(use)
