"""The benchmarks: each loads a cluster, and returns a report that includes its circumstances."""

import statistics
from collections.abc import Awaitable, Callable
from typing import Literal

import msgspec

from raycons.aio import AsyncCluster
from raycons.config import Roles
from raycons.lab.bench.availability.failover import Milliseconds, Trial, milliseconds, run_trials
from raycons.lab.bench.availability.faults import FaultKind, LeaderFaultInjector
from raycons.lab.bench.harness.connections import open_connections, open_session
from raycons.lab.bench.harness.costs import costs_per_commit, read_usage
from raycons.lab.bench.harness.workload import ClosedLoopResult, LoadReport, closed_loop, summarize
from raycons.lab.bench.keys import bound
from raycons.lab.bench.keys.reading import KEYS, WARM_UP_S, ReadFreshness, read_load
from raycons.lab.bench.measures import Phases
from raycons.lab.chaos.nodes import Nodes
from raycons.runtime.cluster.status import ClusterStatus

Progress = Callable[[int], None]
Operation = Literal["write", "read"]


class ClusterLoadReport(msgspec.Struct, frozen=True, kw_only=True):
    """A load on a raycons cluster."""

    operation: Operation
    operations_per_second: int
    p50_ms: float
    p99_ms: float
    clients: int
    connections: int
    replicas: int
    storage: str
    protocol: str
    transport: str
    value_bytes: int
    operations: int
    seconds: float
    roles: Roles | None = None  # separate roles of MultiPaxos
    level: str | None = None  # of reads
    processes: int = 1  # of the clients
    # As `harness.costs` defines them; None if unknown.
    messages_per_commit: float | None = None
    cpu_per_commit_us: float | None = None
    leader_cpu_per_commit_us: float | None = None
    busiest_cpu_per_commit_us: float | None = None


class FailoverReport(msgspec.Struct, frozen=True, kw_only=True):
    """How long faults of the serving member interrupt clients; see `availability.failover`."""

    fault: FaultKind
    trials: int
    failover_ms: Milliseconds
    # The parts of that time, as `measures` defines them; None if unknown.
    detection_ms: Milliseconds | None = None
    election_ms: Milliseconds | None = None
    first_commit_ms: Milliseconds | None = None
    restless: int = 0  # trials before which the leader changed without a fault
    replicas: int
    storage: str
    protocol: str
    transport: str


class Round(msgspec.Struct, frozen=True):
    """One round of a comparison."""

    bound: LoadReport
    raycons: LoadReport

    @property
    def throughput_ratio(self) -> float:
        """The throughput of raycons divided by that of the bound."""
        return self.raycons.operations_per_second / self.bound.operations_per_second

    @property
    def p50_ratio(self) -> float:
        """The median latency of raycons divided by that of the bound."""
        return self.raycons.p50_ms / self.bound.p50_ms


class Spread(msgspec.Struct, frozen=True):
    """The median and range of a figure over the rounds."""

    median: float
    min: float
    max: float


class CompareReport(msgspec.Struct, frozen=True, kw_only=True):
    """A load compared with the physical bound of writes, in turns under the same conditions."""

    operation: Operation
    clients: int
    connections: int = 1
    rounds: int
    throughput_ratio: Spread  # to the bound's; with 1, consensus would cost nothing
    p50_ratio: Spread
    bound_operations_per_second: Spread
    raycons_operations_per_second: Spread
    bound_p50_ms: Spread
    raycons_p50_ms: Spread
    samples: tuple[Round, ...]


def spread(values: list[float], digits: int = 3) -> Spread:
    """The median, least and greatest of some values.

    >>> spread([3.0, 1.0, 2.0])
    Spread(median=2.0, min=1.0, max=3.0)
    """
    return Spread(
        round(statistics.median(values), digits),
        round(min(values), digits),
        round(max(values), digits),
    )


def compare_rounds(operation: Operation, samples: list[Round]) -> CompareReport:
    """Summarize the rounds of a comparison."""
    return CompareReport(
        operation=operation,
        clients=samples[0].bound.clients,
        rounds=len(samples),
        throughput_ratio=spread([one.throughput_ratio for one in samples]),
        p50_ratio=spread([one.p50_ratio for one in samples]),
        bound_operations_per_second=spread([one.bound.operations_per_second for one in samples]),
        raycons_operations_per_second=spread(
            [one.raycons.operations_per_second for one in samples]
        ),
        bound_p50_ms=spread([one.bound.p50_ms for one in samples]),
        raycons_p50_ms=spread([one.raycons.p50_ms for one in samples]),
        samples=tuple(samples),
    )


def write_operation(cluster: AsyncCluster, value_bytes: int) -> Callable[[int], Awaitable[object]]:
    """An operation that puts one of the load's keys."""
    kv = cluster.kv()
    value = b"x" * value_bytes
    keys = [b"bench/%d" % number for number in range(KEYS)]

    def write(number: int) -> Awaitable[object]:
        return kv.put(keys[number % KEYS], value)

    return write


async def write_load(
    *connections: AsyncCluster, clients: int, seconds: float, value_bytes: int
) -> ClosedLoopResult:
    """Durable puts."""
    writes = [write_operation(each, value_bytes) for each in connections]
    return await closed_loop(*writes, clients=clients, seconds=seconds, warm_up_s=WARM_UP_S)


async def load_report(
    cluster: AsyncCluster,
    operation: Operation,
    load: ClosedLoopResult,
    value_bytes: int,
    fresh: ReadFreshness | None = None,
    processes: int = 1,
) -> ClusterLoadReport:
    """Combine a load's figures with the cluster's circumstances."""
    summary = summarize(load)
    status = await cluster.status()
    roles = cluster.cluster_spec.settings.roles
    return ClusterLoadReport(
        operation=operation,
        operations_per_second=summary.operations_per_second,
        p50_ms=summary.p50_ms,
        p99_ms=summary.p99_ms,
        clients=summary.clients,
        connections=processes,
        replicas=len(status.voters) if roles is None else roles.replicas,
        storage=status.storage,
        protocol=status.protocol,
        transport=status.transport,
        value_bytes=value_bytes,
        operations=summary.operations,
        seconds=summary.seconds,
        roles=roles,
        level=None if fresh is None else str(fresh),
        processes=processes,
    )


async def write_report(
    cluster: AsyncCluster, *, clients: int, seconds: float, value_bytes: int, connections: int = 1
) -> ClusterLoadReport:
    """Measure durable puts, and what each costs the members."""
    async with open_connections(cluster, min(connections, clients)) as handles:
        before = await read_usage(cluster)
        load = await write_load(*handles, clients=clients, seconds=seconds, value_bytes=value_bytes)
        costs = costs_per_commit(before, await read_usage(cluster), load.total_answers)
    report = await load_report(cluster, "write", load, value_bytes)
    return msgspec.structs.replace(report, connections=len(handles), **costs)


async def failover_report(
    cluster: AsyncCluster,
    *,
    fault: FaultKind,
    count: int,
    progress: Progress = lambda done: None,
    nodes: Nodes | None = None,
) -> FailoverReport:
    """Inject faults into the serving member, one after the other, while a client keeps writing.

    `nodes` are the cluster's nodes, for the fault "node".
    """
    await open_session(cluster)
    status = await cluster.status()
    faults = LeaderFaultInjector(cluster, fault, len(status.members), nodes)
    done = await run_trials(write_operation(cluster, 64), faults, count=count, progress=progress)
    return summarize_trials(fault, done, status)


def summarize_trials(fault: FaultKind, done: list[Trial], status: ClusterStatus) -> FailoverReport:
    """The report of these trials on the cluster with this status."""
    return FailoverReport(
        fault=fault,
        trials=len(done),
        failover_ms=milliseconds([trial.failover_s for trial in done]),
        **phase_durations(done),
        restless=sum(trial.restless for trial in done),
        replicas=len(status.members),
        storage=status.storage,
        protocol=status.protocol,
        transport=status.transport,
    )


def phase_durations(done: list[Trial]) -> dict[str, Milliseconds]:
    """The parts of the interruptions, if they are known for all trials."""
    parts = [trial.phases for trial in done if trial.phases is not None]
    if len(parts) < len(done):
        return {}
    return {
        f"{name}_ms": milliseconds([getattr(one, name) for one in parts]) for name in Phases._fields
    }


async def bound_report(*, clients: int, seconds: float, value_bytes: int) -> LoadReport:
    """Measure the physical bound, with actors of its own."""
    async with bound.three_replicas() as port:
        load = await bound.measure(
            port, clients=clients, seconds=seconds, value_bytes=value_bytes, warm_up_s=WARM_UP_S
        )
    return summarize(load)


async def compare_report(
    cluster: AsyncCluster,
    operation: Operation,
    *,
    clients: int,
    seconds: float,
    value_bytes: int,
    rounds: int,
    progress: Progress,
) -> CompareReport:
    """Measure the bound and the load in each round.

    The bound's actors stay for all rounds: Ray replaces the process of each actor that ends, which
    would take processor time from the load.
    """
    load = write_load if operation == "write" else read_load
    samples = []
    async with bound.three_replicas() as port:
        for number in range(rounds):
            limit = await bound.measure(
                port, clients=clients, seconds=seconds, value_bytes=value_bytes, warm_up_s=WARM_UP_S
            )
            ours = await load(cluster, clients=clients, seconds=seconds, value_bytes=value_bytes)
            samples.append(Round(summarize(limit), summarize(ours)))
            progress(number + 1)
    return compare_rounds(operation, samples)
