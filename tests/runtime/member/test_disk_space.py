"""For all requests of clients, the answer and the resulting records fit into a frame."""

from collections.abc import Sequence

import msgspec
import pytest

from raycons.config import MIB, MemberSettings
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.contract import SnapshotMeta
from raycons.consensus.messages import SnapshotChunk
from raycons.runtime.member.codec import MemberCodec
from raycons.runtime.member.opening import key_value_limits
from raycons.runtime.member.protocol import Answer
from raycons.runtime.state_machines.contract import Command, Table
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import (
    CompareAndSwap,
    Delete,
    Operation,
    Put,
    Range,
    Txn,
)
from raycons.runtime.state_machines.sessions import commands as sessions
from raycons.runtime.state_machines.sessions.table import SessionTable
from tests.runtime.state_machines.dict_state import DictState

encode = msgspec.msgpack.encode
PEERS = tuple(Peer(id, 2**62, Role.VOTER, host="h" * 64) for id in range(1, 16))
META = SnapshotMeta((2**40, 2**40), 2**60, Configuration(PEERS, 16), 2**40)
KEYS = [b"%d" % number for number in range(20)]


class Group:
    """A group's machine, and one session."""

    def __init__(self, settings: MemberSettings) -> None:
        self.settings = settings
        self.state = DictState()
        machine = KeyValueMachine(self.state, key_value_limits(settings))
        self.machine = SessionTable(machine, self.state)
        self.apply(sessions.OpenSession(bytes(16), 60.0))
        self.number = 0

    def apply(self, command: sessions.SessionCommand) -> bytes:
        return self.machine.apply(Command(1, 1, 1, 1, encode(command)))

    def do(self, *operations: Operation) -> bytes:
        self.number += 1
        body = msgspec.Raw(encode(operations))
        return self.apply(sessions.Execute(1, self.number, self.number, body))

    def fits(self, message: msgspec.Struct) -> bool:
        return len(MemberCodec().encode(message)[1]) <= self.settings.max_frame_bytes


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [MemberSettings(), MemberSettings(max_value_bytes=12 * MIB - 72 * 1024)],
    ids=["as-usual", "longest-values"],
)
@pytest.mark.parametrize(
    "asked",
    [
        [Txn((), (Range(key),), ()) for key in KEYS],
        [Txn((), tuple(map(Range, KEYS)), ())],
        [Txn((), (Range(b"", b""),) * 8, ())] * 3,
        [CompareAndSwap(key, b"", b"") for key in KEYS],
        [Range(key) for key in KEYS],
        [Delete(b"", b"")],
    ],
    ids=["transactions", "many-keys", "ranges", "swaps", "reads", "delete"],
)
def test_answers_and_records_fit_into_a_frame(
    settings: MemberSettings, asked: Sequence[Operation]
) -> None:
    group = Group(settings)
    value = bytes(settings.max_value_bytes)
    for key in KEYS[: 48 * MIB // len(value)]:
        group.do(Put(key, value))
    assert group.fits(Answer(2**60, group.do(*asked)))
    if all(isinstance(one, Range) for one in asked):
        assert group.fits(Answer(2**60, group.machine.query(encode(asked))))
    for table in Table:
        for key, record in group.state.tables[table].items():
            piece = encode([(int(table), key, record)])
            assert group.fits(SnapshotChunk(2**40, 2**62, META, 2**40, piece, False)), key
