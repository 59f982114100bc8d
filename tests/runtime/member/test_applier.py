"""Effects of committed entries besides the state, also when a snapshot replaces the entries."""

from typing import Any

import msgspec
import pytest

from raycons.config import MemberSettings
from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.consensus.contract import (
    Entry,
    EntryKind,
    HardState,
    InstallSnapshot,
    SnapshotMeta,
    StageChunk,
)
from raycons.runtime.member.protocol import Answer, RefusalCode, Refused
from raycons.runtime.member.serving.applier import LONG_BYTES, PREPARED_BYTES, Applier
from raycons.runtime.member.serving.requests import PendingCommand, PendingRequests
from raycons.runtime.member.storage.layout import bootstrap
from raycons.runtime.member.storage.paxos_storage import MultiPaxosStorage
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.store.memory import MemoryStore

from .harness import CLIENT, GROUP, RecordingMachine

FIRST = Configuration(
    tuple(Peer(id, 9, Role.LEARNER, duty=Duty.REPLICA) for id in (1, 2)), 3, window=4
)
WITHOUT_US = Configuration(FIRST.peers[1:], 4, window=4)


class World:
    """A replica without the engine around it; what it tells is remembered."""

    def __init__(self) -> None:
        self.responses: list[Any] = []
        self.events: list[tuple[str, int]] = []
        store = MemoryStore()
        bootstrap(store, GROUP, 1, 9, FIRST, "multipaxos")
        self.storage = MultiPaxosStorage(store, GROUP, MemberSettings())
        self.requests = PendingRequests(self)
        self.machine = RecordingMachine(self.storage.state)
        self.applier = Applier(
            self.storage,
            self.machine,
            self.requests,
            self,
            MemberSettings(),
            VERSION,
            self.requests.configuration_applied,
        )

    def send(self, to: int, message: Any) -> None:
        """See Ports."""

    def respond(self, client: int, message: Any) -> None:
        self.responses.append(message)

    def is_connected(self, client: int) -> bool:
        """See Ports."""
        return True

    def flush(self) -> None:
        """See Ports."""

    def flush_and_yield(self) -> None:
        """See Ports."""

    def sync(self, number: int) -> None:
        """See Ports."""

    def event(self, name: str, fields: dict[str, Any]) -> None:
        self.events.append((name, fields["index"]))

    def install(self, meta: SnapshotMeta) -> None:
        self.storage.stage(StageChunk(7, 0, msgspec.msgpack.encode([])))
        self.storage.install(InstallSnapshot(1, 7, meta, HardState(40, decided=meta.last[0])))
        self.applier.snapshot_installed()


@pytest.fixture
def world() -> World:
    return World()


def test_a_change_that_came_with_a_snapshot_begins_in_its_slot(world: World) -> None:
    world.install(SnapshotMeta((8, 3), 800, FIRST, 0, ((6, WITHOUT_US),)))
    world.applier.add([Entry(9, 3, EntryKind.NOOP, 0, 1, 900, b"")], 0.0)
    world.applier.apply(0.0)
    assert world.events == []
    world.applier.add([Entry(10, 3, EntryKind.NOOP, 0, 1, 900, b"")], 0.0)
    world.applier.apply(0.0)
    assert world.events == [("configuration", 6), ("removed", 6)]


def test_commands_that_a_snapshot_skips_end_with_an_unknown_outcome(world: World) -> None:
    for index in (7, 8, 9):
        world.requests.commands[index] = PendingCommand(3, CLIENT, 100 + index)
    world.install(SnapshotMeta((8, 3), 800, FIRST, 0))
    assert world.responses == [
        Refused(each, RefusalCode.LEADERSHIP_LOST, 0, "") for each in (107, 108)
    ]
    assert list(world.requests.commands) == [9]


def test_answers_to_long_commands_and_the_last_one_leave_before_the_work(world: World) -> None:
    commands = (b"a", b"b" * LONG_BYTES, b"c", b"d")
    entries = [
        Entry(index, 1, EntryKind.COMMAND, 0, 1, 900, data)
        for index, data in enumerate(commands, start=1)
    ]
    for entry in entries:
        world.requests.commands[entry.index] = PendingCommand(1, CLIENT, entry.index)
    world.applier.add(entries, 0.0)
    world.applier.apply(0.0)
    assert world.machine.told_early == [b"1", b"3"]
    assert world.responses == [Answer(entry.index, b"%d" % entry.index) for entry in entries]


def test_a_very_long_command_is_prepared_in_turns_of_its_own(world: World) -> None:
    commands = (b"a", bytes(PREPARED_BYTES), b"c")
    world.applier.add(
        [
            Entry(index, 1, EntryKind.COMMAND, 0, 1, 900, data)
            for index, data in enumerate(commands)
        ],
        0.0,
    )
    turns = []
    while world.applier.waiting:
        world.applier.apply(0.0)
        turns.append((world.machine.count, world.machine.prepared))
    assert turns == [(1, 0), (1, 1), (1, 2), (2, 3), (3, 3)]
