"""CASPaxos members of the last release and of this version share large values."""

import asyncio
import os
from pathlib import Path

import pytest

from raycons.consensus.configuration import Configuration
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.member.protocol import AddLearner, ReserveId
from tests import releases
from tests.safety.process_cluster import Process, connect, found, introduce, until


@pytest.mark.long
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("released", [{1, 2}, {3, 4}], ids=["from", "to"])
def test_a_mixed_cluster_adds_a_member(tmp_path: Path, released: set[int]) -> None:
    release = releases.check_out(releases.RELEASES[-1], tmp_path / "release")
    with_release = "env", f"PYTHONPATH={release}{os.pathsep}{releases.ROOT}"
    members = [
        Process(
            tmp_path / str(id),
            id,
            protocol="caspaxos",
            launcher=with_release if id in released else (),
        )
        for id in (1, 2, 3, 4)
    ]
    new, values = members[-1], {b"k%d" % number: os.urandom(1_000_000) for number in range(12)}

    async def has_joined() -> bool:
        status = await new.ask("status")
        return status["role"] == "acceptor" and not status["joint"]

    async def story() -> None:
        client = connect(await found(members[:-1]))
        kv = AsyncKv(client)
        for key, value in values.items():
            await kv.put(key, value)
        await new.start()
        for member in members:
            package = Path(await member.ask("package"))
            assert package.is_relative_to(release) == (member.id in released)
        made = await new.ask("make")
        await new.ask("begin", Configuration((), 0))
        reserved = await client.change_members(ReserveId(), 1)
        adding = AddLearner(new.id, made["nonce"], made["host"], True, 0)
        await client.change_members(adding, reserved.configuration_index)
        await introduce(members)
        await until(has_joined, 90)

        await members[0].kill()  # now every quorum has both versions, and the new member
        assert await asyncio.gather(*map(kv.get, values)) == [*values.values()]
        assert all(await asyncio.gather(*map(kv.delete, values)))
        await client.close()

    async def run() -> None:
        try:
            await story()
        finally:
            for member in members:
                await member.kill()

    asyncio.run(run())
