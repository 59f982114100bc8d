"""Single figures for the highlights of a report, its claims, and how complete it is."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raycons.lab.bench.options import PROFILES
from raycons.lab.bench.suite.records import PER_CLIENT, CheckResult, Family, Result
from raycons.lab.report.analysis.lower_bounds import AT_LEAST, is_lower_bound
from raycons.lab.report.analysis.searches import THROUGHPUT
from raycons.lab.report.content.failovers import TIMEOUT
from raycons.lab.report.content.peers import OWN_PREFIX, Ratio, ratios
from raycons.lab.report.elements.curves import varying_only
from raycons.lab.report.elements.formatting import (
    format_parameter,
    format_parameters,
    own_parameters,
)
from raycons.lab.report.loading import LoadedSuite
from raycons.util.formatting import format_duration, format_number, format_short
from raycons.util.grouping import group_by

VARIED = ("clients", "operation", "read_share")  # loads of the headlines may differ in these


class Headline(NamedTuple):
    """A figure with its description."""

    figure: str
    words: str


def headlines(results: Sequence[Result]) -> list[Headline]:
    """The highest throughput, the lowest latency, the wait after faults, the closest other
    systems.
    """
    found = [
        *_load_headlines(_of_family(results, "throughput")),
        *_fault_headlines(_of_family(results, "election")),
        *_peer_headlines(_of_family(results, "peer")),
    ]
    return found or list(_election_headlines(_of_family(results, "simulated-election")))


def describe_claim(claim: CheckResult) -> str:
    """Whether a claim is proved, in a sentence that works without colours.

    >>> describe_claim(CheckResult("nothing is lost", True, "900 writes"))
    'Proved: nothing is lost (900 writes)'
    """
    verdict = "Proved" if claim.holds else "Failed"
    return f"{verdict}: {claim.claim} ({claim.detail})"


def common_parameters(results: Sequence[Result]) -> str:
    """What the loads of the headlines have in common; "" if there are none."""
    loads = varying_only(_of_family(results, "throughput"), VARIED)
    if not loads:
        return ""
    case = loads[0].case
    common = {name: value for name, value in own_parameters(case).items() if name not in VARIED}
    words = ": ".join(filter(None, [case.subject, format_parameters(common)]))
    return f"The other results are for {words}."


def completeness(reading: LoadedSuite) -> str:
    """How much of the plan was measured, with all rounds."""
    if reading.suite is None:
        measured = sum(bool(result.rounds or result.outcome) for result in reading.results)
        return f"{measured} cases were measured; the full plan is unknown."
    planned = reading.suite.rounds
    taken = {result.case.name: len(result.rounds) for result in reading.results}
    missing = {name for name, rounds in planned.items() if taken.get(name, 0) < rounds}
    missing -= {result.case.name for result in reading.results if result.outcome}
    if not missing:
        return f"All {len(planned)} planned cases were measured."
    if missing <= {result.case.name for result in reading.results if result.problem}:
        rest = "; the sections below explain the failures"
    elif reading.problems:
        rest = ""
    elif reading.suite.profile in PROFILES:
        again = f"raycons bench suite --profile {reading.suite.profile} --out {reading.path}"
        rest = f" so far; to measure the rest, run: {again}"
    else:
        rest = " so far; rerun the same command to measure the rest"
    measured = len(planned) - len(missing)
    return f"{measured} of {len(planned)} planned cases were measured in full{rest}."


def _of_family(results: Sequence[Result], family: Family) -> list[Result]:
    return [result for result in results if result.case.family == family]


def _load_headlines(results: Sequence[Result]) -> Iterator[Headline]:
    """For each operation, the highest throughput and the lowest latency of the usual cluster."""
    loads = (result for result in varying_only(results, VARIED) if result.values(THROUGHPUT))
    operations = group_by(loads, lambda it: it.case.parameters.get("operation", "operation"))
    for operation, alike in operations.items():
        most = max(alike, key=lambda result: result.value(THROUGHPUT))
        figure = f"{format_number(most.value(THROUGHPUT))}/s"
        at = f", at a median of {_median_latency(most)}" if most.values("p50_ms") else ""
        yield Headline(figure, f"{operation}s{clients_suffix(most)}{at}")
        timed = [result for result in alike if result.values("p50_ms")]
        if timed:
            least = min(timed, key=lambda result: result.value("p50_ms"))
            words = f"median {operation} latency{clients_suffix(least)}"
            yield Headline(_median_latency(least), words)


def _median_latency(result: Result) -> str:
    return AT_LEAST * is_lower_bound(result, "p50_ms") + format_duration(result.value("p50_ms"))


def clients_suffix(result: Result) -> str:
    """The clients of a closed loop, such as ", with 64 independent clients"."""
    clients = result.case.parameters.get("clients")
    if clients is None:
        return ""
    words = format_parameter("clients", clients)
    connections = result.case.parameters.get("connections")
    if clients == 1 or connections is None or result.case.is_node:
        return f", with {words}"
    kind = "independent" if connections in (PER_CLIENT, clients) else "batching"
    return f", with {words.replace('clients', f'{kind} clients')}"


def _processes_suffix(result: Result) -> str:
    count = result.case.parameters["processes"]
    return f", with {count} blocking {'process' if count == 1 else 'processes'}"


def _fault_headlines(results: Sequence[Result]) -> Iterator[Headline]:
    """The wait after each fault on the usual cluster."""
    for result in varying_only(results, ["fault"]):
        if result.values("p50_ms"):
            given = result.case.parameters
            timeout = f", {format_parameter(TIMEOUT, given[TIMEOUT])}" if TIMEOUT in given else ""
            words = f"median failover; fault: {given.get('fault', 'unknown')}{timeout}"
            yield Headline(format_duration(result.value("p50_ms")), words)


def _election_headlines(results: Sequence[Result]) -> Iterator[Headline]:
    """The fastest elections, if nothing else was measured."""
    ours = [
        one for one in results if one.case.subject.startswith(OWN_PREFIX) and one.values("p50_ms")
    ]
    if ours:
        least = min(ours, key=lambda result: result.value("p50_ms"))
        figure = format_duration(least.value("p50_ms"))
        told = format_parameters(least.case.parameters)
        yield Headline(figure, f"median of the fastest simulated elections: {told}")


def _peer_headlines(results: Sequence[Result]) -> Iterator[Headline]:
    """The comparison with each other system, for the writes with the most clients.

    Coroutines batch their requests, so they only appear if no blocking processes were measured.
    """
    best = {
        (ratio.other.case.subject, "processes" in ratio.other.case.parameters): ratio
        for ratio in sorted(ratios(results, THROUGHPUT), key=_ratio_rank)
    }
    independent = {key: ratio for key, ratio in best.items() if key[1]}
    for (subject, blocking), ratio in (independent or best).items():
        times = f"{format_short(ratio.spread.median)} ×"  # noqa: RUF001  a sign for "times"
        operation = ratio.other.case.parameters.get("operation", "operation")
        callers = _processes_suffix(ratio.other) if blocking else clients_suffix(ratio.ours)
        yield Headline(times, f"as many {operation}s as {subject}{callers}")


def _ratio_rank(ratio: Ratio) -> tuple[bool, float]:
    given = ratio.other.case.parameters
    clients = given.get("clients", 0)
    return given.get("operation") == "write", 0.0 if isinstance(clients, str) else clients
