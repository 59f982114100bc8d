"""Measures a grown cluster: when idle, while a new member gets a snapshot, and at a restart."""

import asyncio
import os
from collections.abc import Iterator

import numpy as np

from raycons.aio import AsyncCluster
from raycons.features.kv.handle import AsyncKv
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.workload import closed_loop
from raycons.lab.bench.measures import percentile_ms
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import Samples
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.chaos.faults import POLL_INTERVAL_S, wait_until_healthy
from raycons.runtime.cluster.status import ClusterStatus
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name

REPLICAS = 3
WRITERS = 256  # clients that write the data
CLIENTS = 16  # clients with measured latencies
QUIET_S = 1.0  # how long they write before a member joins
SLICE_S = 0.25  # how long they write at a time while it joins
SETTLE_S = 2.0  # for background work after the writes
IDLE_S = 5.0
TIMEOUT_S = 120.0
FEW_KEYS = 1000  # for a long log with repeated writes of the same keys
VALUE_BYTES = 64

# The duration of a round without its writes, and the writes per second of a host with two cores.
ROUND_OVERHEAD_S = 20.0
WRITES_PER_SECOND = 40_000


class GrowthCase(PlannedCase, frozen=True, kw_only=True):
    """A cluster after a given number of writes."""

    keys: int
    entries: int  # each writes one key

    @property
    def round_s(self) -> float:
        return ROUND_OVERHEAD_S + self.entries / WRITES_PER_SECOND


def full() -> Iterator[GrowthCase]:
    """Cases with as many keys as writes, and with many writes of a few keys."""
    for keys in (1_000, 10_000, 100_000, 1_000_000):
        yield growth_case("keys", keys=keys, entries=keys)
    for entries in (10_000, 100_000, 1_000_000):
        yield growth_case("entries", keys=FEW_KEYS, entries=entries)


def growth_case(along: str, *, keys: int, entries: int) -> GrowthCase:
    """A case with the name of the number that grows: "keys" or "entries"."""
    number = {"keys": keys, "entries": entries}[along]
    parameters = {along: number, "value_bytes": VALUE_BYTES}
    case = Setup(Shape(replicas=REPLICAS)).case(f"growth-{number}-{along}", "growth", parameters)
    return GrowthCase(case=case, most_rounds=3, keys=keys, entries=entries)


async def measure(planned: GrowthCase) -> Measurement:
    """Fill a new cluster, and measure it. Raises the errors of its operations and faults."""
    async with throwaway_cluster(Shape(replicas=REPLICAS), "growth") as cluster:
        kv = cluster.kv()
        await _grow(kv, planned)
        figures = await _measure_idle(cluster)
        figures["p99_quiet_ms"] = percentile_ms(await _write_latencies(kv, QUIET_S), 99)
        joining, catching_up = await _measure_join(cluster, kv)
        figures |= joining
        figures["restart_s"] = await _measure_restart(cluster)
    rounded = {name: round(value, 3) for name, value in figures.items()}
    return Measurement(figures=rounded, samples=catching_up)


async def _grow(kv: AsyncKv[bytes], planned: GrowthCase) -> None:
    value = os.urandom(VALUE_BYTES)
    numbers = iter(range(planned.entries))

    async def writer() -> None:
        for number in numbers:
            await kv.put(b"grown/%09d" % (number % planned.keys), value)

    await asyncio.gather(*(writer() for _ in range(WRITERS)))


async def _measure_idle(cluster: AsyncCluster) -> dict[str, float]:
    """Measure the members' use of memory and processor while no client has requests."""
    await asyncio.sleep(SETTLE_S)
    before = await cluster.status()
    await asyncio.sleep(IDLE_S)
    after = await cluster.status()
    return {
        "resident_bytes": max(replica.resident_bytes for replica in after.replicas),
        "store_bytes": max(replica.store_bytes for replica in after.replicas),
        "idle_percent": 100 * (_processor_s(after) - _processor_s(before)) / IDLE_S,
    }


async def _measure_join(
    cluster: AsyncCluster, kv: AsyncKv[bytes]
) -> tuple[dict[str, float], Samples]:
    """Add a member, which gets all data, while clients write."""
    clock = asyncio.get_running_loop().time

    async def join() -> tuple[int, float]:
        began = clock()
        return await cluster.add_member(timeout=TIMEOUT_S), clock() - began

    joining = asyncio.create_task(join())
    with collector_paused():
        latencies = [await _write_latencies(kv, SLICE_S)]
        while not joining.done():
            latencies.append(await _write_latencies(kv, SLICE_S))
    joined, catch_up_s = await joining
    status = (await cluster.status()).replica(joined)
    together = np.concatenate(latencies)
    figures = {"join_s": catch_up_s, "p99_joining_ms": percentile_ms(together, 99)}
    if status is not None and status.last_snapshot_bytes:  # else the member only needed the log
        figures["snapshot_bytes"] = status.last_snapshot_bytes
    return figures, together


async def _measure_restart(cluster: AsyncCluster) -> float:
    """Measure the time from a killed follower's restart until it serves again."""
    import ray

    before = await wait_until_healthy(cluster.status, REPLICAS + 1)
    victim = next(id for id in before.voters if id != before.leader)
    incarnation = next(one.incarnation for one in before.replicas if one.id == victim)
    ray.kill(ray.get_actor(member_name(cluster.name, victim), NAMESPACE), no_restart=False)
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            replica = (await cluster.status()).replica(victim)
            if replica is not None and replica.incarnation > incarnation:
                return replica.opened_in_s
            await asyncio.sleep(POLL_INTERVAL_S)


async def _write_latencies(kv: AsyncKv[bytes], seconds: float) -> Samples:
    value = os.urandom(VALUE_BYTES)
    load = await closed_loop(
        lambda number: kv.put(b"written/%d" % (number % CLIENTS), value),
        clients=CLIENTS,
        seconds=seconds,
        warm_up_s=0.0,
    )
    return load.latencies_s


def _processor_s(status: ClusterStatus) -> float:
    return sum(replica.processor_s for replica in status.replicas)
