"""Calls whose first attempt a thread sends by itself, beside the core (see `client.direct`).

A thread handles only a successful answer. After any other outcome it passes the command to
`ClientCore.adopt`, which retries it under the same number. The core counts the thread's attempt
with its own, so an error reports "not applied" only if none of them can have had an effect.

Rules of this file
- A thread can be interrupted after any call, and runs beside the core's thread. So each change of
  shared state here is one step that leaves it whole.
"""

from typing import Any

import msgspec

from raycons.runtime.client.requests.follower_reads import ReadWatermark
from raycons.runtime.client.requests.session import Session
from raycons.runtime.member.disk_space import frees_space
from raycons.runtime.member.protocol import Answer, Read, ReadLevel, Refused, Submit
from raycons.runtime.state_machines.kv import commands, formats
from raycons.runtime.state_machines.sessions import Execute, Executed, SessionAnswer
from raycons.runtime.transport.contract import PeerId

REQUEST = 1  # a connection has one request at a time, and ends if that gets no answer

_encode = msgspec.msgpack.Encoder().encode
_decode_answer = msgspec.msgpack.Decoder(SessionAnswer).decode
_decode_results = msgspec.msgpack.Decoder(formats.AnyResults).decode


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

    def message(self, machine: int) -> Submit:
        """The first attempt, under a new number."""
        operations, session = self.operations, self.session
        self.number = session.take_number(self)
        body = msgspec.Raw(_encode(operations))
        payload = _encode(Execute(session.id, self.number, session.acknowledged, body))
        first = operations[0]  # claims, which alone come in pairs, free no space
        is_freeing = type(first) is not commands.Put and frees_space(first)
        return Submit(REQUEST, machine, payload, (0,) if is_freeing else ())

    def decode_reply(self, seen: ReadWatermark) -> tuple[Any, ...]:
        """Set `results`, and return them; without any, the core must adopt the command."""
        if type(self.reply) is not Answer:
            return ()
        try:
            answer = _decode_answer(self.reply.body)
            if type(answer) is not Executed:
                return ()
            self.results = _results(answer.body, len(self.operations), seen, self.sent_at)
        except msgspec.DecodeError:
            return ()
        if self.results:
            self.session.open.pop(self, None)
            self.session.refreshed(self.sent_at)
        return self.results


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
        results = _results(reply.body, 1, seen, now) if type(reply) is Answer else ()
    except msgspec.DecodeError:
        return None
    return results[0] if results else None


def _results(
    body: bytes | msgspec.Raw, count: int, seen: ReadWatermark, now: float
) -> tuple[Any, ...]:
    results = _decode_results(body)
    if len(results) != count:
        return ()
    seen.observe_results(results, now)
    return (*results,)
