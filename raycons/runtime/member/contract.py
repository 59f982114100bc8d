"""The interface of an engine, for any protocol, to the shell or simulator that runs it."""

from collections.abc import Collection
from typing import Any, Protocol

from raycons.consensus.configuration import Configuration
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.state_machines.contract import State
from raycons.runtime.transport.contract import ClientId

Addresses = tuple[tuple[ReplicaId, str, int], ...]  # id, host, port


class GroupEngine(Protocol):
    """One replica of one group, with its store and its clients.

    An engine is pure: its methods are events with their time, and it acts only through
    `member.ports`. Call `end_of_turn` after each event, or after several that arrived together. If
    all of them were calls that returned False, it is not necessary.
    """

    def receive(self, sender: ReplicaId, message: Any, now: float) -> bool:
        """Handle a message from a peer; returns whether `end_of_turn` must follow.

        Messages that peers must not send are only counted.
        """

    def client_connected(self, client: ClientId) -> None:
        """A client connected, or reconnected with the same id."""

    def client_disconnected(self, client: ClientId, died: bool = False) -> None:
        """A client's connection ended; `died`: its process certainly ended."""

    def handle_client(self, client: ClientId, message: Any, now: float) -> bool:
        """Handle a message from a client; returns whether `end_of_turn` must follow.

        Messages that clients must not send are only counted.
        """

    def update_addresses(self, addresses: Addresses) -> None:
        """The members' current addresses."""

    def all_connected(self, now: float) -> None:
        """This member has connections to all others of its configuration."""

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        """The last connection to `peer` ended, and this member did not close it."""

    def durable(self, number: int, now: float) -> bool:
        """All writes up to `number` are on disk; returns whether `end_of_turn` must follow."""

    def tick(self, now: float) -> None:
        """Handle the deadlines that have passed."""

    def next_deadline(self) -> float:
        """When to call `tick` and `end_of_turn`, if no event comes first."""

    @property
    def is_leader(self) -> bool:
        """Whether this replica is the leader, whose heartbeats the others expect."""

    @property
    def configuration(self) -> Configuration:
        """The current configuration."""

    @property
    def needed_peers(self) -> Collection[ReplicaId]:
        """The peers whose links must stay open, even if `configuration` no longer has them."""

    @property
    def state(self) -> State | None:
        """The replicated state, for reading; None if deletions here keep no history."""

    def end_of_turn(self, now: float) -> None:
        """Carry out the effects of all events since the last call."""

    def status(self, now: float) -> dict[str, Any]:
        """The replica's status, as plain values."""

    def set_load(self, load: float) -> None:
        """The share of recent time in which this member ran or waited for a core; at first 0."""

    def set_disk_pressure(self, *, scarce: bool) -> None:
        """Keep as little as possible while the disk is nearly full (`scarce`)."""

    def set_free_space(self, free_bytes: int, margin_bytes: int) -> None:
        """The disk has `free_bytes`, of which a snapshot must leave `margin_bytes`."""

    def shutdown(self) -> None:
        """Prepare for an orderly end."""


class WithoutLog:
    """Base of the engines that have no entries to fill, no snapshots and no elections."""

    state = None

    def all_connected(self, now: float) -> None: ...

    def set_load(self, load: float) -> None: ...

    def set_disk_pressure(self, *, scarce: bool) -> None: ...

    def set_free_space(self, free_bytes: int, margin_bytes: int) -> None: ...

    def shutdown(self) -> None:
        """Do nothing: the store has all changes."""
