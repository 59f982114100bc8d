"""A client copies a member's state piece by piece, and another group begins with that state."""

import msgspec
import pytest

from raycons.runtime.cluster.settings import WINDOW
from raycons.runtime.member.protocol import BackupChunk, GetStatus, StatusReply
from raycons.runtime.member.serving.backups import COPY_IDLE_S
from raycons.runtime.member.storage.layout import LogBase, bootstrap
from raycons.runtime.member.storage.state_view import SnapshotInstaller
from raycons.runtime.state_machines.contract import Table

from .harness import CLIENT, GROUP, RecordingStore, World

decode_copied = msgspec.msgpack.Decoder(BackupChunk).decode


def ask(world: World, member: int, copy: int, piece: int) -> BackupChunk:
    """The answer to one question."""
    world.responses.clear()
    world.client(member, GetStatus(copy * 1000 + piece, copy=copy, piece=piece))
    world.run(0.1)
    [told] = [message for _, message in world.responses if isinstance(message, StatusReply)]
    assert told.request == copy * 1000 + piece
    return decode_copied(told.status)


def copied(world: World, member: int, copy: int) -> list[BackupChunk]:
    """All pieces of a copy, while others write."""
    pieces = [ask(world, member, copy, 0)]
    while not pieces[-1].final:
        world.submit(world.leader(), b"later")
        pieces.append(ask(world, member, copy, len(pieces)))
    return pieces


def filled(entries: int = 50) -> World:
    world = World(snapshot_chunk_bytes=1000)
    world.run(1)
    for number in range(entries):
        world.submit(world.leader(), b"value %d" % number)
        world.run(0.01)
    return world


def records(pieces: list[BackupChunk]) -> dict[bytes, bytes]:
    decoded = [msgspec.msgpack.decode(piece.records) for piece in pieces]
    assert {table for piece in decoded for table, _, _ in piece} == {Table.CURRENT}
    return {key: value for piece in decoded for _, key, value in piece}


def test_a_copy_shows_one_moment_of_a_group_that_goes_on() -> None:
    world = filled()
    member = next(id for id in world.nodes if id != world.leader())
    pieces = copied(world, member, 7)
    assert len(pieces) > 1
    assert len({(piece.index, piece.time_us) for piece in pieces}) == 1
    found = records(pieces)
    assert found[b"count"] == b"50"
    assert len(found) == 51
    assert records(copied(world, member, 8))[b"count"] > b"50"  # another copy, a later moment


def test_a_copy_includes_writes_that_its_member_had_not_received_yet() -> None:
    world = filled()
    member = next(id for id in world.nodes if id != world.leader())
    world.cut = {(world.leader(), member)}
    request = world.submit(world.leader(), b"unheard")
    world.run(0.1)
    assert request in world.answers()
    world.cut.clear()
    assert records([ask(world, member, 7, 0), ask(world, member, 7, 1)])[b"count"] == b"51"


def test_a_request_that_is_repeated_at_once_opens_one_view() -> None:
    world = filled()
    for request in (1, 2):
        world.client(world.leader(), GetStatus(request, copy=7))
    world.responses.clear()
    world.run(0.1)
    told = [message for _, message in world.responses if isinstance(message, StatusReply)]
    assert told[-1].request == 2
    assert len({message.status for message in told}) == 1


def test_a_lost_answer_is_given_again_and_a_lost_copy_begins_anew() -> None:
    world = filled()
    first = ask(world, 1, 7, 0)
    second = ask(world, 1, 7, 1)
    assert ask(world, 1, 7, 1) == second != first
    assert not ask(world, 1, 7, 5).records  # never sent
    assert not ask(world, 2, 7, 2).records  # another member
    world.nodes[1].engine.client_disconnected(CLIENT)
    assert not ask(world, 1, 7, 2).records


def test_a_copy_that_nobody_continues_is_closed() -> None:
    world = filled()
    ask(world, 1, 7, 0)
    assert world.nodes[1].engine._streams.in_use
    world.run(COPY_IDLE_S + 1)
    assert not world.nodes[1].engine._streams.in_use
    assert not ask(world, 1, 7, 1).records


def test_a_complete_copy_keeps_only_its_last_piece() -> None:
    world = filled()
    pieces = copied(world, 1, 7)
    assert not world.nodes[1].store._views
    assert ask(world, 1, 7, len(pieces) - 1) == pieces[-1]


@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_a_group_begins_with_the_copied_state(protocol: str) -> None:
    old = filled()
    pieces = copied(old, 2, 7)
    new = World(founded=False)
    configuration = msgspec.structs.replace(new.configuration, window=WINDOW)
    base = LogBase(pieces[0].index, pieces[0].term, pieces[0].time_us)
    for id in (1, 2, 3):
        store = RecordingStore()
        staging = SnapshotInstaller(store, GROUP, 1)
        for piece in pieces:
            staging.add(piece.records)
        bootstrap(store, GROUP, id, 100 + id, configuration, protocol, base=base)
        new.open(id, store)
    new.run(1)
    request = new.submit(new.leader(), b"next")
    new.run(0.1)
    assert new.answers()[request] == b"51"
    leader = new.nodes[new.leader()].engine
    assert leader.state.applied[0] > base.index
    assert leader.replica.term > base.term
    assert leader.replica.replicated_time_us(new.now) >= base.time_us
    restarted = new.leader()
    new.open(restarted, new.crash(restarted))
    new.run(2)
    request = new.submit(new.leader(), b"last")
    new.run(0.1)
    assert new.answers()[request] == b"52"
