"""The beginning of a report: the few figures that most readers want."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raycons.bench.options import PROFILES
from raycons.bench.suite.records import Claim, Family, Result
from raycons.report.curves import otherwise_usual
from raycons.report.formatting import number, parameter, parameters, short
from raycons.report.loading import Reading
from raycons.report.noise import spread
from raycons.report.peers import OURS, Ratio, ratios

THROUGHPUT = "operations_per_second"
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
        *_loads(_of(results, "throughput")),
        *_faults(_of(results, "election")),
        *_peers(_of(results, "peer")),
    ]
    return found or list(_simulated(_of(results, "simulated-election")))


def claimed(claim: Claim) -> str:
    """Whether a claim is proved, in a sentence that works without colours.

    >>> claimed(Claim("nothing is lost", True, "900 writes"))
    'Proved: nothing is lost (900 writes)'
    """
    verdict = "Proved" if claim.holds else "Not so"
    return f"{verdict}: {claim.claim} ({claim.detail})"


def circumstances(results: Sequence[Result]) -> str:
    """What the loads of the headlines have in common; "" if there are none."""
    loads = otherwise_usual(_of(results, "throughput"), VARIED)
    if not loads:
        return ""
    case = loads[0].case
    common = {name: value for name, value in case.parameters.items() if name not in VARIED}
    return f"Reads and writes are those of {case.subject}: {parameters(common)}."


def completeness(reading: Reading) -> str:
    """How much of the plan was measured, with all rounds."""
    if reading.suite is None:
        measured = sum(bool(result.rounds) for result in reading.results)
        return f"{measured} cases were measured; what else was planned is not known."
    planned = reading.suite.rounds
    taken = {result.case.name: len(result.rounds) for result in reading.results}
    missing = {name for name, rounds in planned.items() if taken.get(name, 0) < rounds}
    if not missing:
        return f"All {len(planned)} planned cases were measured."
    if missing <= {result.case.name for result in reading.results if result.problem}:
        rest = "; the sections say why not all"
    elif reading.problems:
        rest = ""
    elif reading.suite.profile in PROFILES:
        again = f"raycons bench suite --profile {reading.suite.profile} --out {reading.path}"
        rest = f" so far; the rest with: {again}"
    else:
        rest = " so far; the same command again measures the rest"
    measured = len(planned) - len(missing)
    return f"{measured} of {len(planned)} planned cases were measured in full{rest}."


def _of(results: Sequence[Result], family: Family) -> list[Result]:
    return [result for result in results if result.case.family == family]


def _median(result: Result, figure: str) -> float:
    return spread(result.values(figure)).median


def _loads(results: Sequence[Result]) -> Iterator[Headline]:
    """For each operation, the highest throughput and the lowest latency of the usual cluster."""
    operations: dict[str, list[Result]] = {}
    for result in otherwise_usual(results, VARIED):
        if result.values(THROUGHPUT):
            operation = str(result.case.parameters.get("operation", "operation"))
            operations.setdefault(operation, []).append(result)
    for operation, alike in operations.items():
        most = max(alike, key=lambda result: _median(result, THROUGHPUT))
        figure = f"{number(_median(most, THROUGHPUT))}/s"
        yield Headline(figure, f"{operation}s{_by(most)}")
        timed = [result for result in alike if result.values("p50_ms")]
        if timed:
            least = min(timed, key=lambda result: _median(result, "p50_ms"))
            figure = f"{number(_median(least, 'p50_ms'))} ms"
            yield Headline(figure, f"for a {operation}, in the median{_by(least)}")


def _by(result: Result) -> str:
    clients = result.case.parameters.get("clients")
    return "" if clients is None else f", by {parameter('clients', clients)}"


def _faults(results: Sequence[Result]) -> Iterator[Headline]:
    """The wait after each fault on the usual cluster."""
    for result in otherwise_usual(results, ["fault"]):
        if result.values("p50_ms"):
            fault = result.case.parameters.get("fault", "unknown")
            yield Headline(
                f"{number(_median(result, 'p50_ms'))} ms",
                f"without service, in the median; fault: {fault}{_but(result, 'fault')}",
            )


def _simulated(results: Sequence[Result]) -> Iterator[Headline]:
    """The fastest elections, if nothing else was measured."""
    ours = [one for one in results if one.case.subject.startswith(OURS) and one.values("p50_ms")]
    if ours:
        least = min(ours, key=lambda result: _median(result, "p50_ms"))
        figure = f"{number(_median(least, 'p50_ms'))} ms"
        told = parameters(least.case.parameters)
        yield Headline(figure, f"the median of the quickest simulated elections: {told}")


def _peers(results: Sequence[Result]) -> Iterator[Headline]:
    """The comparison with each other system, for the writes with the most clients."""
    found = sorted(ratios(results, THROUGHPUT), key=_weight)
    for subject, ratio in {ratio.other.case.subject: ratio for ratio in found}.items():
        times = f"{short(ratio.spread.median)} ×"  # noqa: RUF001  a sign for "times"
        operation = ratio.other.case.parameters.get("operation", "operation")
        yield Headline(times, f"as many {operation}s as {subject}{_by(ratio.other)}")


def _weight(ratio: Ratio) -> tuple[bool, float]:
    given = ratio.other.case.parameters
    clients = given.get("clients", 0)
    return given.get("operation") == "write", 0.0 if isinstance(clients, str) else clients


def _but(result: Result, told: str) -> str:
    """The parameters of a result, without the one already shown."""
    others = {name: value for name, value in result.case.parameters.items() if name != told}
    return f", {parameters(others)}" if others else ""
