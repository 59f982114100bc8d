"""The records that a suite's loads use, and their operations."""

import asyncio
import os
import secrets
from collections.abc import Awaitable, Mapping, Sequence
from functools import partial

import numpy as np
import numpy.typing as npt

from raycons.aio import AsyncCluster
from raycons.features.kv.handle import AsyncKv, Level
from raycons.lab.bench.harness.workload import Operation
from raycons.lab.bench.suite.loads.ycsb import KINDS, OperationMix, OperationSequence, draw

RECORDS = 1000
CONCURRENT_INSERTS = 64  # how many records are written concurrently before a load
OPERATIONS_PER_ROUND = 1 << 16  # operations drawn before a round; a longer round repeats them


def drawn_reads(mix: OperationMix, seed: int) -> npt.NDArray[np.bool_]:
    """Whether each operation of a round only reads."""
    return np.isin(_draw(mix, seed).kinds, [KINDS.index("read"), KINDS.index("scan")])


def _draw(mix: OperationMix, seed: int) -> OperationSequence:
    return draw(np.random.default_rng(seed), mix, records=RECORDS, count=OPERATIONS_PER_ROUND)


class RecordTable:
    """One cluster's records with values of one size."""

    def __init__(self, kv: AsyncKv[bytes], value_bytes: int, level: Level = "linearizable") -> None:
        self._kv, self._level = kv, level
        self._value = os.urandom(value_bytes)
        self._prefix = b"suite/%d/" % value_bytes
        self._end = b"suite/%d0" % value_bytes  # "0" follows "/"
        self._keys: list[bytes] = []  # of the existing records, the newest last
        self._begun = 0

    def use_existing(self) -> None:
        """Use the records that another process has inserted."""
        self._keys = [self._key(number) for number in range(RECORDS)]
        # Other processes and earlier rounds insert, too, and must not use the same keys.
        self._begun = RECORDS + secrets.randbelow(10**11)

    async def fill(self) -> None:
        while len(self._keys) < RECORDS:
            missing = min(CONCURRENT_INSERTS, RECORDS - len(self._keys))
            await asyncio.gather(*(self._insert(self._kv) for _ in range(missing)))

    def operations(
        self, mix: OperationMix, seed: int, connections: Sequence[AsyncCluster]
    ) -> list[Operation]:
        """For each connection, a function that performs operation number n of a load."""
        draws = _draw(mix, seed)
        kinds = [KINDS[kind] for kind in draws.kinds]
        records, scanned = draws.records.tolist(), draws.scanned.tolist()
        newest_first = mix.distribution == "latest"
        keys, value = self._keys, self._value

        def operation(cluster: AsyncCluster, kv: AsyncKv[bytes], number: int) -> Awaitable[object]:
            at = number % OPERATIONS_PER_ROUND
            key = keys[-1 - records[at] if newest_first else records[at]]
            match kinds[at]:
                case "read":
                    return kv.get(key, level=self._level)
                case "update":
                    return kv.put(key, value)
                case "scan":
                    return self._scan(kv, key, scanned[at])
                case "insert":
                    return self._insert(kv)
                case "lock":
                    return self._lock_and_unlock(cluster, number)
                case _:
                    return self._read_modify_write(kv, key)

        return [partial(operation, each, each.kv()) for each in connections]

    def conflicting_operations(
        self, mix: OperationMix, seed: int, conflicts: float, clients: Mapping[int, AsyncCluster]
    ) -> list[Operation]:
        """The same for each client, by its number: it uses the first record, or else its own."""
        hot, value, is_read = self._keys[0], self._value, drawn_reads(mix, seed).tolist()
        chances = np.random.default_rng([seed, 1]).random(OPERATIONS_PER_ROUND)
        is_hot = (chances < conflicts).tolist()

        def operation(kv: AsyncKv[bytes], own: bytes, number: int) -> Awaitable[object]:
            at = number % OPERATIONS_PER_ROUND
            key = hot if is_hot[at] else own
            return kv.get(key, level=self._level) if is_read[at] else kv.put(key, value)

        return [partial(operation, it.kv(), self._key(1 + n)) for n, it in clients.items()]

    async def compact(self) -> None:
        """Have the cluster drop overwritten revisions."""
        await self._kv.compact(await self._kv.put(self._keys[0], self._value))

    def _key(self, number: int) -> bytes:
        return b"%s%012d" % (self._prefix, number)

    async def _insert(self, kv: AsyncKv[bytes]) -> None:
        key = self._key(self._begun)
        self._begun += 1
        await kv.put(key, self._value)
        self._keys.append(key)  # only now, so that no client reads it before it exists

    async def _lock_and_unlock(self, cluster: AsyncCluster, number: int) -> None:
        async with cluster.lock(f"suite/{number % RECORDS}"):
            pass

    async def _scan(self, kv: AsyncKv[bytes], key: bytes, count: int) -> None:
        """Read this many records from `key` on; a `range` would also count all later ones."""
        found = 0
        async for _ in kv.scan(start=key, end=self._end, page=count):
            found += 1
            if found == count:
                return

    async def _read_modify_write(self, kv: AsyncKv[bytes], key: bytes) -> None:
        await kv.get(key)
        await kv.put(key, self._value)
