"""The tables that compare with other systems, and the protocols with each other."""

from __future__ import annotations

import json
import re
import statistics
from collections.abc import Iterable, Sequence

from raycons.cli.bench.peers import PeerReport, Row
from raycons.lab.bench.availability.elections import ElectionsReport
from raycons.lab.bench.runs import Spread, spread
from raycons.lab.bench.suite.elections.cases import COMPARED_FAULTS
from raycons.lab.bench.suite.elections.hosts import HostsReport
from tools.figures.cells import Bench, Rows, median, number, printed, ranged, rounded

PROCESSES = "compare --peers redis,etcd --processes 1,16,64 --seconds 1 --rounds 3"
WRITES = "compare --peers etcd --clients 1,256 --seconds 1 --rounds 3"
READS = "compare --peers etcd --operation read --clients 1,256 --seconds 1 --rounds 3"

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


def _samples(bench: Bench) -> dict[str, Samples]:
    [line] = re.findall(r"(?m)^\{.*", bench(str, "benchmarks.studies.protocols"))
    return dict(json.loads(line))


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
    yield "protocol", "writes/s, independent", "times etcd", *columns.values()
    systems = _samples(bench)
    for system, samples in systems.items():
        rates = samples["independent"]
        ratio = ratio_of_medians(rates, systems["etcd"]["independent"])
        yield system, ranged(spread(rates)), ranged(ratio), *_cells(samples, columns)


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


def agreement(bench: Bench) -> Rows:
    """A sweep and an experiment with equal arguments."""
    line = r"(?m)^(.+): (\w+): sweep (\S+), experiment (\S+), ratio (\S+)$"
    yield "case", "measure", "`sweep`", "`Experiment`", "ratio"
    for case, name, *values in re.findall(line, bench(str, "benchmarks.studies.agreement")):
        yield case, f"`{name}`", *(number(float(each)) for each in values)


def etcd(bench: Bench) -> Rows:
    """Raft and etcd between virtual hosts, at the same election timeouts."""
    yield "fault", "system", "failover, ms", "middle half, ms", "times etcd"
    for fault in COMPARED_FAULTS:
        report = bench(HostsReport, f"failover --between-hosts --fault {fault} --trials 40")
        theirs = report.etcd_failover_ms
        for system, times in (OURS, report.failover_ms), (f"etcd {report.etcd_version}", theirs):
            low, _, high = map(number, statistics.quantiles(times.samples))
            ratio = number(times.p50 / theirs.p50)
            yield fault, system, ranged(spread([*times.samples])), f"{low} to {high}", ratio


def elections(bench: Bench) -> Rows:
    """Simulated elections, and those of the Raft paper."""
    words = {"min_ms": "always over", "p50_ms": "median", "mean_ms": "mean", "max_ms": "worst"}
    yield "timeouts, ms", "pre-vote", "median", "mean", "p99", "worst", "Raft paper"
    for it in bench(ElectionsReport, "elections").series:
        paper = ", ".join(f"{words[name]} {ms:,.0f}" for name, ms in it.published.items())
        for switch, times, said in (
            ("off", it.without_pre_vote, paper),
            ("on", it.with_pre_vote, ""),
        ):
            figures = times.p50_ms, times.mean_ms, times.p99_ms, times.max_ms
            yield it.timeouts_ms, switch, *(f"{ms:,.0f}" for ms in figures), said
