"""Runs the cases of a single command as a plan, with the runner of the suite.

A case is a function that measures one round, and returns its figures. The command then makes its
report from the `Result` of each case.
"""

import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from raycons.lab.bench.suite.plan import Order, Plan, PlannedCase
from raycons.lab.bench.suite.records import Case, MemoryStore, Result, ResultStore
from raycons.lab.bench.suite.runner import Measure, Measurement, missing_rounds, run_rounds
from raycons.runtime.cluster.status import ClusterStatus

Figures = Mapping[str, float]  # as in `Round`
OneRound = Callable[[], Awaitable[Figures]]
Progress = Callable[[int, int], None]  # takes the number of finished steps, and that of all steps
Report = dict[str, Any]  # the JSON of a command, whose fields users rely on


def no_progress(done: int, total: int) -> None:
    """Show nothing."""


async def run_cases(
    cases: Mapping[str, OneRound],
    rounds: int,
    progress: Progress = no_progress,
    min_seconds: float = 0.0,
    order: Order = "given",
) -> dict[str, Result]:
    """Measure the cases in alternating rounds. Raises their errors.

    More rounds follow until `min_seconds` have passed.
    """

    async def measure(planned: PlannedCase, _: int) -> Measurement:
        return Measurement(await cases[planned.case.name]())

    named = (Case(name=name, family="command", subject=name, parameters={}) for name in cases)
    planned = tuple(PlannedCase(case=case, most_rounds=sys.maxsize) for case in named)
    plan = Plan(profile="command", cases=planned, rounds=rounds, order=order)
    results, total, deadline = MemoryStore(), rounds * len(cases), time.monotonic() + min_seconds
    while missing := missing_rounds(plan, results):
        await run_rounds(
            missing, results, measure, progress=lambda done, _: progress(done, total), raises=True
        )
        if time.monotonic() < deadline:
            plan = replace(plan, rounds=plan.rounds + 1)
    progress(total, total)
    return results


async def run_case(
    case: OneRound, rounds: int = 1, progress: Progress = no_progress, min_seconds: float = 0.0
) -> Result:
    """The same for one case."""
    return (await run_cases({"only": case}, rounds, progress, min_seconds))["only"]


def run_blocking_cases[Name: str](
    cases: Mapping[Name, Callable[[], Figures]], rounds: int, progress: Progress = no_progress
) -> dict[str, Result]:
    """The same for functions that block."""

    async def measure(name: Name) -> Figures:
        return cases[name]()

    return without_loop(run_cases({it: partial(measure, it) for it in cases}, rounds, progress))


async def run_once(
    cases: Sequence[PlannedCase], records: ResultStore | MemoryStore, measure: Measure
) -> list[Result]:
    """Measure the only round of cases that a report can show, in order. Raises their errors.

    A directory must hold a started suite. The round replaces that of an earlier run.
    """
    await run_rounds([(0, planned) for planned in cases], records, measure, raises=True)
    return [result for planned in cases if (result := records.result(planned.case.name))]


def without_loop[T](run: Coroutine[Any, Any, T]) -> T:
    """Finish a run whose cases never suspend. `asyncio.run` would delay Ctrl-C until its end."""
    try:
        run.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise RuntimeError("a case needs an event loop")


def conditions(status: ClusterStatus) -> Report:
    """The fields that describe the measured cluster."""
    return {
        "replicas": len(status.voters),
        "storage": status.storage,
        "protocol": status.protocol,
        "transport": status.transport,
    }
