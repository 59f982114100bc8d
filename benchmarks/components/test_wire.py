"""The wire: a message into its frame, and out of it again, as for every message that is sent."""

from typing import Any

import msgspec
import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.consensus.contract import Entry, EntryKind
from raycons.consensus.raft.messages import Append, Appended
from raycons.runtime.member.codec import MemberCodec
from raycons.runtime.member.protocol import Submit
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.sessions.commands import Execute
from raycons.runtime.transport.contract import PROTOCOL_VERSION
from raycons.runtime.transport.wire import FrameParser, encode_frame

GROUP, INCARNATION = 1, 1
MAX_BODY_BYTES = 16 * 1024 * 1024


def command(puts: int) -> bytes:
    """What a client sends for so many puts of 64 bytes that it was asked for together."""
    body = tuple(Put(b"key-%08d" % n, b"v" * 64) for n in range(puts))
    return msgspec.msgpack.encode(Execute(1, 1, 1, msgspec.Raw(msgspec.msgpack.encode(body))))


def append(entries: int, puts: int) -> Append:
    """What a leader sends for so many commands."""
    data = command(puts)
    made = (Entry(n, 1, EntryKind.COMMAND, 0, 1, 0, data) for n in range(1, entries + 1))
    return Append(1, (0, 0), tuple(made), 0)


MESSAGES = {
    "submit-of-1-put": Submit(1, 0, command(1)),
    "submit-of-128-puts": Submit(1, 0, command(128)),
    "append-of-1-entry-of-1-put": append(1, 1),
    "append-of-8-entries-of-128-puts": append(8, 128),
    "acknowledgement": Appended(1, 8),
}
messages = pytest.mark.parametrize("message", MESSAGES.values(), ids=MESSAGES)


def framed(codec: MemberCodec, message: Any) -> bytes:
    """The message as it lies on the stream."""
    kind, body = codec.encode(message)
    return encode_frame(PROTOCOL_VERSION, kind, GROUP, INCARNATION, body)


@messages
def test_encode(benchmark: BenchmarkFixture, message: Any) -> None:
    """From the message to the bytes that are given to the socket."""
    frame = benchmark(framed, MemberCodec(), message)
    assert len(frame) > len(msgspec.msgpack.encode(message))


@messages
def test_decode(benchmark: BenchmarkFixture, message: Any) -> None:
    """From the bytes that a socket gave to the message, its types checked."""
    codec = MemberCodec()
    arrived: list[Any] = []

    def sink(version: int, kind: int, group: int, incarnation: int, body: Any) -> None:
        arrived[:] = [codec.decode(kind, body)]

    benchmark(FrameParser(sink, MAX_BODY_BYTES).feed, framed(codec, message))
    assert arrived == [message]
