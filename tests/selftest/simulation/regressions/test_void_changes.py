"""With separate roles, a deposed leader's change of members stays void on every member."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.lab.simulation.environment.network import Network, NetworkConditions
from raycons.lab.simulation.processes.clients import ClientProcess
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.lab.simulation.world import World
from raycons.runtime.member import opening
from raycons.runtime.member.engine import Engine
from raycons.runtime.member.protocol import Action, AddLearner, ReserveId
from raycons.runtime.state_machines.contract import VERSION, State
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.selftest.mutants import find

from .group import calm_scenario

BEFORE, AFTER = frozenset({3, 4, 5}), frozenset({4, 5, 7})
REMAINING = (1, 2, 4, 5, 6, 7)
WINDOW = 16


def make_machine(state: State) -> SessionTable:
    return SessionTable(KeyValueMachine(state), state)


def ignore(*_: Any) -> None: ...


class Script:
    """Proposers 1 and 2, acceptors 3 to 5, and replica 6. Acceptor 7 will replace 3.

    No invariants watch them, so that they can also play an older release.
    """

    def __init__(self, version: int) -> None:
        self.world = World(1)
        network = Network(self.world, self.world.random("network"), NetworkConditions())
        common = self.world, network, calm_scenario(protocol="multipaxos")
        roles = [*[Duty.PROPOSER] * 2, *[Duty.ACCEPTOR] * 3, Duty.REPLICA, Duty.ACCEPTOR]
        self.members: dict[int, Any] = {
            id: MemberProcess(id, *common, make_machine, ignore, duty=duty)
            for id, duty in enumerate(roles, 1)
        }
        peers = tuple(
            Peer(id, it.nonce, Role.VOTER if id in BEFORE else Role.LEARNER, duty=it.duty)
            for id, it in self.members.items()
        )
        first = Configuration(peers[:-1], 7, version=version, window=WINDOW)
        for id, member in self.members.items():
            member.bootstrap(first if id in first.ids else Configuration((), 1))
            network.add(member)
        self.client = ClientProcess(-1, *common, self.members)
        self.client.start()

    def step(self, seconds: float, crash: Iterable[int] = (), start: Iterable[int] = ()) -> None:
        for id in crash:
            self.members[id].disk.sync()
            self.members[id].crash()
        for id in start:
            self.members[id].start()
        self.client.end_turn()
        self.world.run(self.world.now + seconds)

    def put(self, seconds: float) -> None:
        self.client.core.submit(Put(b"key", b""), self.client.now + seconds, ignore)
        self.step(seconds)

    def change(self, action: Action, seconds: float) -> None:
        based_on = self.members[1].engine.replica.configuration_index
        self.client.core.change_members(action, based_on, self.client.now + seconds, ignore)
        self.step(seconds)

    def choose_rival_changes(self) -> None:
        self.step(1, start=(1, 3, 4, 5, 6))
        self.put(1)
        self.change(ReserveId(), 1)
        self.change(AddLearner(7, self.members[7].nonce, "host", replaces=3), 1)
        # Leader 1 gets a put and a change to acceptor 3 only.
        self.step(0, crash=(4, 5))
        self.put(0.02)
        self.change(ReserveId(), 0.1)
        self.step(1, crash=(1, 3))
        # Leader 2 promotes 7 in the slot of the put, and fails.
        self.step(0, start=(2, 4, 5, 7))
        second = self.members[2].engine.replica
        self.world.run(
            self.world.now + 5, lambda: bool(second.leadership and second.leadership.changes.slot)
        )
        self.step(0.1, crash=(2,))
        # Leader 1 gets both changes chosen.
        self.step(2, crash=(5,), start=(1, 3))
        self.step(2, start=(2, 5))

    def voters(self) -> set[frozenset[int]]:
        return {self.members[id].engine.replica.configuration.voters for id in REMAINING}


@contextmanager
def release_0_7() -> Iterator[None]:
    """Members that start meanwhile stay at format 6, and store void changes."""
    with find("void-change-stored").applied(), pytest.MonkeyPatch.context() as patch:
        patch.setattr(opening, "Engine", lambda **it: Engine(**it | {"version": 6}))
        yield


def test_a_void_change_does_not_return_with_a_restart() -> None:
    script = Script(VERSION)
    script.choose_rival_changes()
    script.put(1)
    script.step(0, crash=REMAINING, start=REMAINING)
    assert script.voters() == {AFTER}


def test_a_stored_void_change_is_dropped_if_it_is_not_in_force_yet() -> None:
    with release_0_7():
        script = Script(6)
        script.choose_rival_changes()
    script.step(0, crash=REMAINING, start=REMAINING)
    assert script.voters() == {AFTER}


def test_the_next_change_replaces_a_stored_void_change_that_is_in_force() -> None:
    with release_0_7():
        script = Script(6)
        script.choose_rival_changes()
        script.put(1)
    script.step(0, crash=script.members, start=REMAINING)
    assert script.voters() == {BEFORE, AFTER}
    script.step(5)  # the leader takes 7 for a joining member, and promotes it again
    assert script.voters() == {AFTER}
    assert {script.members[id].engine.configuration.version for id in REMAINING} == {VERSION}
