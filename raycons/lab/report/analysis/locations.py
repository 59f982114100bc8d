"""The latency at one location of the clients, and over all of them.

In a closed loop, near clients finish more operations than distant ones, so a percentile of all
operations hides the distant ones. A report weights each location by its clients instead.
"""

from msgspec.structs import replace

from raycons.lab.bench.suite.records import Result
from raycons.lab.report.analysis.lower_bounds import PERCENTILES
from raycons.lab.report.loading import LoadedSuite

WEIGHTED = (
    "A latency over several locations weights each of them by its clients. The CSV counts each"
    " operation once instead, which favors near clients."
)


def at_location(result: Result, place: str) -> Result:
    """The result with the latencies of one place. Losses still count for all places."""
    rounds = (
        replace(
            taken,
            figures={k: value for k, value in taken.figures.items() if k not in PERCENTILES}
            | dict(taken.by_location.get(place, {})),
        )
        for taken in result.rounds
    )
    return replace(result, rounds=tuple(rounds), pooled={})


def weighted(reading: LoadedSuite) -> LoadedSuite:
    """The same run, with percentiles that are weighted by the clients."""
    results = []
    for result in reading.results:
        by_round = reading.weighted_percentiles.get(result.case.name, {})
        rounds = []
        for number, taken in enumerate(result.rounds):
            new = by_round.get(str(number), {})
            figures = {name: new.get(name, value) for name, value in taken.figures.items()}
            rounds.append(replace(taken, figures=figures))
        results.append(replace(result, rounds=tuple(rounds)))
    return reading._replace(results=results)
