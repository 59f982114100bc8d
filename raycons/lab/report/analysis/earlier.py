"""Pairs the cases of a run with those of an earlier one."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from raycons.lab.bench.suite.records import Result, Samples, is_comparable
from raycons.lab.report.elements.formatting import stored_case
from raycons.lab.report.loading import LoadedSuite


def matching_results(
    before: Sequence[Result], after: Sequence[Result]
) -> Iterator[tuple[Result, Result]]:
    """The earlier and the later result of each case that both runs have."""
    old = {stored_case(result.case).identity: result for result in before}
    for result in after:
        if (identity := stored_case(result.case).identity) in old:
            yield old[identity], result


class EarlierRun:
    """What `before` measured, by the names of the cases in `after`. It is empty without one."""

    def __init__(self, before: LoadedSuite | None, after: LoadedSuite) -> None:
        self._results: dict[str, Result] = {}
        self.samples: dict[str, dict[str, Samples]] = {}
        if before is not None:
            for old, new in matching_results(before.results, after.results):
                self._results[new.case.name] = _comparable_part(old, new)
                if is_comparable(old, new, "p50_ms"):
                    self.samples[new.case.name] = before.samples.get(old.case.name, {})

    def of(self, results: Iterable[Result]) -> list[Result]:
        """The earlier results of these cases, with the labels that a chart has given them."""
        return [
            replace(old, case=result.case)
            for result in results
            if (old := self._results.get(result.case.name)) and old.rounds
        ]


def _comparable_part(old: Result, new: Result) -> Result:
    """Leave out the figures whose definition has been corrected since."""

    def kept(figures: Mapping[str, float]) -> dict[str, float]:
        return {name: value for name, value in figures.items() if is_comparable(old, new, name)}

    rounds = tuple(replace(taken, figures=kept(taken.figures)) for taken in old.rounds)
    return replace(old, rounds=rounds, pooled=kept(old.pooled))
