"""Reduces a failing seed to the faults that the failure needs.

It leaves out kinds of faults and bends, one after the other, if the same invariant is still
violated: a simple form of delta debugging (Zeller and Hildebrandt, IEEE TSE 2002).
"""

from collections.abc import Callable

import msgspec

from raycons.lab.simulation.scenario import Scenario
from raycons.selftest.simulation.phases import SeedResult
from raycons.selftest.simulation.protocols import simulator_for

MAX_RUNS = 60
LOCK_CLIENTS = "clients that share"


class MinimalFailure(msgspec.Struct, frozen=True):
    """The reduced run."""

    scenario: Scenario
    outcome: SeedResult
    faults: list[str]  # the remaining kinds
    bends: list[str]  # the remaining points
    left_out: list[str]
    runs: int  # how many it took


def shrink(
    seed: int,
    seconds: float,
    progress: Callable[[str], None] | None = None,
    protocol: str = "raft",
) -> MinimalFailure | None:
    """Leave out what the failure of `seed` does not need; returns None if it does not fail.

    `progress` is called with the name of the next fault or bend to leave out.
    """
    draw, begin, _ = simulator_for(protocol)
    scenario = draw(seed)
    outcome, runs = begin(seed, scenario).execute(seconds), 1
    if outcome.violation is None:
        return None
    invariant = outcome.violation.invariant
    left_out: list[str] = []
    sharing = [] if scenario.sharing is None else [LOCK_CLIENTS]
    for name in [*sharing, *scenario.rates, *scenario.bends]:
        if runs == MAX_RUNS:
            break
        if progress is not None:
            progress(name)
        smaller = _scenario_without(scenario, name)
        again = begin(seed, smaller).execute(seconds)
        runs += 1
        if again.violation is not None and again.violation.invariant == invariant:
            scenario, outcome = smaller, again
            left_out.append(name)
    return MinimalFailure(
        scenario, outcome, list(scenario.rates), list(scenario.bends), left_out, runs
    )


def _scenario_without(scenario: Scenario, name: str) -> Scenario:
    """The scenario without a kind of fault, a bend, or the clients that share."""
    if name == LOCK_CLIENTS:
        return msgspec.structs.replace(scenario, sharing=None)
    return msgspec.structs.replace(
        scenario,
        rates={kind: rate for kind, rate in scenario.rates.items() if kind != name},
        bends={point: rate for point, rate in scenario.bends.items() if point != name},
    )
