"""A step's result counts despite faults, on a cluster in one process."""

import asyncio
from unittest import mock

import msgspec
import pytest

from raycons.features.kv.handle import AsyncKv
from raycons.features.locks.handles import AsyncLock
from raycons.features.once import handle
from raycons.features.once.handle import AsyncOnce, StepResultStore, step_lock
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.coordination import RevokeLease
from tests.runtime.client.cluster import ADDRESSES, Cluster


def test_a_finished_step_does_not_run_again_though_another_program_had_begun_it() -> None:
    runs: list[int] = []

    async def attempt(*, taken: bool) -> None:
        cluster = Cluster()
        cluster.version = 3
        client, other = (AsyncClient(cluster.transport, ADDRESSES) for _ in range(2))

        async def step() -> int:
            runs.append(1)
            (lease,) = cluster.key_value._leases._leases
            cluster.index += 1
            end = msgspec.msgpack.encode((RevokeLease(lease),))
            cluster.key_value.apply(Command(cluster.index, 1, cluster.index, 3, end))
            if taken:  # by a program that stores no result
                async with AsyncLock(other.coordinator.claim_session, "a", step_lock("a")):
                    pass
            return 7

        assert await asyncio.wait_for(AsyncOnce(client)("a", step), 20.0) == 7
        assert await asyncio.wait_for(AsyncOnce(other)("a", step), 20.0) == 7
        await client.close()
        await other.close()

    asyncio.run(attempt(taken=False))
    asyncio.run(attempt(taken=True))
    assert len(runs) == 2


def test_a_large_result_that_is_stored_again_stays_readable() -> None:
    """As after a write with an unknown outcome: others may have used the result by then."""

    async def store_twice() -> None:
        cluster = Cluster()
        cluster.version = 3
        client = AsyncClient(
            cluster.transport, ADDRESSES, settings=ClientSettings(max_value_bytes=2000)
        )
        results, kv, result = StepResultStore(client), AsyncKv(client, "bytes"), bytes(5000)
        lock = AsyncLock(client.coordinator.claim_session, "a", step_lock("a"))
        async with lock:
            for token in 1, 50, 6:  # of programs that died
                await kv.put(b"raycons/once/a/%d/0" % token, b"a part")
            await results.store("a", bytes, result, lock, 5)
            assert len(await kv.range(prefix="raycons/once/a/", keys_only=True)) == 3
            dies = mock.patch.object(handle, "put_parts", side_effect=asyncio.CancelledError)
            with dies, pytest.raises(asyncio.CancelledError):
                await results.store("a", bytes, result, lock, 5)
        found = await results.find("a", bytes)
        assert found is not None
        assert found.value() == result
        await client.close()

    asyncio.run(store_twice())
