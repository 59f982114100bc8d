"""The tables that compare with other systems, and the protocols with each other."""

import json
import re
import statistics
from collections.abc import Iterable, Sequence
from typing import Any

from raycons.cli.bench.peers import PeerReport, Row
from raycons.lab.bench.suite.elections.cases import COMPARED_FAULTS
from raycons.lab.bench.suite.records import Spread, spread
from tools.figures.cells import Bench, Report, Rows, median, number, printed, ranged, rounded

PROCESSES = "compare --peers redis,etcd --processes 1,16,64 --seconds 1 --rounds 3"
WRITES = "compare --peers etcd --clients 1,256 --seconds 1 --rounds 3"
READS = "compare --peers etcd --operation read --clients 1,256 --seconds 1 --rounds 3"
CATCH_UP = "benchmarks.studies.catch_up --mib 1024 --cases steady --systems etcd raft"
ACCEPTORS = 3, 5, 7

OURS, GATEWAY = "raycons, Raft", "raycons, etcd's protocol"

Samples = dict[str, list[float]]  # of one system, by figure


def loads(report: PeerReport) -> dict[tuple[str, int], dict[str, Row]]:
    """The rows of each operation and number of callers, by their system."""
    if problems := [f"{row.subject}: {row.problem}" for row in report.rows if row.problem]:
        raise SystemExit(f"{problems[0]}; then delete the report in build/figures")
    found: dict[tuple[str, int], dict[str, Row]] = {}
    for row in report.rows:
        found.setdefault((row.operation, row.clients), {})[row.subject] = row
    return found


def _beside(report: PeerReport, peers: Sequence[str]) -> Rows:
    for (operation, callers), rows in loads(report).items():
        ours = ranged(rows[OURS].operations_per_second), median(rows[OURS].p50_ms)
        ratios = (ranged(rows[peer].throughput_ratio) if peer in rows else "" for peer in peers)
        yield operation, str(callers), *ours, *ratios


def processes(bench: Bench) -> Rows:
    """Blocking processes."""
    yield "operation", "processes", "per second", "median, ms", "times etcd", "times Redis"
    yield from _beside(bench(PeerReport, PROCESSES), ("etcd", "Redis"))


def gateway(bench: Bench) -> Rows:
    """A gateway and etcd."""
    yield "operation", "clients", "gateway, per second", "etcd, per second", "times etcd"
    for arguments in WRITES, READS:
        for (operation, clients), rows in loads(bench(PeerReport, arguments)).items():
            rates = (median(rows[each].operations_per_second) for each in (GATEWAY, "etcd"))
            yield operation, str(clients), *rates, ranged(rows[GATEWAY].throughput_ratio)


def _json_lines(output: str) -> list[Any]:
    return [json.loads(line) for line in re.findall(r"(?m)^\{.*", output)]


def _samples(bench: Bench) -> dict[str, Samples]:
    [systems] = _json_lines(bench(str, "benchmarks.studies.protocols"))
    return dict(systems)


def _cells(samples: Samples, figures: Iterable[str]) -> list[str]:
    return [ranged(spread(samples[it])) if it in samples else "" for it in figures]


def ratio_of_medians(ours: Sequence[float], theirs: Sequence[float]) -> Spread:
    """The ratio of the medians as a table shows them, with the range of the rounds' ratios.

    The median of the rounds' ratios would not follow from the rates beside it.

    >>> ranged(ratio_of_medians([3004, 8000, 2000], [2000, 4000, 2500]))
    '1.2 (0.80 to 2)'
    """
    rounds = [one / other for one, other in zip(ours, theirs, strict=True)]
    ratio = rounded(statistics.median(ours)) / rounded(statistics.median(theirs))
    return Spread(ratio, min(rounds), max(rounds))


def protocols(bench: Bench) -> Rows:
    """The protocols and etcd between virtual hosts."""
    columns: dict[str, str] = {
        "batching": "writes/s, batching",
        "messages_per_commit": "messages per write",
        "cpu": "CPU per write, µs",
        **{fault: f"{fault}, ms" for fault in COMPARED_FAULTS},
    }
    yield "protocol", "rounds", "writes/s, independent", "times etcd", *columns.values()
    systems = _samples(bench)
    etcd = dict(zip(systems["etcd"]["round"], systems["etcd"]["independent"], strict=True))
    for system, samples in systems.items():
        rates = samples["independent"]
        ratio = ratio_of_medians(rates, [etcd[each] for each in samples["round"]])
        throughput = ranged(spread(rates)), ranged(ratio)
        yield system, str(len(rates)), *throughput, *_cells(samples, columns)


def cpu(bench: Bench) -> Rows:
    """Which process spends the CPU time of a write, in Raft and etcd."""
    columns = {"clients cpu": "clients", "leader cpu": "leader", "follower cpu": "each follower"}
    yield "CPU per write, µs", *columns.values()
    for system, samples in _samples(bench).items():
        if system == "Raft" or "etcd" in system:
            yield system, *_cells(samples, columns)


def experiments(bench: Bench) -> Rows:
    """The same experiment in the simulator and on Ray."""
    output = bench(str, "benchmarks.studies.experiments")
    yield "median (quartiles), ms", "simulated", "on Ray"
    for name, label in ("commit", "commit latency"), ("failover", "failover after 20 pauses"):
        cells = (printed(rf"{it} {name}: # ms \(# to #", output) for it in ("simulated", "ray"))
        yield label, *("{} ({} to {})".format(*cell) for cell in cells)


def roles(bench: Bench) -> Rows:
    """The CPU time per commit with separate roles, as ratios to that of an ordinary leader."""
    outputs = (bench(str, f"benchmarks.studies.roles {count}") for count in ACCEPTORS)
    runs = [run for output in outputs for run in _json_lines(output)]

    def cpu_us(run: Any, cluster: str, member: str) -> list[float]:
        return [each[f"{member}_cpu_per_commit_us"] for each in run[cluster]]

    def ratio(run: Any, cluster: str, member: str) -> str:
        rounds = zip(cpu_us(run, cluster, member), cpu_us(run, "ordinary", "leader"), strict=True)
        return ranged(spread([own / ordinary for own, ordinary in rounds]))

    yield "cluster", "member", *(f"{count} acceptors" for count in ACCEPTORS)
    ordinary = (ranged(spread(cpu_us(run, "ordinary", "leader"))) for run in runs)
    yield "ordinary MultiPaxos, µs", "leader", *ordinary
    for cluster in "without proxies", "two proxies":
        for member in "leader", "busiest":
            yield f"{cluster}, ratio", member, *(ratio(run, cluster, member) for run in runs)


def catch_up(bench: Bench) -> Rows:
    """A member returns to a large state, in Raft and etcd."""
    columns = {
        "seconds": "time, s",
        "added_mib": "added memory, MiB",
        "longest_gap_s": "longest gap between writes, s",
    }
    yield "system", *columns.values()
    for result in _json_lines(bench(str, CATCH_UP)):
        name = {"raft": "Raft"}.get(result["system"], result["system"])
        yield name, *(number(result[it]) or "timeout" for it in columns)


def elections(bench: Bench) -> Rows:
    """Simulated elections, and those of the Raft paper."""
    words = {"min_ms": "always over", "p50_ms": "median", "mean_ms": "mean", "max_ms": "worst"}
    yield "timeouts, ms", "pre-vote", "median", "mean", "p99", "worst", "Raft paper"
    for it in bench(Report, "elections").series:
        paper = ", ".join(f"{words[name]} {ms:,.0f}" for name, ms in vars(it.published).items())
        for switch, times, said in (
            ("off", it.without_pre_vote, paper),
            ("on", it.with_pre_vote, ""),
        ):
            figures = times.p50_ms, times.mean_ms, times.p99_ms, times.max_ms
            yield it.timeouts_ms, switch, *(f"{ms:,.0f}" for ms in figures), said
