"""A short summary of a suite's figures, for the terminal."""

from collections.abc import Mapping

import msgspec

from raycons.errors import BadArgument
from raycons.lab.bench.suite.records import Family, ResultStore, Spread
from raycons.lab.bench.suite.statistics import with_statistics


class CaseSummary(msgspec.Struct, frozen=True):
    """The figures of one case over all its rounds."""

    name: str
    rounds: int
    figures: Mapping[str, Spread]
    problem: str
    absent: bool  # it cannot be measured here, which is no failure
    family: Family = "throughput"


class SuiteSummary(msgspec.Struct, frozen=True):
    """The summaries of all cases in a directory."""

    directory: str
    profile: str
    cases: tuple[CaseSummary, ...]

    @property
    def failed(self) -> int:
        return sum(bool(case.problem) and not case.absent for case in self.cases)


def summarize_suite(records: ResultStore) -> SuiteSummary:
    """The median, minimum and maximum of every figure of a suite."""
    suite = records.suite()
    assert suite is not None
    cases = []
    for stored in records.results():
        try:
            result = with_statistics(stored, records)
        except BadArgument:  # the report names the damaged samples
            result = stored
        names = dict.fromkeys(name for taken in result.rounds for name in taken.figures)
        figures = {name: result.spread(name).rounded(4) for name in names}
        case, rounds = result.case, len(result.rounds)
        cases.append(
            CaseSummary(case.name, rounds, figures, result.problem, result.absent, case.family)
        )
    return SuiteSummary(str(records.path), suite.profile, tuple(cases))
