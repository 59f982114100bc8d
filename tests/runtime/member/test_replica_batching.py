"""With separate roles, a replica batches commands, and each keeps its own answer or refusal."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from raycons.config import Roles
from raycons.consensus.contract import Refusal
from raycons.consensus.paxos.multipaxos.messages import Accept
from raycons.runtime.member.protocol import (
    GROUP,
    Answer,
    DiskFull,
    IndexAssigned,
    RefusalCode,
    Refused,
    Submit,
)
from raycons.runtime.member.serving import requests
from raycons.runtime.member.serving.linger import REPLICA_WAIT_S
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import Delete, PutDone, Txn
from raycons.runtime.state_machines.sessions.commands import SHARED_FORMAT, OpenSession
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.runtime.store.free_space import FreeSpace, SpaceLevel
from tests.consensus.paxos.multipaxos.test_apart import founders
from tests.runtime.member import harness
from tests.runtime.member.test_shared_entries import PUT, encode, execute, results
from tests.runtime.member.test_shell import Rig

REPLICA = 6
THREE = (1, 2, 3)
CROWD = range(1, 31)
DONE = {client: [(PutDone(client),)] for client in THREE}
LOST = {client: [RefusalCode.LEADERSHIP_LOST] for client in THREE}


class Node(harness.Node):
    """Has the real state machine, and records what it forwards and what each client receives."""

    def __init__(self, *arguments: Any) -> None:
        self.forwarded: list[Submit] = []
        self.replies: dict[int, list[Any]] = {}
        super().__init__(*arguments)

    def _make_machine(self, state: Any) -> Any:
        return SessionTable(KeyValueMachine(state), state)

    def send(self, to: int, message: Any) -> None:
        if type(message) is Submit:
            self.forwarded.append(message)
        super().send(to, message)

    def respond(self, client: int, message: Answer | Refused) -> None:
        assert message.request == 100 + client
        reply = results(message.body) if isinstance(message, Answer) else message.code
        self.replies.setdefault(client, []).append(reply)


class Group:
    """Separate roles, and clients of one replica with a session each."""

    def __init__(self, version: int = SHARED_FORMAT) -> None:
        first = replace(founders(Roles(replicas=2, proxies=0)), version=version, window=64)
        self.world = world = harness.World(founded=False, handled=dict.fromkeys(first.ids, version))
        for peer in first.peers:
            store = harness.RecordingStore()
            harness.bootstrap(store, harness.GROUP, peer.id, 0, first, "multipaxos", peer.duty)
            world.nodes[peer.id] = Node(world, peer.id, store)
        world.run(1)
        self.node: Any = world.nodes[REPLICA]
        self.engine = self.node.engine
        self._submit({id: encode(OpenSession(b"%16d" % id, 60.0)) for id in CROWD})
        self._sessions = {id: opened.session for id, [opened] in self.replies().items()}

    def _submit(self, payloads: dict[int, bytes]) -> int:
        self.node.forwarded.clear()
        for client, payload in payloads.items():
            self.engine.handle_client(client, Submit(100 + client, 0, payload), self.world.now)
        self.engine.end_of_turn(self.world.now)
        return len(self.node.forwarded)

    def turn(self, *clients: int, operation: Any = PUT) -> int:
        """These clients write in one turn; returns the number of messages to the leader."""
        return self._submit({id: execute(self._sessions[id], operation) for id in clients})

    def replies(self, seconds: float = 0.2) -> dict[int, list[Any]]:
        self.world.run(seconds)
        replies, self.node.replies = self.node.replies, {}
        return replies


@pytest.mark.parametrize(("version", "messages"), [(SHARED_FORMAT, 1), (SHARED_FORMAT - 1, 3)])
def test_a_turn_is_one_message_once_all_members_can_read_it(version: int, messages: int) -> None:
    group = Group(version)
    assert group.turn(*THREE) == messages
    assert group.replies() == DONE


@pytest.mark.parametrize(("room_bytes", "expected"), [(10_000, DONE), (0, LOST)])
def test_an_entry_that_is_applied_before_its_index_arrives_is_answered_while_it_is_recent(
    monkeypatch: pytest.MonkeyPatch, room_bytes: int, expected: dict[int, Any]
) -> None:
    monkeypatch.setattr(requests, "MAX_RECENT_BYTES", room_bytes)
    group, late = Group(), []
    group.world.loses = lambda message: type(message) is IndexAssigned and not late.append(message)
    group.turn(*THREE)
    group.turn(4)
    assert group.replies() == {}
    group.world.loses = lambda message: False
    group.world.deliver(group.world.leader(), REPLICA, late[0])
    assert group.replies() == expected
    group.turn(*reversed(THREE))
    assert group.replies() == DONE


@pytest.mark.parametrize("lost", [Submit, IndexAssigned, Accept])
def test_all_clients_retry_if_the_leader_changes(lost: type) -> None:
    group = Group()
    group.world.loses = lambda message: type(message) is lost
    group.turn(*THREE)
    assert group.replies(0.02) == {}
    group.world.crash(group.world.leader())
    group.world.loses = lambda message: False
    assert group.replies(1) == LOST
    group.turn(*THREE)
    assert group.replies() == DONE


def test_all_clients_get_the_refusal_of_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    group = Group()
    monkeypatch.setattr(type(group.engine.replica), "propose", lambda *_: Refusal("overloaded", 1))
    group.turn(*THREE)
    assert group.replies() == {client: [RefusalCode.OVERLOADED] for client in THREE}


def test_all_clients_retry_if_the_leader_still_writes_an_older_format() -> None:
    group = Group(SHARED_FORMAT - 1)
    group.engine._service.shares_entries = lambda version: True
    group.turn(*THREE)
    assert group.replies() == LOST


def test_a_command_that_frees_space_passes_full_disks_among_others() -> None:
    async def run() -> None:
        first = replace(founders(Roles(replicas=2, proxies=0)), version=SHARED_FORMAT)
        rig = Rig(3, protocol="multipaxos", id=REPLICA, first=first)
        rig.shell.engine.replica.leader = 1
        rig.shell.received(REPLICA + 1, GROUP, DiskFull())
        rig.shell.has_room(FreeSpace(SpaceLevel.NONE, 10**6, False, 0, 0))
        freeing = Submit(1, 0, execute(2, Txn((), (Delete(b"old"), PUT), ())), freeing=(0,))
        for client in THREE:
            message = freeing if client == 2 else Submit(1, 0, execute(client, PUT))
            rig.shell.client_received(client, GROUP, message)
        rig.shell.turn_over()
        await rig.shell.stop()
        assert not rig.failures
        refusals = {client: message.code for client, message in rig.wire.responses}
        assert refusals == dict.fromkeys((1, 3), RefusalCode.NO_ROOM)
        assert [it.payload for _, it in rig.wire.sent if type(it) is Submit] == [freeing.payload]

    asyncio.run(run())


def after_a_burst(load: float = 1.0, clients: int = len(CROWD)) -> Group:
    """A replica with this load, whose clients have all had a command at the leader at once."""
    group = Group()
    group.engine.set_load(load)
    group.turn(*CROWD[: min(3, clients)])
    group.turn(*CROWD[3:clients])
    assert len(group.replies()) == clients
    return group


def test_a_busy_replica_waits_for_its_clients() -> None:
    group = after_a_burst()
    assert [group.turn(client) for client in CROWD] == [0] * 29 + [1]


def test_a_client_that_is_left_alone_waits_once() -> None:
    group = after_a_burst()
    assert not group.turn(1)
    group.world.run(0.9 * REPLICA_WAIT_S)
    assert not group.node.forwarded
    group.world.run(0.11 * REPLICA_WAIT_S)
    assert group.node.forwarded
    assert group.turn(1)


@pytest.mark.parametrize(("load", "clients"), [(1.0, 1), (0.2, 30)])
def test_one_client_or_a_light_load_never_waits(load: float, clients: int) -> None:
    assert after_a_burst(load, clients).turn(1)


@pytest.mark.slow
def test_a_deletion_ends_the_wait_and_has_its_own_entry() -> None:
    group = after_a_burst()
    assert not group.turn(1, 2)
    assert group.turn(3, operation=Delete(b"key")) == 2


def test_waiting_commands_are_refused_without_a_leader() -> None:
    group = after_a_burst()
    assert not group.turn(*THREE)
    group.engine.replica.become_follower(0, group.world.now, "the leader is silent")
    assert not group.turn()
    assert group.node.replies == {client: [RefusalCode.UNAVAILABLE] for client in THREE}


def test_an_expiry_follows_the_waiting_commands() -> None:
    group = after_a_burst()
    assert not group.turn(1)
    group.engine._due._next_command = lambda now: b"expiry"
    group.engine._due.step(group.world.now)
    assert [each.payload == b"expiry" for each in group.node.forwarded] == [False, True]
