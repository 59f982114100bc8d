"""One section for each family of cases that was measured."""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from raycons.lab.bench.suite.records import Case, Family, Result
from raycons.lab.report.analysis.lower_bounds import LOSSES, bound_notes
from raycons.lab.report.analysis.searches import (
    COMMON_RATE,
    THROUGHPUT,
    at_common_rate,
    common_rate_notes,
)
from raycons.lab.report.content.capacity import curve_pictures, curves, usual_limit
from raycons.lab.report.content.conditions import round_settings, with_members
from raycons.lab.report.content.failovers import (
    AllSamples,
    partitions,
    percentiles,
    timelines,
    wait_plots,
)
from raycons.lab.report.content.peers import not_interleaved, ratio_pictures
from raycons.lab.report.elements.curves import (
    bar_chart,
    distributions,
    numeric_parameters,
    plot_by_parameter,
    varying_only,
)
from raycons.lab.report.elements.formatting import (
    cells_text,
    common_and_distinct,
    figure_column,
    format_parameters,
    heading,
    own_parameters,
)
from raycons.lab.report.elements.parts import Picture, Section, Table
from raycons.lab.report.loading import LoadedSuite
from raycons.util.grouping import group_by

Draw = Callable[[Sequence[Result], AllSamples], Iterable[Picture]]
Tabulate = Callable[[Sequence[Result], AllSamples], Iterable[Table]]

LATENCIES = ("p50_ms", "p99_ms")
MAX_FIGURES = 7  # in one table, so that it fits on a desktop
OMITTED_FIGURES = (  # from tables
    "offered", "completed", "recovered", "backlog_growth_percent", "client_cpu", "member_cpu",
    "messages_per_commit", "cpu_per_commit_us", "leader_cpu_per_commit_us",
    "busiest_cpu_per_commit_us", "p999_ms", COMMON_RATE,
)  # fmt: skip


class SectionSpec(NamedTuple):
    """How to show a family."""

    title: str
    words: str
    draw: Draw = lambda *_: ()
    tabulate: Tabulate = lambda *_: ()  # tables in addition to that of all figures
    figures: Mapping[str, str] = {}  # explanations of figures, for those that were measured


def _latency_curves(results: Sequence[Result]) -> Iterator[Picture]:
    lines = [
        curve for curve in curves(results) if len(curve.loads) > 1 and not curve.case.is_simulated
    ]
    for figure in LATENCIES:
        yield from curve_pictures(lines, figure)


def _throughput(results: Sequence[Result], samples: AllSamples) -> Iterator[Picture]:
    yield from _latency_curves(results)
    for name in numeric_parameters(results):
        if name != "clients":
            yield from plot_by_parameter(results, name, "operations_per_second")
    for name in ("transport", "storage"):
        loads = varying_only(results, [name, "clients"])
        for alike in group_by(loads, lambda it: it.case.parameters.get("clients")).values():
            if len({result.case.parameters.get(name) for result in alike}) > 1:
                yield from bar_chart(alike, "operations_per_second", f"Throughput by {name}")


def _rate(results: Sequence[Result], samples: AllSamples) -> Iterator[Picture]:
    yield from _latency_curves(results)
    for name in numeric_parameters(results):
        for figure in LATENCIES:
            yield from plot_by_parameter(results, name, figure)


def _growth(results: Sequence[Result], samples: AllSamples) -> Iterator[Picture]:
    for name in numeric_parameters(results):
        for figure in figures(results):
            yield from plot_by_parameter(results, name, figure)


def _watches(results: Sequence[Result], samples: AllSamples) -> Iterator[Picture]:
    for figure in LATENCIES:
        yield from plot_by_parameter(results, "watchers", figure)


SECTIONS: dict[Family, SectionSpec] = {
    "throughput": SectionSpec(
        "Throughput and latency",
        "Each client waits for a response before sending its next request. Throughput rises with "
        "the number of clients until the host is saturated. Beyond that point, only latency rises.",
        _throughput,
    ),
    "rate": SectionSpec(
        "Latency at a fixed rate",
        "Operations start on schedule, even if earlier ones have not finished, as they would with "
        "many independent users. Latency is measured from the scheduled time, so a stall affects "
        "every operation scheduled during it.",
        _rate,
        figures={
            "dropped": (
                "Each offered operation completed, failed, was still unanswered at the end, or was "
                "dropped because it could not be sent within a second."
            ),
        },
    ),
    "mix": SectionSpec(
        "Mixed reads and writes",
        "The YCSB workloads, labeled with the letters from the YCSB paper.",
        lambda results, _: bar_chart(results, THROUGHPUT, "Throughput"),
    ),
    "election": SectionSpec(
        "Elections",
        "How long writes stall after the leader fails, or the clients' member if there is no "
        "leader. When a process or a Ray node dies, its connections close, so the built-in "
        "protocols notice immediately. They detect a paused or disconnected leader only after the "
        "election timeout. The curves show the fraction of trials that recovered within a given "
        "time.",
        wait_plots,
        percentiles,
        {
            "detection_ms": (
                "A failover has three phases: the eventual winner starts to campaign (detection), "
                "becomes the leader (election), and acknowledges a write (first commit). Each "
                "phase has its own median, so the phases may not add up to the median total."
            ),
            "restless_percent": (
                "The churn column shows the percentage of trials in which the leader "
                "changed in the half second before the fault. If it is above zero, the timeouts "
                "are too short for this host."
            ),
        },
    ),
    "simulated-election": SectionSpec(
        "Elections in the simulator",
        "The setup from figure 16 of the Raft paper, run with the replica code that raycons "
        "ships. The curves show the fraction of trials that elected a new leader within a given "
        "time.",
        distributions,
        percentiles,
    ),
    "failover": SectionSpec(
        "A failover, second by second",
        "Client operations completed before and after the loss of a leader. The dashed line marks "
        "the fault.",
        timelines,
        figures={
            "silence_ms": (
                "Silence: the longest period after the fault in which no client received a "
                "response."
            ),
        },
    ),
    "partition": SectionSpec(
        "A partition, from both sides",
        "Between the dashed lines, one member is cut off from the others. Clients on both sides "
        "keep sending requests at a fixed rate. The majority serves every consistency level. The "
        "minority serves only reads that allow stale data, and their staleness grows until the "
        "partition heals.",
        partitions,
    ),
    "growth": SectionSpec(
        "Growth",
        "Which costs grow with the size of the log and the data, and which do not.",
        _growth,
    ),
    "watch": SectionSpec(
        "Watches",
        "The time from just before a write until the watchers of its key receive the change. The"
        " watchers are spread evenly over processes.",
        _watches,
    ),
    "map": SectionSpec(
        "Parallel maps",
        "A job that stores its inputs and results, alternating with plain Ray tasks that run the "
        "same function. Read back is the time a new program takes to fetch all results of the "
        "finished job. Growth is a process's peak memory above its starting level.",
        lambda results, _: bar_chart(
            results, "ratio", "Units per second, relative to plain Ray tasks"
        ),
    ),
    "peer": SectionSpec(
        "Compared with other systems",
        "The systems ran in alternating rounds on the same host, with the durability shown in the "
        "table. In every system, the clients of one process share its connections. Ratios depend "
        "less on the host than absolute numbers do.",
        lambda results, _: ratio_pictures(results),
    ),
}
SIMULATED_LOADS = SectionSpec(
    "Latency", "Each client waits for a response before sending its next request."
)


def sections(reading: LoadedSuite) -> list[Section]:
    """The sections of the families with results, in the order of `SECTIONS`."""
    found = []
    specs = SECTIONS | ({"throughput": SIMULATED_LOADS} if reading.is_simulated else {})
    for family, part in specs.items():
        results = [result for result in reading.results if result.case.family == family]
        if results:
            measured = at_common_rate(
                [result for result in results if result.rounds or result.outcome]
            )
            pictures, shown = [*part.draw(measured, reading.samples)], _shown_figures(measured)
            tables = [*part.tabulate(measured, reading.samples), *_results_tables(measured, shown)]
            told = [words for name, words in part.figures.items() if name in shown]
            words = [
                " ".join([part.words, *told]),
                *(() if reading.is_grid else round_settings(measured)),  # a grid has a setup
                *common_rate_notes(measured),
                *bound_notes(measured),
                *outcome_details(results),
                *failures_table(
                    [*results, *(not_interleaved(results) if family == "peer" else ())]
                ),
            ]
            found.append(Section(family, part.title, words, pictures, tables))
    return found


def _results_tables(results: Sequence[Result], names: Sequence[str]) -> Iterator[Table]:
    """These figures of all cases, with their spread, in as many tables as they need."""
    count = math.ceil(len(names) / MAX_FIGURES)
    for number in range(count):
        part = names[len(names) * number // count : len(names) * (number + 1) // count]
        yield _results_table("More results" if number else "Results", results, part)


def _shown_figures(results: Sequence[Result]) -> list[str]:
    return [
        name
        for name in figures(results)
        if name not in OMITTED_FIGURES
        if name != THROUGHPUT or not results[0].case.is_simulated
        if name not in LOSSES or any(any(result.values(name)) for result in results)
    ]


def _results_table(title: str, results: Sequence[Result], names: Sequence[str]) -> Table:
    promises = {result.case.durable for result in results}
    durable = len(promises) > 1
    common, labels = common_and_distinct([result.case for result in results])
    heads = ["case", *["durability when acknowledged"] * durable, "rounds"]
    rows = [
        [label, *[_durability(result.case)] * durable, str(len(result.rounds) or "")]
        for label, result in zip(labels, results, strict=True)
    ]
    shared = "".join(f"; {words}" for words in (common, *(() if durable else promises)) if words)
    table = Table(f"{title}: {cells_text(results)}{shared}", heads, rows)
    for name in names:
        table = table.with_column(*figure_column(heading(name), results, name))
    return with_members(table, results).with_column("limited by", [*map(usual_limit, results)])


def _durability(case: Case) -> str:
    return "depends on its code" if case.is_node else case.durable


def failures_table(results: Sequence[Result]) -> list[str]:
    """What could not be measured, and what to do about it; a system's reasons are not repeated."""
    return _problems([result for result in results if not result.outcome])


def outcome_details(results: Sequence[Result]) -> list[str]:
    """Why cases have an outcome, such as "never recovered", instead of numbers."""
    return _problems([result for result in results if result.outcome])


def _problems(results: Sequence[Result]) -> list[str]:
    shared = group_by(results, lambda it: (it.case.subject, it.problem))
    return [
        f"{', '.join(filter(None, [subject, _describe_cases(alike)]))}: {problem}"
        for (subject, problem), alike in shared.items()
        if problem
    ]


def _describe_cases(results: Sequence[Result]) -> str:
    if len(results) == 1:
        return format_parameters(own_parameters(results[0].case))
    return f"{len(results)} cases"


def figures(results: Sequence[Result]) -> list[str]:
    """All names of figures, in the order of the round that has the most: some lack percentiles."""
    rounds = [one.figures for result in results for one in result.rounds]
    return list({name: None for one in sorted(rounds, key=len, reverse=True) for name in one})
