"""Multiplexes the clients of a process over one channel to each member.

An actor call costs about a millisecond of CPU time on each side. With a channel each, a thousand
clients would need over ten thousand calls to reconnect, and the answers to them would delay the
calls between members. So each client gets a stream, which the member treats as a connection.

In the frames of a multiplexed channel, `group` is the number of a stream, and `kind` is one of:

    OPEN    asks for a stream; the member confirms it with OPEN
    DATA    contains one frame of the stream
    CLOSE   ends the stream, or refuses it; the member's contains the reason

After a failed call, the streams reopen with the same numbers. The member then keeps their clients,
because a disconnect could end their leases.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Hashable, Iterator
from contextlib import contextmanager
from random import Random
from typing import Any
from weakref import WeakValueDictionary

from msgspec.structs import replace

from raycons.errors import ClusterLost
from raycons.runtime.transport.actor_channel import ActorChannel, ActorMethods, ChannelOwner
from raycons.runtime.transport.contract import Greeting, Malformed, PeerId
from raycons.runtime.transport.counters import logger
from raycons.runtime.transport.frame_receiver import Deliver, FrameReceiver, TransportContext
from raycons.runtime.transport.handshake import RejectionReason
from raycons.runtime.transport.settings import TransportSettings
from raycons.runtime.transport.wire import HEADER_BYTES, encode_frame

OPEN, DATA, CLOSE = range(3)

_multiplexers: WeakValueDictionary[Hashable, Multiplexer] = WeakValueDictionary()


class Stream:
    """One client's part of a multiplexed channel."""

    def __init__(
        self, multiplexer: Multiplexer, owner: ChannelOwner, common: TransportContext
    ) -> None:
        self.owner = owner
        self.common = common
        self.receiver: FrameReceiver | None = None  # while it is open
        self._multiplexer = multiplexer
        self.number = multiplexer.add(self)

    def send(self, kind: int, group: int, body: bytes) -> None:
        """Gather one frame, or drop and count it."""
        channel = self._multiplexer.channel
        if self.receiver is None or channel.greeting is None:
            self.common.counters["dropped_unreachable"] += 1
            return
        frame = encode_frame(channel.version, kind, group, channel.greeting.incarnation, body)
        self._multiplexer.send(DATA, self.number, frame)

    def stop(self) -> None:
        """Close the stream; the owner is not called after this."""
        self._multiplexer.remove(self)


def shared_multiplexer(key: Hashable, create: Callable[[], Multiplexer]) -> Multiplexer:
    """The running loop's multiplexer for `key`. It ends with its last stream."""
    key = asyncio.get_running_loop(), key
    multiplexer = _multiplexers.get(key)
    if multiplexer is None or multiplexer.channel.has_stopped:
        multiplexer = _multiplexers[key] = create()
    return multiplexer


class Multiplexer:
    """Owns the channel to one member, and keeps its streams open."""

    def __init__(
        self,
        id: PeerId,
        greeting: Greeting,
        connect: Callable[[], Awaitable[ActorMethods | None]],
        settings: TransportSettings,
        random: Random,
    ) -> None:
        """`connect` returns calls that carry `greeting`, or None if the member has no actor."""
        self._id = id
        self._streams: dict[int, Stream] = {}
        self._numbers = itertools.count(1)
        self._retry: asyncio.TimerHandle | None = None
        settings = replace(settings, max_frame_bytes=settings.max_frame_bytes + HEADER_BYTES)
        # Without a gate, because injected faults apply to the frames within each stream.
        self._common = TransportContext(greeting, _RawCodec(), random, None, settings)
        self.channel = ActorChannel(id, self, connect, self._common)

    def add(self, stream: Stream) -> int:
        """Open a stream as soon as the channel is up; returns its number."""
        number = next(self._numbers)
        self._streams[number] = stream
        self.send(OPEN, number)
        self.channel.retry_now()
        return number

    def remove(self, stream: Stream) -> None:
        """Close a stream for good."""
        del self._streams[stream.number]
        self.send(CLOSE, stream.number)
        if not self._streams:
            self.channel.stop()

    def send(self, kind: int, number: int, body: bytes = b"") -> None:
        """Gather a frame for the stream with this number; drop it if the channel is down."""
        self.channel.send(kind, number, body, stream=number)

    # --- ChannelOwner -----------------------------------------------------------------------------

    def verify_peer(self, id: PeerId, greeting: Greeting) -> RejectionReason | None:
        """Ask any client, because they all expect the same member."""
        return next(iter(self._streams.values())).owner.verify_peer(id, greeting)

    def channel_opened(self, id: PeerId, greeting: Greeting) -> Deliver:
        for number in self._streams:
            self.send(OPEN, number)
        return self._received

    def channel_closed(self, id: PeerId, reason: str) -> None:
        for stream in [*self._streams.values()]:
            if stream.number in self._streams:  # a handler may have stopped it
                self._lose(stream, reason)

    # --- streams ----------------------------------------------------------------------------------

    def _received(self, number: int, message: tuple[int, bytes]) -> None:
        kind, body = message
        stream, greeting = self._streams.get(number), self.channel.greeting
        if stream is None or greeting is None:
            if kind != CLOSE:  # Ray may have let the call with CLOSE overtake the one with OPEN
                self.send(CLOSE, number)
        elif kind == DATA and stream.receiver is not None:
            with _isolated():
                stream.receiver.feed(body)
        elif kind == OPEN and stream.receiver is None:
            receiver = stream.receiver = FrameReceiver(stream.common)
            with _isolated():
                deliver = stream.owner.channel_opened(self._id, greeting)
                receiver.open(self._id, self.channel.version, deliver)
        elif kind == CLOSE:
            self._lose(stream, f"refused: {body.decode(errors='replace')}")
            if self._retry is None:
                common = self._common
                pause_s = common.settings.max_backoff_s * common.random.uniform(0.5, 1.0)
                self._retry = common.loop.call_later(pause_s, self._reopen)

    def _reopen(self) -> None:
        self._retry = None
        for stream in self._streams.values():
            if stream.receiver is None:
                self.send(OPEN, stream.number)

    def _lose(self, stream: Stream, reason: str) -> None:
        stream.receiver = None
        with _isolated():
            stream.owner.channel_closed(self._id, reason)


class _RawCodec:
    """A message is a kind and a body."""

    def encode(self, message: Any) -> tuple[int, bytes]:
        kind, body = message
        return kind, body

    def decode(self, kind: int, body: memoryview | bytes) -> Any:
        return kind, bytes(body)


@contextmanager
def _isolated() -> Iterator[None]:
    """Keep an error in one client's handler from ending the channel of all clients."""
    try:
        yield
    except Malformed:
        raise  # the member's fault, so the channel starts again
    except ClusterLost:
        pass  # this client is closing
    except Exception:  # noqa: BLE001  it is logged
        logger.exception("a client failed to handle an event")
