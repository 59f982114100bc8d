"""A member that cannot serve a user's object hands over, and all learn of a deadly query."""

from collections.abc import Callable
from random import Random
from typing import Any

import msgspec
import pytest

from raycons.runtime.member.process.object_upkeep import UPKEEP_S, ObjectUpkeep
from raycons.runtime.member.protocol import (
    ChangeMembership,
    CopyReport,
    MembershipChanged,
    Read,
    RefusalCode,
    TransferLeadership,
)
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.process.host import Host
from raycons.runtime.state_machines.contract import State
from raycons.runtime.state_machines.kv.objects import Query

from . import harness


class SlowHost(Host):
    """A restore lasts until `finish`."""

    can_fork = True
    is_slow = False

    def start(self, work: Callable[[], None]) -> None:
        self.finish = work
        if not self.is_slow:
            work()


class World(harness.World):
    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.machines: dict[int, ObjectMachine] = {}
        self.hosts = {id: SlowHost() for id in (1, 2, 3)}
        monkeypatch.setattr(
            harness.Node, "_make_machine", lambda node, state: self._make(node, state=state)
        )
        super().__init__()
        self.run(2)

    def _make(self, node: harness.Node, *, state: State) -> Any:
        machine = self.machines[node.id] = ObjectMachine(state, host=self.hosts[node.id])
        upkeep = ObjectUpkeep(machine, self.hosts[node.id], Random(1))

        def step() -> None:
            upkeep.step(node.engine, self.now)
            node.engine.end_of_turn(self.now)
            self.after(UPKEEP_S, step)

        self.after(0.0, step)
        return machine.with_sessions()

    def restore(self, *ids: int) -> None:
        for id in ids:
            self.hosts[id].is_slow = True
            self.machines[id].lifecycle.invalidate()
        self.run(3)

    def transfer(self, to: int) -> Any:
        self.client(self.leader(), ChangeMembership(1, 0, TransferLeadership(to)))
        self.run(5)
        return next(each for _, each in reversed(self.responses) if hasattr(each, "request"))


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    return World(monkeypatch)


def test_a_restoring_leader_hands_over_to_the_first_member_that_is_ready(world: World) -> None:
    leader, (_, ready) = world.leader(), {1, 2, 3} - {world.leader()}
    world.restore(1, 2, 3)
    assert world.leader() == leader
    world.hosts[ready].finish()
    world.run(1)
    assert world.leader() == ready


def test_a_restoring_leader_refuses_the_reads_that_wait_without_counting_them(world: World) -> None:
    leader, (_, ready) = world.leader(), {1, 2, 3} - {world.leader()}
    world.restore(1, 2, 3)
    world.submit(leader, b"")  # which it cannot apply
    world.run(1)
    world.client(leader, Read(77, 0, 0, msgspec.msgpack.encode([Query("report", b"")])))
    world.hosts[ready].finish()
    world.run(2)
    [refusal] = [each for _, each in world.responses if getattr(each, "request", 0) == 77]
    assert refusal.code == RefusalCode.UNAVAILABLE


def test_a_transfer_waits_for_its_target_or_chooses_one_that_can_serve(world: World) -> None:
    slow, ready = {1, 2, 3} - {world.leader()}
    world.restore(slow)
    assert world.transfer(slow).code == RefusalCode.UNAVAILABLE
    assert world.transfer(0) == MembershipChanged(1, 0, ready)
    world.hosts[slow].finish()
    world.run(1)
    assert world.transfer(slow) == MembershipChanged(1, 0, slow)


def test_a_restoring_member_declines_a_transfer_even_if_its_reports_are_lost(world: World) -> None:
    leader, slow = world.leader(), min({1, 2, 3} - {world.leader()})
    world.loses = lambda message: type(message) is CopyReport
    world.restore(slow)
    assert (world.transfer(slow).code, world.leader()) == (RefusalCode.UNAVAILABLE, leader)


def test_members_without_trouble_send_no_reports(world: World) -> None:
    world.run(3)
    world.loses = lambda message: type(message) is CopyReport and pytest.fail("a report")
    world.run(3)


def test_all_members_learn_of_a_deadly_query_until_the_next_version(world: World) -> None:
    isolated = [machine.queries.isolated for machine in world.machines.values()]
    isolated[0].note_deadly(["report"])
    world.run(1)
    isolated[1].begin_version(1)
    world.run(1)
    assert [each.deadly for each in isolated] == [("report",), (), ("report",)]


def test_a_new_leader_trusts_no_query(world: World) -> None:
    def isolates() -> bool:
        return world.machines[world.leader()].queries.isolated.is_risky(Query("report", b""))

    assert not isolates()
    world.transfer(0)
    assert isolates()
