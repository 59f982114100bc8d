"""A group without replicas for tests of clients: the real session table and state machine."""

from collections.abc import Callable

import msgspec

from raycons.runtime.member.protocol import Answer, Read, Submit
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv import KeyValueMachine, KeyValueSettings, commands
from raycons.runtime.state_machines.sessions.commands import ExpireSessions
from raycons.runtime.state_machines.sessions.table import SessionTable
from tests.runtime.state_machines.dict_state import DictState

encode = msgspec.msgpack.encode


class Group:
    """What the members agree on; which message comes to it, and when, is for the test to say."""

    def __init__(self) -> None:
        state = DictState()
        # Room for one pair: several reads in one message need several answers.
        self.machine = KeyValueMachine(state, KeyValueSettings(max_queries_bytes=0))
        self.sessions = SessionTable(self.machine, state)
        self._index = 0
        self._time_us = 0

    def carry_out(self, message: Submit | Read) -> Answer:
        """Commit the command, or answer the question; gives the answer."""
        if isinstance(message, Read):
            return Answer(message.request, self.sessions.query(message.payload), 0.0)
        return Answer(message.request, self._apply(self.sessions.apply, message.payload))

    def expire_sessions(self) -> None:
        """So much replicated time passes that every session ends."""
        self._time_us += 10**12
        self._apply(self.sessions.apply, encode(ExpireSessions(0)))

    def put(self, key: bytes, value: bytes) -> None:
        """Another client's write."""
        self._apply(self.machine.apply, encode((commands.Put(key, value),)))

    def find(self, key: bytes) -> commands.KeyValue | None:
        """What `key` holds; its version counts how often it was put."""
        body = self.machine.query(encode((commands.Range(key),)))
        [result] = msgspec.msgpack.decode(body, type=commands.Results)
        assert isinstance(result, commands.RangeDone)
        return result.pairs[0] if result.pairs else None

    def _apply(self, apply: Callable[[Command], bytes], data: bytes) -> bytes:
        self._index += 1
        self._time_us += 1000
        return apply(Command(self._index, 1, self._time_us, 1, data))
