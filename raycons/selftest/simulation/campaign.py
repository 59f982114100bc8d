"""Campaigns: many seeds, run in one or several processes, and their combined result.

The result also counts faults, elections and other events: a campaign without them proves nothing.
"""

import multiprocessing
import time
import warnings
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial

import msgspec

from raycons.errors import BadArgument
from raycons.selftest.simulation.phases import SeedResult
from raycons.selftest.simulation.protocols import SIMULATORS, simulator_for
from raycons.selftest.simulation.rare_events import never_reached

PROTOCOLS = tuple(SIMULATORS)
DEFAULT_SECONDS = 20.0
SEEDS_PER_CHUNK = 4  # how many a process receives at a time


class SeedFailure(msgspec.Struct, frozen=True):
    """A violated invariant, and how to reproduce it."""

    seed: int
    step: int
    time_s: float  # virtual
    invariant: str
    message: str
    replay: str  # the command that reproduces it
    story: list[str]  # the last events before it


class CampaignResult(msgspec.Struct, frozen=True):
    """A campaign's result; times are real seconds unless they are marked as virtual."""

    protocol: str
    first_seed: int
    seeds: int
    virtual_seconds: float  # of faults in each seed; the recovery comes after them
    violations: list[SeedFailure]
    duration_s: float
    seeds_per_second: float
    events: int
    events_per_second: float
    coverage: dict[str, int]
    never_reached: list[str]  # of the listed rare events; see `rare_events`
    trace: str  # a checksum over all seeds: equal for equal campaigns


def simulate(
    protocol: str,
    seeds: int,
    first_seed: int = 0,
    seconds: float = DEFAULT_SECONDS,
    jobs: int = 1,
    progress: Callable[[SeedResult], None] | None = None,
) -> CampaignResult:
    """Run `seeds` seeds from `first_seed` on, each with `seconds` virtual seconds of faults.

    Args:
        protocol: which protocol the groups run; one of `PROTOCOLS`.
        seeds: how many seeds.
        first_seed: the first of them.
        seconds: virtual seconds with faults in each seed, without the recovery.
        jobs: how many processes share the work. The result does not depend on it.
        progress: called with each seed's outcome, in the order of the seeds.

    Raises BadArgument for an unknown protocol, or numbers that are not positive.
    """
    listed = simulator_for(protocol).listed
    if seeds < 1 or seconds <= 0 or jobs < 1:
        raise BadArgument(
            f"a campaign needs at least one seed (got {seeds}), one process (got {jobs}) and a "
            f"positive number of seconds (got {seconds})"
        )
    began = time.perf_counter()
    findings: list[SeedFailure] = []
    coverage: Counter[str] = Counter()
    events, trace = 0, 0
    run = partial(simulator_for(protocol).run, seconds=seconds)
    for outcome in map_in_forks(run, range(first_seed, first_seed + seeds), jobs, SEEDS_PER_CHUNK):
        events += outcome.events
        trace = hash((trace, outcome.trace))
        coverage.update(outcome.coverage)
        if outcome.violation is not None:
            findings.append(_seed_failure(protocol, seconds, outcome))
        if progress is not None:
            progress(outcome)
    duration_s = time.perf_counter() - began
    return CampaignResult(
        protocol=protocol,
        first_seed=first_seed,
        seeds=seeds,
        virtual_seconds=seconds,
        violations=findings,
        duration_s=round(duration_s, 3),
        seeds_per_second=round(seeds / duration_s, 3),
        events=events,
        events_per_second=round(events / duration_s, 1),
        coverage=dict(sorted(coverage.items())),
        never_reached=never_reached(coverage, listed),
        trace=f"{trace & 0xFFFFFFFFFFFFFFFF:016x}",
    )


def map_in_forks[T, R](
    run: Callable[[T], R], items: Iterable[T], jobs: int, chunk: int = 1
) -> Iterator[R]:
    """The results in order, from `jobs` processes that each take `chunk` items at a time."""
    if jobs == 1:
        yield from map(run, items)
        return
    # Fork, so that a bug that a test has planted also exists in the worker processes.
    with warnings.catch_warnings(action="ignore"):  # about other threads; simulations need none
        pool = multiprocessing.get_context("fork").Pool(jobs)
    with pool:
        yield from pool.imap(run, items, chunk)


def _seed_failure(protocol: str, seconds: float, outcome: SeedResult) -> SeedFailure:
    broken = outcome.violation
    assert broken is not None
    length = "" if seconds == DEFAULT_SECONDS else f" --seconds {seconds:g}"
    return SeedFailure(
        seed=outcome.seed,
        step=broken.step,
        time_s=broken.time_s,
        invariant=broken.invariant,
        message=broken.message,
        replay=f"raycons simulate --protocol {protocol} --seed {outcome.seed}{length}",
        story=outcome.story,
    )
