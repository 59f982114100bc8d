"""The leader refuses commands that add data if no quorum of members has free space."""

import msgspec
import pytest

from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.consensus.shapes import Sizes
from raycons.runtime.member.disk_space import HEARD_S, GroupDiskSpace, SpaceFreeingTxn, frees_space
from raycons.runtime.member.protocol import DiskFull, RefusalCode, Submit
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.commands import (
    Compact,
    CompareAndSwap,
    Delete,
    Put,
    Range,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    DeferredWrite,
    Increment,
    Push,
    WriteWithTtl,
)
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated
from raycons.runtime.state_machines.kv.formats import AnyOperation
from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.runtime.state_machines.kv.objects import Call, ClassInfo, Install
from raycons.runtime.state_machines.sessions.commands import Execute, KeepAlive
from tests.runtime.state_machines.dict_state import DictState

encode = msgspec.msgpack.encode


def voters(*ids: int, shape: Sizes | None = None) -> Configuration:
    peers = tuple(Peer(id, 7, Role.VOTER) for id in ids)
    return Configuration(peers, max(ids) + 1, **({"shape": shape} if shape else {}))


def test_one_full_disk_of_three_stops_nobody() -> None:
    room, three = GroupDiskSpace(), voters(1, 2, 3)
    room.note_full(1, DiskFull(), now=0.0)
    room.update(three, now=0.0)
    assert not room.full
    room.note_full(2, DiskFull(), now=1.0)
    room.update(three, now=1.0)
    assert room.full
    room.update(three, now=HEARD_S + 0.5)  # the first is silent: it has room again, or is gone
    assert not room.full


def test_flexible_quorums_and_roles_apart_count() -> None:
    room = GroupDiskSpace()
    for id in (1, 2):
        room.note_full(id, DiskFull(), now=0.0)
    room.update(voters(1, 2, 3, 4, shape=Sizes(3, 2)), now=0.0)
    assert not room.full
    apart = Configuration(
        (
            Peer(1, 7, Role.LEARNER, duty=Duty.REPLICA),
            Peer(2, 7, Role.LEARNER, duty=Duty.REPLICA),
            Peer(3, 7, Role.VOTER, duty=Duty.ACCEPTOR),
        ),
        4,
    )
    room.update(apart, now=0.0)
    assert room.full
    room.update(Configuration((), 1), now=0.0)  # one that joins knows nobody yet
    assert not room.full


@pytest.mark.parametrize(
    ("operations", "adds"),
    [
        ([Put(b"a", b"1")], True),
        ([Delete(b"a"), CompareAndSwap(b"a", None, b"1")], True),
        ([Txn((), (), (Put(b"a", b"1"),))], True),
        ([Delete(b"a", b""), Compact(7), Range(b"a"), Txn((), (Delete(b"a"),), ())], False),
        ([WriteWithTtl(Increment(b"a", 1), ttl_us=1)], True),
        ([Push(b"q", b"1")], True),
        ([PushDeduplicated(b"q", b"1", b"k")], True),
        ([Put(b"raycons/actors/a/fields/n", b"1")], True),
        ([Txn((), (Delete(b"a"), Put(b"raycons/actors/a/head", b"abort")), ())], True),
        ([SpaceFreeingTxn((), (Delete(b"a"), Put(b"record", b"1")), ())], False),
        ([Delete(b"a"), DeferredWrite(SpaceFreeingTxn((), (Put(b"record", b"1"),), ()))], False),
        ([SpaceFreeingTxn((), (Delete(b"a"), Put(b"record", bytes(5000))), ())], True),
        ([SpaceFreeingTxn((), (Put(b"record", b"1"),), ()), Txn((), (Put(b"b", b"1"),), ())], True),
    ],
)
def test_only_what_stores_a_value_adds_data(operations: list[AnyOperation], adds: bool) -> None:
    refusal = full_room().rejection_reason(submitted(*operations), None)
    assert (refusal is not None and refusal[0] is RefusalCode.NO_ROOM) is adds


def test_the_mark_of_a_transaction_does_not_enter_the_log() -> None:
    parts = (), (Delete(b"a"),), ()
    assert encode(SpaceFreeingTxn(*parts)) == encode(Txn(*parts))


def test_commands_without_operations_are_accepted() -> None:
    assert full_room().rejection_reason(Submit(1, 0, encode(KeepAlive(1, 1))), None) is None
    assert full_room().rejection_reason(Submit(1, 0, b"\xc1", freeing=(7,)), None) is None


def submitted(*operations: AnyOperation) -> Submit:
    freeing = tuple(place for place, each in enumerate(operations) if frees_space(each))
    return Submit(1, 0, encode(Execute(1, 1, 1, msgspec.Raw(encode(operations)))), freeing)


def full_room(**cramped: object) -> GroupDiskSpace:
    """The room of a group whose members all have full disks."""
    room = GroupDiskSpace()
    for id in (1, 2, 3):
        room.note_full(id, DiskFull(**cramped), now=0.0)  # type: ignore[arg-type]
    room.update(voters(1, 2, 3), now=0.0)
    return room


@pytest.fixture
def state() -> DictState:
    """Ten keys of about 1,000 bytes each, in two folders."""
    state = DictState()
    puts = [Put(b"%s/%d" % (b"ab"[n % 2 :][:1], n), bytes(900)) for n in range(10)]
    KeyValueMachine(state).apply(Command(1, 1, 0, 2, encode(puts)))
    return state


def test_small_calls_use_half_of_the_spare_room_and_an_upgrade_the_rest(state: DictState) -> None:
    def accepts(room: GroupDiskSpace) -> list[bool]:
        return [room.rejection_reason(submitted(each), state) is None for each in operations]

    upgrade = Install(ClassInfo("Cache", 1, (), (), "", ""), bytes(9000), b"", 0)
    operations = Call("clear", b""), Call("add", bytes(5000)), upgrade
    assert accepts(full_room(takes_calls=True)) == [True, False, True]
    assert accepts(full_room(takes_calls=False)) == [False, False, True]
    assert accepts(full_room(takes_calls=True, deletable_bytes=10)) == [False, False, False]


def test_no_more_is_deleted_at_once_than_the_history_has_room_for(state: DictState) -> None:
    everything, folder = submitted(Delete(b"", b"")), submitted(Delete(b"a", b"b"))
    refusal = full_room(deletable_bytes=6000).rejection_reason(everything, state)
    assert refusal is not None
    assert (
        refusal[0] is RefusalCode.NO_ROOM
    )  # it would end the members, and again after each restart
    assert "delete fewer keys at a time" in refusal[1]
    assert full_room(deletable_bytes=12_000).rejection_reason(everything, state) is None
    assert full_room(deletable_bytes=6000).rejection_reason(folder, state) is None
    branches = submitted(Txn((), (Delete(b"a/0"),), (Delete(b"a", b"c"),)))
    assert full_room(deletable_bytes=6000).rejection_reason(branches, state) is not None


def test_a_long_range_needs_no_room_at_once(state: DictState) -> None:
    KeyValueMachine(state).apply(Command(2, 1, 0, 2, encode([Put(b"a/long", bytes(300_000))])))
    refusal = full_room(deletable_bytes=6000).rejection_reason
    assert refusal(submitted(Delete(b"", b"")), state) is not None
    assert refusal(submitted(DeferredWrite(Delete(b"", b""))), state) is None


def test_deletions_wait_for_a_new_look_at_the_disks(state: DictState) -> None:
    room, folder = full_room(deletable_bytes=6000), submitted(Delete(b"a", b"b"))
    assert room.rejection_reason(folder, state) is None
    refusal = room.rejection_reason(folder, state)
    assert refusal is not None
    assert refusal[0] is RefusalCode.OVERLOADED  # the client tries again by itself
    room.update(voters(1, 2, 3), now=0.1)
    assert room.rejection_reason(folder, state) is None


def test_deletions_wait_while_the_space_of_earlier_ones_is_freed(state: DictState) -> None:
    room = full_room(deletable_bytes=100, freeing=True)
    refusal = room.rejection_reason(submitted(Delete(b"a/0")), state)
    assert refusal is not None
    assert refusal[0] is RefusalCode.OVERLOADED


def test_a_large_deletion_is_refused_before_the_disk_is_full(state: DictState) -> None:
    room = GroupDiskSpace()
    room.update(voters(1, 2, 3), now=0.0, own=DiskFull(deletable_bytes=6000))
    assert room.guarded
    assert not room.full
    assert room.rejection_reason(submitted(Put(b"a", b"1")), state) is None
    assert room.rejection_reason(submitted(Delete(b"", b"")), state) is not None
    room.note_full(1, DiskFull(deletable_bytes=0), now=0.0)
    room.update(voters(1, 2, 3), now=0.0)  # alone, it stops nobody
    assert room.rejection_reason(submitted(Delete(b"", b"")), state) is None
