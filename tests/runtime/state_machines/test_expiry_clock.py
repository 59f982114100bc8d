"""A stop counts for keys and items that expire, and for nothing else."""

from typing import Any

import msgspec

from raycons.runtime.stamps import make_stamp
from raycons.runtime.state_machines.contract import VERSION, Command, Table
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import Put, Range
from raycons.runtime.state_machines.kv.coordination import (
    GrantLease,
    Increment,
    PutAttached,
    Take,
    WriteWithTtl,
)
from raycons.runtime.state_machines.kv.formats import AnyOperations, AnyResults, Replies
from raycons.runtime.state_machines.kv.machine import MAX_RESUMING_US
from raycons.runtime.state_machines.kv.queues.messages import (
    Enqueue,
    EnqueueOptions,
    GetItemState,
    ItemState,
)
from raycons.runtime.state_machines.kv.stats.messages import GetTtls
from raycons.runtime.state_machines.restored import restored_records

from .dict_state import DictState

S = 1_000_000


class Group:
    """One member, which is always the leader."""

    def __init__(self, version: int = VERSION) -> None:
        self.state, self.version, self.has_room = DictState(), version, True
        self.index = self.term = self.time_us = 0
        self.date_us = 10**9 * S
        self.restart(0)

    def restart(self, after_s: int) -> None:
        self.machine = KeyValueMachine(self.state, None, lambda _: self.has_room)
        self.machine.load()
        self.term += 1
        self.date_us += after_s * S
        self.machine.note_leader(self.term)

    def wait(self, seconds: int = 0) -> None:
        """Let time pass, and apply what is due."""
        self.time_us += seconds * S
        self.date_us += seconds * S
        for _ in range(10):
            if due := self.machine.due_command(self.time_us):
                self.do(*msgspec.msgpack.decode(due, type=AnyOperations))

    def do(self, *operations: Any) -> Any:
        self.index += 1
        stamp = make_stamp(self.date_us, b"") if self.version == VERSION else b""
        data = msgspec.msgpack.encode(operations)
        command = Command(self.index, self.term, self.time_us, self.version, data, stamp=stamp)
        return msgspec.msgpack.decode(self.machine.apply(command), type=AnyResults)[0]

    def ask(self, question: Any) -> Any:
        answer = self.machine.query(msgspec.msgpack.encode([question]))
        return msgspec.msgpack.decode(answer, type=Replies)[0]

    def put(self, key: bytes, ttl_s: int) -> None:
        self.do(PutAttached(Put(key, b""), ttl_us=ttl_s * S))

    def keys(self) -> list[bytes]:
        return [pair.key for pair in self.do(Range(b"", b"")).pairs]

    def enqueue(self, **terms: int) -> GetItemState:
        first = self.do(Enqueue(b"q", (b"",), (), EnqueueOptions(keep_us=20 * S, **terms))).first
        return GetItemState(b"q", first)


def test_a_key_lives_for_the_rest_of_its_time() -> None:
    group = Group()
    group.put(b"a", 100)
    group.restart(60)
    group.wait()
    group.do(WriteWithTtl(Increment(b"b", 1), 50 * S))
    assert group.ask(GetTtls((b"a", b"b"))).left_us == (40 * S, 50 * S)
    assert group.machine.keep_alive_command(1, bool) is None
    assert group.machine.next_due_us(1) == 40 * S
    group.wait(41)
    assert group.keys() == [b"b"]


def test_items_expire_but_leases_delays_and_results_do_not() -> None:
    group = Group()
    short, long = group.enqueue(expires_us=5 * S), group.enqueue(expires_us=105 * S)
    delayed = group.enqueue(after_us=10 * S)
    group.do(PutAttached(Put(b"leased", b""), lease=group.do(GrantLease(10 * S, b"")).lease))
    for _ in range(2):
        group.restart(50)
        group.wait()
        stages = [group.ask(each).stage for each in (short, long, delayed)]
        assert stages == [ItemState.EXPIRED, ItemState.FREE, ItemState.DELAYED]
    assert group.keys() == [b"leased"]
    group.wait(6)
    assert group.ask(long).stage is ItemState.EXPIRED


def test_an_earlier_date_gives_no_time_back() -> None:
    group = Group()
    group.put(b"a", 100)
    group.restart(-1000)
    group.wait(101)
    assert group.keys() == []


def test_a_backup_ages() -> None:
    group = Group()
    group.put(b"a", 100)
    backup, group.state = [*group.state.tables[Table.CURRENT].items()], DictState()
    group.state.put_all(Table.CURRENT, dict(restored_records(backup)))
    group.restart(101)
    group.wait()
    assert group.keys() == []


def test_clients_wait_until_all_expired_keys_are_deleted() -> None:
    group = Group()
    group.do(*[PutAttached(Put(b"%d" % each, b""), ttl_us=S) for each in range(1100)])
    group.restart(2)
    for _ in range(3):  # the stop, and two entries with deletions
        assert group.machine.is_resuming
        group.do(*msgspec.msgpack.decode(group.machine.due_command(0) or b"", type=AnyOperations))
    assert not group.machine.is_resuming
    assert group.keys() == []


def test_clients_do_not_wait_forever_for_a_full_disk() -> None:
    group = Group()
    group.put(b"a", 1)
    group.has_room = False
    group.restart(2)
    group.wait()
    assert group.machine.is_resuming
    group.wait(2 * MAX_RESUMING_US // S)
    assert not group.machine.is_resuming


def test_a_group_in_which_nothing_has_expired_yet_writes_nothing() -> None:
    group = Group()
    group.do(Put(b"a", b""))
    group.restart(100)
    assert not group.machine.is_resuming
    assert group.machine.due_command(0) is None


def test_the_stops_of_an_earlier_format_are_unknown() -> None:
    group = Group(version=8)
    group.put(b"old", 10)
    item = group.enqueue(expires_us=10 * S)
    group.version = VERSION
    group.restart(100)
    group.wait()
    assert group.keys() == [b"old"]
    group.put(b"new", 1000)  # from now on, they count
    group.restart(100)
    group.wait()
    assert group.keys() == [b"new"]
    assert group.do(Take(group.do(GrantLease(S, b"")).lease, 1, b"q")).item is None
    assert group.ask(item).stage is ItemState.EXPIRED
