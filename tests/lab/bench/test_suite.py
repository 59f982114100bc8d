"""A suite without a cluster: its plan, the order of its rounds, failures, and resumption."""

import asyncio
import datetime
import itertools
from collections.abc import Callable
from pathlib import Path

import msgspec
import numpy as np
import pytest

from raycons.errors import BadArgument, StoreFull
from raycons.lab.bench.options import FAMILIES, PROFILES
from raycons.lab.bench.suite.failures import explain
from raycons.lab.bench.suite.loads import cases as loads
from raycons.lab.bench.suite.plan import NotInstalled, Plan, PlannedCase
from raycons.lab.bench.suite.profiles import plan_of
from raycons.lab.bench.suite.records import NAME, ResultStore
from raycons.lab.bench.suite.runner import Measurement, begin_suite, missing_rounds, run_rounds
from raycons.lab.bench.suite.summary import summarize_suite
from tests.lab.bench.test_records import ENVIRONMENT

PLAN = Plan(
    profile="quick",
    cases=(
        loads.closed_loop_case("write"),
        loads.closed_loop_case("read"),
        loads.open_loop_case(500),
    ),
    rounds=3,
)
WRITE, READ, RATE = (planned.case.name for planned in PLAN.cases)
NOON = datetime.datetime(2026, 1, 1, 12, tzinfo=datetime.UTC)


class Meter:
    """Gives the number of each measurement as its figure, and remembers what was measured."""

    def __init__(self, fail: Callable[[str, int], BaseException | None] = lambda *_: None) -> None:
        self.taken: list[tuple[str, int]] = []
        self._fail = fail

    async def __call__(self, planned: PlannedCase, number: int) -> Measurement:
        error = self._fail(planned.case.name, number)
        if error is not None:
            raise error
        self.taken.append((planned.case.name, number))
        figure = float(len(self.taken))
        return Measurement({"operations_per_second": figure}, np.array([figure]))


def run(path: Path, meter: Meter, plan: Plan = PLAN) -> ResultStore:
    """One call of the command, as far as it needs no cluster."""
    records = ResultStore(path)
    begin_suite(records, plan, ENVIRONMENT, lambda: NOON)
    seconds = itertools.count(60)
    asyncio.run(
        run_rounds(
            missing_rounds(plan, records),
            records,
            meter,
            progress=lambda over, name: None,
            now=lambda: NOON + datetime.timedelta(seconds=next(seconds)),
        )
    )
    return records


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(("profile", "limit_s"), [("smoke", 15), ("quick", 1080), ("full", 10_000)])
def test_a_profile_ends_in_time(profile: str, limit_s: float) -> None:
    plan = plan_of(profile)
    assert plan.expected_s < limit_s
    names = [planned.case.name for planned in plan.cases]
    assert len(set(names)) == len(names)
    assert all(NAME.fullmatch(name) for name in names)


@pytest.mark.usefixtures("processes")
def test_profiles_are_those_that_the_command_offers() -> None:
    assert [plan_of(profile).profile for profile in PROFILES] == list(PROFILES)
    with pytest.raises(BadArgument, match=r"no profile 'slow'; choose from smoke .* and full"):
        plan_of("slow")
    families = {planned.case.family for name in PROFILES for planned in plan_of(name).cases}
    assert families == set(FAMILIES)


def test_what_takes_long_has_fewer_rounds() -> None:
    long = msgspec.structs.replace(PLAN.cases[0], most_rounds=1)
    plan = msgspec.structs.replace(PLAN, cases=(long, *PLAN.cases[1:]))
    taken = [planned.case.name for _, planned in missing_rounds(plan, ResultStore("nowhere"))]
    assert [taken.count(name) for name in (WRITE, READ, RATE)] == [1, 3, 3]
    assert PLAN.expected_s - plan.expected_s == 2 * long.round_s
    assert [one.case.name for one in plan.only(["rate"]).cases] == [RATE]


def test_rounds_are_taken_in_turns(tmp_path: Path) -> None:
    meter = Meter()
    records = run(tmp_path, meter)
    assert [number for _, number in meter.taken] == [0, 0, 0, 1, 1, 1, 2, 2, 2]
    assert len(set(meter.taken)) == 9
    turns = [1.0 + meter.taken.index((READ, number)) for number in range(3)]
    result = records.result(READ)
    assert result is not None
    assert result.values("operations_per_second") == turns
    assert [taken.at_s for taken in result.rounds] == [59.0 + turn for turn in turns]
    samples = records.samples(READ)
    assert [list(samples[str(number)]) for number in range(3)] == [[turn] for turn in turns]


@pytest.mark.usefixtures("processes")
def test_only_cases_of_one_cluster_are_always_neighbours() -> None:
    plan = plan_of("full")
    rounds = missing_rounds(plan, ResultStore("nowhere"))
    orders = [
        [planned.case.name for number, planned in rounds if number == each]
        for each in range(plan.rounds)
    ]
    assert set(orders[0]) == {planned.case.name for planned in plan.cases}
    pairs = [set(itertools.pairwise(order)) for order in orders]
    groups = {planned.case.name: planned.group for planned in plan.cases}
    assert all(groups[one] == groups[other] for one, other in set.intersection(*pairs))


@pytest.mark.parametrize("interrupted", [0, 1, 4, 8])
def test_an_interrupted_run_goes_on_where_it_was(tmp_path: Path, interrupted: int) -> None:
    whole = Meter()
    run(tmp_path / "whole", whole)

    def interrupt(name: str, number: int) -> BaseException | None:
        return KeyboardInterrupt() if (name, number) == whole.taken[interrupted] else None

    first, second, third = Meter(interrupt), Meter(), Meter()
    with pytest.raises(KeyboardInterrupt):
        run(tmp_path / "out", first)
    run(tmp_path / "out", second)
    run(tmp_path / "out", third)
    assert (len(first.taken), first.taken + second.taken) == (interrupted, whole.taken)
    assert third.taken == []


def test_a_case_that_fails_says_why_and_the_others_go_on(tmp_path: Path) -> None:
    def fill_up(name: str, number: int) -> BaseException | None:
        full = StoreFull("no space left in\n/data")
        return ExceptionGroup("unhandled", [full]) if (name, number) == (READ, 1) else None

    meter = Meter(fill_up)
    records = run(tmp_path, meter)
    assert [name for name, _ in meter.taken].count(RATE) == 3
    assert (READ, 2) not in meter.taken
    result = records.result(READ)
    assert result is not None
    assert (len(result.rounds), result.problem) == (1, "no space left in /data")
    assert summarize_suite(records).failed == 1

    summary = summarize_suite(run(tmp_path, Meter()))  # there is room again
    assert (summary.failed, {case.rounds for case in summary.cases}) == (0, {3})


def test_damaged_samples_cost_their_own_case_alone(tmp_path: Path) -> None:
    run(tmp_path, Meter(), msgspec.structs.replace(PLAN, rounds=1))
    (tmp_path / "samples" / f"{READ}.npz").write_bytes(b"PK")
    cases = {case.name: case for case in summarize_suite(run(tmp_path, Meter())).cases}
    assert [cases[name].rounds for name in (WRITE, READ, RATE)] == [3, 1, 3]
    assert "remove it to continue without these samples" in cases[READ].problem


@pytest.mark.parametrize(
    ("error", "problem"),
    [(KeyError("x"), "KeyError: 'x'"), (TimeoutError(), explain("TimeoutError"))],
)
def test_an_error_that_nobody_expected_is_named(
    tmp_path: Path, error: Exception, problem: str
) -> None:
    records = run(tmp_path, Meter(lambda name, number: error))
    assert [result.problem for result in records.results()] == [problem] * 3


def test_a_directory_of_another_profile_is_refused(tmp_path: Path) -> None:
    run(tmp_path, Meter())
    with pytest.raises(BadArgument, match=r"with the profile 'quick', not 'full'"):
        run(tmp_path, Meter(), msgspec.structs.replace(PLAN, profile="full"))


@pytest.mark.parametrize(
    ("name", "was", "now"),
    [("host", "laptop", "desk"), ("disk", "ext4", "xfs"), ("machines", 1, 3)],
)
def test_a_directory_of_another_machine_or_disk_is_refused(
    tmp_path: Path, name: str, was: str | int, now: str | int
) -> None:
    run(tmp_path, Meter())
    elsewhere = msgspec.structs.replace(ENVIRONMENT, **{name: now, "sync_ms": 9.0})
    with pytest.raises(BadArgument, match=f"{name} was {was!r} and is {now!r}; new rounds could"):
        begin_suite(ResultStore(tmp_path), PLAN, elsewhere)


def test_rounds_of_other_settings_are_refused(tmp_path: Path) -> None:
    run(tmp_path, Meter())
    run(tmp_path, Meter(), msgspec.structs.replace(PLAN, rounds=4))  # more of the same are welcome
    longer = loads.with_duration(loads.closed_loop_case("write"), seconds=60.0, warm_up_s=0.5)
    with pytest.raises(
        BadArgument, match=rf"seconds was 1\.5 and is 60\.0 \({WRITE}\); new rounds could"
    ):
        run(tmp_path, Meter(), msgspec.structs.replace(PLAN, cases=(longer, *PLAN.cases[1:])))


def test_another_version_of_what_is_measured_is_refused_but_not_its_installation(
    tmp_path: Path,
) -> None:
    def plan(**version: str) -> Plan:
        case = PLAN.cases[0].case
        case = msgspec.structs.replace(case, parameters={**case.parameters, **version})
        planned = msgspec.structs.replace(PLAN.cases[0], case=case)
        return msgspec.structs.replace(PLAN, cases=(planned,))

    run(tmp_path, Meter(lambda name, number: NotInstalled("install it")), plan())
    [result] = run(tmp_path, Meter(), plan(version="3.4")).results()
    assert (len(result.rounds), result.case.parameters["version"]) == (3, "3.4")
    with pytest.raises(BadArgument, match=r"version was '3\.4' and is '3\.5' \("):
        run(tmp_path, Meter(), plan(version="3.5"))


def test_what_is_compared_is_measured_together(tmp_path: Path) -> None:
    run(tmp_path, Meter(), PLAN.only(["rate"]))
    run(tmp_path, Meter())  # other families can follow
    without = msgspec.structs.replace(PLAN, cases=PLAN.cases[1:])
    with pytest.raises(
        BadArgument, match=f"only one of the two runs has {WRITE}; new rounds could"
    ):
        run(tmp_path, Meter(), without)


def test_what_is_no_suite_is_left_alone(tmp_path: Path) -> None:
    letter = tmp_path / "letter.txt"
    letter.write_text("Dear")
    with pytest.raises(BadArgument, match=r"contains files that are not a suite \(letter.txt"):
        begin_suite(ResultStore(tmp_path), PLAN, ENVIRONMENT)
    with pytest.raises(BadArgument, match="cannot be read as a directory"):
        begin_suite(ResultStore(letter), PLAN, ENVIRONMENT)
    assert list(tmp_path.iterdir()) == [letter]
