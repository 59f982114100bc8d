"""Every marked point of the code is varied by the simulator, which finds rare bugs this way."""

import msgspec
import pytest
from click.testing import CliRunner

from raycons.cli.tools.simulate import command
from raycons.consensus.paxos.multipaxos.leader import Leader as PaxosLeader
from raycons.consensus.raft.leader import Leader
from raycons.lab.simulation.buggify import (
    MULTIPAXOS_BENDS,
    MULTIPAXOS_POINTS,
    POINTS,
    WRAPPERS,
    instrumented_parts,
)
from raycons.lab.simulation.scenario import draw, draw_seed
from raycons.lab.simulation.world import World
from raycons.selftest.simulation.members import VirtualMember
from raycons.selftest.simulation.rare_events import RAFT_EVENTS, never_reached
from raycons.selftest.simulation.run import LogRun
from raycons.util.buggify import buggify_points


def bent_run(seed: int, bends: dict[str, float], protocol: str = "raft") -> LogRun:
    scenario = draw(World(seed).random("scenario"), protocol)
    return LogRun(seed, msgspec.structs.replace(scenario, bends=bends, rates={}, voters=3))


def a_member(run: LogRun) -> VirtualMember:
    member = run.members[1]
    member.start()
    return member


def test_every_point_is_marked_once_and_has_a_bend() -> None:
    engine = a_member(bent_run(1, {})).engine
    assert engine is not None
    kinds = [Leader, *map(type, instrumented_parts(engine))]
    found = [point for kind in kinds for point, _ in buggify_points(kind)]
    assert sorted([*found, "late-sync"]) == sorted(POINTS)
    of_raft = [point for point in WRAPPERS if point not in MULTIPAXOS_POINTS | MULTIPAXOS_BENDS]
    assert sorted(found) == sorted(of_raft)


@pytest.mark.slow
def test_multipaxos_has_points_of_its_own() -> None:
    bends = {**POINTS, **dict.fromkeys(MULTIPAXOS_POINTS, 0.5)}
    run = bent_run(1, bends, "multipaxos")
    engine = a_member(run).engine
    assert engine is not None
    kinds = [PaxosLeader, *map(type, instrumented_parts(engine))]
    found = {point for kind in kinds for point, _ in buggify_points(kind)}
    assert found == set(WRAPPERS) - {"early-snapshot"}
    reached: set[str] = set()
    for seed in range(4):
        outcome = bent_run(seed, bends, "multipaxos").execute(5.0)
        assert outcome.violation is None, (seed, outcome.violation)
        reached |= {name for name in outcome.coverage if name.startswith("bend ")}
    assert reached == {f"bend {point}" for point in [*found - {*MULTIPAXOS_BENDS}, "late-sync"]}


@pytest.mark.slow
def test_only_the_points_that_a_seed_drew_are_bent() -> None:
    plain, bent = a_member(bent_run(1, {})).engine, a_member(bent_run(1, POINTS)).engine
    assert plain is not None and bent is not None
    for part in instrumented_parts(plain):
        assert not {name for _, name in buggify_points(type(part))} & set(vars(part))
    for part in instrumented_parts(bent):
        assert {name for _, name in buggify_points(type(part))} <= set(vars(part))


@pytest.mark.slow
def test_every_point_is_reached_and_breaks_nothing() -> None:
    reached: set[str] = set()
    for seed in range(3):
        run = bent_run(seed, POINTS)
        outcome = run.execute(5.0)
        assert outcome.violation is None, (seed, outcome.violation)
        reached |= {name for name in outcome.coverage if name.startswith("bend ")}
    assert reached == {f"bend {point}" for point in POINTS}


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_leaders_linger_in_the_seeds_with_a_load(protocol: str) -> None:
    assert {draw_seed(seed, protocol).linger_share > 0 for seed in range(20)} == {False, True}
    scenario = msgspec.structs.replace(bent_run(7, {}, protocol).scenario, linger_share=2.0)
    outcome = LogRun(7, scenario).execute(2.0)
    assert outcome.violation is None
    assert outcome.coverage["lingered"]


def test_what_was_never_reached_is_named_and_may_be_an_error() -> None:
    assert never_reached({}) == list(RAFT_EVENTS)
    arguments = ["--seeds", "1", "--seconds", "0.1"]
    told = CliRunner().invoke(command, arguments)
    assert told.exit_code == 0, told.output
    assert "never reached: " in told.output and "fault bit-rot" in told.output
    assert CliRunner().invoke(command, [*arguments, "--require-coverage"]).exit_code == 3
