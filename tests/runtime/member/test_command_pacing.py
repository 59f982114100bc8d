"""Short commands that touch large values enter the log in bounded steps."""

import itertools
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from raycons.config import KIB, MIB
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import RefusalCode, Refused, Submit
from raycons.runtime.member.serving import command_pacing, pacing
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import (
    Append,
    Compare,
    Delete,
    Put,
    Range,
    Relation,
    Target,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    DeferredWrite,
    GrantLease,
    PutAttached,
    RenewLeases,
    RevokeLease,
)
from raycons.runtime.state_machines.kv.etcd.messages import (
    CompareTarget,
    EtcdCompare,
    EtcdDelete,
    EtcdLeaseRenew,
    EtcdTxn,
)
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyResults
from raycons.runtime.state_machines.sessions.commands import Execute, OpenSession, SessionAnswer
from raycons.runtime.state_machines.sessions.table import SessionTable
from tests.runtime.member.harness import Node
from tests.runtime.member.test_renewals import KINDS, started

encode, decode = msgspec.msgpack.encode, msgspec.msgpack.decode
VALUE = bytes(64 * KIB)
KEYS = [b"%02d" % number for number in range(20)]
AT_ONCE = 4  # values
FRAME = ClientSettings().max_frame_operations
COMMAND_BYTES, TURN_BYTES = command_pacing.COMMAND_BYTES, pacing.TURN_BYTES


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command_pacing, "COMMAND_BYTES", AT_ONCE * len(VALUE))
    monkeypatch.setattr(pacing, "TURN_BYTES", AT_ONCE * len(VALUE))
    monkeypatch.setattr(
        Node, "_make_machine", lambda _, state: SessionTable(KeyValueMachine(state), state)
    )


@pytest.fixture
def shipped_limits(small_limits: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command_pacing, "COMMAND_BYTES", COMMAND_BYTES)
    monkeypatch.setattr(pacing, "TURN_BYTES", TURN_BYTES)


class Group:
    """Members with a large value under each key. A command's number is also its request."""

    def __init__(self, kind: str = "raft") -> None:
        self.world, self.serving = started(kind)
        self.numbers = itertools.count(2)
        opening = self.world.submit(self.serving, encode(OpenSession(bytes(16), 60.0)))
        self.session = self.answer(opening).session
        self.do(*[Put(key, VALUE) for key in KEYS])
        self.world.responses.clear()

    def send(self, client: int, *operations: AnyOperation, number: int = 0) -> int:
        number = number or next(self.numbers)
        command = Execute(self.session, number, 0, msgspec.Raw(encode(operations)))
        self.world.run_event(
            self.serving, "handle_client", client, Submit(number, 0, encode(command))
        )
        return number

    def answer(self, request: int) -> Any:
        self.world.run(0.2)
        return decode(self.world.answers()[request], type=SessionAnswer)

    def do(self, *operations: AnyOperation, number: int = 0) -> Any:
        return decode(self.answer(self.send(1, *operations, number=number)).body, type=AnyResults)

    def refusals(self) -> list[RefusalCode]:
        return [each.code for _, each in self.world.responses if isinstance(each, Refused)]


def exists(key: bytes) -> Compare:
    return Compare(key, Target.VERSION, Relation.GREATER, 0)


GUARDS: dict[str, Callable[[bytes], AnyOperation]] = {
    "guard": lambda key: Txn((exists(key),), (Put(b"small", b""),), ()),
    "etcd guard": lambda key: EtcdTxn(
        (EtcdCompare(key, None, CompareTarget.VERSION, Relation.GREATER, 0),), ()
    ),
}
OPERATIONS: dict[str, Callable[[bytes], AnyOperation]] = {
    "delete": Delete,
    "prefix": lambda key: DeferredWrite(Delete(key, key + b"\xff")),
    "overwrite": lambda key: Put(key, b""),
    "get": lambda key: Txn((), (Range(key),), ()),
    "etcd": lambda key: EtcdTxn((), (EtcdDelete(key),)),
    "guarded overwrite": lambda key: Txn((exists(key),), (Put(key, b""),), (Range(key),)),
    **GUARDS,
}


@pytest.mark.slow
@pytest.mark.parametrize("name", OPERATIONS)
def test_a_command_is_cut_only_if_its_values_are_large(name: str) -> None:
    group, operations = Group(), [*map(OPERATIONS[name], KEYS)]
    assert len(group.do(*operations)) == AT_ONCE
    group.do(Txn((), tuple(Put(key, b"small") for key in KEYS), ()))
    assert len(group.do(*operations)) == len(KEYS)


@pytest.mark.slow
@pytest.mark.usefixtures("shipped_limits")
@pytest.mark.parametrize("value_bytes", [20_000, 64 * KIB, 100_000])
def test_full_frames_of_appends_keep_their_order(value_bytes: int) -> None:
    group, lines = Group(), [b" %d" % number for number in range(2 * FRAME)]
    group.do(Put(b"log", bytes(value_bytes)))
    for frame in (lines[:FRAME], lines[FRAME:]):
        group.send(1, *[Append(b"log", line) for line in frame])
    [found] = group.do(Range(b"log"))
    assert found.pairs[0].value[value_bytes:] == b"".join(lines)


@pytest.mark.slow
@pytest.mark.usefixtures("shipped_limits")
def test_a_full_frame_of_deletes_is_applied_before_later_puts() -> None:
    group, keys = Group(), [b"%03d" % number for number in range(FRAME)]
    for first in range(0, FRAME, 8):
        group.do(*[Put(key, VALUE) for key in keys[first : first + 8]])
    deletes = group.send(1, *map(Delete, keys))
    puts = group.do(*[Put(key, b"new") for key in keys])
    deleted = decode(group.answer(deletes).body, type=AnyResults)
    assert len(deleted) == len(puts) == FRAME and deleted[-1].revision < puts[0].revision


@pytest.mark.usefixtures("shipped_limits")
def test_a_command_that_threatens_an_election_is_cut_to_one_turn() -> None:
    group = Group()
    group.do(Put(b"log", bytes(MIB // 2)))
    assert len(group.do(*[Append(b"log", b"x")] * FRAME)) == TURN_BYTES // (MIB // 2)


@pytest.mark.parametrize("name", GUARDS)
def test_comparisons_of_one_large_key_are_neither_cut_nor_held(name: str) -> None:
    group, guarded = Group(), GUARDS[name](KEYS[0])
    assert len(group.do(*[guarded] * FRAME)) == FRAME
    group.world.sync_s = 0.05
    requests = {group.send(client, guarded) for client in range(1, 10 * AT_ONCE)}
    group.world.run(0.12)  # two syncs
    assert requests <= group.world.answers().keys()


def test_concurrent_puts_that_replace_one_large_value_keep_their_order() -> None:
    puts = [Put(KEYS[0], b"%d" % number) for number in range(20)]
    assert len(Group().do(*puts)) == len(puts)  # the next command would overtake the rest


def test_the_keys_of_revoked_leases_count() -> None:
    group = Group()
    leases = [each.lease for each in group.do(*[GrantLease(10**9)] * 8)]
    group.do(*[PutAttached(Put(b"%d" % lease, VALUE), lease=lease) for lease in leases])
    assert len(group.do(*map(RevokeLease, leases))) == AT_ONCE


def test_a_retry_does_not_apply_the_operations_that_were_cut() -> None:
    group = Group()
    assert group.do(*map(Delete, KEYS), number=99) == group.do(*map(Delete, KEYS), number=99)
    assert group.do(Range(b"", b"", count_only=True))[0].count == len(KEYS) - AT_ONCE


def test_a_failure_is_never_the_only_result_of_several_operations() -> None:
    invalid = Txn((), (*map(Delete, KEYS), Put(b"", b"")), ())
    assert len(Group().do(invalid, *map(Delete, KEYS))) == 2


@pytest.mark.parametrize("kind", KINDS)
def test_heavy_commands_wait_for_earlier_ones_and_other_clients_pass(kind: str) -> None:
    group = Group(kind)
    group.world.sync_s = 0.05
    heavy = [group.send(client, Delete(key)) for client, key in enumerate(KEYS, 1)]
    same_client = group.send(len(KEYS), Put(b"a", b""))
    group.world.run(0.04)
    other_client = group.send(99, Put(b"b", b""))
    group.world.run(0.5)
    assert [*group.world.answers()] == [
        *heavy[:AT_ONCE],
        other_client,
        *heavy[AT_ONCE:],
        same_client,
    ]


@pytest.mark.parametrize("renewal", [RenewLeases((1,)), EtcdLeaseRenew(1, 0)])
def test_a_renewal_passes_the_held_commands_of_its_client(renewal: AnyOperation) -> None:
    group = Group()
    group.world.sync_s = 0.05
    for key in KEYS:
        group.send(1, Delete(key))
    request = group.send(1, renewal)
    group.world.run(0.5)
    assert [*group.world.answers()].index(request) == AT_ONCE


def test_held_commands_do_not_wait_for_later_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    group, read = Group(), OPERATIONS["get"]
    monkeypatch.setattr(pacing, "TURN_BYTES", 8 * AT_ONCE * len(VALUE))
    group.world.sync_s = 0.05
    burst = {group.send(1, *map(read, KEYS[:AT_ONCE])) for _ in range(24)}
    for _ in range(15):  # one of these is always in flight
        group.world.run(0.04)
        group.send(2, read(KEYS[0]))
    assert burst <= group.world.answers().keys()


def test_heavy_commands_wait_while_answers_fill_the_buffers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    group = Group()
    monkeypatch.setattr(Node, "buffered_bytes", lambda *_: pacing.TOTAL_BYTES)
    for client, key in enumerate(KEYS, 1):
        group.send(client, OPERATIONS["get"](key))
    group.world.run(pacing.STALLED_S / 2)
    assert len(group.world.answers()) == AT_ONCE


def test_held_commands_are_bounded_and_end_with_the_leadership(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    group = Group()
    monkeypatch.setattr(command_pacing, "MAX_HELD_BYTES", 1)
    monkeypatch.setattr(command_pacing, "LOST_S", 60.0)
    group.world.loses = lambda _: True
    for _ in range(3):
        group.send(1, *map(Delete, KEYS))
    group.world.run(5)
    assert group.refusals() == [
        RefusalCode.OVERLOADED,
        RefusalCode.LEADERSHIP_LOST,
        RefusalCode.NOT_LEADER,
    ]


def test_a_member_that_catches_up_applies_one_chunk_of_changes_per_turn(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    group, behind = Group(), []
    world, away = group.world, group.serving % 3 + 1
    world.cut = {(group.serving, away)}
    for key in KEYS:
        group.send(1, Delete(key))
    world.run(0.1)
    state, store = world.nodes[away].engine.state, world.nodes[away].store
    write = store.write
    monkeypatch.setattr(state, "_chunk_bytes", len(VALUE))
    monkeypatch.setattr(store, "write", lambda it: (behind.append(state.full_chunks), write(it)))
    world.cut = set()
    world.run(2)
    assert state.applied == world.nodes[group.serving].engine.state.applied
    assert max(behind) == 1
