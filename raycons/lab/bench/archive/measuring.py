"""Four measurements, each in a Ray of its own.

cost         writes and a map, in turns with a cluster without an archive
lag          with a distant bucket: how long an entry waits for it, and how many requests write
continuing   a start from the archive after an orderly end, and the archiver's memory
repeated     the work of a map that is done again after the loss of everything
"""

import asyncio
import bisect
import contextlib
import itertools
import os
import shutil
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import numpy as np
import uvloop

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.config import MIB
from raycons.errors import ClusterError
from raycons.features.archive.running.actor import run_archiver
from raycons.lab.bench.archive.minio import S3Server, minio_server
from raycons.lab.bench.archive.proxy import proxy_to
from raycons.lab.bench.harness.arena import private_ray
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.harness.workload import summarize
from raycons.lab.bench.keys.loads import write_load
from raycons.lab.bench.runs import Figures, Report, run_blocking_cases, run_case, run_cases
from raycons.lab.chaos.losses.run import LossPlan, run_losses
from raycons.runtime.system.own import peak_bytes, shared_bytes, with_variables

CLIENTS = 64
VALUE_BYTES = 64
DELAY_S = 0.05  # added to each request while the lag is measured
SAMPLE_S = 0.02  # between two looks at the lag
QUIET_S = 3.0  # from the end of the load until the cluster counts as idle
LARGE_VALUE_BYTES = 1 << 18
WRITERS = 8  # of large values
START_TIMEOUT_S = 300.0


class ArchivePlan(NamedTuple):
    """The sizes of the measurements."""

    parts: Collection[str]
    rounds: int
    seconds: float  # of writes in each round
    units: int  # of each map
    size_mib: int  # of the large cluster


def archive_report(plan: ArchivePlan, progress: Callable[[str], None]) -> Report:
    """Measure with a temporary MinIO; `progress` gets each part before it begins."""
    report: Report = {}
    with minio_server() as server:
        for name, part in PARTS.items():
            if name in plan.parts:
                progress(name)
                report |= part(server, plan)
    return report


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
        server.instead_of_aws(),
        with_variables({"RAYCONS_HOME": str(root)}),
        private_ray(),
    ):
        yield _Site(server, root)


# --- cost -----------------------------------------------------------------------------------------


def _cost(server: S3Server, plan: ArchivePlan) -> Report:
    async def measure(site: _Site) -> Report:
        async with (
            site.cluster("plain", None) as plain,
            site.cluster("archived", server.new_url()) as archived,
        ):
            pair = {"plain": plain, "archived": archived}
            writing = {name: partial(_writes, it, plan.seconds) for name, it in pair.items()}
            mapping = {name: partial(_units, it, plan.units) for name, it in pair.items()}
            writes = await run_cases(writing, plan.rounds)
            await run_cases(mapping, 1)  # the first map also starts the workers
            maps = await run_cases(mapping, plan.rounds)
        return {
            "write_ratio": writes["archived"].ratio(writes["plain"], "writes_per_second", 2),
            **writes["archived"].spreads(writes_per_second=0),
            "map_ratio": maps["archived"].ratio(maps["plain"], "units_per_second", 2),
        }

    with _site(server) as site:
        return uvloop.run(measure(site))


async def _writes(cluster: AsyncCluster, seconds: float) -> Figures:
    """Writes a second. It waits for the archive afterwards, so that the next turn is alone."""
    load = await write_load(cluster, clients=CLIENTS, seconds=seconds, value_bytes=VALUE_BYTES)
    await cluster.sync()
    return {"writes_per_second": summarize(load).operations_per_second}


async def _units(cluster: AsyncCluster, units: int) -> Figures:
    """Units a second of a map whose function does nothing."""
    began = time.perf_counter()
    batch = await cluster.map("bench", lambda number: number, range(units), bar=False)
    if [result async for result in batch] != [*range(units)]:
        raise ClusterError("a job returned wrong results")
    took_s = time.perf_counter() - began
    await batch.delete()
    await cluster.sync()
    return {"units_per_second": units / took_s}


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


def _lag(server: S3Server, plan: ArchivePlan) -> Report:
    async def one_round() -> Figures:
        seconds = plan.seconds * plan.rounds  # a short round has too few samples for a p99
        async with site.cluster("distant", server.new_url()) as cluster:
            began = time.monotonic()
            lags = lags_s(await _samples_under_load(cluster, seconds))
            busy = sum(at >= began for at in proxy.writes) / (time.monotonic() - began)
            await asyncio.sleep(QUIET_S)
            began = time.monotonic()
            await asyncio.sleep(2 * seconds)
            idle = sum(at >= began for at in proxy.writes) / (2 * seconds)
        return {
            **{f"lag_p{at}_s": round(float(np.percentile(lags, at)), 2) for at in (50, 99)},
            "write_requests_per_second": round(busy, 2),  # under load
            "idle_write_requests_per_10_s": round(10 * idle, 2),
        }

    with proxy_to(server.port, DELAY_S) as proxy, _site(server._replace(port=proxy.port)) as site:
        return {**uvloop.run(run_case(one_round)).rounds[0].figures}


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


def _continuing(server: S3Server, plan: ArchivePlan) -> Report:
    async def measure(site: _Site) -> Report:
        small = await _small(site, plan.rounds)
        large = await run_case(partial(_large, site, plan.size_mib))
        return {**small, **large.rounds[0].figures}

    with _site(server) as site:
        return uvloop.run(measure(site))


async def _small(site: _Site, rounds: int) -> Report:
    url = site.server.new_url()
    async with site.cluster("small", url) as cluster:
        results = [each async for each in await cluster.map("job", str, range(1000), bar=False)]

    async def one_round() -> Figures:
        async with site.cluster("new", None):
            new_s = site.start_s
        async with site.cluster("small", url) as cluster:
            if [each async for each in await cluster.job("job", bar=False)] != results:
                raise ClusterError("a cluster resumed with different results")
        return {"new_start_s": new_s, "small_continue_s": site.start_s}

    return (await run_case(one_round, rounds)).spreads(new_start_s=2, small_continue_s=2)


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
        "archiver_peak_mib": peak // MIB,  # while it archives, or continues with, that much
        "of_which_object_store_mib": shared // MIB,  # pages of Ray's, which it has written to
    }


async def _archiver_memory(cluster: AsyncCluster) -> tuple[int, int]:
    """Its peak, and the shared part of it, in bytes."""
    archiver = await asyncio.to_thread(run_archiver, cluster.name)
    peak, shared = await archiver.__ray_call__.remote(lambda _: (peak_bytes(), shared_bytes()))
    return peak, shared


# --- repeated work --------------------------------------------------------------------------------


def _repeated(server: S3Server, plan: ArchivePlan) -> Report:
    seeds = itertools.count()  # so that each loss comes at another moment

    def one_loss() -> Figures:
        # Only the map runs, and for longer than may be repeated: `sync` would wake the archiver.
        loss = LossPlan(
            losses=1, seed=next(seeds), parts=(), work_s=(4.0, 6.0), interrupts_starts=False
        )
        with scratch_directory("loss") as scratch, server.instead_of_aws():
            report = run_losses({"archive": server.new_url()}, loss, scratch=scratch)
        if not report.verdict:
            raise ClusterError("; ".join(each.detail for each in report.proofs if not each.holds))
        return {"repeated_s": report.repeated_s[0]}  # by each worker

    return run_blocking_cases({"loss": one_loss}, plan.rounds)["loss"].spreads(repeated_s=2)


PARTS: Mapping[str, Callable[[S3Server, ArchivePlan], Report]] = {
    "cost": _cost,
    "lag": _lag,
    "continuing": _continuing,
    "repeated": _repeated,
}
