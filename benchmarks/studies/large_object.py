"""Calls of a large replicated object while it is saved, copied to a new member, and upgraded.

    python -m benchmarks.studies.large_object           all parts, in about 20 minutes
    python -m benchmarks.studies.large_object pauses    one of them

One client calls a cheap method every 5 ms, on three Raft members on disk. Each entry is a small
dataclass. The program prints each row as text on stderr, and as JSON on stdout.
"""

import asyncio
import contextlib
import json
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

import psutil

import raycons
from benchmarks.studies.state_machine import (
    MEMBERS,
    PEER,
    Deployment,
    Figures,
    Row,
    alternate,
    copies_of,
    deployed,
    run_parts,
)
from raycons import aio
from raycons.config import MIB
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.suite.peers.processes import LOOPBACK, free_ports
from raycons.lab.chaos.faults import wait_until_healthy
from raycons.runtime.state_machines.kv.objects import Checkpoint

FILL_STEP, PAUSE_S, SETTLE_S, TIMEOUT_S = 2000, 0.005, 3.0, 300  # as for the peer
POLL_S = 1.0


class Sizes(NamedTuple):
    """The options of the command line."""

    rounds: int = 3
    entries: int = 1_000_000  # `pauses` also measures a tenth of them
    minutes: float = 10.0  # of `memory`


@dataclass
class Order:
    """One entry."""

    owner: str
    amount: int
    tags: list[Any]


class Orders:
    """The replicated class."""

    def __init__(self) -> None:
        self.orders: dict[str, Order] = {}

    def fill(self, first: int, end: int) -> None:
        """Add entries."""
        for number in range(first, end):
            self.orders[f"order-{number}"] = Order(f"user-{number % 997}", number, ["new"])

    def pay(self, number: int) -> None:
        """The cheap method."""
        self.orders[f"order-{number}"].amount += 1

    def renew(self, number: int) -> None:
        """Replace an entry by one that refers to itself and to the object."""
        self.orders[f"order-{number}"] = order = Order("user", number, [self])
        order.tags.append(order)

    def __upgrade__(self, version: int) -> None:
        for order in self.orders.values():
            order.amount *= 100


async def status_of(deployment: Deployment, members: int = MEMBERS) -> raycons.ClusterStatus:
    """A status to which every member has answered."""
    return await wait_until_healthy(deployment.cluster.status, members, timeout_s=TIMEOUT_S)


async def until(deployment: Deployment, holds: Callable[[raycons.ObjectStatus], object]) -> None:
    """Wait until this holds for every copy. It asks the members, which costs less than `status`."""
    async with asyncio.timeout(TIMEOUT_S):
        for id in await deployment.cluster.members():
            while not holds(await copy_of(deployment, id)):  # noqa: ASYNC110  another process
                await asyncio.sleep(POLL_S)


async def copy_of(deployment: Deployment, id: int) -> raycons.ObjectStatus:
    """The status of one member's copy."""
    return raycons.ObjectStatus(**(await deployment.cluster.client.inspect(id))["state_machine"])


@contextlib.asynccontextmanager
async def filled(entries: int) -> AsyncIterator[tuple[Deployment, float]]:
    """A new cluster that is not taking a snapshot, and `memory_mib` before it had the entries."""
    async with deployed(Orders) as deployment:
        empty_mib = memory_mib(await status_of(deployment))
        for first in range(0, entries, FILL_STEP):
            await deployment.cluster.state_machine().fill(first, min(first + FILL_STEP, entries))
        await asyncio.sleep(SETTLE_S)
        await until(deployment, lambda copy: not copy.saving)
        yield deployment, empty_mib


@contextlib.asynccontextmanager
async def calling(deployment: Deployment, method: str, entries: int) -> AsyncIterator[Figures]:
    """The load during the block. Afterwards, the result has the longest call and the elections."""
    call = getattr(deployment.cluster.state_machine(timeout=TIMEOUT_S), method)
    waits, figures, term = [0.0], Figures(), (await status_of(deployment)).term

    async def load() -> None:
        while not figures:
            began = time.monotonic()
            await call(len(waits) * 7919 % entries)
            waits.append(time.monotonic() - began)
            await asyncio.sleep(PAUSE_S)

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(load())
        yield figures
        figures["longest call, ms"] = 0.0
    figures["longest call, ms"] = 1e3 * max(waits)
    figures["elections"] = (await deployment.cluster.status()).term - term


def memory_mib(status: raycons.ClusterStatus) -> float:
    """The resident memory of the largest member."""
    return max(float(psutil.Process(it.pid).memory_info().rss) for it in status.replicas) / MIB


def labeled(prefix: str, figures: Figures) -> Figures:
    """The figures with a prefix for their names."""
    return {f"{prefix}: {name}": figure for name, figure in figures.items()}


async def pauses(sizes: Sizes) -> list[Row]:
    """Calls while all members take and store a snapshot, compared with PySyncObj."""

    async def ours(entries: int) -> Figures:
        async with filled(entries) as (deployment, empty_mib):
            async with calling(deployment, "pay", entries) as figures:
                checkpoint = (await deployment.cluster.client.submit(Checkpoint(-1), None)).id
                await until(deployment, lambda copy: copy.saved_through >= checkpoint)
                await asyncio.sleep(SETTLE_S)
            copies = copies_of(status := await status_of(deployment))
            figures["memory of a member, MiB"] = memory_mib(status)
            figures["of which for the entries, MiB"] = memory_mib(status) - empty_mib
        figures["peak memory of its child, MiB"] = (
            max(it.snapshot_peak_bytes for it in copies) / MIB
        )
        figures["duration of a snapshot, s"] = max(it.snapshot_s for it in copies)
        figures["size of a snapshot, MiB"] = copies[0].snapshot_bytes / MIB
        return labeled(f"{entries:,} entries", figures)

    async def theirs(entries: int) -> Figures:
        addresses = [f"{LOOPBACK}:{port}" for port in free_ports(MEMBERS)]
        with scratch_directory("syncobj") as folder:
            command = [sys.executable, "-m", f"{__package__}.large_syncobj", str(entries)]
            printed = await asyncio.to_thread(
                subprocess.check_output, [*command, str(folder), *addresses]
            )
        return labeled(f"{entries:,} entries", json.loads(printed))

    rows = []
    for entries in (sizes.entries // 10, sizes.entries):
        peer: dict[str, Any] = {PEER: partial(theirs, entries)}
        rows += await alternate(sizes.rounds, partial(ours, entries), peer)
    return rows


async def memory(sizes: Sizes) -> list[Row]:
    """The memory of a member whose object has cycles, and keeps replacing them."""
    label = f"{sizes.entries:,} entries with cycles, {sizes.minutes:g} minutes"

    async def measure() -> Figures:
        samples: list[float] = []
        async with filled(sizes.entries) as (deployment, _):
            async with calling(deployment, "renew", sizes.entries):
                while len(samples) < 10:
                    await asyncio.sleep(6 * sizes.minutes)
                    samples.append(memory_mib(await status_of(deployment)))
            snapshots = min(it.snapshots for it in copies_of(await status_of(deployment)))
        figures: Figures = {"snapshots": snapshots}
        figures["most memory in the first half, MiB"] = max(samples[:5])
        figures["most memory in the second half, MiB"] = max(samples[5:])
        return labeled(label, figures)

    return await alternate(1, measure, {})


async def changes(sizes: Sizes) -> list[Row]:
    """An upgrade that changes every entry, and then a new member, both under load."""

    async def measure() -> Figures:
        async with filled(sizes.entries) as (deployment, _):
            cluster, pids = deployment.cluster, await process_ids(deployment)
            async with calling(deployment, "pay", sizes.entries) as upgrade:
                began = time.monotonic()
                started = aio.start(
                    cluster.name, state_machine=Orders, version=1, timeout=TIMEOUT_S
                )
                await (await started).close()
                seconds = time.monotonic() - began
                await until(deployment, lambda copy: copy.version == 1 and not copy.restoring)
            if await process_ids(deployment) != pids:
                raise SystemExit("a member has not survived the upgrade")
            upgrade["duration, s"] = seconds
            await until(deployment, lambda copy: copy.snapshot_bytes > 30 * sizes.entries)
            async with calling(deployment, "pay", sizes.entries) as joining:
                began = time.monotonic()
                last = (await copy_of(deployment, 1)).last_call
                await cluster.add_member(timeout=TIMEOUT_S)
                await until(deployment, lambda copy: copy.last_call > last and not copy.restoring)
                seconds = time.monotonic() - began
            joining["until it has caught up, s"] = seconds
        of = f"{sizes.entries:,} entries"
        return labeled(f"{of}, upgrade", upgrade) | labeled(f"{of}, new member", joining)

    async def process_ids(deployment: Deployment) -> set[int]:
        return {each.pid for each in (await status_of(deployment)).replicas}

    return await alternate(1, measure, {})


PARTS = {part.__name__: part for part in (pauses, memory, changes)}

if __name__ == "__main__":
    run_parts(PARTS, Sizes, __doc__)
