"""Makes searches for the highest rate comparable.

Latency and the cost of a commit depend on the load, and each search ends at its own peak, where a
faster system can look worse. So only throughput is compared there, and the rest at a common rate.
"""

from collections.abc import Iterable, Sequence
from statistics import median_low

from msgspec.structs import replace

from raycons.lab.bench.suite.records import RateStep, Result, Round
from raycons.lab.bench.suite.statistics import is_sustained
from raycons.util.formatting import format_number

THROUGHPUT = "operations_per_second"
COMMON_RATE = "common_rate"  # a figure that `at_common_rate` adds
PEAK_LATENCY = "peak_p50_ms"  # and the median latency at the highest rate
MAX_SHARE_OF_PEAK = 0.5  # closer to the peak, latency mostly measures the backlog


def is_search(result: Result) -> bool:
    """Whether each round tried several rates."""
    return any(taken.steps for taken in result.rounds)


def highest_rate(taken: Round) -> float:
    """The result of a search. Its throughput is lower if the confirming run ended in a stall."""
    return taken.confirmed_rate or taken.figures[THROUGHPUT]


def sustains(taken: Round, step: RateStep) -> bool:
    """Whether a search accepted this rate. A short step can pass above the confirmed rate."""
    if taken.confirmed_rate is None:
        return is_sustained(step.figures, step.rate)
    return step.rate <= taken.confirmed_rate


def at_common_rate(results: Sequence[Result]) -> list[Result]:
    """Give each search the figures of the same rate, except for its throughput.

    A search that lacks this rate in any round keeps only its throughput.
    """
    rate = _common_rate([*filter(is_search, results)])
    return [_at_rate(result, rate) if is_search(result) else result for result in results]


def at_rate_of(result: Result, other: Result) -> Result:
    """Give a search the figures of the rate that `at_common_rate` chose for another one."""
    return (
        _at_rate(result, max(other.values(COMMON_RATE), default=0)) if is_search(result) else result
    )


def common_rate_text(results: Iterable[Result]) -> str:
    """The rate that `at_common_rate` chose, such as "at 500/s"; "" if there is none."""
    rates = (rate for result in results for rate in result.values(COMMON_RATE))
    return next((f"at {format_number(rate)}/s" for rate in rates), "")


def common_rate_notes(results: Sequence[Result]) -> list[str]:
    """The explanation for a table of results from `at_common_rate`, if it needs one."""
    if not (rate := common_rate_text(results)):
        return []
    lacking = any(is_search(one) and not one.values(COMMON_RATE) for one in results)
    return [
        "For a rate search, operations/s is the highest sustained rate, and latencies and costs"
        f" are those {rate}{', if every round kept up with that rate' * lacking}."
    ]


def _common_rate(searches: Sequence[Result]) -> float:
    """Of the rates that the most searches share, the highest one well below all their peaks."""
    sharing: dict[float, list[Result]] = {}
    for result in searches:
        for rate in _rates(result):
            sharing.setdefault(rate, []).append(result)

    def rank(rate: float) -> tuple[int, float]:
        peaks = map(_median_rate, sharing[rate])
        is_moderate = all(rate <= MAX_SHARE_OF_PEAK * peak for peak in peaks if peak)
        return len(sharing[rate]), rate if is_moderate else -rate

    return max(sharing, key=rank, default=0.0)


def _median_rate(result: Result) -> float:
    """Of two middle rounds, the lower one counts: no round has confirmed their mean."""
    return median_low(map(highest_rate, result.rounds))


def _rates(result: Result) -> set[float]:
    """The rates that every round kept up with, even if it exceeded a latency bound."""
    rounds = (
        {it.rate for it in taken.steps if sustains(taken, it) or is_sustained(it.figures, it.rate)}
        for taken in result.rounds
    )
    return set.intersection(*rounds)


def _at_rate(result: Result, rate: float) -> Result:
    rounds = [{THROUGHPUT: highest_rate(taken)} for taken in result.rounds]
    if rate in _rates(result):
        steps = [it.figures for taken in result.rounds for it in taken.steps if it.rate == rate]
        rounds = [
            {**step, **peak, COMMON_RATE: rate} for step, peak in zip(steps, rounds, strict=True)
        ]
    pairs = zip(result.rounds, rounds, strict=True)
    return replace(
        result,
        rounds=tuple(replace(one, figures=figures) for one, figures in pairs),
        pooled={THROUGHPUT: _median_rate(result), **_peak_latency(result)},
    )


def _peak_latency(result: Result) -> dict[str, float]:
    """That of the round whose rate is reported."""
    rate = _median_rate(result)
    taken = next(one for one in result.rounds if highest_rate(one) == rate)
    return {PEAK_LATENCY: taken.figures["p50_ms"]} if "p50_ms" in taken.figures else {}
