"""The member's side of clients that connect through Ray actor calls.

Drivers connect in this way if they cannot reach the member's port. A channel carries one client, or
all those of a process (`actor_streams`). It identifies itself by a random token, and sends frames
with `exchange`. It always has a numbered call waiting, which returns the member's frames for it. A
channel without such a call for `GONE_S` is gone.
"""

import asyncio
from functools import partial
from typing import Any, NamedTuple

import msgspec

from raycons.runtime.transport import files
from raycons.runtime.transport.actor_channel import Reply, encode_reply
from raycons.runtime.transport.actor_mailbox import Mailbox, split_number
from raycons.runtime.transport.actor_streams import CLOSE, DATA, OPEN
from raycons.runtime.transport.clients import next_client_id, too_many_clients_message
from raycons.runtime.transport.contract import (
    ClientId,
    ClientWatcher,
    Greeting,
    Malformed,
    MemberHandler,
    MemberTransport,
)
from raycons.runtime.transport.frame_receiver import FrameReceiver, TransportContext
from raycons.runtime.transport.handshake import decode_greeting
from raycons.runtime.transport.network_filter import CLIENTS
from raycons.runtime.transport.versions import common_version, mismatch_reason
from raycons.runtime.transport.wire import HEADER_BYTES, FrameParser, encode_frame

GONE_S = 30.0
MAX_CLIENTS = 4000  # also of channels, which each keep up to `MAX_HELD` calls waiting at the actor
CUT_OFF = "cut off by fault injection"


class _Client(NamedTuple):
    id: ClientId
    channel: _Channel
    stream: int  # 0 if the channel is not multiplexed
    receiver: FrameReceiver


class _Channel:
    """The state of the caller with one token."""

    reader: FrameReceiver | FrameParser  # that of its only client, or one that separates streams

    def __init__(
        self, token: bytes, greeting: Greeting, version: int, common: TransportContext
    ) -> None:
        self.token = token
        self.greeting = greeting
        self.version = version
        self.clients: dict[int, _Client] = {}  # by stream
        self.mailbox = Mailbox(common)
        self.gone_timer: asyncio.TimerHandle | None = None  # runs while no call waits
        self.reopen_timers: dict[int, asyncio.TimerHandle] = {}  # by stream, since the last hello

    def send(self, kind: int, stream: int, body: bytes = b"") -> None:
        """Send a frame of a multiplexed channel."""
        self.mailbox.put(encode_frame(self.version, kind, stream, 0, body), stream)

    def cancel_reopen_timer(self, stream: int) -> None:
        """The stream is in use again, or has ended."""
        if timer := self.reopen_timers.pop(stream, None):
            timer.cancel()

    def close(self) -> None:
        """Let the waiting calls return, with the last frames."""
        self.mailbox.flush()
        self.mailbox.release()
        if self.gone_timer is not None:
            self.gone_timer.cancel()
        for timer in self.reopen_timers.values():
            timer.cancel()


class ActorClients:
    """Serves `exchange`, which the actor's method of that name forwards to."""

    def __init__(
        self, greeting: Greeting, handler: MemberHandler, common: TransportContext
    ) -> None:
        """`greeting` is the member's; `common` belongs to the transport that this is part of."""
        self._greeting = msgspec.structs.replace(greeting, multiplexed=True)
        self._handler = handler
        self._common = common
        self._channels: dict[bytes, _Channel] = {}
        self._clients: dict[ClientId, _Client] = {}
        self.connected = self._clients.keys()  # the clients that use actor calls
        self._closed = False

    async def exchange(self, token: bytes, greeting: bytes, payload: bytes) -> bytes:
        """Handle a channel's hello or frames; a numbered call then waits for frames to return."""
        if not payload and self._is_cut_off():
            return self._reply(CUT_OFF)
        was_known = token in self._channels
        channel = self._admit_channel(token, greeting)
        if isinstance(channel, str):
            return self._reply(channel)
        if was_known and not payload:
            self._restart(channel)
        elif not was_known and payload and channel.greeting.multiplexed:
            self._drop(channel)  # the caller must learn that its streams have ended
            return self._reply("the member has restarted, or this process was silent for too long")
        number, frames = split_number(payload)
        if frames:
            try:
                channel.reader.feed(frames)
            except Malformed as error:
                self._common.counters.reject("rejected_malformed", str(error), "a client")
                self._drop(channel)
                return self._reply(f"malformed: {error}")
        if number and self._is_open(channel):
            return await self._wait_for_frames(channel, number)
        return self._reply("")

    def respond(self, client: ClientId, group: int, message: Any) -> None:
        common = self._common
        state = self._clients.get(client)
        if state is None:
            common.counters["dropped_unreachable"] += 1
            return
        if common.gate.closed and common.gate.drops_to(CLIENTS):
            common.counters["dropped_gate"] += 1
            return
        kind, body = common.codec.encode(message)
        if len(body) > common.settings.max_frame_bytes:
            common.counters["dropped_oversize"] += 1
            return
        channel = state.channel
        if channel.mailbox.frames.size_bytes(state.stream) > common.settings.client_buffer_bytes:
            self._reject(state, "rejected_slow", "it does not collect its answers")
            return
        frame = encode_frame(channel.version, kind, group, 0, body)
        if channel.greeting.multiplexed:
            channel.send(DATA, state.stream, frame)
        else:
            channel.mailbox.put(frame)

    def buffered_bytes(self, client: ClientId) -> int:
        state = self._clients.get(client)
        return 0 if state is None else state.channel.mailbox.buffered_bytes(state.stream)

    def close(self) -> None:
        """Answer all waiting calls; the handler is not called after this."""
        self._closed = True
        for channel in self._channels.values():
            channel.close()
        self._channels.clear()
        self._clients.clear()

    # --- channels ---------------------------------------------------------------------------------

    def _admit_channel(self, token: bytes, encoded: bytes) -> _Channel | str:
        """The channel with this token, a new one if there is none; or why it is refused."""
        if self._closed:
            return "the member is closing"
        channel = self._channels.get(token)
        if channel is not None:
            return channel
        try:
            greeting = decode_greeting(encoded)
        except (msgspec.MsgspecError, ValueError) as error:
            self._common.counters["rejected_malformed"] += 1
            return f"an invalid greeting: {error}"
        version = common_version(self._greeting.versions, greeting.versions)
        if version is None:
            self._common.counters["rejected_version"] += 1
            return mismatch_reason(self._greeting.versions, greeting.versions)
        refusal = self._rejection_reason(greeting, max(len(self._clients), len(self._channels)))
        if refusal is not None:
            return refusal
        channel = self._channels[token] = _Channel(token, greeting, version, self._common)
        self._expect(channel)
        if greeting.multiplexed:
            max_bytes = self._common.settings.max_frame_bytes + HEADER_BYTES
            channel.reader = FrameParser(partial(self._stream_frame, channel), max_bytes)
        else:
            channel.reader = self._add_client(channel, 0).receiver
        return channel

    def _is_open(self, channel: _Channel) -> bool:
        return self._channels.get(channel.token) is channel

    def _restart(self, channel: _Channel) -> None:
        """Another hello: the caller has given up its calls, and forgotten this member's news."""
        channel.mailbox.release()
        if channel.greeting.multiplexed:
            # Some clients may have closed while the channel was down.
            for stream, client in channel.clients.items():
                if stream not in channel.reopen_timers:
                    channel.reopen_timers[stream] = self._common.loop.call_later(
                        GONE_S, self._close_stream, client, "it did not reconnect in time"
                    )
        else:
            self._report_connected(channel.clients[0])

    async def _wait_for_frames(self, channel: _Channel, number: int) -> bytes:
        if channel.gone_timer is not None:
            channel.gone_timer.cancel()
            channel.gone_timer = None
        frames = await channel.mailbox.hold(number)
        if self._is_open(channel) and not channel.mailbox.holds_calls:
            self._expect(channel)
        return self._reply("", frames)

    def _expect(self, channel: _Channel) -> None:
        """Expect the next call that waits for frames within `GONE_S`."""
        if channel.gone_timer is not None:
            channel.gone_timer.cancel()
        channel.gone_timer = self._common.loop.call_later(GONE_S, self._drop, channel)

    def _drop(self, channel: _Channel) -> None:
        if self._is_open(channel):
            del self._channels[channel.token]
            channel.close()
            for client in [*channel.clients.values()]:
                self._remove_client(client)

    def _reply(self, refusal: str, frames: bytes = b"") -> bytes:
        return encode_reply(Reply(self._greeting, refusal, frames, duplex=True))

    # --- streams ----------------------------------------------------------------------------------

    def _stream_frame(
        self,
        channel: _Channel,
        version: int,
        kind: int,
        stream: int,
        incarnation: int,
        body: bytes | memoryview,
    ) -> None:
        """The client's receiver checks the version and the incarnation of the frame in `body`."""
        client = channel.clients.get(stream)
        channel.cancel_reopen_timer(stream)
        if kind == OPEN:
            self._open_stream(channel, stream)
        elif kind == DATA and client is not None:
            try:
                client.receiver.feed(bytes(body))
            except Malformed as error:
                self._reject(client, "rejected_malformed", str(error))
        elif kind == CLOSE and client is not None:
            self._remove_client(client)

    def _open_stream(self, channel: _Channel, stream: int) -> None:
        if self._is_cut_off():
            channel.send(CLOSE, stream, CUT_OFF.encode())
        elif stream in channel.clients:
            channel.send(OPEN, stream)
            self._report_connected(channel.clients[stream])
        elif refusal := self._rejection_reason(channel.greeting, len(self._clients)):
            channel.send(CLOSE, stream, refusal.encode())
        else:
            channel.send(OPEN, stream)
            self._add_client(channel, stream)

    def _close_stream(self, client: _Client, reason: str) -> None:
        self._remove_client(client)
        client.channel.send(CLOSE, client.stream, reason.encode())

    # --- clients ----------------------------------------------------------------------------------

    def _add_client(self, channel: _Channel, stream: int) -> _Client:
        id, receiver = next_client_id(), FrameReceiver(self._common)
        receiver.open(CLIENTS, channel.version, partial(self._handler.client_received, id))
        client = _Client(id, channel, stream, receiver)
        channel.clients[stream] = self._clients[id] = client
        self._common.counters["connections_opened"] += 1
        self._report_connected(client)
        return client

    def _remove_client(self, client: _Client) -> None:
        if self._clients.pop(client.id, None) is not None:
            del client.channel.clients[client.stream]
            client.channel.mailbox.frames.discard(client.stream)
            client.channel.cancel_reopen_timer(client.stream)
            client.receiver.stop()
            self._handler.client_disconnected(client.id)

    def _reject(self, client: _Client, counter: str, reason: str) -> None:
        self._common.counters.reject(counter, reason, "a client")
        if client.channel.greeting.multiplexed:
            self._close_stream(client, reason)
        else:
            self._drop(client.channel)

    def _is_cut_off(self) -> bool:
        """If so, a new client would miss what a member sends only when a client connects."""
        is_cut_off = self._common.gate.separates(CLIENTS)
        self._common.counters["dropped_gate"] += is_cut_off
        return is_cut_off

    def _report_connected(self, client: _Client) -> None:
        if isinstance(self._handler, ClientWatcher):
            self._handler.client_connected(client.id)

    def _rejection_reason(self, greeting: Greeting, clients: int) -> str | None:
        counters = self._common.counters
        if greeting.cluster != self._greeting.cluster:
            counters["rejected_cluster"] += 1
            return f"this is cluster {self._greeting.cluster}, not {greeting.cluster}"
        if clients >= MAX_CLIENTS or files.free_descriptors() < files.reserved_descriptors():
            counters["rejected_crowd"] += 1
            return too_many_clients_message(clients)
        reason = self._handler.admit(greeting)
        if reason is not None:
            counters.reject("rejected_admission", reason, "a client")
        return reason


class WithActorClients:
    """A member's transport that also serves clients over actor calls.

    The actor's `exchange` forwards to that of `clients`.
    """

    def __init__(self, transport: MemberTransport, clients: ActorClients) -> None:
        self.address = transport.address
        self.counters = transport.counters
        self.clients = clients
        self.send = transport.send
        self.is_connected, self.flush = transport.is_connected, transport.flush
        self.update_addresses = transport.update_addresses
        self._transport = transport

    def respond(self, client: ClientId, group: int, message: Any) -> None:
        """Send to a client, over the transport that it uses."""
        if client in self.clients.connected:
            self.clients.respond(client, group, message)
        else:
            self._transport.respond(client, group, message)

    def buffered_bytes(self, client: ClientId) -> int:
        return self.clients.buffered_bytes(client) + self._transport.buffered_bytes(client)

    async def close(self) -> None:
        self.clients.close()
        await self._transport.close()
