"""Calls whose first attempt a thread sends by itself, beside the core (see `client.direct`).

A thread handles only the plain answer. It passes every other outcome of a command to
`ClientCore.adopt`, which retries under the same number, and so knows what an error may claim.

Rules of this file
- A thread can be interrupted after any call, and runs beside the core's thread. So each change of
  shared state here is one step that leaves it whole.
"""

from __future__ import annotations

from typing import Any

import msgspec

from raycons.client.requests.follower_reads import ReadWatermark
from raycons.client.requests.session import Session
from raycons.machines.kv import commands, formats
from raycons.machines.sessions import Execute, Executed, SessionAnswer
from raycons.member.disk_space import frees_space
from raycons.member.protocol import Answer, Read, ReadLevel, Refused, Submit
from raycons.transport.contract import PeerId

REQUEST = 1  # a connection has one request at a time, and ends if that gets no answer

_encode = msgspec.msgpack.Encoder().encode
_decode_answer = msgspec.msgpack.Decoder(SessionAnswer).decode
_decode_results = msgspec.msgpack.Decoder(formats.AnyResults).decode


class DirectCommand(msgspec.Struct, eq=False):
    """One operation as a command of the client's session.

    After `message`, the thread must remove it from `session.open`, once it has its outcome or
    stops waiting for one.
    """

    operation: Any
    session: Session
    member: PeerId
    sent_at: float
    number: int = 0
    reply: Answer | Refused | None = None  # None: the attempt may have had an effect

    def message(self, machine: int) -> Submit:
        """The first attempt, under a new number."""
        operation, session = self.operation, self.session
        self.number = session.take_number(self)
        body = msgspec.Raw(_encode((operation,)))
        payload = _encode(Execute(session.id, self.number, session.acknowledged, body))
        is_freeing = type(operation) is not commands.Put and frees_space(operation)
        return Submit(REQUEST, machine, payload, (0,) if is_freeing else ())

    def result(self, seen: ReadWatermark) -> Any:
        """The operation's result, which may be a `Failed`; None: the core must adopt it."""
        if type(self.reply) is not Answer:
            return None
        try:
            answer = _decode_answer(self.reply.body)
            if type(answer) is not Executed:
                return None
            result = _only_result(answer.body, seen, self.sent_at)
        except msgspec.DecodeError:
            return None
        self.session.refreshed(self.sent_at)
        return result


def finish_overdue(session: Session, sent_before: float) -> None:
    """Let the group forget the answers to threads that are held up, as by a signal's handler.

    Each has its answer in its socket, or else gets OutcomeUnknown.
    """
    for command in [*session.open]:
        if type(command) is DirectCommand and command.sent_at < sent_before:
            session.finish(command)


def read_message(query: commands.Range, machine: int) -> Read:
    """The first attempt of a linearizable read."""
    return Read(REQUEST, machine, ReadLevel.LINEARIZABLE, _encode((query,)))


def read_result(reply: Answer | Refused | None, seen: ReadWatermark, now: float) -> Any:
    """The result of a read, which may be a `Failed`; None: read again through the core."""
    try:
        return _only_result(reply.body, seen, now) if type(reply) is Answer else None
    except msgspec.DecodeError:
        return None


def _only_result(body: bytes | msgspec.Raw, seen: ReadWatermark, now: float) -> Any:
    results = _decode_results(body)
    if len(results) != 1:
        return None
    seen.observe_results(results, now)
    return results[0]
