"""The tables of the manual: each function runs its benches, and yields a heading and the rows."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Protocol, TypeVar

from raycons.bench.actors import ActorReport
from raycons.bench.interference import InterferenceReport
from raycons.bench.large import ConcurrentWrites
from raycons.bench.limiters import LimiterReport
from raycons.bench.locks import LockReport
from raycons.bench.maps import MapReport
from raycons.bench.partition import CapReport
from raycons.bench.queues import QueueReport
from raycons.bench.runs import ClusterLoadReport, FailoverReport, Spread
from raycons.bench.starts import StartTime
from raycons.bench.transfers import TransferReport
from raycons.bench.watchers import WatchReport
from raycons.cli.bench.peers import PeerReport, Row

T = TypeVar("T")

Rows = Iterator[Sequence[str]]


class Bench(Protocol):
    """Runs `raycons bench`."""

    def __call__(self, kind: type[T], arguments: str) -> T:
        """The report of the command with these arguments."""


PROCESSES = "compare --peers redis,etcd --processes 1,16,64 --seconds 1 --rounds 3"
WRITES = "compare --peers redis,etcd,bound --clients 1,64,256 --seconds 1 --rounds 5"
READS = "compare --peers redis,etcd --operation read --clients 1,64,256 --seconds 1 --rounds 3"
MAP = "map --units 100000 --rounds 3"
FAILOVER = "failover --fault kill --trials 20"

OURS, GATEWAY, BOUND = "raycons, Raft", "raycons, etcd's protocol", "the physical bound"


def number(value: float | None) -> str:
    """Three digits, or two decimals below 1.

    >>> [number(each) for each in (42_712, 14.25, 2, 0.583, None)]
    ['42,700', '14.2', '2', '0.58', '']
    """
    if value is None:
        return ""
    if abs(value) < 1:
        return f"{value:.2f}"
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.0f}" if abs(rounded) >= 100 else f"{rounded:g}"


def median(figure: Spread | None) -> str:
    """The median alone."""
    return number(None if figure is None else figure.median)


def ranged(figure: Spread | None) -> str:
    """The median, and in brackets the least and the greatest."""
    if figure is None or figure.min == figure.max:
        return median(figure)
    return f"{median(figure)} ({number(figure.min)} to {number(figure.max)})"


def command(arguments: str) -> str:
    """The command, as the manual quotes it."""
    return f"`raycons bench {arguments}`"


def loads(report: PeerReport) -> dict[tuple[str, int], dict[str, Row]]:
    """The rows of each operation and number of callers, by their system."""
    if problems := [f"{row.subject}: {row.problem}" for row in report.rows if row.problem]:
        raise SystemExit(f"{problems[0]}; then delete the report in build/figures")
    found: dict[tuple[str, int], dict[str, Row]] = {}
    for row in report.rows:
        found.setdefault((row.operation, row.clients), {})[row.subject] = row
    return found


def headline(bench: Bench) -> Rows:
    """The figures of the README."""

    def compared(arguments: str, operation: str, callers: int) -> tuple[str, str]:
        rows = loads(bench(PeerReport, arguments))[operation, callers]
        etcd, redis = (median(rows[peer].throughput_ratio) for peer in ("etcd", "Redis"))
        rate = median(rows[OURS].operations_per_second)
        return f"{rate} a second: {etcd} times etcd, {redis} times Redis", command(arguments)

    yield "headline", "figure", "command"
    rate = f"{median(bench(MapReport, MAP).units_per_second)} a second"
    yield "`cluster.map` over 100,000 inputs, with a function that does nothing", rate, command(MAP)
    yield "writes by 16 processes, each with a blocking call", *compared(PROCESSES, "write", 16)
    yield "writes by 64 coroutines of one process", *compared(WRITES, "write", 64)
    yield "linearizable reads by 64 coroutines of one process", *compared(READS, "read", 64)
    lone = loads(bench(PeerReport, PROCESSES))["write", 1][OURS].p50_ms
    yield "a write while nothing else runs, median", f"{median(lone)} ms", command(PROCESSES)
    failover = f"{number(bench(FailoverReport, FAILOVER).failover_ms.p50)} ms"
    yield "`kill -9` of the leader until the next write, median", failover, command(FAILOVER)


def _beside(report: PeerReport, peers: Sequence[str]) -> Rows:
    for (operation, callers), rows in loads(report).items():
        ours = ranged(rows[OURS].operations_per_second), median(rows[OURS].p50_ms)
        ratios = (ranged(rows[peer].throughput_ratio) if peer in rows else "" for peer in peers)
        yield operation, str(callers), *ours, *ratios


def processes(bench: Bench) -> Rows:
    """Blocking processes."""
    yield "operation", "processes", "a second", "median, ms", "times etcd", "times Redis"
    yield from _beside(bench(PeerReport, PROCESSES), ("etcd", "Redis"))


def coroutines(bench: Bench) -> Rows:
    """Coroutines of one process."""
    yield "operation", "clients", "a second", "median, ms", "times etcd", "times Redis", "of bound"
    for arguments in (WRITES, READS):
        yield from _beside(bench(PeerReport, arguments), ("etcd", "Redis", BOUND))


def gateway(bench: Bench) -> Rows:
    """A gateway and etcd."""
    yield "operation", "clients", "a gateway, a second", "etcd, a second", "times etcd"
    watches = "compare --peers etcd --operation watch --clients 1,256 --seconds 1 --rounds 3"
    for arguments in (WRITES, READS, watches):
        for (operation, clients), rows in loads(bench(PeerReport, arguments)).items():
            rates = (median(rows[each].operations_per_second) for each in (GATEWAY, "etcd"))
            # Without raycons' own client in a load, etcd's row has the ratio.
            ratio = rows[GATEWAY if OURS in rows else "etcd"].throughput_ratio
            yield operation, str(clients), *rates, ranged(ratio)
    report = bench(PeerReport, "compare --peers etcd --operation page --seconds 4 --rounds 3")
    [rows] = loads(report).values()
    times = (f"{median(rows[each].p50_ms)} ms for all" for each in (GATEWAY, "etcd"))
    yield "50,000 keys in pages of 500", "1", *times, ranged(rows["etcd"].p50_ratio)


def starts(bench: Bench) -> Rows:
    """The time until the first result."""
    yield "seconds to the first result", "raycons", "Ray alone", "raycons adds"
    for each in bench(list[StartTime], "start --rounds 3"):
        yield each.situation, *map(ranged, (each.raycons_s, each.ray_alone_s, each.added_s))


def coordination(bench: Bench) -> Rows:
    """Locks and watches."""
    yield "locks and watches", "figure", "command"
    lock, watch = bench(LockReport, "lock"), bench(WatchReport, "watch")
    assert lock.handover_ms is not None
    yield "acquire and release a lock, times a write", ranged(lock.p50_ratio), command("lock")
    handover = number(lock.handover_ms.p50)
    yield "`kill -9` of a lock's holder until the next one has it, ms", handover, command("lock")
    yield "a write until 99 % of 1,000 watchers have it, ms", ranged(watch.p99_ms), command("watch")
    for crowd, what in {
        "waiters": "writes of 64 clients while 10,000 others wait for one lock, to those without",
        "leases": "the same with 10,000 leases in 100 processes",
        "watches": "the same with 10,000 watches in 10 processes",
    }.items():
        ratio = bench(InterferenceReport, f"crowd {crowd}").throughput_ratio
        yield what, ranged(ratio), command(f"crowd {crowd}")


def levels(bench: Bench) -> Rows:
    """Reads at any member."""
    yield "level", "96 clients in 3 processes, a second", "1 client, median, ms"
    for level in ("linearizable", "session"):
        many, one = (
            bench(ClusterLoadReport, f"read --level {level} --clients {clients}")
            for clients in ("96 --processes 3", "1")
        )
        yield level, number(many.operations_per_second), number(one.p50_ms)


def maps(bench: Bench) -> Rows:
    """Parallel maps."""
    growth = "growth of program and coordinator, MiB"
    yield "units", "a second", "times plain tasks", "read back, s", "units for each key", growth
    for units, arguments in {
        "10,000 that do nothing": "map --units 10000 --rounds 3",
        "100,000": MAP,
        "1,000,000": "map --units 1000000 --rounds 1",
        "1,000 of 20 ms": "map --units 1000 --unit-ms 20 --rounds 3",
    }.items():
        it = bench(MapReport, arguments)
        growth = f"{median(it.program_growth_mib)} and {median(it.coordinator_growth_mib)}"
        storing = median(it.read_back_s), median(it.units_per_key)
        yield units, median(it.units_per_second), ranged(it.ratio), *storing, growth


def actors(bench: Bench) -> Rows:
    """Durable actors."""
    it = bench(ActorReport, "actor")
    yield "actors", "durable", "plain", "ratio"
    for what, durable, plain, ratio in (
        ("a lone call, ms", it.durable_p50_ms, it.plain_p50_ms, it.latency_ratio),
        (
            "calls a second, with 1,000 in flight",
            it.durable_calls_per_second,
            it.plain_calls_per_second,
            it.calls_ratio,
        ),
        ("`kill -9` until it answers again, ms", it.durable_restart_ms, it.plain_restart_ms, None),
    ):
        yield what, median(durable), median(plain), ranged(ratio)


def queues(bench: Bench) -> Rows:
    """Queues."""
    yield "taken at once", "items a second", "command"
    for arguments in ("queue --items 10000 --rounds 3", "queue --batch 1 --items 2000 --rounds 3"):
        it = bench(QueueReport, arguments)
        yield str(it.batch), ranged(it.items_per_second), command(arguments)


def limiters(bench: Bench) -> Rows:
    """Rate limits."""
    yield "limit", "permits a second", "for each commit", "a lone permit, ms", "its p99, ms"
    for arguments in ("limiter", "limiter --limit 100000 --seconds 3"):
        it = bench(LimiterReport, arguments)
        others = it.permits_per_commit, it.lone_p50_ms, it.lone_p99_ms
        yield number(it.limit), ranged(it.permits_per_second), *map(median, others)


def transactions(bench: Bench) -> Rows:
    """Transactions over databases."""
    yield "clients", "with raycons, ms", "plain, ms", "times plain", "plain with one `put`, too"
    for it in bench(TransferReport, "transactions --rounds 20").transfers:
        times = median(it.raycons_p50_ms), median(it.plain_p50_ms)
        yield str(it.clients), *times, ranged(it.p50_ratio), ranged(it.with_put_ratio)


def large(bench: Bench) -> Rows:
    """Large requests."""
    yield "writes beside", "it takes, s", "median, ms", "p99, ms", "longest, ms", "elections"
    for it in bench(list[ConcurrentWrites], "large"):
        figures = it.seconds, it.p50_ms, it.p99_ms, it.max_ms
        yield it.request, *map(number, figures), str(it.elections)


def partition(bench: Bench) -> Rows:
    """Both sides of a partition."""
    yield "4 s without the leader", "level", "answered, %", "p99, ms", "oldest answer, ms"
    for it in bench(CapReport, "cap").served:
        yield it.side, it.level, f"{it.answered_percent:g}", number(it.p99_ms), number(it.oldest_ms)


TABLES: dict[str, Callable[[Bench], Rows]] = {
    table.__name__: table
    for table in (
        *(headline, processes, coroutines, gateway, starts, queues, coordination, levels, maps),
        *(actors, limiters, transactions, large, partition),
    )
}
