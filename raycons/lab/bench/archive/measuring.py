"""Four measurements, each in a Ray of its own.

cost         writes and a map, in turns with a cluster without an archive
lag          with a distant bucket: how long an entry waits for it, and how many requests write
continuing   a start from the archive after an orderly end, and the archiver's memory
repeated     the work of a map that is done again after the loss of everything
"""

import asyncio
import bisect
import contextlib
import os
import shutil
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import numpy as np
import uvloop

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.errors import ClusterError
from raycons.features.archive.running.actor import run_archiver
from raycons.lab.bench.archive.minio import S3Server, minio_server
from raycons.lab.bench.archive.proxy import Proxy, proxy_to
from raycons.lab.bench.harness.arena import private_ray
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.harness.workload import summarize
from raycons.lab.bench.runs import Spread, spread, write_load
from raycons.lab.chaos.losses.run import LossPlan, run_losses
from raycons.runtime.system.own import peak_bytes, shared_bytes

CLIENTS = 64
VALUE_BYTES = 64
DELAY_S = 0.05  # added to each request while the lag is measured
SAMPLE_S = 0.02  # between two looks at the lag
QUIET_S = 3.0  # from the end of the load until the cluster counts as idle
LARGE_VALUE_BYTES = 1 << 18
WRITERS = 8  # of large values
START_TIMEOUT_S = 300.0
MIB = 1 << 20


class ArchivePlan(NamedTuple):
    """The sizes of the measurements."""

    parts: Collection[str]
    rounds: int
    seconds: float  # of writes in each round
    units: int  # of each map
    size_mib: int  # of the large cluster


class ArchiveReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The figures of the parts that were measured."""

    write_ratio: Spread | None = None  # with an archive, divided by without
    writes_per_second: Spread | None = None  # with an archive
    map_ratio: Spread | None = None
    lag_p50_s: float | None = None
    lag_p99_s: float | None = None
    write_requests_per_second: float | None = None  # under load
    idle_write_requests_per_10_s: float | None = None
    new_start_s: Spread | None = None  # without an archive
    small_continue_s: Spread | None = None
    size_mib: int | None = None
    large_continue_s: float | None = None
    archiver_peak_mib: int | None = None  # while it archives, or continues with, that much
    of_which_object_store_mib: int | None = None  # pages of Ray's, which it has written to
    repeated_s: Spread | None = None  # by each worker, after each loss


Figures = dict[str, Any]


def archive_report(plan: ArchivePlan, progress: Callable[[str], None]) -> ArchiveReport:
    """Measure with a temporary MinIO; `progress` gets each part before it begins."""
    figures: Figures = {}
    with minio_server() as server:
        for name, part in PARTS.items():
            if name in plan.parts:
                progress(name)
                figures |= part(server, plan)
    return ArchiveReport(**figures)


class _Site:
    """Starts clusters in the Ray of one measurement."""

    def __init__(self, server: S3Server, root: Path) -> None:
        self.server = server
        self._root = root
        self.start_s = 0.0  # how long the last start took

    @contextlib.asynccontextmanager
    async def cluster(self, name: str, url: str | None) -> AsyncIterator[AsyncCluster]:
        """A cluster that is stopped in order at the end, and then loses its disks."""
        began = time.perf_counter()
        async with await aio.start(name, archive=url or False, timeout=START_TIMEOUT_S) as cluster:
            self.start_s = time.perf_counter() - began
            yield cluster
        await aio.stop(name)
        await asyncio.to_thread(shutil.rmtree, self._root / name)


@contextlib.contextmanager
def _site(server: S3Server) -> Iterator[_Site]:
    with (
        scratch_directory("archive") as root,
        _environment(server.environment | {"RAYCONS_HOME": str(root)}),
        private_ray(),
    ):
        yield _Site(server, root)


@contextlib.contextmanager
def _environment(variables: Mapping[str, str]) -> Iterator[None]:
    """Set these variables, and hide the user's own for AWS, from the processes that start now."""
    before = {**os.environ}
    for name in before:
        if name.startswith("AWS_"):
            del os.environ[name]
    os.environ.update(variables)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)


# --- cost -----------------------------------------------------------------------------------------


def _cost(server: S3Server, plan: ArchivePlan) -> Figures:
    async def measure(site: _Site) -> Figures:
        async with (
            site.cluster("plain", None) as plain,
            site.cluster("archived", server.new_url()) as archived,
        ):
            pair = plain, archived
            writes = [[await _writes(it, plan.seconds) for it in pair] for _ in range(plan.rounds)]
            maps = [[await _units(it, plan.units) for it in pair] for _ in range(plan.rounds + 1)]
        return {
            "write_ratio": spread([ours / theirs for theirs, ours in writes], 2),
            "writes_per_second": spread([ours for _, ours in writes], 0),
            # The first map also starts the workers.
            "map_ratio": spread([ours / theirs for theirs, ours in maps[1:]], 2),
        }

    with _site(server) as site:
        return uvloop.run(measure(site))


async def _writes(cluster: AsyncCluster, seconds: float) -> float:
    """Writes a second. It waits for the archive afterwards, so that the next turn is alone."""
    load = await write_load(cluster, clients=CLIENTS, seconds=seconds, value_bytes=VALUE_BYTES)
    await cluster.sync()
    return summarize(load).operations_per_second


async def _units(cluster: AsyncCluster, units: int) -> float:
    """Units a second of a map whose function does nothing."""
    began = time.perf_counter()
    batch = await cluster.map("bench", lambda number: number, range(units), bar=False)
    if [result async for result in batch] != [*range(units)]:
        raise ClusterError("a job returned wrong results")
    took_s = time.perf_counter() - began
    await batch.delete()
    await cluster.sync()
    return units / took_s


# --- lag ------------------------------------------------------------------------------------------


class Sample(NamedTuple):
    """The leader's indexes at some time."""

    at_s: float
    committed: int
    archived: int


def lags_s(samples: Sequence[Sample]) -> list[float]:
    """For each sample with a new entry: the time until a sample shows that entry as archived.

    >>> rows = (0, 1, 1), (1, 5, 1), (2, 9, 1), (3, 9, 5), (6, 9, 9)
    >>> lags_s([Sample(*row) for row in rows])
    [2, 4]
    """
    archived = [sample.archived for sample in samples]
    return [
        samples[bisect.bisect_left(archived, now.committed, at)].at_s - now.at_s
        for at, now in enumerate(samples)
        if at and now.committed > samples[at - 1].committed
    ]


def _lag(server: S3Server, plan: ArchivePlan) -> Figures:
    async def measure(site: _Site, proxy: Proxy) -> Figures:
        seconds = plan.seconds * plan.rounds
        async with site.cluster("distant", server.new_url()) as cluster:
            began = time.monotonic()
            lags = lags_s(await _samples_under_load(cluster, seconds))
            busy = sum(at >= began for at in proxy.writes) / (time.monotonic() - began)
            await asyncio.sleep(QUIET_S)
            began = time.monotonic()
            await asyncio.sleep(2 * seconds)
            idle = sum(at >= began for at in proxy.writes) / (2 * seconds)
        return {
            "lag_p50_s": round(float(np.percentile(lags, 50)), 2),
            "lag_p99_s": round(float(np.percentile(lags, 99)), 2),
            "write_requests_per_second": round(busy, 2),
            "idle_write_requests_per_10_s": round(10 * idle, 2),
        }

    with proxy_to(server.port, DELAY_S) as proxy, _site(server._replace(port=proxy.port)) as site:
        return uvloop.run(measure(site, proxy))


async def _samples_under_load(cluster: AsyncCluster, seconds: float) -> list[Sample]:
    """Ask the leader again and again. `sync` would wake the archiver, and shorten the lag."""
    samples: list[Sample] = []
    writing = write_load(cluster, clients=CLIENTS, seconds=seconds, value_bytes=VALUE_BYTES)
    load = asyncio.ensure_future(writing)
    async with asyncio.timeout(seconds + START_TIMEOUT_S):
        while not (load.done() and samples[-1].archived >= samples[-1].committed):
            said = await cluster.client.inspect()
            samples.append(Sample(time.monotonic(), said["commit"], said["archive_index"]))
            await asyncio.sleep(SAMPLE_S)
    await load
    return samples


# --- continuing -----------------------------------------------------------------------------------


def _continuing(server: S3Server, plan: ArchivePlan) -> Figures:
    async def measure(site: _Site) -> Figures:
        return await _small(site, plan.rounds) | await _large(site, plan.size_mib)

    with _site(server) as site:
        return uvloop.run(measure(site))


async def _small(site: _Site, rounds: int) -> Figures:
    url, new, continued = site.server.new_url(), [], []
    async with site.cluster("small", url) as cluster:
        results = [each async for each in await cluster.map("job", str, range(1000), bar=False)]
    for _ in range(rounds):
        async with site.cluster("new", None):
            new.append(site.start_s)
        async with site.cluster("small", url) as cluster:
            continued.append(site.start_s)
            if [each async for each in await cluster.job("job", bar=False)] != results:
                raise ClusterError("a cluster resumed with different results")
    return {"new_start_s": spread(new, 2), "small_continue_s": spread(continued, 2)}


async def _large(site: _Site, size_mib: int) -> Figures:
    url, keys = site.server.new_url(), size_mib * MIB // LARGE_VALUE_BYTES

    async def write(cluster: AsyncCluster, first: int) -> None:
        for key in range(first, keys, WRITERS):
            await cluster.kv().put(f"large/{key}", os.urandom(LARGE_VALUE_BYTES))

    async with site.cluster("large", url) as cluster:
        await asyncio.gather(*(write(cluster, first) for first in range(WRITERS)))
        await cluster.sync()
        memory = await _archiver_memory(cluster)
    async with site.cluster("large", url) as cluster:
        peak, shared = max(memory, await _archiver_memory(cluster))
        if (await cluster.kv().range(prefix="large/", limit=1, keys_only=True)).count != keys:
            raise ClusterError("a cluster resumed without some of its keys")
    return {
        "size_mib": size_mib,
        "large_continue_s": round(site.start_s, 1),
        "archiver_peak_mib": peak // MIB,
        "of_which_object_store_mib": shared // MIB,
    }


async def _archiver_memory(cluster: AsyncCluster) -> tuple[int, int]:
    """Its peak, and the shared part of it, in bytes."""
    archiver = await asyncio.to_thread(run_archiver, cluster.name)
    peak, shared = await archiver.__ray_call__.remote(lambda _: (peak_bytes(), shared_bytes()))
    return peak, shared


# --- repeated work --------------------------------------------------------------------------------


def _repeated(server: S3Server, plan: ArchivePlan) -> Figures:
    # Only the map runs, and for longer than may be repeated: `sync` would wake the archiver.
    losses = LossPlan(losses=plan.rounds, parts=(), work_s=(4.0, 6.0), interrupts_starts=False)
    with scratch_directory("loss") as scratch, _environment(server.environment):
        settings = {"archive": server.new_url()}
        report = run_losses(settings, losses, scratch=scratch, progress=lambda done, doing: None)
    if not report.verdict:
        raise ClusterError("; ".join(each.detail for each in report.proofs if not each.holds))
    return {"repeated_s": spread(report.repeated_s, 2)}


PARTS: Mapping[str, Callable[[S3Server, ArchivePlan], Figures]] = {
    "cost": _cost,
    "lag": _lag,
    "continuing": _continuing,
    "repeated": _repeated,
}
