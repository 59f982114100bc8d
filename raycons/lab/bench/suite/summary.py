"""A short summary of a suite's figures, for the terminal."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from raycons.lab.bench.runs import Spread, spread
from raycons.lab.bench.suite.records import ResultStore


class CaseSummary(msgspec.Struct, frozen=True):
    """The figures of one case over all its rounds."""

    name: str
    rounds: int
    figures: Mapping[str, Spread]
    problem: str
    absent: bool  # it cannot be measured here, which is no failure


class SuiteSummary(msgspec.Struct, frozen=True):
    """The summaries of all cases in a directory."""

    directory: str
    profile: str
    cases: tuple[CaseSummary, ...]

    @property
    def failed(self) -> int:
        """The number of cases that failed."""
        return sum(bool(case.problem) and not case.absent for case in self.cases)


def summarize_suite(records: ResultStore) -> SuiteSummary:
    """The median, minimum and maximum of every figure of a suite."""
    suite = records.suite()
    assert suite is not None
    cases = []
    for result in records.results():
        names = dict.fromkeys(name for taken in result.rounds for name in taken.figures)
        figures = {name: spread(result.values(name)) for name in names}
        cases.append(
            CaseSummary(
                result.case.name, len(result.rounds), figures, result.problem, result.absent
            )
        )
    return SuiteSummary(str(records.path), suite.profile, tuple(cases))
