"""Latencies that are only lower bounds, because the slowest operations never completed."""

from collections.abc import Iterable, Mapping

from raycons.lab.bench.suite.records import Result

AT_LEAST = "≥ "
LOSSES = ("failed", "unanswered", "dropped")
PERCENTILES = ("p50_ms", "p90_ms", "p99_ms", "p999_ms", "max_ms")
NOTE = f"{AT_LEAST}marks a lower bound: some operations were dropped, failed or got no response."


def bound_mark(figure: str, rounds: Iterable[Mapping[str, float]]) -> str:
    """The prefix for a figure of these rounds.

    >>> bound_mark("p99_ms", [{"dropped": 0}, {"dropped": 7}]), bound_mark("p99_ms", [{}])
    ('≥ ', '')
    """
    has_losses = any(figures.get(name) for figures in rounds for name in LOSSES)
    return AT_LEAST if figure in PERCENTILES and has_losses else ""


def is_lower_bound(result: Result, figure: str) -> bool:
    """Whether the true value of a figure may be higher."""
    return bool(bound_mark(figure, (taken.figures for taken in result.rounds)))


def are_comparable(one: Result, other: Result, figure: str) -> bool:
    """Whether both have the figure, and it is known which value is lower."""
    if not (one.values(figure) and other.values(figure)):
        return False
    return not is_lower_bound(min(one, other, key=lambda result: result.value(figure)), figure)


def bound_notes(results: Iterable[Result]) -> list[str]:
    """The explanation of the mark, if these results have it."""
    return [NOTE] if any(is_lower_bound(result, "p50_ms") for result in results) else []
