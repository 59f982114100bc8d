"""The transport over Ray actor calls, which needs only Ray's own ports.

It is slower than TCP, because a call takes a millisecond or more. Two members each have a channel
to the other. That of the lower id is duplex and carries the frames of both, so a message and its
answer share one call. A member notices that a peer has died when its open call to that peer fails.

The actor that owns a transport has three async methods, which only forward:

    async def deliver(self, greeting: bytes, payload: bytes) -> bytes
    async def attend(self, greeting: bytes) -> bytes
    async def exchange(self, token: bytes, greeting: bytes, payload: bytes) -> bytes
"""

import asyncio
import os
from collections.abc import Callable, Hashable, Mapping
from functools import partial
from random import Random
from typing import Any, NamedTuple

import msgspec

from raycons.runtime.transport.actor_channel import (
    ActorChannel,
    ActorMethods,
    Reply,
    encode_reply,
)
from raycons.runtime.transport.actor_clients import ActorClients
from raycons.runtime.transport.actor_mailbox import LISTEN_S, Mailbox, split_number
from raycons.runtime.transport.actor_streams import Multiplexer, Stream, shared_multiplexer
from raycons.runtime.transport.contract import (
    Address,
    ClientHandler,
    ClientId,
    Codec,
    Greeting,
    Malformed,
    MemberHandler,
    PeerId,
)
from raycons.runtime.transport.frame_receiver import Deliver, FrameReceiver, TransportContext
from raycons.runtime.transport.handshake import RejectionReason, decode_greeting, encode_greeting
from raycons.runtime.transport.links import same_incarnation
from raycons.runtime.transport.network_filter import NetworkFilter
from raycons.runtime.transport.reconnect_queue import reconnect_queue
from raycons.runtime.transport.settings import TransportSettings
from raycons.runtime.transport.threads import SingleFlight, call_in_thread, call_while_connected
from raycons.runtime.transport.versions import common_version, mismatch_reason
from raycons.runtime.transport.wire import encode_frame

# The actor of a member, or None if there is none. Called in a thread, because it may ask Ray's
# head.
Resolve = Callable[[PeerId], Any]

TOKEN_BYTES = 16

_lookups: SingleFlight[Any] = SingleFlight()


class _Sender(NamedTuple):
    """An admitted peer, the handler of its frames, and the frames that its calls return."""

    greeting: Greeting
    receiver: FrameReceiver
    mailbox: Mailbox


class ActorMemberTransport:
    """Implements `MemberTransport`; create it on the loop that will run it."""

    def __init__(
        self,
        greeting: Greeting,
        handler: MemberHandler,
        codec: Codec,
        *,
        resolve: Resolve,
        random: Random,
        gate: NetworkFilter | None = None,
        settings: TransportSettings | None = None,
    ) -> None:
        """`resolve` finds the actors of peers; `random` provides the jitter between attempts."""
        self.address = Address("", 0)  # others find this member by its actor
        common = TransportContext(greeting, codec, random, gate, settings, handler.turn_over)
        self.gate, self.counters, self.flush = common.gate, common.counters, common.turn.flush
        self._common = common
        self._greeting = greeting
        self._encoded_greeting = encode_greeting(greeting)
        self._handler = handler
        self._encode = codec.encode
        self._resolve = resolve
        self.clients = ActorClients(greeting, handler, common)
        self.respond, self.buffered_bytes = self.clients.respond, self.clients.buffered_bytes
        self._lines: dict[PeerId, ActorChannel] = {}
        self._connected: set[PeerId] = set()
        self._known: frozenset[PeerId] = frozenset()
        self._senders: dict[PeerId, _Sender] = {}
        self._closing: asyncio.Future[None] = self._common.loop.create_future()

    # --- MemberTransport --------------------------------------------------------------------------

    def send(self, to: PeerId, group: int, message: Any) -> None:
        line = self._lines.get(to)
        if line is None:
            self.counters["dropped_unreachable"] += 1
            return
        if self.gate.closed and self.gate.drops_to(to):
            self.counters["dropped_gate"] += 1
            return
        kind, body = self._encode(message)
        peer, settings = self._senders.get(to), self._common.settings
        if peer is None or not peer.mailbox.in_use:
            line.send(kind, group, body)
        elif len(body) > settings.max_frame_bytes:
            self.counters["dropped_oversize"] += 1
        elif peer.mailbox.frames.size_bytes() > settings.peer_buffer_bytes:
            self.counters["dropped_full"] += 1
        else:
            version, incarnation = peer.receiver.version, peer.greeting.incarnation
            peer.mailbox.put(encode_frame(version, kind, group, incarnation, body))

    def is_connected(self, client: ClientId) -> bool:
        return False

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        """Keep channels to these peers, and close all others; only the ids matter."""
        known = frozenset(addresses) - {self._greeting.id}
        for id in self._known - known:
            self._forget_sender(id)
            self._connected.discard(id)
            self._lines.pop(id).hang_up()
        for id in known:
            self._channel(id)
        self._known = known

    async def close(self) -> None:
        """Close all channels; the handler is not called after this."""
        if not self._closing.done():
            self._closing.set_result(None)
        for line in self._lines.values():
            line.stop()
        self._lines.clear()
        self._known = frozenset()
        for id in [*self._senders]:
            self._forget_sender(id)
        self.clients.close()

    # --- called by the actor's methods ------------------------------------------------------------

    async def deliver(self, greeting: bytes, payload: bytes) -> bytes:
        """Handle a call of a peer: a hello, or frames; a numbered call also returns frames."""
        sender = self._admit_sender(greeting)
        if isinstance(sender, str):
            return self._reply(sender)
        if not payload:  # a hello: the peer has given up its earlier calls
            sender.mailbox.reset()
            duplex = sender.greeting.id < self._greeting.id
            return encode_reply(Reply(self._greeting, "", b"", duplex))
        number, frames = split_number(payload)
        returned = sender.mailbox.hold(number) if number else None
        if frames:
            try:
                sender.receiver.feed(frames)
            except Malformed as error:
                self.counters.reject("rejected_malformed", str(error), "a peer")
                # The member may have removed this peer already, while it handled earlier frames.
                self._forget_sender(sender.greeting.id)
                return self._reply(f"malformed: {error}")
        return self._reply("", b"" if returned is None else await returned)

    async def attend(self, greeting: bytes) -> bytes:
        """A peer waits in this call, to notice when this member dies."""
        sender = self._admit_sender(greeting)
        if isinstance(sender, str):
            return self._reply(sender)
        await asyncio.wait((self._closing,), timeout=LISTEN_S)
        return self._reply("the member is closing" if self._closing.done() else "")

    async def exchange(self, token: bytes, greeting: bytes, payload: bytes) -> bytes:
        """Handle a call of a client: a hello, or frames."""
        return await self.clients.exchange(token, greeting, payload)

    # --- ChannelOwner -----------------------------------------------------------------------------

    def verify_peer(self, id: PeerId, greeting: Greeting) -> RejectionReason | None:
        if greeting.id != id:
            return RejectionReason("rejected_identity", f"called member {id}, found {greeting.id}")
        return self._verify_peer(greeting)

    def channel_opened(self, id: PeerId, greeting: Greeting) -> Deliver:
        self._connected.add(id)
        self._handler.connected(id, greeting)
        return partial(self._handler.received, id)

    def channel_closed(self, id: PeerId, reason: str) -> None:
        if id in self._connected:
            self._connected.remove(id)
            if id in self._senders:
                self._senders[id].mailbox.reset()
            self._handler.lost(id)
        # Even an unknown peer is called once more: it may be holding frames for this channel.
        elif id not in self._known and id in self._lines:
            self._lines.pop(id).stop()
            self._forget_sender(id)  # so that its next call opens a new channel

    # --- admission --------------------------------------------------------------------------------

    def _admit_sender(self, encoded: bytes) -> _Sender | str:
        """The sender of a call, or why it is refused."""
        if self._closing.done():
            return "the member is closing"
        try:
            greeting = decode_greeting(encoded)
        except (msgspec.MsgspecError, ValueError) as error:
            self.counters["rejected_malformed"] += 1
            return f"an invalid greeting: {error}"
        sender = self._senders.get(greeting.id)
        if sender is not None and same_incarnation(sender.greeting, greeting):
            return sender
        if sender is not None and greeting.incarnation <= sender.greeting.incarnation:
            self.counters["rejected_identity"] += 1
            return f"another process with identity {greeting.id} was here, and is not older"
        version = common_version(self._greeting.versions, greeting.versions)
        if version is None:
            reason = mismatch_reason(self._greeting.versions, greeting.versions)
            self.counters.reject("rejected_version", reason, f"member {greeting.id}")
            return reason
        refusal = self._verify_peer(greeting)
        if refusal is not None:
            self.counters.reject(refusal.counter, refusal.reason, f"member {greeting.id}")
            return refusal.reason
        if sender is not None:
            sender.receiver.stop()
            sender.mailbox.reset()
        sender = _Sender(greeting, FrameReceiver(self._common), Mailbox(self._common))
        sender.receiver.open(greeting.id, version, partial(self._handler.received, greeting.id))
        self._senders[greeting.id] = sender
        line = self._channel(greeting.id)
        if line.greeting is not None and not same_incarnation(line.greeting, greeting):
            line.reset("the actor restarted")
        line.retry_now()
        return sender

    def _forget_sender(self, id: PeerId) -> None:
        sender = self._senders.pop(id, None)
        if sender is not None:
            sender.mailbox.flush()
            sender.mailbox.reset()

    def _verify_peer(self, greeting: Greeting) -> RejectionReason | None:
        own = self._greeting
        if self.gate.closed and self.gate.separates(greeting.id):
            return RejectionReason("dropped_gate", "cut off by fault injection")
        if greeting.cluster != own.cluster:
            reason = f"this is cluster {own.cluster}, not {greeting.cluster}"
            return RejectionReason("rejected_cluster", reason)
        if greeting.id in (0, own.id):
            reason = f"{greeting.id} is not a peer of member {own.id}"
            return RejectionReason("rejected_identity", reason)
        reason_of_member = self._handler.admit(greeting)
        if reason_of_member is not None:
            return RejectionReason("rejected_admission", reason_of_member)
        return None

    def _channel(self, id: PeerId) -> ActorChannel:
        line = self._lines.get(id)
        if line is None:
            connect = partial(call_in_thread, self._connect, id)
            line = self._lines[id] = ActorChannel(id, self, connect, self._common)
        return line

    def _connect(self, id: PeerId) -> ActorMethods | None:
        handle = self._resolve(id)
        if handle is None:
            return None
        deliver = partial(_remote(handle.deliver), self._encoded_greeting)
        attend = partial(_remote(handle.attend), self._encoded_greeting)
        return ActorMethods(hello=partial(deliver, b""), push=deliver, listen=attend)

    def _reply(self, refusal: str, frames: bytes = b"") -> bytes:
        return encode_reply(Reply(self._greeting, refusal, frames))


class ActorClientTransport:
    """Implements `ClientTransport`; create it on the loop that will run it."""

    def __init__(
        self,
        greeting: Greeting,
        handler: ClientHandler,
        codec: Codec,
        *,
        resolve: Resolve,
        random: Random,
        group: int = 0,
        gate: NetworkFilter | None = None,
        settings: TransportSettings | None = None,
        pool: Hashable | None = None,
    ) -> None:
        """`greeting` names the cluster, with id 0; `group` is the group that messages are for.

        The clients of a loop share their calls if they have an equal `pool`; None: do not share.
        """
        self._common = TransportContext(greeting, codec, random, gate, settings)
        self.gate, self.counters = self._common.gate, self._common.counters
        self._greeting = greeting
        self._pool = pool
        self._token = os.urandom(TOKEN_BYTES)
        self._handler = handler
        self._encode = codec.encode
        self._resolve = resolve
        self._group = group
        self._lines: dict[PeerId, ActorChannel | Stream] = {}
        self._reasons: dict[PeerId, str] = {}  # of the members that were reported as lost

    def send(self, member: PeerId, message: Any) -> None:
        line = self._lines.get(member)
        if line is None:
            self.counters["dropped_unreachable"] += 1
            return
        if self.gate.closed and self.gate.drops_to(member):
            self.counters["dropped_gate"] += 1
            return
        kind, body = self._encode(message)
        line.send(kind, self._group, body)

    def flush(self) -> None:
        """Do nothing: calls leave at the end of the turn, and one call is better than several."""

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        """Keep channels to these members, and close all others; only the ids matter."""
        for id in self._lines.keys() - addresses.keys():
            self._lines.pop(id).stop()
            self._reasons.pop(id, None)
        for id in addresses.keys() - self._lines.keys():
            if self._pool is None:
                self._lines[id] = self._own_channel(id)
            else:
                key = self._pool, self._greeting, self._common.settings, id
                multiplexer = shared_multiplexer(key, partial(self._new_multiplexer, id))
                self._lines[id] = Stream(multiplexer, self, self._common)

    async def close(self) -> None:
        """Close all channels; the handler is not called after this."""
        for line in self._lines.values():
            line.stop()
        self._lines.clear()

    def why_unreachable(self, member: PeerId) -> str | None:
        return self._reasons.get(member)

    # --- ChannelOwner -----------------------------------------------------------------------------

    def verify_peer(self, id: PeerId, greeting: Greeting) -> RejectionReason | None:
        if greeting.id != id:
            return RejectionReason("rejected_identity", f"called member {id}, found {greeting.id}")
        if greeting.cluster != self._greeting.cluster:
            reason = f"this is a client of cluster {self._greeting.cluster}"
            return RejectionReason("rejected_cluster", reason)
        return None

    def channel_opened(self, id: PeerId, greeting: Greeting) -> Deliver:
        self._reasons.pop(id, None)
        self._handler.connected(id)
        received = self._handler.received

        def deliver(group: int, message: Any) -> None:
            received(id, message)

        return deliver

    def channel_closed(self, id: PeerId, reason: str) -> None:
        """A member's channel broke, or could not be made; reported once until it is up again."""
        first = id not in self._reasons
        self._reasons[id] = reason
        if first:
            self._handler.lost(id)

    def _own_channel(self, id: PeerId) -> ActorChannel:
        """A channel to a member that no other client uses."""
        connect = partial(_client_methods, self._resolve, id, self._token, self._greeting)
        common = self._common
        queue = reconnect_queue((self._greeting.cluster, id), common.settings, common.random)
        return ActorChannel(id, self, connect, common, queue)

    def _new_multiplexer(self, id: PeerId) -> Multiplexer:
        greeting = msgspec.structs.replace(self._greeting, multiplexed=True)
        connect = partial(_client_methods, self._resolve, id, os.urandom(TOKEN_BYTES), greeting)
        return Multiplexer(id, greeting, connect, self._common.settings, self._common.random)


async def _client_methods(
    resolve: Resolve, id: PeerId, token: bytes, greeting: Greeting
) -> ActorMethods | None:
    handle = await _lookups.run((greeting.cluster, id), partial(call_while_connected, resolve, id))
    if handle is None:
        return None
    exchange = partial(_remote(handle.exchange), token, encode_greeting(greeting))
    return ActorMethods(hello=partial(exchange, b""), push=exchange)


def _remote(method: Any) -> Any:
    """The function that calls an actor's method, without reporting each call to Ray's head."""
    return method.options(enable_task_events=False).remote
