"""A large state opens at once after a kill, and commits go on while its snapshot is sent.

"At once" means that a member reads only a small part of its data before it serves. Commits go on if
there are several of them for each piece of the snapshot.

Run with `-s` to see the times, too. They count from the actor's constructor in a fresh process that
has Ray, as Ray's workers do: the import of the package, the opening of the store, the replay of its
log, until the member serves. The members open one after the other, because three at once on two
cores take about twice as long. For each, the quickest of several kills is shown.
"""

import asyncio
import hashlib
import time
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from raycons.config import MIB, MemberSettings
from raycons.features.kv.handle import AsyncKv
from raycons.lab.bench.harness.scratch import scratch_directory

from .process_cluster import Process, connect, found, introduce, until

KEYS = 1_000_000
LOADERS = 2000
WRITERS = 16
VALUE = b"v" * 64
OPENINGS = 4
READ_SHARE = 0.5  # of its data: a member reads its log and indexes before it serves
PIECES = KEYS * len(VALUE) // MemberSettings().snapshot_chunk_bytes  # of the snapshot, at least


def value_of(number: int) -> bytes:
    """A value that does not compress."""
    return hashlib.blake2b(b"%d" % number).digest()


async def load(kv: AsyncKv[bytes]) -> None:
    """Put all the keys."""
    numbers = iter(range(KEYS))

    async def loader() -> None:
        for number in numbers:
            await kv.put(b"key/%08d" % number, value_of(number))

    await asyncio.gather(*(loader() for _ in range(LOADERS)))


class Writers:
    """A closed loop of writers; the latency of each put, with the time at which it ended."""

    def __init__(self, kv: AsyncKv[bytes]) -> None:
        self._kv = kv
        self._done = False
        self.ends: list[float] = []
        self.latencies: list[float] = []

    async def run_during(self, meanwhile: Awaitable[object]) -> None:
        async def writer(number: int) -> None:
            while not self._done:
                began = time.perf_counter()
                await self._kv.put(b"written/%d" % number, VALUE)
                self.ends.append(time.perf_counter())
                self.latencies.append(self.ends[-1] - began)

        async with asyncio.TaskGroup() as group:
            for number in range(WRITERS):
                group.create_task(writer(number))
            await meanwhile
            self._done = True

    def told(self, name: str) -> str:
        p50, p99, p999 = np.percentile(np.array(self.latencies) * 1e3, [50, 99, 99.9])
        span = self.ends[-1] - self.ends[0]
        return (
            f"{name}: {len(self.ends) / span:.0f} puts/s, p50 {p50:.2f} p99 {p99:.2f} "
            f"p99.9 {p999:.2f} max {max(self.latencies) * 1e3:.2f} ms over {span:.1f} s"
        )


async def quickest_start(member: Process) -> dict[str, Any]:
    """Kill it and start it anew, some times; what it says of the quickest start."""
    starts = []
    for _ in range(OPENINGS):
        await member.kill()
        starts.append(await member.start())
    return min(starts, key=lambda each: float(each["seconds"]))


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(600)
def test_a_million_keys_open_at_once_and_are_sent_beside_commits() -> None:
    with scratch_directory("million") as path:
        asyncio.run(story(path))


async def story(path: Path) -> None:
    members = [Process(path / str(id), id, log_limit_bytes=8 * MIB) for id in (1, 2, 3)]
    try:
        addresses = await found(members)
        await members[2].ask("fault", True)  # it will need a snapshot of everything
        client = connect({id: addresses[id] for id in (1, 2)})
        kv = AsyncKv(client)
        await kv.put(b"first", VALUE)
        term = (await members[0].ask("status"))["term"]
        began = time.perf_counter()
        await load(kv)
        print(f"\n{KEYS} keys put in {time.perf_counter() - began:.1f} s")  # noqa: T201

        quiet, busy, after = Writers(kv), Writers(kv), Writers(kv)
        delays = [[await member.ask("delays") for member in members]]
        await quiet.run_during(asyncio.sleep(5.0))
        delays.append([await member.ask("delays") for member in members])
        status = await members[0].ask("status")
        # Once, look-ups got so slow with so many keys that every leader was voted out.
        assert status["term"] <= term + 2, status["role_changes"]
        assert status["log_first"] > 1  # the log reaches back no further: a snapshot it is

        async def caught_up() -> bool:
            leader, follower = [await members[index].ask("status") for index in (0, 2)]
            return bool(
                follower["snapshots_installed"] == 1
                and leader["commit"] - follower["commit"] < 1000
            )

        async def snapshot() -> None:
            await members[2].ask("fault", False)
            await until(caught_up, 120.0)

        await busy.run_during(snapshot())
        delays.append([await member.ask("delays") for member in members])
        await after.run_during(asyncio.sleep(5.0))
        delays.append([await member.ask("delays") for member in members])
        for writers, name in ((quiet, "before"), (busy, "during"), (after, "after")):
            print(writers.told(name))  # noqa: T201
        for phase, at in zip(("load", "before", "during", "after"), delays, strict=True):
            told = [f"loop {one['turn_ms']:.0f} sync {one['sync_ms']:.0f}" for one in at]
            print(f"longest, in ms, {phase}: {'; '.join(told)}")  # noqa: T201

        await client.close()
        for member in members:
            await member.kill()
        opened = [await quickest_start(member) for member in members]
        print("opened after the kill:", opened)  # noqa: T201
        client = connect(await introduce(members))
        kv = AsyncKv(client)
        some = range(0, KEYS, KEYS // 1000)
        values = await asyncio.gather(*(kv.get(b"key/%08d" % number) for number in some))
        assert values == [value_of(number) for number in some]
        await client.close()

        assert len(busy.ends) > 4 * PIECES
        for member, each in zip(members, opened, strict=True):
            stored_bytes = sum(file.stat().st_size for file in member.root.rglob("*.sst"))
            print(f"read {each['read_bytes']} of {stored_bytes} bytes")  # noqa: T201
            assert each["state"] == "serving"
            assert each["read_bytes"] < READ_SHARE * stored_bytes
    finally:
        for member in members:
            await member.kill()
