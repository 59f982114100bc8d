"""Finds the figures that changed since another run by more than the noise."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raycons.lab.bench.suite.records import CORRECTED, Case, Result, Samples, is_comparable
from raycons.lab.report.analysis.lower_bounds import are_comparable, bound_notes
from raycons.lab.report.analysis.noise import Significance, compare_rounds
from raycons.lab.report.analysis.searches import (
    THROUGHPUT,
    at_common_rate,
    common_rate_text,
    is_search,
)
from raycons.lab.report.analysis.violations import (
    new_violations,
    protocol_name,
    violation_notes,
    violations,
)
from raycons.lab.report.content.conditions import leaders, store_disks
from raycons.lab.report.content.text import subtitle
from raycons.lab.report.elements.formatting import (
    MORE_IS_BETTER,
    common_and_distinct,
    figure_text,
    format_parameter,
    heading,
    outcome_notes,
    reaches_seconds,
    split_unit,
    stored_case,
)
from raycons.lab.report.elements.parts import Section, Table
from raycons.lab.report.loading import OLD_MEASURES, OLD_METHOD, LoadedSuite
from raycons.util.grouping import group_by

RULE = (
    "A change is reported if both runs have at least three rounds, their ranges do not overlap, "
    "and the medians differ by at least 5 % (1 % in a simulation) and by more than the spread "
    "within either run. False positives still occur in about 1 in 20 comparisons with three "
    "rounds, 1 in 100 with four, and 1 in 500 with five. The two runs did not alternate, so a host "
    "that was slower during one of them also causes changes."
)
# Properties that two hosts must share for their absolute figures to be comparable.
HOST_PROPERTIES = (
    "host",
    "machines",
    "processor",
    "cores",
    "memory_bytes",
    "kernel",
    "python",
    "ray",
)
MAX_SYNC_RATIO = 1.3
ERRATIC = ("max_ms", "backlog_growth_percent")  # figures that depend too much on chance
COSTS = ("messages_per_commit",)  # figures without a unit, of which less is better


class Change(NamedTuple):
    """A figure of a case that both runs have."""

    case: Case
    figure: str
    before: Result
    after: Result
    judgement: Significance

    @property
    def heading(self) -> str:
        """The figure, with the rate at which searches are compared."""
        rate = "" if self.figure == THROUGHPUT else common_rate_text([self.after])
        return ", ".join(filter(None, [heading(self.figure), rate]))

    @property
    def percent(self) -> float | None:
        """The change of the median in percent; None if it was zero, or is not comparable."""
        if self.judgement is Significance.INCOMPARABLE:
            return None
        old, new = self.before.value(self.figure), self.after.value(self.figure)
        return 100 * (new - old) / old if old else None


def changes(before: Sequence[Result], after: Sequence[Result]) -> list[Change]:
    """The figures of the cases in both runs, if it is known whether more or less is better.

    Two searches are compared at a common rate.
    """
    found = []
    unsafe = {protocol_name(result.case) for result in new_violations(before, after)}
    for earlier, result in map(at_common_rate, matching_results(before, after)):
        for name in {name: None for one in result.rounds for name in one.figures}:
            more_is_better = False if name in COSTS else MORE_IS_BETTER.get(split_unit(name)[1])
            if (
                more_is_better is not None
                and name not in ERRATIC
                and not (name == THROUGHPUT and result.case.is_simulated)
                and are_comparable(earlier, result, name)
            ):
                values = earlier.values(name), result.values(name)
                judgement = compare_rounds(
                    *values, more_is_better=more_is_better, is_simulated=result.case.is_simulated
                )
                if protocol_name(result.case) in unsafe or not is_comparable(earlier, result, name):
                    judgement = Significance.INCOMPARABLE
                found.append(Change(result.case, name, earlier, result, judgement))
    return found


def comparison(before: LoadedSuite, after: LoadedSuite) -> Section:
    """The section that compares a run with an earlier one."""
    found = changes(before.results, after.results)
    when = f" ({subtitle(before)})" if before.suite is not None else ""
    words = [
        f"The earlier run is {before.path}{when}. {summarize_changes(found)}",
        *_warnings(before, after),
        *_omissions(before, after),
        RULE,
    ]
    judged = group_by(found, lambda one: one.judgement)
    worse_first = sorted(Significance, key=lambda it: it is not Significance.WORSE)
    tables = [_table(it.value.capitalize(), judged[it]) for it in worse_first if it in judged]
    return Section("against", "Compared with an earlier run", words, tables=tables)


def _table(caption: str, found: Sequence[Change]) -> Table:
    common, labels = common_and_distinct([one.case for one in found])
    rows = []
    for label, one in zip(labels, found, strict=True):
        is_long = reaches_seconds([one.before, one.after], one.figure)
        values = (figure_text(it, one.figure, with_unit=is_long) for it in (one.before, one.after))
        percent = "" if one.percent is None else f"{one.percent:+.0f} %"
        rows.append(
            [label, one.heading.replace(", ms", "") if is_long else one.heading, *values, percent]
        )
    shared = f": all with {common}" if common else ""
    return Table(caption + shared, ["case", "figure", "before", "now", "change"], rows)


def summarize_changes(found: Sequence[Change]) -> str:
    """The numbers of better, worse and equal figures, in a sentence."""
    if not found:
        return "The two runs have no case in common, so nothing can be compared."
    counts = {kind: sum(one.judgement is kind for one in found) for kind in Significance}
    parts = [f"{count} {kind.value}" for kind, count in counts.items() if count]
    return f"Of {len(found)} metrics common to both runs: {', '.join(parts)}."


def method_warnings(before: LoadedSuite, after: LoadedSuite) -> list[str]:
    """Warnings if safety differs between the runs, or if their methods give other figures."""
    broken = [f"In the earlier run, {note}" for note in violation_notes(before.results)]
    for protocol, violation in violations(new_violations(before.results, after.results)).items():
        broken.append(
            f"Regression: {protocol} has a new violation ({violation.label}), so its numbers are"
            " not compared with the earlier run."
        )
    if before.method is None or after.method is None or before.method == after.method:
        return broken
    warning = "The methods differ, which may explain changes."
    if 1 in (before.method, after.method):
        warning += f" {'The earlier' if before.method == 1 else 'This'} run used {OLD_METHOD}"
    return [*broken, warning]


def _omissions(before: LoadedSuite, after: LoadedSuite) -> Iterator[str]:
    pairs = [*map(at_common_rate, matching_results(before.results, after.results))]
    if lost := outcome_notes([new for old, new in pairs if old.rounds]):
        yield f"Some cases had results in the earlier run, but have none now. {lost}"
    if not all(
        is_comparable(old, new, name)
        for old, new in pairs
        for taken in new.rounds
        for name in taken.figures
    ):
        yield CORRECTED
    if any(is_search(one) and not common_rate_text([one]) for pair in pairs for one in pair):
        yield "Searches that have no rate in common are compared only by their throughput."
    for note in bound_notes(one for pair in pairs for one in pair):
        yield f"{note} It is compared only with a lower, exact value."


def _warnings(before: LoadedSuite, after: LoadedSuite) -> Iterator[str]:
    pairs = [*matching_results(before.results, after.results)]
    settings = {
        f"{format_parameter(name, old.settings[name])},"
        f" now {format_parameter(name, new.settings[name])}": None
        for old, new in pairs
        for name in new.settings
        if old.settings.get(name, new.settings[name]) != new.settings[name]
    }
    if before.has_old_measures != after.has_old_measures:
        yield OLD_MEASURES.replace("this run", "one of the runs")
    if settings:
        yield f"The settings differ, which may explain changes: {'; '.join(settings)}."
    measured = ((old, new) for old, new in pairs if old.rounds and new.rounds)
    if any(_client_processes(old) != _client_processes(new) for old, new in measured):
        yield "The numbers of client processes differ, which may explain changes."
    if any(
        leaders(old) and leaders(new) and leaders(replace(old, case=new.case)) != leaders(new)
        for old, new in pairs
    ):
        yield "The leaders differ, which may explain changes."
    if before.is_simulated != after.is_simulated:
        yield "Only one of the runs is simulated."
    if before.is_simulated or after.is_simulated:
        return
    if before.suite is None or after.suite is None:
        yield "It is not known whether both ran on the same host."
        return
    old, new = before.suite.environment, after.suite.environment
    other = [
        name.replace("_", " ")
        for name in HOST_PROPERTIES
        if getattr(old, name) != getattr(new, name)
    ]
    old_disks, new_disks = store_disks(before), store_disks(after)
    if old_disks and new_disks and old_disks.keys() != new_disks.keys():
        other.append(f"disk ({'; '.join(old_disks)}, now {'; '.join(new_disks)})")
    if max(old.sync_ms, new.sync_ms) > MAX_SYNC_RATIO * min(old.sync_ms, new.sync_ms):
        other.append(f"sync time ({old.sync_ms:.3g} ms, now {new.sync_ms:.3g} ms)")
    if other:
        yield f"The hosts differ, which may explain changes: {', '.join(other)}."


def _client_processes(result: Result) -> int:
    return sum(node.clients for node in result.rounds[0].nodes) or 1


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
