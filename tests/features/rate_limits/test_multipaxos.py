"""The clock of the rate limits on a log that real Multi-Paxos replicas have chosen."""

from typing import Any

import msgspec

from raycons.consensus.contract import EntryKind
from raycons.consensus.paxos.multipaxos.messages import Accept
from raycons.runtime.member.serving.applier import command_of
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.formats import AnyResults
from raycons.runtime.state_machines.kv.rate_limits.messages import PermitsLent
from raycons.runtime.state_machines.sessions.commands import (
    Execute,
    Executed,
    KeepAlive,
    OpenSession,
    SessionCommand,
)
from raycons.runtime.state_machines.sessions.table import SessionTable
from tests.consensus.paxos.multipaxos.group import Group, voters
from tests.runtime.state_machines.dict_state import DictState

from .test_machine import draw

FORMAT = 6  # the last one in which replicated time can leap

_encode = msgspec.msgpack.encode


def test_a_former_leaders_proposal_between_two_draws_does_not_end_the_window() -> None:
    group = Group(voters(1, 2, 3))

    def propose(leader: int, command: SessionCommand) -> None:
        group[leader].propose(_encode(command), 0, FORMAT, group.now)
        group.run()

    def take_all(borrower: int) -> Execute:
        return Execute(1, borrower, 0, msgspec.Raw(_encode((draw(borrower, 10),))))

    def is_lost(source: int, to: int, message: Any) -> bool:
        slots = [entry.index for entry in message.entries] if isinstance(message, Accept) else []
        return 1 in (source, to) or 3 in slots

    group.elect(1)
    propose(1, OpenSession(bytes(16), 60.0))
    group.beat(1)
    group.cut_off(1)
    group.now += 5  # the next leader's clock lacks this time
    propose(1, KeepAlive(1, 0))
    propose(1, KeepAlive(1, 0))  # slot 3
    group.restart(1)
    group.elect(2)
    group.lost = is_lost
    propose(2, take_all(1))
    propose(2, KeepAlive(1, 0))  # slot 3
    propose(2, take_all(2))  # at the same moment as the first
    group.cut_off(2)
    group.now += 3
    group.elect(3)

    entries = [entry for entry in group.nodes[3].applied if entry.kind == EntryKind.COMMAND]
    assert entries[2].term < entries[1].term == entries[3].term
    assert entries[3].time_us - entries[1].time_us > 5_000_000
    state = DictState()
    machine = SessionTable(KeyValueMachine(state), state)
    answers = [machine.apply(command_of(entry)) for entry in entries]
    bodies = [msgspec.msgpack.decode(answer, type=Executed).body for answer in answers[1::2]]
    results = [msgspec.msgpack.decode(body, type=AnyResults)[0] for body in bodies]
    assert [result.lent for result in results if isinstance(result, PermitsLent)] == [10, 0]
