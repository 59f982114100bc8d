"""The end of a seed: only a quorum is healed, and clients must be able to write again."""

from random import Random

import msgspec
import pytest

from raycons.consensus import quorum
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.errors import StoreError
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.lab.simulation.scenario import draw
from raycons.lab.simulation.world import Violation, World
from raycons.selftest.simulation.caspaxos.run import RegisterRun
from raycons.selftest.simulation.nemesis.healed_quorum import choose_quorum_to_heal
from raycons.selftest.simulation.run import LogRun
from tests.selftest.simulation.regressions.group import Group


def members(voters: list[int], leaving: tuple[int, ...] = (), joining: int = 0) -> Configuration:
    peers = [Peer(id, id, Role.VOTER) for id in voters]
    peers += [Peer(id, id, Role.LEARNER, leaving=True) for id in leaving]
    peers += [Peer(joining, joining, Role.JOINING)] if joining else []
    return Configuration(tuple(peers), 10)


def cores(configurations: list[Configuration], sound: list[int]) -> set[frozenset[int]]:
    found = (choose_quorum_to_heal(Random(seed), configurations, sound) for seed in range(50))
    return {core for core in found if core is not None}


def test_a_core_is_any_smallest_quorum_of_the_sound() -> None:
    assert cores([members([1, 2, 3])], [1, 2, 3, 4]) == {
        frozenset({1, 2}),
        frozenset({1, 3}),
        frozenset({2, 3}),
    }
    assert cores([members([1, 2, 3])], [1, 3]) == {frozenset({1, 3})}
    assert cores([members([1, 2, 3])], [3]) == set()


def test_a_core_is_a_quorum_of_both_halves_and_includes_joining_members() -> None:
    joint = members([1, 2, 4], leaving=(3,))
    assert all(len(core & {1, 2, 4}) > 1 for core in cores([joint], [1, 2, 3, 4]))
    assert all(5 in core for core in cores([members([1, 2, 3], joining=5)], [1, 2, 3, 5]))
    assert cores([members([1, 2, 3], joining=5)], [1, 2, 3]) == set()


def execute(seed: int) -> tuple[str | None, dict[str, int]]:
    scenario = draw(World(seed).random("scenario"))
    calm = msgspec.structs.replace(scenario, rates={}, bends={}, voters=3, learners=0)
    outcome = LogRun(seed, calm).execute(1.0)
    return outcome.violation and outcome.violation.invariant, outcome.coverage


@pytest.mark.slow
def test_a_bare_quorum_makes_progress() -> None:
    for seed in range(3):
        violation, coverage = execute(seed)
        assert violation is None
        assert coverage["core healed"] == 1
        assert sum(count for name, count in coverage.items() if "doom" in name) == 1


def test_nobody_keeps_a_slow_disk_while_only_a_quorum_is_healed() -> None:
    run = LogRun(0)
    for member in run.members.values():
        member.disk.slowness = 50.0
    run.nemesis.heal_only(frozenset({1, 2}))
    assert {member.disk.slowness for member in run.members.values()} == {1.0}


def victims(run: LogRun) -> set[object]:
    return {run.operator._choose_victim() for _ in range(20)}


def test_no_second_disk_is_lost_before_the_replacement_of_the_first_has_committed() -> None:
    group = Group()
    run, leader = group._run, group.await_leader()
    lost = group.members[leader.id % 3 + 1]
    meanwhile: set[object] = set()

    def look(_: None) -> None:
        if lost.id in leader.committed_configuration.outgoing - leader.mirror.configuration.ids:
            meanwhile.update(victims(run))
        run.world.after(0.0002, look, None)  # more often than a disk syncs

    look(None)
    run.operator.decommission(lost)
    group.replace(lost)
    group.wait(1.0)
    assert meanwhile == {None, group.members[4]}  # the old voters need both that are left
    assert leader in victims(run)


@pytest.mark.slow
def test_a_member_with_a_failed_disk_restarts_only_when_all_faults_end() -> None:
    scenario = draw(World(0).random("scenario"))
    calm = msgspec.structs.replace(scenario, rates={}, bends={}, voters=3, learners=0)
    run = LogRun(0, calm)
    for member in run.members.values():
        member.start()
    doomed = run.members[3]
    for fate in range(8):
        run.world.run(run.world.now + 0.5)
        doomed._disk_failed(StoreError(f"failure {fate}"))
        run.nemesis.heal_only(frozenset({1, 2}))
        run.world.run(run.world.now + 2.0)
        assert not doomed.running
        run.nemesis.stop_faults()
        assert doomed.running


@pytest.mark.parametrize(
    ("error", "invariant"),
    [(KeyError("x"), "no-exception"), (Violation("recovery", "nothing is there"), "recovery")],
)
@pytest.mark.parametrize("kind", [LogRun, RegisterRun])
def test_what_a_process_raises_that_the_healing_starts_is_a_violation(
    monkeypatch: pytest.MonkeyPatch,
    kind: type[LogRun] | type[RegisterRun],
    error: Exception,
    invariant: str,
) -> None:
    def fail(member: MemberProcess) -> None:
        raise error

    monkeypatch.setattr(MemberProcess, "restart", fail)
    broken = kind(0).execute(0.5).violation
    assert broken is not None
    assert (broken.invariant, broken.step > 0, broken.time_s > 0.0) == (invariant, True, True)


@pytest.mark.slow
def test_a_group_that_needs_everybody_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quorum, "majority", lambda size: size)
    assert [execute(seed)[0] for seed in range(3)] == ["progress"] * 3
