"""The history is bounded by bytes, and keeps no data of deleted batches."""

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raycons.config import KIB, MIB
from raycons.runtime.state_machines.contract import VERSION, Command, Table
from raycons.runtime.state_machines.kv import KeyValueMachine, KeyValueSettings
from raycons.runtime.state_machines.kv.commands import (
    Compact,
    Delete,
    Operation,
    Put,
    Range,
    Sweep,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import ApplyDeferred, DeferredWrite, GetChanges
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyResults, Replies
from raycons.runtime.state_machines.kv.keys import BULK, SIZES, after_prefix
from raycons.runtime.state_machines.kv.mvcc.compaction import FAR_TOO_LARGE, GRACE_US

from .dict_state import DictState, live_rows
from .test_kv_model import operations

KEEP_BYTES = 100 * KIB
LIMITS = KeyValueSettings(keep_bytes=KEEP_BYTES, bucket_bytes=KEEP_BYTES // 10)
BATCH = BULK + b"id/"


class Replica:
    def __init__(self, limits: KeyValueSettings = LIMITS, version: int = VERSION) -> None:
        self.state, self.limits, self.version = DictState(), limits, version
        self.time_us = 0
        self.restart()

    def restart(self) -> None:
        self.machine = KeyValueMachine(self.state, self.limits)
        self.machine.load()

    def apply(self, data: bytes) -> Any:
        answer = self.machine.apply(Command(1, 1, self.time_us, self.version, data))
        return msgspec.msgpack.decode(answer, type=AnyResults)[0]

    def do(self, operation: AnyOperation) -> Any:
        return self.apply(msgspec.msgpack.encode([operation]))

    def settle(self) -> int:
        """Apply all that is due; returns the number of commands."""
        for commands in range(1000):
            if (data := self.machine.due_command(self.time_us)) is None:
                return commands
            self.apply(data)
        raise AssertionError("something is always due")

    def history_bytes(self) -> int:
        return sum(map(len, self.state.tables[Table.HISTORY].values()))

    def changes(self, after: int) -> list[tuple[bytes, bytes | None]]:
        answer = self.machine.long_poll(1, msgspec.msgpack.encode([GetChanges(b"", b"", after)]))
        done: Any = msgspec.msgpack.decode(answer or b"", type=Replies)[0]
        return [(change.key, change.value) for change in done.changes]

    def fill(self, prefix: bytes, values: int, value_bytes: int) -> DeferredWrite:
        """Put so many keys; returns their deletion."""
        for number in range(values):
            self.do(Put(prefix + b"%04d" % number, bytes(value_bytes)))
        return DeferredWrite(Delete(prefix, after_prefix(prefix)))


def test_history_beyond_the_bound_is_compacted_after_a_while() -> None:
    replica = Replica()
    for _ in range(200):
        replica.do(Put(b"a", bytes(KIB)))
    replica.restart()  # as the next leader, it knows the size from the state alone
    replica.settle()
    replica.time_us += GRACE_US - 1
    replica.settle()
    assert replica.machine.compacted == 0, "readers get some time"
    replica.time_us += 1
    replica.settle()
    assert 0.8 * KEEP_BYTES < replica.history_bytes() <= KEEP_BYTES
    assert replica.do(Range(b"a", revision=130)).pairs[0].version == 130


def test_a_far_larger_history_is_compacted_at_once() -> None:
    replica = Replica()
    for _ in range(1000):
        replica.do(Put(b"a", bytes(KIB)))
        replica.settle()
        assert replica.history_bytes() <= FAR_TOO_LARGE * KEEP_BYTES + KIB


def test_a_long_deletion_counts_at_its_own_revision() -> None:
    replica = Replica()
    deletion = replica.do(replica.fill(b"large/", 30, 10 * KIB))
    replica.do(ApplyDeferred(2))
    kept = [replica.do(Put(b"a", b"%d" % number)).revision for number in range(3)]
    replica.settle()
    replica.time_us += GRACE_US
    replica.settle()
    assert replica.machine.compacted == deletion.revision
    assert replica.history_bytes() < KIB
    assert replica.do(Range(b"a", revision=kept[0])).pairs[0].value == b"0"


@pytest.mark.parametrize("value_bytes", [KIB, 100 * KIB])  # at once, and in slices
def test_a_deleted_batch_leaves_only_its_keys_in_the_history(value_bytes: int) -> None:
    replica = Replica()
    old = replica.do(Put(b"mine", b"old")).revision
    deletion = replica.fill(BATCH, 50, value_bytes)
    before = replica.do(Put(b"mine", b"new")).revision
    replica.do(deletion)
    replica.settle()
    replica.time_us += GRACE_US
    replica.settle()
    replica.restart()
    assert replica.history_bytes() < 5 * KIB
    assert replica.do(Range(b"mine", revision=old)).pairs[0].value == b"old"
    assert [pair.key for pair in replica.do(Range(b"", b"", revision=before)).pairs] == [b"mine"]
    deletions = [(BATCH + b"%04d" % number, None) for number in range(50)]
    assert replica.changes(after=0) == [(b"mine", b"old"), (b"mine", b"new"), *deletions]
    replica.do(Compact(replica.machine.revision))
    replica.settle()
    assert not replica.state.tables[Table.HISTORY]


def test_what_is_not_copied_is_deleted_in_fewer_commands() -> None:
    replica = Replica()
    replica.do(replica.fill(BATCH, 64, MIB // 4))
    assert replica.settle() == 4


def test_format_4_copies_a_deleted_batch_and_counts_nothing() -> None:
    replica = Replica(version=4)
    replica.do(replica.fill(BATCH, 64, MIB // 4))
    assert replica.settle() == 16
    assert replica.history_bytes() > 16 * MIB
    assert SIZES not in replica.state.tables[Table.HISTORY]


def test_a_sweep_reads_a_bounded_number_of_bytes() -> None:
    replica = Replica(KeyValueSettings())
    deletion = replica.fill(b"large/", 40, MIB)
    for _ in range(40):
        replica.do(Put(b"a", bytes(MIB)))
    replica.do(deletion)
    replica.settle()
    replica.do(Compact(replica.machine.revision))
    while replica.state.tables[Table.HISTORY]:
        before = replica.state.read_bytes
        assert replica.machine.has_urgent_work
        replica.do(Sweep(2048))
        assert replica.state.read_bytes - before < 8 * MIB


@given(st.lists(st.tuples(operations, st.booleans()), max_size=25))
@settings(max_examples=100, derandomize=True)
@pytest.mark.slow
def test_replicas_count_alike_whenever_they_restart(steps: list[tuple[Operation, bool]]) -> None:
    limits = KeyValueSettings(short_range=1, short_txn=1, keep_bytes=150, bucket_bytes=40)
    leader, follower = Replica(limits), Replica(limits)
    for operation, restarts in steps:
        sent = DeferredWrite(operation) if isinstance(operation, Delete | Txn) else operation
        assert leader.do(sent) == follower.do(sent)
        leader.time_us = follower.time_us = leader.time_us + GRACE_US // 2
        if restarts:
            follower.restart()
        if data := leader.machine.due_command(leader.time_us):
            assert leader.apply(data) == follower.apply(data)
        assert live_rows(leader.state, leader.machine) == live_rows(
            follower.state, follower.machine
        )
