"""The tables of single features."""

import msgspec

from benchmarks.studies.state_machine import Row
from raycons.lab.bench.availability.partition_report import CapReport
from raycons.lab.bench.suite.records import spread
from tools.figures.cells import Bench, Report, Rows, command, median, printed, ranged

TURNS = (1, 2, 3)  # for commands that have no rounds of their own


def maps(bench: Bench) -> Rows:
    """Parallel maps."""
    growth = "memory growth of program and coordinator, MiB"
    yield "units", "per second", "times plain tasks", "read back, s", "units per key", growth
    for units, arguments in {
        "10,000 that do nothing": "map --units 10000 --rounds 3",
        "1,000 of 20 ms": "map --units 1000 --unit-ms 20 --rounds 3",
        "50,000 rows of 1.5 KB": "map --units 50000 --result-bytes 1536 --rounds 3",
    }.items():
        it = bench(Report, arguments)
        growth = f"{median(it.program_growth_mib)} and {median(it.coordinator_growth_mib)}"
        storing = median(it.read_back_s), median(it.units_per_key)
        yield units, median(it.units_per_second), ranged(it.ratio), *storing, growth


def state_machine(bench: Bench) -> Rows:
    """A replicated class."""
    yield from _study(bench(str, "benchmarks.studies.state_machine"))


def large_object(bench: Bench) -> Rows:
    """A large replicated object."""
    yield from _study(bench(str, "benchmarks.studies.large_object"))


def waiting(bench: Bench) -> Rows:
    """Conditions and timers."""
    yield from _study(bench(str, "benchmarks.studies.waiting"))


def _study(printed: str) -> Rows:
    yield "measure", "replicated class", "compared with", "its result", "ratio"
    for line in printed.splitlines():
        if line.startswith("{"):  # Ray may print, too
            it = msgspec.json.decode(line, type=Row)
            yield it.measure, ranged(it.ours), it.baseline, ranged(it.theirs), ranged(it.ratio)


def actors(bench: Bench) -> Rows:
    """Durable actors."""
    it = bench(Report, "actor")
    yield "actors", "durable", "plain", "ratio"
    for what, durable, plain, ratio in (
        ("a single call, ms", it.durable_p50_ms, it.plain_p50_ms, it.latency_ratio),
        (
            "calls per second, with 1,000 in flight",
            it.durable_calls_per_second,
            it.plain_calls_per_second,
            it.calls_ratio,
        ),
        ("`kill -9` until it answers again, ms", it.durable_restart_ms, it.plain_restart_ms, None),
    ):
        yield what, median(durable), median(plain), ranged(ratio)


def queues(bench: Bench) -> Rows:
    """Queues."""
    yield "taken at once", "items per second", "command"
    for arguments in ("queue --items 10000 --rounds 3", "queue --batch 1 --items 2000 --rounds 3"):
        it = bench(Report, arguments)
        yield str(it.batch), ranged(it.items_per_second), command(arguments)


def transactions(bench: Bench) -> Rows:
    """Transactions over databases."""
    yield "clients", "with raycons, ms", "plain, ms", "times plain", "plain with one `put`"
    for it in bench(Report, "transactions --rounds 20").transfers:
        times = median(it.raycons_p50_ms), median(it.plain_p50_ms)
        yield str(it.clients), *times, ranged(it.p50_ratio), ranged(it.with_put_ratio)


def partition(bench: Bench) -> Rows:
    """Both sides of a partition."""
    yield "4 s without the leader", "level", "answered, %", "p99, ms", "oldest answer, ms"
    for turns in zip(*(bench(CapReport, "cap", turn).served for turn in TURNS), strict=True):
        columns = zip(
            *((it.answered_percent, it.p99_ms, it.oldest_ms) for it in turns), strict=True
        )
        known = ([value for value in column if value is not None] for column in columns)
        yield turns[0].side, turns[0].level, *(ranged(spread(it)) if it else "" for it in known)


def files(bench: Bench) -> Rows:
    """`map_batches` and Ray Data, with a function that costs nothing."""
    memory = "largest worker, MB", "program, MB"
    yield "job", "system", "time, s", "times `map_batches`", *memory, "stored per shard, bytes"
    job = "1,000,000 vectors, in a folder"
    for it in bench(Report, "map --job files --rounds 3").contenders:
        sizes = map(median, (it.worker_mb, it.program_mb, it.bytes_per_shard))
        yield job, it.name, median(it.seconds), ranged(it.ratio), *sizes


def footprint(bench: Bench) -> Rows:
    """The memory and CPU time of members."""
    outputs = [bench(str, "pytest -qs benchmarks/studies/footprint.py", turn) for turn in TURNS]
    yield "on one host", "result"
    for what, pattern in {
        "memory of the largest member after 200,000 writes, MiB": "largest member: # MiB",
        "three idle members, % of a core": "idle: # % of a core",
    }.items():
        yield what, ranged(spread([float(printed(pattern, each)[0]) for each in outputs]))
