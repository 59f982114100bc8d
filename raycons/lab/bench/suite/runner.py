"""Runs the rounds of a plan in turns, and saves the result of each.

Every case has its first round before any has its second, so a change of the host's speed affects
all of them. An interrupted run can be resumed, because the saved results show what is missing. If a
case fails, its result holds the reason, this run skips its further rounds, and the next run tries
it again. A case with an outcome, such as a protocol that never recovers, is complete.

A single command ends at the first failure instead, and usually keeps its results in memory.

The measuring function is a parameter, so tests need no cluster.
"""

import datetime
import random
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
import numpy as np

from raycons.errors import BadArgument
from raycons.lab.bench.measures import latency_measures
from raycons.lab.bench.suite.environment import describe_environment
from raycons.lab.bench.suite.failures import failure_reason
from raycons.lab.bench.suite.plan import NoResult, NotMeasurable, Plan, PlannedCase
from raycons.lab.bench.suite.records import (
    GRID,
    METHOD,
    NO_QUORUM,
    Case,
    Environment,
    MemoryStore,
    NodeUse,
    Operations,
    RateStep,
    Result,
    ResultStore,
    Round,
    Samples,
    Suite,
    Violation,
)
from raycons.lab.bench.suite.upgrading import CODE_DIGESTS, is_upgrade, upgrade_folder
from raycons.util.grouping import group_by

# These must not change between the rounds of a suite, which would not be comparable.
SAME_ENVIRONMENT = (
    "host", "machines", "processor", "cores", "disk", "python", "ray", "raycons", "revision",
)  # fmt: skip

SIMULATED = "elections"  # a profile with simulated elections only, which any suite can extend


class Measurement(msgspec.Struct, frozen=True):
    """The result of one round of a case."""

    figures: Mapping[str, float]  # as in `Round`
    samples: Samples = msgspec.field(default_factory=lambda: np.empty(0))
    nodes: tuple[NodeUse, ...] = ()
    limited_by: str = ""
    steps: tuple[RateStep, ...] = ()
    confirmed_rate: float | None = None
    leader: int | None = None
    leader_changed: bool = False
    linearizable: bool | None = None
    violation: Violation | None = None
    operations: Operations | None = None  # one for each sample
    client_member: int | None = None
    method: int = 0
    corrected: tuple[str, ...] = ()
    new_leader: int | None = None
    seconds: float | None = None


_STORED = [name for name in Round.__struct_fields__ if name in Measurement.__struct_fields__]


class StandaloneCase(PlannedCase, frozen=True, kw_only=True):
    """A case that starts and stops everything that it needs."""

    async def measure(self, number: int) -> Measurement:
        raise NotImplementedError


Measure = Callable[[PlannedCase, int], Awaitable[Measurement]]  # takes a case and a round's number
Progress = Callable[[int, str], None]  # called with the number of finished rounds and the next case
Now = Callable[[], datetime.datetime]


def utc_now() -> datetime.datetime:
    """The current time, with UTC as its time zone."""
    return datetime.datetime.now(datetime.UTC)


def begin_suite(
    records: ResultStore, plan: Plan, environment: Environment, now: Now = utc_now
) -> Suite:
    """Start a suite in the directory, or resume the one of the same plan that it holds.

    Raises BadArgument if the directory holds something else or cannot be written.
    """
    held = records.suite()
    if held is None:
        _check_empty(records)
        held = Suite(
            method=METHOD,
            profile=plan.profile,
            started=now().isoformat(timespec="seconds"),
            environment=environment,
            cases=plan.by_family,
        )
    elif held.profile not in (plan.profile, SIMULATED):
        raise BadArgument(
            f"{records.path} holds a suite with the profile {held.profile!r}, not "
            f"{plan.profile!r}: resume with that profile, or choose another directory"
        )
    elif change := next(_changes(records, held, plan, environment), None):
        raise BadArgument(
            f"{records.path} holds rounds measured under different conditions: {change}; new "
            "rounds could not be compared with them: choose another directory"
        )
    # The directory may hold other families, for example from `raycons bench elections`.
    cases = {**held.cases, **plan.by_family}
    suite = msgspec.structs.replace(held, profile=plan.profile, cases=cases)
    try:
        if is_upgrade(held, environment):
            suite = upgrade_folder(records, suite, plan, environment)
        records.begin(suite)
        # A grid may have gained labels, a budget or an inapplicable axis.
        for planned in plan.cases:
            if (result := records.result(planned.case.name)) and result.case != planned.case:
                records.save(msgspec.structs.replace(result, case=planned.case))
    except OSError as error:
        raise BadArgument(
            f"{records.path} cannot be written ({error.strerror}); choose another directory"
        ) from error
    return suite


def extend_suite(records: ResultStore, profile: str, cases: Iterable[PlannedCase]) -> None:
    """Add cases of one round to the directory's suite, or start one with this profile.

    They need only this host, but the suite may come from several. Raises as `begin_suite`.
    """
    held = records.suite()
    plan = Plan(profile=held.profile if held else profile, cases=tuple(cases), rounds=1)
    begin_suite(records, plan, describe_environment(held.environment.machines if held else 1))


def missing_rounds(plan: Plan, records: ResultStore | MemoryStore) -> list[tuple[int, PlannedCase]]:
    """The missing rounds in order, each with its number from 0."""
    held = {planned.case.name: records.result(planned.case.name) for planned in plan.cases}
    done = {name: len(result.rounds) if result else 0 for name, result in held.items()}
    done |= {name: plan.rounds for name, result in held.items() if result and result.outcome}
    return [
        (number, planned)
        for number in range(plan.rounds)
        for planned in _in_order(plan, number)
        if done[planned.case.name] <= number < plan.rounds_of(planned)
    ]


def _in_order(plan: Plan, number: int) -> Sequence[PlannedCase]:
    if plan.order == "shuffled":
        return _shuffled(plan, number)
    return plan.cases[::-1] if plan.order == "mirrored" and number % 2 else plan.cases


def _shuffled(plan: Plan, number: int) -> list[PlannedCase]:
    """Shuffle the cases for each round, so that none always follows the same heavy one."""
    cases = random.Random(number).sample(plan.cases, len(plan.cases))
    groups = group_by(cases, lambda planned: planned.group)
    # Overloads and faults come last, because their traces would disturb other loads.
    for group in groups.values():
        group.sort(key=lambda planned: {"rate": 1, "election": 2}.get(planned.case.family, 0))
    return [planned for group in groups.values() for planned in group]


async def run_rounds(
    rounds: list[tuple[int, PlannedCase]],
    records: ResultStore | MemoryStore,
    measure: Measure,
    *,
    progress: Progress = lambda done, name: None,
    now: Now = utc_now,
    raises: bool = False,
) -> None:
    """Run these rounds, and save each result at once. A directory must hold a started suite.

    A round replaces the saved ones from its number on. With `raises`, the first failure ends the
    run, and is not saved.
    """
    suite = records.suite() if isinstance(records, ResultStore) else None
    started = datetime.datetime.fromisoformat(suite.started) if suite else now()
    failed: set[str] = set()
    for over, (number, planned) in enumerate(rounds):
        name = planned.case.name
        progress(over, name)
        if name in failed:
            continue
        held = records.result(name) or Result(case=planned.case)
        result = Result(
            case=planned.case,
            settings=planned.settings,
            rounds=held.rounds[:number],
            violation=held.violation,
            breakdown=held.breakdown,
        )
        at_s = (now() - started).total_seconds()
        try:
            measured = await measure(planned, number)
            taken = Round(
                at_s=round(at_s, 3),
                by_location=_by_location(planned.case, measured),
                **{field: getattr(measured, field) for field in _STORED},
            )
            result = msgspec.structs.replace(result, violation=held.violation or measured.violation)
            records.save(
                msgspec.structs.replace(result, rounds=(*result.rounds, taken)),
                samples=measured.samples,
                operations=measured.operations,
            )
        except Exception as error:  # whatever it is, the other cases of a suite can be measured
            if raises:
                raise
            failed.add(name)
            absent = isinstance(error, NotMeasurable)
            if isinstance(error, NoResult):
                # In a built-in protocol, any other outcome is a failure too.
                absent = planned.case.is_node or error.outcome == NO_QUORUM
                violation = held.violation or error.violation
                result = msgspec.structs.replace(
                    result, rounds=(), outcome=error.outcome, violation=violation
                )
            records.save(
                msgspec.structs.replace(result, problem=failure_reason(error), absent=absent)
            )


def _by_location(case: Case, measured: Measurement) -> dict[str, dict[str, float]]:
    """See `Round.by_location`. For a search, it covers the confirmed rate."""
    if measured.operations is None or measured.confirmed_rate == 0:
        return {}
    start, end = 0, len(measured.samples)
    for step in measured.steps:
        if step.rate == measured.confirmed_rate:
            end = start + step.samples
            break
        start += step.samples
    samples, locations = measured.samples[start:end], measured.operations["location"][start:end]
    parts = {name: samples[locations == number] for number, name in enumerate(case.locations)}
    return {
        name: {"operations": len(part), **latency_measures(part)}
        for name, part in parts.items()
        if len(part)
    }


def _check_empty(records: ResultStore) -> None:
    path = records.path
    try:
        strange = next(path.iterdir(), None) if path.exists() else None
    except OSError as error:
        raise BadArgument(
            f"{path} cannot be read as a directory ({error.strerror}); choose another one"
        ) from error
    if strange is not None:
        raise BadArgument(
            f"{path} contains files that are not a suite ({strange.name}, ...): choose a new "
            "directory"
        )


def _changes(
    records: ResultStore, held: Suite, plan: Plan, environment: Environment
) -> Iterator[str]:
    """The differences between this run and the existing rounds."""
    before, after = (
        {name: getattr(one, name) for name in SAME_ENVIRONMENT}
        for one in (held.environment, environment)
    )
    if held.method != METHOD:
        yield f"raycons {held.environment.raycons} measured them with a different method"
    if held.profile == GRID:
        if any(result.case.is_simulated != plan.is_simulated for result in records.results()):
            yield "they ran on Ray" if plan.is_simulated else "they were simulated"
        if min(before["machines"], after["machines"]) >= plan.max_nodes:
            after["machines"] = before["machines"]  # the others would stay unused
        if is_upgrade(held, environment):
            after |= {name: before[name] for name in ("raycons", "revision")}
        yield from _differences(before, after)
        if lacking := held.rounds.keys() - {planned.case.name for planned in plan.cases}:
            yield f"the grid lacks {len(lacking)} of their combinations, and can only grow"
    else:
        yield from _differences(before, after)
        for family, cases in plan.by_family.items():
            other = held.cases.get(family, cases).keys() ^ cases.keys()
            if other:
                yield f"only one of the two runs has {', '.join(sorted(other))}"
    for planned in plan.cases:
        result = records.result(planned.case.name)
        if result is not None and (result.rounds or result.outcome):
            before = {**result.case.parameters, **result.settings}
            after = {**planned.case.parameters, **planned.settings}
            if is_upgrade(held, environment):
                after |= {name: before[name] for name in CODE_DIGESTS if name in before}
            for change in _differences(before, after):
                yield f"{change} ({planned.case.name})"


def _differences(before: Mapping[str, Any], after: Mapping[str, Any]) -> Iterator[str]:
    for name in {**before, **after}:
        if before.get(name) != after.get(name):
            yield f"{name} was {before.get(name)!r} and is {after.get(name)!r}"
