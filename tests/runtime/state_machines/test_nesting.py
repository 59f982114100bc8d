"""Members agree on a deeply nested command, whatever the size of their stacks."""

from functools import partial
from typing import Any

import msgspec
import pytest

from raycons.runtime.member.disk_space import adds_data
from raycons.runtime.member.serving.gathering import SMALL_BYTES, sharing_session
from raycons.runtime.state_machines.contract import VERSION, Command
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.kv.deletion_size import deleted_bytes
from raycons.runtime.state_machines.kv.etcd.messages import EtcdPut, EtcdTxn
from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.runtime.state_machines.sessions.commands import Execute, OpenSession, encode_shared
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.util.nesting import MAX_DEPTH
from tests.util.test_nesting import nested, on_stack

from .dict_state import DictState

encode = msgspec.msgpack.encode


def execute(operation: object) -> bytes:
    return encode(Execute(1, 1, 0, msgspec.Raw(encode([operation]))))


def with_unknown_field(levels: int) -> bytes:
    return execute(
        [*msgspec.to_builtins(Put(b"a", b"1"), builtin_types=[bytes]), nested(levels - 3)]
    )


def transaction(levels: int) -> EtcdTxn:
    """The nesting is in the branch that does not run, where it has no limit of its own."""
    inner: Any = EtcdPut(b"b", b"2")
    for _ in range((levels - 4) // 2):
        inner = EtcdTxn((), (inner,))
    return EtcdTxn((), (EtcdPut(b"a", b"1"),), inner.then)


def revision_after(data: bytes) -> int:
    state = DictState()
    table = SessionTable(KeyValueMachine(state), state)
    table.load()
    table.apply(Command(1, 1, 0, VERSION, encode(OpenSession(bytes(16), 10))))
    command = Command(2, 1, 0, VERSION, data)
    while table.prepare(command):
        pass
    table.apply(command)
    return table.revision


@pytest.mark.parametrize("size_kib", [64, 65_536])
@pytest.mark.parametrize(
    ("levels", "revision"), [(MAX_DEPTH, 1), (MAX_DEPTH + 1, 0), (10 * MAX_DEPTH, 0)]
)
def test_a_command_is_applied_up_to_the_limit(levels: int, revision: int, size_kib: int) -> None:
    for data in with_unknown_field(levels), execute(transaction(levels + 1)):
        assert on_stack(size_kib, partial(revision_after, data)) == revision


def test_no_command_that_can_share_an_entry_makes_it_too_deep() -> None:
    data = with_unknown_field(SMALL_BYTES - len(with_unknown_field(4)) + 4)
    assert len(data) == SMALL_BYTES and sharing_session(data) == 1
    assert revision_after(encode_shared([data])) == 1


def test_a_leader_without_room_can_examine_the_deepest_transaction() -> None:
    deepest = EtcdTxn((), (), transaction(MAX_DEPTH).otherwise)
    assert adds_data(deepest) and deleted_bytes(DictState(), [deepest], 1) == 0
