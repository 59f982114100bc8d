"""Measures how many seeds it takes until the simulator finds a mutant.

A campaign runs seeds in order until an invariant is violated. Several campaigns with different
seeds show how much the result depends on luck.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from statistics import median

import msgspec
from msgspec.structs import replace

from raycons.errors import BadArgument
from raycons.lab.simulation.scenario import Scenario
from raycons.selftest.mutants.registry import Mutant, find
from raycons.selftest.simulation.campaign import DEFAULT_SECONDS, map_in_forks
from raycons.selftest.simulation.phases import SeedResult
from raycons.selftest.simulation.protocols import simulator_for

CAMPAIGN_STRIDE = 1_000_000  # between the first seeds of two campaigns


class Detection(msgspec.Struct, frozen=True):
    """Where a campaign found a mutant."""

    seed: int
    seeds: int  # how many it took, this one included
    invariant: str


class MutantResult(msgspec.Struct, frozen=True):
    """The results of all campaigns against one mutant."""

    name: str
    duty: str
    description: str
    source: str
    world: str
    campaigns: int
    found: int  # the number of campaigns that found it
    median_seeds: float | None
    min_seeds: int | None
    max_seeds: int | None  # None: at least one campaign did not find it
    invariants: dict[str, int]  # the violated ones, each with its number of campaigns
    replay: str  # the command that repeats the first detection; empty: there was none


class MutationReport(msgspec.Struct, frozen=True):
    """The campaigns against several mutants."""

    campaigns: int
    seeds: int  # the most that a campaign tries
    virtual_seconds: float
    mutants: list[MutantResult]


def run_unmutated(mutant: Mutant, seed: int, seconds: float = DEFAULT_SECONDS) -> SeedResult:
    """Run one seed in the mutant's world, without planting the mutant."""
    begin = simulator_for(mutant.protocol).begin
    return begin(seed, scenario_of(mutant, seed)).execute(seconds)


def scenario_of(mutant: Mutant, seed: int) -> Scenario:
    """A seed's scenario in the mutant's world.

    Only some worlds have locks, session reads, early cancellations or rising keys, and none has
    low limits in bytes.
    """
    drawn = simulator_for(mutant.protocol).draw(seed)
    drawn = replace(drawn, production=False, byte_limits={}, free_bytes=0, gather_s=0.0)
    drawn = replace(drawn, cancel_share=0.0, rising_share=0.0)
    return mutant.world(replace(drawn, sharing=None, levels=None, rtt_s=0.0))


def run_campaign(
    mutant: Mutant, first_seed: int, seeds: int, seconds: float = DEFAULT_SECONDS
) -> Detection | None:
    """Plant the mutant, and run seeds until one violates an invariant."""
    with mutant.applied():
        for seed in range(first_seed, first_seed + seeds):
            broken = run_unmutated(mutant, seed, seconds).violation
            if broken is not None:
                return Detection(seed, seed - first_seed + 1, broken.invariant)
    return None


def run_campaigns(
    mutants: Sequence[Mutant],
    campaigns: int = 5,
    seeds: int = 200,
    seconds: float = DEFAULT_SECONDS,
    jobs: int = 1,
    progress: Callable[[MutantResult], None] | None = None,
) -> MutationReport:
    """Run `campaigns` campaigns of at most `seeds` seeds against each of the mutants.

    The result does not depend on `jobs`, the number of processes; `progress` is called with each
    mutant's result, in their order. Raises BadArgument for numbers that are not positive.
    """
    if not (campaigns > 0 and 0 < seeds <= CAMPAIGN_STRIDE and seconds > 0 and jobs > 0):
        raise BadArgument(
            f"the search needs at least one campaign (got {campaigns}), 1 to {CAMPAIGN_STRIDE} "
            f"seeds (got {seeds}), a positive number of seconds (got {seconds}) and a process "
            f"(got {jobs})"
        )
    tasks = [
        (mutant.name, number * CAMPAIGN_STRIDE, seeds, seconds)
        for mutant in mutants
        for number in range(campaigns)
    ]
    detections = map_in_forks(_run_task, tasks, jobs)
    results: list[MutantResult] = []
    for mutant in mutants:
        results.append(summarize(mutant, [next(detections) for _ in range(campaigns)], seconds))
        if progress is not None:
            progress(results[-1])
    return MutationReport(campaigns, seeds, seconds, results)


def _run_task(task: tuple[str, int, int, float]) -> Detection | None:
    name, first_seed, seeds, seconds = task
    return run_campaign(find(name), first_seed, seeds, seconds)


def summarize(
    mutant: Mutant, detections: Sequence[Detection | None], seconds: float
) -> MutantResult:
    """Combine the results of all campaigns against one mutant."""
    hits = [detection for detection in detections if detection is not None]
    # A campaign without a detection counts as longer than all others.
    needed = [float(hit.seeds) for hit in hits] + [float("inf")] * (len(detections) - len(hits))
    middle = median(needed)
    length = "" if seconds == DEFAULT_SECONDS else f" --seconds {seconds:g}"
    return MutantResult(
        name=mutant.name,
        duty=mutant.duty,
        description=mutant.description,
        source=mutant.source,
        world=mutant.world.__name__.replace("_", " "),
        campaigns=len(detections),
        found=len(hits),
        median_seeds=None if middle == float("inf") else middle,
        min_seeds=min((hit.seeds for hit in hits), default=None),
        max_seeds=max(hit.seeds for hit in hits) if len(hits) == len(detections) else None,
        invariants=dict(Counter(hit.invariant for hit in hits).most_common()),
        replay=f"raycons mutants {mutant.name} --seed {hits[0].seed}{length}" if hits else "",
    )
