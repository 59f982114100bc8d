"""A member returns to a large state while a client writes, in raycons and in etcd.

    python -m benchmarks.studies.catch_up --mib 100

The third of three members is killed, misses the whole state, and is started again. The time runs
from when it listens until it has applied what was committed half a second earlier. The members
run without Ray, so that both systems use the same link. It needs root, and prints a line of JSON
for each case.
"""

# ruff: noqa: T201 - the results are its output

import argparse
import asyncio
import contextlib
import itertools
import os
import sys
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
import psutil
import uvloop

from benchmarks.studies.delayed_link import FAR, NEAR, delayed_link
from raycons.config import KIB, MIB
from raycons.features.kv.handle import AsyncKv
from raycons.features.locks.handles import AsyncLock, lock_claim_request
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.suite.peers import etcd
from raycons.lab.bench.suite.peers.processes import ProcessGroup, find_program
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.transport.contract import Address
from tests.safety.process_cluster import Process, connect, found, introduce

VALUE_BYTES = 4 * KIB
WRITERS = 128
STEADY_RATE = 1000  # writes per second, well below the highest rate of each system
MIN_MIB = 80  # with less, the log still reaches back, and nobody needs a snapshot
POLL_S, MAX_LAG_S, SETTLE_S, TIMEOUT_S = 0.05, 0.5, 2.0, 300.0
SYSTEMS = "etcd", "raft", "multipaxos"
# The round trip in seconds, and whether the client writes at half the rate that loaded the state.
CASES = {"steady": (0.0, False), "distant": (0.04, False), "busy": (0.0, True)}


class Result(msgspec.Struct, frozen=True):
    """What happened while one member caught up, and just after."""

    system: str
    case: str
    seconds: float | None  # None: it did not catch up
    writes_per_second: float
    snapshots: int
    added_mib: float  # the largest growth of a member's memory, without mapped files
    elections: int
    longest_gap_s: float  # between two completed writes
    lost_lock: bool


class Position(NamedTuple):
    """How far a member is."""

    term: int
    commit: int
    applied: int


class Group(NamedTuple):
    """Three members, of which the last is down."""

    put: Callable[[bytes, bytes], Awaitable[object]]
    restart: Callable[[], Awaitable[list[int]]]  # returns the process ids of all members
    position: Callable[[int], Awaitable[Position]]
    snapshots: Callable[[], Awaitable[int]]
    lost_lock: Callable[[], bool] = bool


@contextlib.asynccontextmanager
async def raycons_group(protocol: str, folder: Path, far: Sequence[str]) -> AsyncIterator[Group]:
    """A group with the default settings, whose client holds a lock."""
    members = [Process(folder / str(id), id, protocol=protocol, host=NEAR) for id in (1, 2)]
    members.append(away := Process(folder / "3", 3, protocol=protocol, host=FAR, launcher=far))

    async def restart() -> list[int]:
        await away.start()
        await introduce(members)
        return [(await member.ask("status"))["pid"] for member in members]

    async def position(number: int) -> Position:
        status = await members[number].ask("status")
        return Position(status["term"], status["commit"], status["applied"])

    async def snapshots() -> int:
        return int((await away.ask("status"))["snapshots_installed"])

    async with contextlib.AsyncExitStack() as stack:
        for member in members:
            stack.push_async_callback(member.kill)
        client = connect(await found(members, VERSION))
        stack.push_async_callback(client.close)
        losses: list[object] = []
        claim = lock_claim_request("lock", "held", 1, 1, None)
        lock = AsyncLock(client.coordinator.claim_session, "held", claim, losses.append)
        await lock.acquire()
        await away.kill()
        yield Group(AsyncKv(client).put, restart, position, snapshots, lambda: bool(losses))


@contextlib.asynccontextmanager
async def etcd_group(folder: Path, far: Sequence[str]) -> AsyncIterator[Group]:
    """A group that compacts its log every 10,000 entries, or it would send no snapshot."""
    addresses = [Address(NEAR, 2379), Address(NEAR, 2381), Address(FAR, 2383)]
    urls = [f"http://{host}:{port + 1}" for host, port in addresses]
    cluster = ",".join(f"{number}={url}" for number, url in enumerate(urls))

    def start(processes: ProcessGroup, number: int) -> None:
        name, url, ours = str(number), urls[number], f"http://{addresses[number]}"
        command = (
            *(far if addresses[number].host == FAR else ()),
            *(find_program("etcd", etcd.PACKAGE), "--name", name, "--data-dir", name),
            *("--listen-peer-urls", url, "--initial-advertise-peer-urls", url),
            *("--listen-client-urls", ours, "--advertise-client-urls", ours),
            *("--initial-cluster", cluster, "--logger", "zap"),
            *("--snapshot-count", "10000", "--quota-backend-bytes", str(8 * 1024 * MIB)),
        )
        processes.start(name, command)

    def has_logged(text: str) -> int:
        return (folder / "2.log").read_text().count(f'"msg":"{text}"')

    async def restart() -> list[int]:
        start(processes, 2)
        while not has_logged("serving peer traffic"):
            await asyncio.sleep(POLL_S / 10)
            processes.check()
        return [processes.pid(name) for name in "012"]

    async def position(number: int) -> Position:
        if number == 2 and not has_logged("published local member to cluster through raft"):
            return Position(0, 0, 0)  # it answers no clients yet
        try:
            status = await asyncio.to_thread(etcd._status, addresses[number])
        except TimeoutError:
            return Position(0, 0, 0)
        return Position(
            *(int(status.get(it, 0)) for it in ("raftTerm", "raftIndex", "raftAppliedIndex"))
        )

    async def snapshots() -> int:
        return has_logged("applied snapshot")

    with ProcessGroup("etcd", folder) as processes:
        start(processes, 0)
        start(processes, 1)
        with ProcessGroup("etcd", folder) as first_life:
            start(first_life, 2)
            await first_life.wait_until_ready(lambda: etcd.find_leader(addresses[::-1]))
        leader = await processes.wait_until_ready(lambda: etcd.find_leader(addresses[:2]))
        async with etcd.connect_client(leader.port, leader.host) as client:
            yield Group(client.put, restart, position, snapshots)


async def write(group: Group, keys: int, rate: float | None, ends: list[float]) -> None:
    """Overwrite the keys at `rate` until cancelled; without a rate, write each of them once."""
    numbers, began = itertools.count() if rate else iter(range(keys)), time.monotonic()

    async def writer() -> None:
        for number in numbers:
            if rate:
                await asyncio.sleep(began + number / rate - time.monotonic())
            await group.put(b"key/%09d" % (number % keys), os.urandom(VALUE_BYTES))
            ends.append(time.monotonic())

    await asyncio.gather(*(writer() for _ in range(WRITERS)))


async def catch_up(group: Group, terms: set[int]) -> float | None:
    """The time until the last member has caught up; adds the terms that it sees."""
    began, commits = time.monotonic(), deque[tuple[float, int]]()
    while (now := time.monotonic()) < began + TIMEOUT_S:
        near, far = await asyncio.gather(group.position(0), group.position(2))
        if near.term:
            terms.add(near.term)
            commits.append((now, near.commit))
            while commits[0][0] < now - MAX_LAG_S:
                commits.popleft()
            if far.applied >= commits[0][1]:
                return time.monotonic() - began
        await asyncio.sleep(POLL_S)
    return None


async def watch_memory(pids: Sequence[int], added: list[int]) -> None:
    """Record how much each process has grown, until cancelled."""
    first: dict[int, int] = {}
    while True:
        for pid in pids:
            memory = psutil.Process(pid).memory_info()
            private_bytes = memory.rss - memory.shared
            added.append(private_bytes - first.setdefault(pid, private_bytes))
        await asyncio.sleep(POLL_S)


async def measure(system: str, case: str, state_mib: int) -> Result:
    """Run one case on a new group."""
    (rtt_s, is_busy), keys = CASES[case], state_mib * MIB // VALUE_BYTES
    with scratch_directory("catch-up") as folder, delayed_link(rtt_s) as far:
        opened = etcd_group(folder, far) if system == "etcd" else raycons_group(system, folder, far)
        async with opened as group, asyncio.TaskGroup() as tasks:
            loaded, ends, added = list[float](), list[float](), list[int]()
            await write(group, keys, None, loaded)
            rate = keys / (loaded[-1] - loaded[0]) / 2 if is_busy else STEADY_RATE
            await asyncio.sleep(SETTLE_S)
            writing = tasks.create_task(write(group, keys, rate, ends))
            terms = {(await group.position(0)).term}
            watching = tasks.create_task(watch_memory(await group.restart(), added))
            ends[:] = [time.monotonic()]
            seconds = await catch_up(group, terms)
            writes_per_second = len(ends) / (time.monotonic() - ends[0])
            await asyncio.sleep(SETTLE_S)
            terms.add((await group.position(0)).term)
            writing.cancel()
            watching.cancel()
            gap_s = max(end - start for start, end in itertools.pairwise([*ends, time.monotonic()]))
            return Result(
                system,
                case,
                seconds,
                writes_per_second,
                await group.snapshots(),
                max(added) / MIB,
                len(terms - {0}) - 1,
                gap_s,
                group.lost_lock(),
            )


def main() -> None:
    """Measure the chosen cases, alternating between the systems."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=100, help="the size of the state")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.mib < MIN_MIB:
        parser.error(f"--mib must be at least {MIN_MIB}, or the member needs no snapshot")
    if not options.isolated:
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.orig_argv[1:], "--isolated"])
    for case, system in itertools.product(options.cases, options.systems):
        result = uvloop.run(measure(system, case, options.mib))
        print(msgspec.json.encode(result).decode(), flush=True)


if __name__ == "__main__":
    main()
