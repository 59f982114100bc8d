"""A step's result counts though its lease ended, on a cluster in one process."""

from __future__ import annotations

import asyncio

import msgspec

from raycons.client.shell import AsyncClient
from raycons.locks.handles import AsyncLock
from raycons.machines.contract import Command
from raycons.machines.kv.coordination import RevokeLease
from raycons.steps.handle import AsyncOnce, step_lock
from tests.client.cluster import ADDRESSES, Cluster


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
