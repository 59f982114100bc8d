"""Short and long campaigns with MultiPaxos."""

from collections import Counter

import pytest
from msgspec.structs import replace

from raycons.config import RaftSettings, Roles
from raycons.consensus.configuration import Duty
from raycons.lab.simulation.scenario import COLOCATED_ONLY_FAULTS, draw, with_separate_roles
from raycons.lab.simulation.world import World
from raycons.selftest.simulation.campaign import simulate
from raycons.selftest.simulation.determinism import check_determinism
from raycons.selftest.simulation.protocols import simulator_for
from raycons.selftest.simulation.run import LogRun
from tests.scheduling import JOBS
from tests.selftest.seeds import first_seed, replay

SEEDS = 7
MORE_SEEDS = 50
SEEDS_APART = 25  # beside those among all seeds

# What must have happened in a campaign that proves something, at the least for each seed.
LEAST_PER_SEED = {
    "committed": 100,
    "messages": 1000,
    "became-leader": 1,
    "fault crash": 0.5,
    "fault partition": 0.5,
    "log-compacted": 2,
    "sent Promise": 3,
    "sent CatchUp": 1,
    "sent Chosen": 1,
    "result PutDone": 10,
    "result RangeDone": 10,
}


def check(seeds: int, protocol: str = "multipaxos", first: int = 0, jobs: int = 1) -> None:
    found = simulate(protocol, seeds, first, jobs=jobs)
    for finding in found.violations:
        story = "\n".join(finding.story[-40:])
        pytest.fail(f"{finding.invariant}: {finding.message}\n{finding.replay}\n{story}")
    coverage = Counter(found.coverage)
    assert {
        name: coverage[name]
        for name, least in LEAST_PER_SEED.items()
        if coverage[name] < least * seeds
    } == {}, replay(found)


@pytest.mark.slow
def test_a_short_campaign_finds_nothing_and_proves_something() -> None:
    check(SEEDS)


@pytest.mark.long
@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    ("protocol", "seeds"), [("multipaxos", MORE_SEEDS), ("multipaxos-apart", SEEDS_APART)]
)
def test_a_long_campaign_finds_nothing(protocol: str, seeds: int) -> None:
    check(seeds, protocol, first_seed(SEEDS), jobs=JOBS)


@pytest.mark.long
def test_a_seed_is_the_same_in_every_process() -> None:
    assert check_determinism([3], 5.0, "multipaxos") == []


def test_the_scenario_is_rafts_but_for_its_own_part() -> None:
    for seed in range(20):
        raft = draw(World(seed).random("scenario"))
        paxos = draw(World(seed).random("scenario"), "multipaxos")
        left_out = () if paxos.roles is None else COLOCATED_ONLY_FAULTS
        rates = {kind: rate for kind, rate in raft.rates.items() if kind not in left_out}
        assert (raft.raft, rates, raft.voters) == (paxos.raft, paxos.rates, paxos.voters)
        assert (raft.window, paxos.protocol) == (0, "multipaxos")
        assert paxos.window > 0


def test_one_campaign_has_the_roles_apart_in_every_seed() -> None:
    drawn = [simulator_for("multipaxos-apart").draw(seed) for seed in range(20)]
    assert all(scenario.roles is not None for scenario in drawn)
    assert {scenario.window for scenario in drawn} > {1, 2}
    assert {scenario.roles.proxies for scenario in drawn if scenario.roles} > {0}


@pytest.mark.slow
@pytest.mark.parametrize("proxies", [0, 2])
def test_busy_replicas_forward_shared_entries(proxies: int) -> None:
    drawn = replace(draw(World(0).random("scenario"), "multipaxos"), rates={}, raft=RaftSettings())
    busy = replace(drawn, clients=6, concurrency=1, think_s=0.002, value_bytes=8, linger_share=2.0)
    outcome = LogRun(0, with_separate_roles(busy, Roles(proxies=proxies))).execute(2.0)
    assert outcome.violation is None
    assert outcome.coverage["lingered"] and outcome.coverage["shared entries forwarded"]


@pytest.mark.slow
def test_a_lost_replica_is_succeeded_though_the_rest_are_no_majority() -> None:
    drawn = replace(draw(World(0).random("scenario"), "multipaxos"), rates={}, raft=RaftSettings())
    run = LogRun(
        0, with_separate_roles(drawn, Roles(proposers=2, proxies=2, acceptors=3, replicas=2))
    )

    def lose(_: object) -> None:
        run.operator.decommission(run.members[8])
        run.operator.change_members()

    def repair(_: object) -> None:
        if run.operator.latest_configuration()[1].peer(8) is not None:
            run.operator.change_members()

    run.world.after(1.0, lose)
    for number in range(10):
        run.world.after(2.0 + number, repair)
    outcome = run.execute(14.0)
    assert outcome.violation is None
    _, configuration = run.operator.latest_configuration()
    assert configuration.peer(8) is None
    assert len(configuration.playing(Duty.REPLICA)) == 2


@pytest.mark.slow
def test_the_healed_quorum_covers_a_removal_that_waits_for_the_window() -> None:
    found = simulate("multipaxos", 1, 1_798_851_709, seconds=5.0)
    assert not found.violations
    assert found.coverage["core healed"] and found.coverage["order RemoveReplica OutcomeUnknown"]
