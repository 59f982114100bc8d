"""A restored cluster has every key of the backup, also if long operations were under way."""

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raycons.runtime.state_machines.contract import VERSION, Command, Table
from raycons.runtime.state_machines.kv import KeyValueMachine, KeyValueSettings
from raycons.runtime.state_machines.kv.commands import (
    Delete,
    Operation,
    Put,
    Range,
    RangeDone,
    SweepDone,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import ApplyDeferred, DeferredWrite
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyResults
from raycons.runtime.state_machines.restored import SKIPPED_REVISIONS, restored_records, revision_in

from .dict_state import DictState
from .test_kv_model import operations

ALL = Range(b"", b"")
LIMITS = KeyValueSettings(short_range=1, short_txn=1)  # so that everything is left for later


def do(machine: KeyValueMachine, *sent: AnyOperation) -> Any:
    data = msgspec.msgpack.encode(sent)
    answer = machine.apply(Command(1, 1, 1, VERSION, data))
    return msgspec.msgpack.decode(answer, type=AnyResults)


def pairs(machine: KeyValueMachine) -> Any:
    (found,) = do(machine, ALL)
    assert isinstance(found, RangeDone)
    return found.pairs


@pytest.mark.slow
@given(st.lists(operations, max_size=15), st.integers(0, 3))
@settings(max_examples=200, derandomize=True)
def test_the_keys_are_the_same_before_and_after_the_rest_is_carried_out(
    earlier: list[Operation], done: int
) -> None:
    old = DictState()
    machine = KeyValueMachine(old, LIMITS)
    for operation in earlier:
        do(machine, DeferredWrite(operation) if isinstance(operation, Delete | Txn) else operation)
        if done:
            do(machine, ApplyDeferred(done))
    backup = [*old.tables[Table.CURRENT].items()]
    assert revision_in(backup) == machine.revision

    new = DictState()
    for key, value in restored_records(backup):
        new.put(Table.CURRENT, key, value)
    copy = KeyValueMachine(new, LIMITS)
    copy.load()
    expected = pairs(machine)
    assert pairs(copy) == expected
    while do(copy, ApplyDeferred(2)) != (SweepDone(0, True),):
        assert pairs(copy) == expected
    (put,) = do(copy, Put(b"new", b""))
    if machine.revision:
        assert put.revision == machine.revision + SKIPPED_REVISIONS + 1
        assert copy.compacted == put.revision - 1
