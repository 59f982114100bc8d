"""The speed of a replicated class, compared with `kv.put` and PySyncObj in alternating rounds.

    python -m benchmarks.studies.state_machine                   all parts, in about five minutes
    python -m benchmarks.studies.state_machine batching single   some of them

Each part starts its own clusters of three Raft members on disk. `kv.put` runs on a cluster without
a class. The program prints each row as text on stderr, and as JSON on stdout.
"""

# ruff: noqa: T201 - the results are its output

import argparse
import contextlib
import sys
import time
import uuid
import warnings
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import uvloop

import raycons
from benchmarks.studies import tuned_syncobj
from benchmarks.studies.tuned_syncobj import NAMES, VALUE
from raycons import aio
from raycons.aio import AsyncCluster
from raycons.lab.bench.availability.failover import run_trials
from raycons.lab.bench.availability.faults import LeaderFaultInjector
from raycons.lab.bench.harness.arena import private_ray
from raycons.lab.bench.harness.connections import open_connections, open_session
from raycons.lab.bench.harness.costs import costs_per_commit, read_usage
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.harness.workload import ClosedLoopResult, Operation, closed_loop
from raycons.lab.bench.keys.loads import KEYS, WARM_UP_S, write_operation
from raycons.lab.bench.runs import run_cases
from raycons.lab.bench.suite.records import Spread, spread
from raycons.lab.chaos.faults import wait_until_healthy
from raycons.runtime.cluster.ray_connection.isolation import isolated

MEMBERS = 3
CLIENTS = 64
TIMEOUT_S = 120
FILL_STEP = 10_000  # entries per call
LONG_ROUND = 5  # the load on the large object lasts so many times longer, to include snapshots
PUT, PEER = "`kv.put`", "PySyncObj"


class Table:
    """The replicated class. Its `put` does the same as `kv.put`."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}
        self.count = 0

    def put(self, key: bytes, value: bytes) -> int:
        """Write, and return the number of the write."""
        self.values[key] = value
        self.count += 1
        return self.count

    def fill(self, first: int, end: int) -> None:
        """Add entries with distinct values of 64 bytes."""
        self.values.update((b"bench/%d" % each, b"%64d" % each) for each in range(first, end))

    @raycons.query
    def counted(self) -> int:
        """The number of writes."""
        return self.count


class Sizes(NamedTuple):
    """The options of the command line."""

    rounds: int = 5
    seconds: float = 2.0  # of each load
    calls: int = 1_000_000  # before the restart
    entries: int = 100_000  # of the large object


class Row(msgspec.Struct, frozen=True):
    """One measure over all rounds. The ratios are those within each round."""

    measure: str
    ours: Spread
    baseline: str = ""
    theirs: Spread | None = None
    ratio: Spread | None = None

    def __str__(self) -> str:
        figures = {self.measure: self.ours, self.baseline: self.theirs, "ratio": self.ratio}
        return "; ".join(
            f"{name}: {it.median:g} ({it.min:g} to {it.max:g})"
            for name, it in figures.items()
            if it is not None
        )


Figures = dict[str, float]  # of one round, by measure
Measurement = Callable[[], Awaitable[Figures]]


async def alternate(rounds: int, ours: Measurement, others: dict[str, Measurement]) -> list[Row]:
    """Run each measurement once per round, and reverse their order in every other round."""
    found = await run_cases({"": ours, **others}, rounds, order="mirrored")
    rows = []
    for label in found[""].rounds[0].figures:
        own = found[""].values(label)
        baselines = [name for name in others if found[name].values(label)]
        for name in baselines:
            theirs = found[name].values(label)
            ratios = [a / b for a, b in zip(own, theirs, strict=True) if b]
            ratio = spread(ratios) if ratios else None
            rows.append(Row(label, spread(own), name, spread(theirs), ratio))
        if not baselines:
            rows.append(Row(label, spread(own)))
    return rows


class Deployment:
    """A cluster that can be stopped and started again."""

    def __init__(self, path: Path, state_machine: type | None) -> None:
        self._name, self._path = f"bench-{uuid.uuid4().hex[:8]}", path
        self._state_machine = state_machine
        self.cluster: AsyncCluster

    async def start(self) -> None:
        """Create the cluster, or resume it."""
        self.cluster = await aio.start(
            self._name,
            state_machine=self._state_machine,
            path=self._path,
            timeout=TIMEOUT_S,
            client=raycons.ClientSettings(timeout_s=TIMEOUT_S),
        )

    async def stop(self, *, destroy: bool = False) -> None:
        """Stop the members."""
        await self.cluster.close()
        await aio.stop(self._name, path=self._path, destroy=destroy)

    def operation(self, connection: AsyncCluster | None = None) -> Operation:
        """A put of 64 bytes: to the object if the cluster has one, and otherwise to its keys."""
        if self._state_machine is None:
            return write_operation(connection or self.cluster, len(VALUE))
        put = (connection or self.cluster).state_machine().put
        return lambda number: put(NAMES[number % KEYS], VALUE)

    async def load(
        self, clients: int, connections: int, seconds: float
    ) -> tuple[ClosedLoopResult, float | None]:
        """A closed loop, and the microseconds of CPU time per call of its caller and members."""
        async with open_connections(self.cluster, connections) as handles:
            operations = map(self.operation, handles)
            before, began_s = await read_usage(self.cluster), time.process_time()
            load = await closed_loop(
                *operations, clients=clients, seconds=seconds, warm_up_s=WARM_UP_S
            )
            caller_us = 1e6 * (time.process_time() - began_s) / load.total_answers
            costs = costs_per_commit(before, await read_usage(self.cluster), load.total_answers)
        return load, caller_us + costs["cpu_per_commit_us"] if costs else None


@contextlib.asynccontextmanager
async def deployed(state_machine: type | None) -> AsyncIterator[Deployment]:
    """A new cluster."""
    with scratch_directory("state-machine") as path:
        deployment = Deployment(path, state_machine)
        await deployment.start()
        try:
            yield deployment
        finally:
            await deployment.stop(destroy=True)


async def independent(sizes: Sizes) -> list[Row]:
    """Clients with a connection each."""
    async with deployed(Table) as ours, deployed(None) as plain:
        own, theirs = (partial(_rate, each, CLIENTS, sizes.seconds) for each in (ours, plain))
        return await alternate(sizes.rounds, own, {PUT: theirs})


async def batching(sizes: Sizes) -> list[Row]:
    """Clients that share a connection. PySyncObj gets its best tuning."""

    async def peer() -> Figures:
        return _figures(await leader.load(tuning, CLIENTS, sizes.seconds), "batching")

    async with deployed(Table) as ours, deployed(None) as plain, tuned_syncobj.leader() as leader:
        tuning = await _best_tuning(leader, CLIENTS, sizes.seconds / 2)
        own, theirs = (partial(_rate, each, 1, sizes.seconds) for each in (ours, plain))
        return await alternate(sizes.rounds, own, {PUT: theirs, PEER: peer})


async def single(sizes: Sizes) -> list[Row]:
    """One call at a time. PySyncObj gets its best tuning."""
    label, seconds = "one call at a time: median latency, ms", sizes.seconds / 4

    async def own() -> Figures:
        return {label: (await ours.load(1, 1, seconds))[0].percentile_ms(50)}

    async def peer() -> Figures:
        return {label: (await leader.load(tuning, 1, seconds)).percentile_ms(50)}

    async with deployed(Table) as ours, tuned_syncobj.leader() as leader:
        tuning = await _best_tuning(leader, 1, seconds / 2)
        return await alternate(sizes.rounds, own, {PEER: peer})


async def _best_tuning(leader: tuned_syncobj.Leader, clients: int, seconds: float) -> Any:
    tuning = await leader.best_tuning(clients, seconds)
    print(f"the best tuning of {PEER} for {clients} at a time: {tuning}", file=sys.stderr)
    return tuning


async def _rate(deployment: Deployment, connections: int, seconds: float) -> Figures:
    load, cpu_us = await deployment.load(CLIENTS, connections, seconds)
    if cpu_us is None:
        raise SystemExit("a member was silent or restarted during a load; use a quiet host")
    kind = "batching" if connections == 1 else "independent"
    return _figures(load, kind) | {f"{CLIENTS} {kind} clients: CPU time per call, µs": cpu_us}


def _figures(load: ClosedLoopResult, kind: str) -> Figures:
    return {
        f"{CLIENTS} {kind} clients: calls per second": load.operations_per_second,
        f"{CLIENTS} {kind} clients: 99th percentile, ms": load.percentile_ms(99),
    }


async def outage(sizes: Sizes) -> list[Row]:
    """From a kill of the leader to the next answer, while a client begins a call every 1 ms."""
    label = "outage after a kill of the leader, ms"

    async def measure(deployment: Deployment) -> Figures:
        await open_session(deployment.cluster)
        faults = LeaderFaultInjector(deployment.cluster, "kill", MEMBERS)
        [trial] = await run_trials(deployment.operation(), faults, count=1)
        return {label: 1e3 * trial.failover_s}

    async def theirs() -> Figures:
        return {label: 1e3 * await tuned_syncobj.outage_s()}

    async with deployed(Table) as ours, deployed(None) as plain:
        baselines: dict[str, Measurement] = {PUT: partial(measure, plain), PEER: theirs}
        return await alternate(sizes.rounds, partial(measure, ours), baselines)


async def restart(sizes: Sizes) -> list[Row]:
    """From `start` of a stopped cluster to its first answer, with and without earlier calls."""
    made: dict[Deployment, int] = defaultdict(int)

    async def count() -> None:
        load = await closed_loop(
            used.operation(), clients=16 * CLIENTS, seconds=sizes.seconds / 2, warm_up_s=0
        )
        made[used] += load.total_answers

    async def measure(deployment: Deployment) -> Figures:
        if deployment is used:
            await count()  # so that each restart has calls to replay
        await deployment.stop()
        began = time.monotonic()
        await deployment.start()
        counted = await deployment.cluster.state_machine().counted()
        seconds = time.monotonic() - began
        if counted != made[deployment]:
            raise SystemExit(f"the object has counted {counted} of {made[deployment]} calls")
        return {f"restart after {sizes.calls:,} calls, s": seconds}

    async with deployed(Table) as used, deployed(Table) as new:
        while made[used] < sizes.calls:
            await count()
        baseline: dict[str, Measurement] = {"a new cluster": partial(measure, new)}
        return await alternate(sizes.rounds, partial(measure, used), baseline)


async def large(sizes: Sizes) -> list[Row]:
    """Independent clients of a large object. The figures of snapshots are the worst member's."""
    of = f"{sizes.entries:,} entries"
    term = 0  # at the last look, so that elections between the rounds count, too

    async def complete_status() -> raycons.ClusterStatus:
        return await wait_until_healthy(ours.cluster.status, MEMBERS, timeout_s=TIMEOUT_S)

    async def measure() -> Figures:
        nonlocal term
        before, began = await complete_status(), time.monotonic()
        load, _ = await ours.load(CLIENTS, CLIENTS, LONG_ROUND * sizes.seconds)
        after, seconds = await complete_status(), time.monotonic() - began
        copies = zip(copies_of(before), copies_of(after), strict=True)
        snapshots_s = max(new.snapshots_total_s - old.snapshots_total_s for old, new in copies)
        elections, term = after.term - term, after.term
        return {
            f"{of}: calls per second": load.operations_per_second,
            f"{of}: longest call, ms": load.percentile_ms(100),
            f"{of}: elections per round": elections,
            f"{of}: time in snapshots, %": 100 * snapshots_s / seconds,
        }

    async with deployed(Table) as ours:
        term = (await complete_status()).term
        for first in range(0, sizes.entries, FILL_STEP):
            await ours.cluster.state_machine().fill(first, min(first + FILL_STEP, sizes.entries))
        return await alternate(sizes.rounds, measure, {})


def copies_of(status: raycons.ClusterStatus) -> list[raycons.ObjectStatus]:
    """The members' copies of the object."""
    return [each.state_machine for each in status.replicas if each.state_machine is not None]


PARTS = {part.__name__: part for part in (independent, batching, single, outage, restart, large)}


def run_parts(parts: dict[str, Any], kind: Any, description: str) -> None:
    """Measure the chosen parts on a new Ray. `kind` is the named tuple of the options."""
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(parts))
    for name, default in kind()._asdict().items():
        parser.add_argument(
            f"--{name.replace('_', '-')}", type=type(default), default=default, help=f"{default:,}"
        )
    options = parser.parse_args()
    sizes = kind(*(getattr(options, name) for name in kind._fields))
    if unknown := [name for name in options.parts if name not in parts]:
        parser.error(f"there is no part {unknown[0]!r}, only {', '.join(parts)}")
    if not all(size > 0 for size in sizes):
        parser.error("all sizes must be positive")
    warnings.simplefilter("ignore", UserWarning)  # advice for permanent clusters
    with scratch_directory("home") as home, isolated(home), private_ray():
        for name in options.parts or parts:
            began = time.monotonic()
            for row in uvloop.run(parts[name](sizes)):
                print(row, file=sys.stderr)
                print(msgspec.json.encode(row).decode(), flush=True)
            print(f"{name} took {time.monotonic() - began:.0f} s", file=sys.stderr)


if __name__ == "__main__":
    run_parts(PARTS, Sizes, __doc__)
