"""Points of a curve in words: a light load, the highest rate within a p99, and the peak."""

import math
from collections.abc import Iterator, Mapping, Sequence
from statistics import median, median_low

from raycons.lab.bench.suite.records import CONFIRMATION_FACTOR, RateStep
from raycons.lab.bench.suite.statistics import STATED_P99_MS, is_sustained
from raycons.lab.report.analysis.locations import at_location
from raycons.lab.report.analysis.lower_bounds import bound_mark
from raycons.lab.report.analysis.searches import THROUGHPUT, is_search, sustains
from raycons.lab.report.content.capacity import Curve, Load
from raycons.lab.report.elements.formatting import format_parameter
from raycons.lab.report.first_screen.headlines import Headline, clients_suffix
from raycons.util.formatting import format_duration, format_number

BOUND = "max_p99_ms"
MAX_GAP = 2  # the ratio of the first rate that was too high to the last one that was not
LIMITS = {
    "clients": ", limited by the clients' CPU, so the cluster may be faster",
    "member": ", limited by a member's CPU",
    "host": ", limited by a host's CPU",
    "none": "; no CPU was saturated",
}


def light_load(curve: Curve, shown: Sequence[Curve]) -> Iterator[Headline]:
    """The latency at the lightest load, preferably one that the other cards have too."""
    if loads := _steady_loads(curve):
        labels = [load.label for one in shown for load in _steady_loads(one)]
        load = max(loads, key=lambda one: labels.count(one.label))
        at = f"at {format_number(load.rate)} {_unit(curve)}" if load.rate else f"with {load.label}"
        result, places = load.result, curve.case.locations
        # A search has an open loop, in which each location counts as much as its clients.
        if len(places) < 2 or is_search(result):
            over = f", over {len(places)} locations" * (len(places) > 1)
            yield Headline(_latency(load.rounds), f"median latency {at}{over}")
            return
        own = {place: at_location(result, place) for place in places}
        worst = max(own, key=lambda place: median(own[place].values("p50_ms") or [math.inf]))
        rounds = [taken.figures for taken in own[worst].rounds]
        latency = _latency(rounds) if own[worst].values("p50_ms") else "No"
        yield Headline(latency, f"median latency at {worst}, the slowest location, {at}")


def _steady_loads(curve: Curve) -> list[Load]:
    timed = [load for load in curve.loads if "p50_ms" in load.figures]
    sustained = [load for load in timed if load.is_sustained]
    return sustained or [load for load in timed if is_sustained(load.figures, load.rate)]


def stated_p99_ms(shown: Sequence[Curve]) -> float:
    """The lowest of some round bounds that each round of each search kept at some rate."""
    bounds = [STATED_P99_MS * factor for factor in (1, 2, 4, 10, 20)]
    searches = [curve for curve in shown if _steps_within(curve, bounds[-1])]
    return next(it for it in bounds if all(_steps_within(curve, it) for curve in searches))


def rate_within(curve: Curve, p99_ms: float) -> Iterator[Headline]:
    """The highest rate within a p99, if a search had no bound of its own.

    Its peak says less, because a backlog makes batches grow, and with them the throughput.
    """
    if steps := _steps_within(curve, p99_ms):
        rates = [step.rate for step in steps]
        step = steps[rates.index(median_low(rates))]
        words = f"with a {format_parameter(BOUND, p99_ms)}{_spread(rates)}"
        yield Headline(
            f"{format_number(step.rate)} {_unit(curve)}",
            f"{words}, at a median of {_latency([step.figures])}",
        )


def _steps_within(curve: Curve, p99_ms: float) -> list[RateStep]:
    """The highest sustained step within the bound, of each round; empty if a round has none."""
    found = []
    for taken in () if BOUND in curve.case.parameters else curve.peak.result.rounds:
        steps = [
            step
            for step in taken.steps
            if sustains(taken, step) and is_sustained(step.figures, step.rate)
            if step.figures.get("p99_ms", math.inf) <= p99_ms
        ]
        if not steps:
            return []
        found.append(max(steps, key=lambda step: step.rate))
    return found


def peak_load(curve: Curve) -> Headline:
    """The highest rate, the evidence for it, and what limited it."""
    peak, overload = curve.peak, curve.overload
    if is_search(peak.result):
        return _highest_rate(curve) if peak.is_sustained else _no_rate(curve)
    if overload and overload.rate > MAX_GAP * peak.rate:
        peak = overload  # the sustained rate says little about the limit
    rate, limit = peak.figures[THROUGHPUT], LIMITS.get((overload or peak).limited_by, "")
    if not peak.rate:
        words = clients_suffix(peak.result).removeprefix(", ") + _spread(peak.throughputs)
    elif not peak.is_sustained:
        words = f"completed, of {format_number(peak.rate)} offered,"
    elif overload is None:
        rate, words, limit = peak.rate, "sustained, the highest offered rate,", ""
    else:
        words = f"sustained{_spread(peak.throughputs)}"
    if "p50_ms" in peak.figures:
        words += f" at a median of {_latency(peak.rounds)}"
    return Headline(f"{format_number(rate)} {_unit(curve)}", words.rstrip(",") + limit)


def _highest_rate(curve: Curve) -> Headline:
    peak, overload = curve.peak, curve.overload
    if peak.result.rounds[0].confirmed_rate is None:
        rate, words = peak.figures[THROUGHPUT], "in a short run, not confirmed"
    else:
        seconds = CONFIRMATION_FACTOR * peak.result.settings["seconds"]
        rate, words = peak.rate, f"confirmed for {seconds:g} s"
    words += _spread(peak.throughputs)
    if BOUND in curve.case.parameters:
        words += f" with a {format_parameter(BOUND, curve.case.parameters[BOUND])}"
    if "p50_ms" in peak.figures:
        words += f", at a median of {_latency([peak.figures])}"
    if "p99_ms" in peak.figures:
        words += f" and a p99 of {format_duration(peak.figures['p99_ms'])}"
    limit = LIMITS.get(overload.limited_by, "") if overload else "; no higher rate was offered"
    return Headline(f"{format_number(rate)} {_unit(curve)}", words + limit)


def _no_rate(curve: Curve) -> Headline:
    bound, lowest = curve.case.parameters.get(BOUND), curve.loads[0]
    within = "" if bound is None else f" with a {format_parameter(BOUND, bound)}"
    tried = f"down to {format_number(lowest.rate)} {_unit(curve)}"
    return Headline("No rate", f"was sustained{within}, {tried}{_spread(lowest.throughputs)}")


def _unit(curve: Curve) -> str:
    operation = curve.case.parameters.get("operation")
    return f"{operation if operation in ('write', 'read') else 'operation'}s/s"


def _spread(rates: Sequence[float]) -> str:
    least, most = (format_number(pick(rates)) for pick in (min, max))
    return "" if least == most else f" (rounds: {least} to {most})"


def _latency(rounds: Sequence[Mapping[str, float]]) -> str:
    median_ms = median(figures["p50_ms"] for figures in rounds if "p50_ms" in figures)
    return bound_mark("p50_ms", rounds) + format_duration(median_ms)
