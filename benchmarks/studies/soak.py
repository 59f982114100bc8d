"""Overwrites a constant set of keys, and checks that the members' memory and disk level off.

Run it with `pytest -qs benchmarks/studies/soak.py`, and select a protocol with `-k`.

The members have the default settings. Each round has as many writes as the history holds at most,
and more bytes than the log. It also has a new session, with reads, a watch and a lock.
"""

# ruff: noqa: T201 - the results are its output

import asyncio
import os
import time
from pathlib import Path
from typing import Literal, NamedTuple

import pytest

from raycons import aio
from raycons.config import MIB, WITH_A_LOG, MemberSettings
from raycons.errors import Compacted
from raycons.runtime.state_machines.kv.settings import KeyValueSettings

Protocol = Literal["raft", "multipaxos"]

KEYS = [f"key/{number}" for number in range(10_000)]
WRITES = 2 * KeyValueSettings().keep_revisions  # per round
VALUE_BYTES = MemberSettings().log_limit_bytes // WRITES
ROUNDS = 18
IN_FLIGHT = 1000
TIMEOUT_S = 60
# The tolerated growth of the peaks, from the second third of the rounds to the last. A leak that
# is the only use of the disk would give 1.5; compactions make its peaks vary.
MEMORY_GROWTH = 1.1
DISK_GROWTH = 1.25


class Usage(NamedTuple):
    """The sizes of a member, in bytes."""

    memory: int
    disk: int
    log: int


def peak(samples: list[Usage]) -> Usage:
    """The maximum of each size."""
    return Usage(*map(max, zip(*samples, strict=True)))


async def run_round(cluster: aio.AsyncCluster) -> Usage:
    """The peak of any member during one round."""
    kv, samples = cluster.kv(), []
    revision = await kv.put("round", b"", timeout=TIMEOUT_S)
    async with kv.watch(KEYS[-1], after=revision) as changes:
        for _ in range(WRITES // len(KEYS)):
            for first in range(0, len(KEYS), IN_FLIGHT):
                keys = KEYS[first : first + IN_FLIGHT]
                puts = (kv.put(key, os.urandom(VALUE_BYTES), timeout=TIMEOUT_S) for key in keys)
                await asyncio.gather(*puts)
            async with cluster.lock("lock"):
                assert (await anext(changes)).value == await kv.get(KEYS[-1], timeout=TIMEOUT_S)
            samples += [
                Usage(member.resident_bytes, member.store_bytes, member.log_bytes)
                for member in (await cluster.status()).replicas
            ]
    return peak(samples)


async def soak(path: Path, protocol: Protocol) -> list[Usage]:
    """The peak of each round."""
    cluster = await aio.start("soak", path=path, protocol=protocol, timeout=TIMEOUT_S)
    try:
        pids = [member.pid for member in (await cluster.status()).replicas]
        rounds, began = [], time.monotonic()
        print(f"\n{protocol}\n    writes  seconds  memory, MiB    disk, MiB     log, MiB")
        for number in range(1, ROUNDS + 1):
            async with await aio.connect("soak") as client:
                rounds.append(await run_round(client))
            sizes = "".join(f"{size // MIB:13}" for size in rounds[-1])
            print(f"{number * WRITES:10,}{time.monotonic() - began:9.0f}{sizes}", flush=True)
        members = (await cluster.status()).replicas
        assert [member.pid for member in members] == pids, "a restart would hide a leak"
        assert all(member.snapshot_index > member.applied / 2 for member in members)
        with pytest.raises(Compacted):
            await cluster.kv().get(KEYS[0], revision=(ROUNDS - 2) * WRITES)
        return rounds
    finally:
        await cluster.close()
        await aio.stop("soak", destroy=True)


@pytest.mark.timeout(1800)
@pytest.mark.usefixtures("own_ray")
@pytest.mark.parametrize("protocol", WITH_A_LOG)
def test_memory_and_disk_level_off(protocol: Protocol, tmp_path: Path) -> None:
    """The first third of the rounds fills the caches and buffers."""
    rounds, third = asyncio.run(soak(tmp_path, protocol)), ROUNDS // 3
    thirds = [peak(rounds[first : first + third]) for first in range(0, ROUNDS, third)]
    for name, sizes in zip(Usage._fields, zip(*thirds, strict=True), strict=True):
        print(f"{name} in each third:", *(size // MIB for size in sizes))
    _, earlier, last = thirds
    assert 0 < last.memory <= MEMORY_GROWTH * earlier.memory
    assert 0 < last.disk <= DISK_GROWTH * earlier.disk
