"""The member's side of clients that connect through Ray actor calls.

Drivers connect in this way if they cannot reach the member's port. A client identifies itself by a
random token, and sends frames with `exchange`. It always has a call waiting, which returns the
member's frames for it: a numbered `exchange`, or `collect` in earlier releases. A client without
such a call for `GONE_S` is gone.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

import msgspec

from raycons.transport import files
from raycons.transport.actor_channel import Reply, encode_reply
from raycons.transport.actor_mailbox import Mailbox, split_number
from raycons.transport.clients import next_client_id, too_many_clients_message
from raycons.transport.contract import (
    ClientId,
    ClientWatcher,
    Greeting,
    Malformed,
    MemberHandler,
    MemberTransport,
)
from raycons.transport.frame_receiver import FrameReceiver, TransportContext
from raycons.transport.handshake import decode_greeting
from raycons.transport.network_filter import CLIENTS
from raycons.transport.versions import common_version, mismatch_reason
from raycons.transport.wire import encode_frame

GONE_S = 30.0
MAX_CLIENTS = 4000  # each keeps up to `MAX_HELD` calls waiting at the actor


class _Client:
    """The state of the client with one token."""

    def __init__(self, id: ClientId, common: TransportContext) -> None:
        self.id = id
        self.receiver = FrameReceiver(common)
        self.mailbox = Mailbox(common)
        self.gone_timer: asyncio.TimerHandle | None = None  # runs while no call waits

    def close(self) -> None:
        """Let the waiting calls return, with the last frames."""
        self.mailbox.flush()
        self.mailbox.release()
        if self.gone_timer is not None:
            self.gone_timer.cancel()


class ActorClients:
    """Serves `exchange` and `collect`, which the actor's methods of those names forward to."""

    def __init__(
        self, greeting: Greeting, handler: MemberHandler, common: TransportContext
    ) -> None:
        """`greeting` is the member's; `common` belongs to the transport that this is part of."""
        self._greeting = greeting
        self._handler = handler
        self._common = common
        self._clients: dict[bytes, _Client] = {}
        self._tokens: dict[ClientId, bytes] = {}
        self.connected = self._tokens.keys()  # the clients that use actor calls
        self._closed = False

    async def exchange(self, token: bytes, greeting: bytes, payload: bytes) -> bytes:
        """Handle a client's hello or frames; a numbered call then waits for frames to return."""
        if not payload and self._common.gate.separates(CLIENTS):
            # Otherwise the client would miss what a member sends only when a client connects.
            self._common.counters["dropped_gate"] += 1
            return self._reply("cut off by fault injection")
        was_known = token in self._clients
        client = self._admit_client(token, greeting)
        if isinstance(client, str):
            return self._reply(client)
        number, frames = split_number(payload)
        if was_known and not payload:
            # Another hello: the client has given up its calls, and forgotten this member's news.
            client.mailbox.release()
            self._report_connected(client)
        if frames:
            try:
                client.receiver.feed(frames)
            except Malformed as error:
                self._common.counters.reject("rejected_malformed", str(error), "a client")
                self._drop(token)
                return self._reply(f"malformed: {error}")
        if number and self._clients.get(token) is client:
            return await self._wait_for_frames(token, client, number)
        return self._reply("")

    async def collect(self, token: bytes, greeting: bytes) -> bytes:
        """Return the frames for this client as soon as there are some."""
        client = self._admit_client(token, greeting)
        if isinstance(client, str):
            return self._reply(client)
        client.mailbox.release()  # an earlier call whose caller gave up must not take the frames
        return await self._wait_for_frames(token, client, 0)

    async def _wait_for_frames(self, token: bytes, client: _Client, number: int) -> bytes:
        if client.gone_timer is not None:
            client.gone_timer.cancel()
            client.gone_timer = None
        frames = await client.mailbox.hold(number)
        if self._clients.get(token) is client and not client.mailbox.holds_calls:
            self._expect(token, client)
        return self._reply("", frames)

    def respond(self, client: ClientId, group: int, message: Any) -> None:
        """Send `message` to a client; drop it if the client cannot receive it."""
        common = self._common
        token = self._tokens.get(client)
        if token is None:
            common.counters["dropped_unreachable"] += 1
            return
        if common.gate.closed and common.gate.drops_to(CLIENTS):
            common.counters["dropped_gate"] += 1
            return
        kind, body = common.codec.encode(message)
        if len(body) > common.settings.max_frame_bytes:
            common.counters["dropped_oversize"] += 1
            return
        state = self._clients[token]
        if state.mailbox.size_bytes > common.settings.client_buffer_bytes:
            common.counters.reject("rejected_slow", "it does not collect its answers", "a client")
            self._drop(token)
            return
        state.mailbox.put(encode_frame(state.receiver.version, kind, group, 0, body))

    def buffered_bytes(self, client: ClientId) -> int:
        """See `MemberTransport`."""
        token = self._tokens.get(client)
        return 0 if token is None else self._clients[token].mailbox.buffered_bytes

    def close(self) -> None:
        """Answer all waiting calls; the handler is not called after this."""
        self._closed = True
        for client in self._clients.values():
            client.close()
        self._clients.clear()
        self._tokens.clear()

    def _admit_client(self, token: bytes, encoded: bytes) -> _Client | str:
        """The client with this token, a new one if there is none; or why it is refused."""
        if self._closed:
            return "the member is closing"
        client = self._clients.get(token)
        if client is not None:
            return client
        try:
            greeting = decode_greeting(encoded)
        except (msgspec.MsgspecError, ValueError) as error:
            self._common.counters["rejected_malformed"] += 1
            return f"an invalid greeting: {error}"
        version = common_version(self._greeting.versions, greeting.versions)
        if version is None:
            self._common.counters["rejected_version"] += 1
            return mismatch_reason(self._greeting.versions, greeting.versions)
        refusal = self._rejection_reason(greeting)
        if refusal is not None:
            return refusal
        client = _Client(next_client_id(), self._common)
        client.receiver.open(CLIENTS, version, partial(self._handler.client_received, client.id))
        self._clients[token] = client
        self._tokens[client.id] = token
        self._common.counters["connections_opened"] += 1
        self._expect(token, client)
        self._report_connected(client)
        return client

    def _report_connected(self, client: _Client) -> None:
        if isinstance(self._handler, ClientWatcher):
            self._handler.client_connected(client.id)

    def _rejection_reason(self, greeting: Greeting) -> str | None:
        counters = self._common.counters
        if greeting.cluster != self._greeting.cluster:
            counters["rejected_cluster"] += 1
            return f"this is cluster {self._greeting.cluster}, not {greeting.cluster}"
        if (
            len(self._clients) >= MAX_CLIENTS
            or files.free_descriptors() < files.reserved_descriptors()
        ):
            counters["rejected_crowd"] += 1
            return too_many_clients_message(len(self._clients))
        reason = self._handler.admit(greeting)
        if reason is not None:
            counters.reject("rejected_admission", reason, "a client")
        return reason

    def _expect(self, token: bytes, client: _Client) -> None:
        """Expect the next call that waits for frames within `GONE_S`."""
        if client.gone_timer is not None:
            client.gone_timer.cancel()
        client.gone_timer = self._common.loop.call_later(GONE_S, self._drop, token)

    def _drop(self, token: bytes) -> None:
        client = self._clients.pop(token, None)
        if client is None:
            return
        del self._tokens[client.id]
        client.receiver.stop()
        client.close()
        self._handler.client_disconnected(client.id)

    def _reply(self, refusal: str, frames: bytes = b"") -> bytes:
        return encode_reply(Reply(self._greeting, refusal, frames, duplex=True))


class WithActorClients:
    """A member's transport that also serves clients over actor calls.

    The actor's methods forward to `exchange` and `collect` of `clients`.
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
        """See `MemberTransport`."""
        return self.clients.buffered_bytes(client) + self._transport.buffered_bytes(client)

    async def close(self) -> None:
        """Close both transports."""
        self.clients.close()
        await self._transport.close()
