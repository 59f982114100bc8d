"""Members of the last release and of this version send each other snapshots."""

import asyncio
import os
from pathlib import Path

import pytest

from raycons.config import MIB
from raycons.features.kv.handle import AsyncKv
from tests import releases
from tests.safety.process_cluster import Process, connect, found, until


@pytest.mark.sampled(2)
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
@pytest.mark.parametrize("released", [{1, 2}, {3}], ids=["from", "to"])
def test_a_snapshot_travels_between_releases(
    tmp_path: Path, protocol: str, released: set[int]
) -> None:
    release = releases.check_out(releases.RELEASES[-1], tmp_path / "release")
    with_release = "env", f"PYTHONPATH={release}{os.pathsep}{releases.ROOT}"
    members = [
        Process(
            tmp_path / str(id),
            id,
            protocol=protocol,
            launcher=with_release if id in released else (),
            log_limit_bytes=MIB // 4,
        )
        for id in (1, 2, 3)
    ]
    away, values = members[-1], {b"k%d" % number: os.urandom(50_000) for number in range(100)}

    async def story() -> None:
        addresses = await found(members)
        for member in members:
            package = Path(await member.ask("package"))
            assert package.is_relative_to(release) == (member.id in released)
        client = connect(addresses)
        for key, value in values.items():  # the leader may open its snapshot soon after the cut
            await AsyncKv(client).put(key, value)
        await away.ask("fault", True)
        for key, value in values.items():
            await AsyncKv(client).put(key, value[::-1])
        missed = max([(await member.ask("status"))["commit"] for member in members])
        await away.ask("fault", False)

        async def has_caught_up() -> bool:
            return bool((await away.ask("status"))["applied"] >= missed)

        await until(has_caught_up, 60)
        assert (await away.ask("status"))["last_snapshot_bytes"] > 4 * MIB

        async def states_are_equal() -> bool:
            return len({(await client.inspect(id, digest=True))["digest"] for id in addresses}) == 1

        await until(states_are_equal, 60)
        await client.close()

    async def run() -> None:
        try:
            await story()
        finally:
            for member in members:
                await member.kill()

    asyncio.run(run())
