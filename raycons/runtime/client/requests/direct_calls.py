"""Calls whose first attempt bypasses the core's queues.

A thread sends them on its own connection (`client.direct`), and the core on its `fast_path`. Both
handle only a successful answer. After any other outcome the core adopts the command, and retries it
under the same number. It counts the first attempt with its own, so an error reports "not applied"
only if none of them can have had an effect.

Rules of this file
- A thread can be interrupted after any call, and runs beside the core's thread. So each change of
  shared state here is one step that leaves it whole.
"""

from typing import Any

import msgspec

from raycons.config import KIB
from raycons.runtime.client.requests.follower_reads import ReadWatermark
from raycons.runtime.client.requests.routing import NO_MEMBER, Router
from raycons.runtime.client.requests.session import Session
from raycons.runtime.member.disk_space import frees_space
from raycons.runtime.member.protocol import Answer, Read, ReadLevel, Refused, Submit
from raycons.runtime.state_machines.kv import commands, formats
from raycons.runtime.state_machines.sessions.commands import Execute, Executed, SessionAnswer
from raycons.runtime.transport.contract import PeerId

REQUEST = 1  # a thread's connection has one request at a time, and ends if that gets no answer
MAX_BYTES = 64 * KIB  # of an operation: a larger one may wait for room in the socket

_LINEARIZABLE = ReadLevel.LINEARIZABLE  # an attribute of an enum is slow to look up
_encode = msgspec.msgpack.Encoder().encode
_decode_answer = msgspec.msgpack.Decoder(SessionAnswer).decode
_decode_results = msgspec.msgpack.Decoder(formats.AnyResults).decode


def allows_direct_calls(routing: Router) -> bool:
    """Only the core's queues handle groups without a leader, and logs of an old format."""
    is_plain = routing.term and (routing.version or 0) >= formats.ALL_OPERATIONS
    return bool(is_plain) and routing.reachable_leader != NO_MEMBER


class DirectCommand(msgspec.Struct, eq=False):
    """Operations as one command of the client's session.

    After `message`, it stays in `session.open` until it has results, or until the core has adopted
    it. A thread that stops waiting before must remove it.
    """

    operations: tuple[Any, ...]
    session: Session
    member: PeerId
    sent_at: float
    number: int = 0  # 0: nothing was sent
    reply: Answer | Refused | None = None  # None: the attempt may have had an effect
    results: tuple[Any, ...] = ()  # of a plain answer; they may be `Failed`

    def message(self, machine: int, request: int = REQUEST) -> Submit:
        """The first attempt, under a new number."""
        operations, session = self.operations, self.session
        self.number = session.take_number(self)
        body = msgspec.Raw(_encode(operations))
        payload = _encode(Execute(session.id, self.number, session.acknowledged, body))
        first = operations[0]  # claims, which alone come in pairs, free no space
        is_freeing = type(first) is not commands.Put and frees_space(first)
        return Submit(request, machine, payload, (0,) if is_freeing else ())

    def decode_reply(self, seen: ReadWatermark, now: float) -> tuple[Any, ...]:
        """Set `results`, and return them; without any, the core must adopt the command."""
        if type(self.reply) is not Answer:
            return ()
        try:
            answer = _decode_answer(self.reply.body)
            if type(answer) is not Executed:
                return ()
            results = _decode_results(answer.body)
        except msgspec.DecodeError:
            return ()
        if len(results) == len(self.operations):
            seen.observe_results(results, now)
            self.results = results
            self.session.open.pop(self, None)
            self.session.refreshed(now)
        return self.results


class DirectRead(msgspec.Struct, eq=False):
    """A linearizable read; the other fields are those of `DirectCommand`."""

    operations: tuple[Any]
    doubts: int  # writes with an unknown outcome that had ended before (`ReadWatermark`)
    member: PeerId
    sent_at: float
    reply: Answer | Refused | None = None
    results: tuple[Any, ...] = ()

    def message(self, machine: int, request: int = REQUEST) -> Read:
        """The first attempt."""
        return Read(request, machine, _LINEARIZABLE, _encode(self.operations))

    def decode_reply(self, seen: ReadWatermark, now: float) -> tuple[Any, ...]:
        """Set `results`, and return them; without any, the core must read again."""
        try:
            results = _decode_results(self.reply.body) if type(self.reply) is Answer else ()
        except msgspec.DecodeError:
            return ()
        if len(results) == 1:
            seen.observe_read(results, self.doubts, now)
            self.results = results
        return self.results


DirectCall = DirectCommand | DirectRead


def finish_overdue(session: Session, sent_before: float) -> None:
    """Let the group forget the answers to threads that are held up, as by a signal's handler.

    Each has its answer in its socket, or else gets OutcomeUnknown.
    """
    for command in [*session.open]:
        if type(command) is DirectCommand and command.sent_at < sent_before:
            session.finish(command)
