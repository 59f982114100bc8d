"""A command that was prepared has the same effect as any other."""

import msgspec
import pytest

from raycons.runtime.state_machines.contract import VERSION, Command
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import Append, CompareAndSwap, Put, Txn
from raycons.runtime.state_machines.kv.coordination import DeferredWrite, FencedWrite
from raycons.runtime.state_machines.kv.formats import AnyOperation
from raycons.runtime.state_machines.sessions.commands import Execute, OpenSession
from raycons.runtime.state_machines.sessions.table import SessionTable

from .dict_state import DictState, rows

PUTS = (Put(b"a", b"1"), Put(b"b", b"2"))
BODIES: list[tuple[AnyOperation, ...]] = [
    (DeferredWrite(Txn((), PUTS, ())),),
    (DeferredWrite(Txn((), (*PUTS, *PUTS), ())),),  # invalid: it sets a key twice
    (Txn((), (), (*PUTS, *PUTS)), Txn((), PUTS, ())),
    (DeferredWrite(FencedWrite(((7, 1),), Txn((), PUTS, ()))),),
    (Put(b"a", b"3"), CompareAndSwap(b"a", b"3", b"4")),
]


def group() -> tuple[SessionTable, DictState]:
    state = DictState()
    sessions = SessionTable(KeyValueMachine(state), state)
    sessions.apply(Command(1, 1, 1, VERSION, msgspec.msgpack.encode(OpenSession(bytes(16), 60.0))))
    return sessions, state


@pytest.mark.parametrize("body", [*map(msgspec.msgpack.encode, BODIES), b"\x91\x07"])
def test_preparation_changes_nothing(body: bytes) -> None:
    (prepared, one), (other, another) = group(), group()
    append = msgspec.msgpack.encode((Append(b"a", b"x"), Txn((), (Append(b"a", b"y"),), ())))
    numbered = [(1, body), (1, body), (2, append), (3, body)]  # a copy of the first arrives, too
    for index, (number, each) in enumerate(numbered, start=2):
        data = msgspec.msgpack.encode(Execute(1, number, 0, msgspec.Raw(each)))
        command = Command(index, 1, index, VERSION, data)
        if each is body:
            before, turns = rows(one), 0
            while prepared.prepare(command):
                turns += 1
            assert turns <= 2
            assert rows(one) == before
        assert prepared.apply(command) == other.apply(command)
    assert rows(one) == rows(another)
