"""The interface of a transport: it moves messages between members, and between clients and members.

Rules of this interface:

- There are no guarantees about delivery, order or duplicates beyond one live connection. A message
  to an unreachable peer is dropped and counted; queues are always bounded.
- `lost` means that the last live connection to that incarnation of the peer ended, and that this
  side did not close it. It proves nothing about the peer, which may be cut off, or restarting.
- Handlers are called on the event loop, one at a time. Messages that a handler sends before and in
  `turn_over` leave together.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol, runtime_checkable

import msgspec

from raycons.runtime.transport.versions import VersionRange

PeerId = int
ClientId = int  # identifies one connection of a client to one member; never reused in a process
# Increment this when the meaning of a message changes, and with `store.directory.FORMAT`, because
# members send snapshots in the store's format.
PROTOCOL_VERSION = 5
# The versions that this release speaks. A release that also speaks the previous version lists it
# here, and gives `Codec` both; then members can be upgraded one by one.
SUPPORTED_VERSIONS = VersionRange(oldest=PROTOCOL_VERSION, newest=PROTOCOL_VERSION)


class Address(NamedTuple):
    """The address on which a member listens."""

    host: str
    port: int

    def __str__(self) -> str:
        """The address in the usual form, with an IPv6 address in brackets.

        >>> str(Address("10.0.0.1", 7000)), str(Address("fd00::1", 7000))
        ('10.0.0.1:7000', '[fd00::1]:7000')
        """
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class UnknownKind(Exception):
    """A frame of a kind that only a later version knows; it is counted and skipped."""


class Malformed(Exception):
    """A frame with invalid content; the connection is closed."""


class Codec(Protocol):
    """Encodes and decodes messages; one byte identifies the kind.

    There is only one protocol version, so the methods do not take it. Their callers know it
    (`Connection.version`, `ActorChannel.version`, `FrameReceiver.version`) and will choose the
    codec of a second version.
    """

    def encode(self, message: Any) -> tuple[int, bytes]:
        """The kind (0 to 255) and the body."""

    def decode(self, kind: int, body: memoryview | bytes) -> Any:
        """The message; raises UnknownKind or Malformed."""


class Greeting(msgspec.Struct, frozen=True, array_like=True):
    """Introduces the sender; exchanged and authenticated before anything else.

    It is read before a version is agreed. Later releases may only append fields with defaults,
    which an older one ignores.
    """

    versions: VersionRange  # the versions that the sender speaks
    cluster: str  # the cluster's UUID
    id: PeerId  # 0: a client
    nonce: int  # of the store; the pair (id, nonce) is the identity
    incarnation: int  # how often the store was opened
    opening: int  # random, drawn at that opening; it distinguishes two copies of one image
    address: tuple[str, int] | None  # where the sender listens, for peers that do not know it yet
    # The `opening` numbers before this one, the newest first. A copy of a store that is opened
    # often reaches a high incarnation, but lacks the numbers of the original.
    earlier: tuple[int, ...] = ()
    accepts_watches: bool = False  # peers on other hosts may dial the sender with `is_watch`
    is_watch: bool = False  # this connection carries no frames; see `remote_liveness`
    multiplexed: bool = False  # a client uses `actor_streams`; a member supports them


class Admission(Protocol):
    """Decides whether an authenticated peer may connect."""

    def admit(self, greeting: Greeting) -> str | None:
        """None to admit it, or why the connection is closed (twin, removed, other cluster)."""


class MemberHandler(Admission, Protocol):
    """The member as its transport sees it."""

    def connected(self, peer: PeerId, greeting: Greeting) -> None:
        """`peer` is connected; not called again for its second connection."""

    def lost(self, peer: PeerId) -> None:
        """See the rules at the head of this file."""

    def received(self, sender: PeerId, group: int, message: Any) -> None:
        """A message from a peer."""

    def client_received(self, client: ClientId, group: int, message: Any) -> None:
        """A message from a client."""

    def client_disconnected(self, client: ClientId, died: bool = False) -> None:
        """The client's connection ended; `died`: this host saw that the client's process ended."""

    def turn_over(self) -> None:
        """All messages that arrived together were handled; messages sent now leave together."""


@runtime_checkable
class ClientWatcher(Protocol):
    """A member's handler that is also notified of new clients before their first message."""

    def client_connected(self, client: ClientId) -> None:
        """A client can receive messages. Over actor calls, it may reconnect with the same id."""


class MemberTransport(Protocol):
    """The transport of a member."""

    @property
    def address(self) -> Address:
        """The address at which peers and clients reach this member."""

    @property
    def counters(self) -> Mapping[str, int]:
        """frames_sent, frames_received, bytes_…, rejected_…, dropped_…"""

    def send(self, to: PeerId, group: int, message: Any) -> None:
        """Send to a peer, or drop and count."""

    def respond(self, client: ClientId, group: int, message: Any) -> None:
        """Send to a client, or drop."""

    def buffered_bytes(self, client: ClientId) -> int:
        """The size of the messages that this member holds until `client` reads them."""

    def is_connected(self, client: ClientId) -> bool:
        """Whether a client has an open connection, which ends if its host is silent for long.

        False for connections that cannot show this, such as actor calls.
        """

    def flush(self) -> None:
        """Write the messages of this turn now, because the rest of the turn takes time."""

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        """Keep connections to these peers, at these addresses, and close all others."""

    async def close(self) -> None:
        """Close all connections and stop listening."""


class ClientHandler(Protocol):
    """The client as its transport sees it."""

    def connected(self, member: PeerId) -> None:
        """The connection to `member` is up."""

    def received(self, member: PeerId, message: Any) -> None:
        """A message from a member."""

    def lost(self, member: PeerId) -> None:
        """The connection to `member` ended, or could not be made; the transport tries again."""


class ClientTransport(Protocol):
    """The transport of a client: it keeps a connection to every known member."""

    def send(self, member: PeerId, message: Any) -> None:
        """Send, or drop; the client notices a lost message by its own timeouts."""

    def why_unreachable(self, member: PeerId) -> str | None:
        """Why the last attempt to reach a member failed; None: it did not fail."""

    def flush(self) -> None:
        """Write the messages of this turn now if possible, because its rest takes time."""

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        """Keep connections to these members, at these addresses."""

    async def close(self) -> None:
        """Close all connections."""


MakeTransport = Callable[[ClientHandler], ClientTransport]
