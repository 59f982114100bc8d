"""The interface of a consensus protocol: a deterministic object that turns events into effects.

Rules of this interface:

- A replica has no clock, no randomness of its own and no I/O. Each event has `now`, in seconds of a
  clock that continues while the computer is suspended. Randomness is injected. Older entries come
  from `LogReader`.
- Events are method calls. `drain` returns the effects of all events since the last drain.
- The driver carries out effects in order. The one condition that safety depends on is part of the
  effect: a `Send` with `after=n` leaves only when write n is on disk.
- `Persist`, `PersistAccepted` and `InstallSnapshot` are numbered consecutively. The driver calls
  `durable(n)` when that write, and so every earlier one, is on disk.
- Single-threaded: calls never overlap.
"""

import enum
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

import msgspec

from raycons.config import RaftSettings
from raycons.consensus.configuration import Configuration
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.round_trips import PeerRoundTrips

Term = int
WriteNumber = int
ReadContext = int
NEVER = float("inf")  # the deadline of something that never happens
ENTRY_OVERHEAD_BYTES = 64  # the approximate size of an entry without its data


class EntryId(NamedTuple):
    """Identifies an entry: two logs that contain the same id are equal up to it."""

    index: Index  # type: ignore[assignment]  # hides tuple.index
    term: Term


class EntryKind(enum.IntEnum):
    """The kind of an entry's data. The numbers are part of the log's format."""

    NOOP = 0  # the first entry of a leader
    COMMAND = 1  # for the state machine; opaque to the protocol
    CONFIGURATION = 2  # an encoded Configuration


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One position of the log."""

    index: Index
    term: Term
    kind: int  # EntryKind
    machine: int  # the number of the group's state machine that reads the data
    version: int  # the format of the data
    # replicated time: microseconds that the leaders counted since the group was created
    time_us: int
    data: bytes

    @property
    def id(self) -> EntryId:
        return EntryId(self.index, self.term)


class Retimed(Entry, frozen=True):
    """An entry to apply, whose time was raised to that of the entry before it."""


class Proposal(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An entry that a Paxos acceptor accepted in its slot, with the ballot in which it did."""

    ballot: Term
    entry: Entry


class HardState(msgspec.Struct, frozen=True, array_like=True):
    """The state that must be on disk before a replica reports it to others."""

    term: Term = 0  # in Paxos: the highest ballot that this acceptor promised
    vote: ReplicaId = 0  # the replica that got this replica's vote in `term`; 0: none
    decided: Index = 0  # Paxos: every slot up to here holds the chosen value


class SnapshotMeta(msgspec.Struct, frozen=True, array_like=True):
    """Describes the state in a snapshot."""

    last: tuple[Index, Term]  # the last entry that the state includes
    time_us: int  # the replicated time of that entry
    configuration: Configuration
    configuration_index: Index
    upcoming: tuple[tuple[Index, Configuration], ...] = ()  # chosen, but not yet in force


# --- effects --------------------------------------------------------------------------------------


class Persist(msgspec.Struct, frozen=True, gc=False):
    """Write to disk, in one batch: truncate the log at `truncate_from`, append, set the hard
    state.
    """

    number: WriteNumber
    truncate_from: Index  # 0: do not truncate
    entries: Sequence[Entry]
    term_starts: Sequence[tuple[Index, Term]]  # where `entries` begin a new term
    hard_state: HardState | None  # None: unchanged


class PersistAccepted(msgspec.Struct, frozen=True, gc=False):
    """Write these proposals to disk in one batch; each replaces the content of its slot.

    Slots come in any order and may leave gaps.
    """

    number: WriteNumber
    accepted: Sequence[Proposal]
    hard_state: HardState | None  # None: unchanged


class Send(msgspec.Struct, frozen=True, gc=False):
    """Send a message to a replica, but not before write `after` is on disk (0: at once)."""

    to: ReplicaId
    message: Any
    after: WriteNumber = 0


class Apply(msgspec.Struct, frozen=True, gc=False):
    """Apply these committed entries to the state machine, in order."""

    entries: Sequence[Entry]


class ReadReady(msgspec.Struct, frozen=True, gc=False):
    """Serve the read as soon as everything up to `index` is applied."""

    context: ReadContext
    index: Index


class ReadFailed(msgspec.Struct, frozen=True, gc=False):
    """The read cannot be served here; nothing was read."""

    context: ReadContext
    reason: str


class StageChunk(msgspec.Struct, frozen=True, gc=False):
    """Stage a received piece of a snapshot in a new generation of the state."""

    snapshot: int
    sequence: int  # 0 starts the snapshot, and discards anything staged before
    data: bytes


class InstallSnapshot(msgspec.Struct, frozen=True, gc=False):
    """Make the staged snapshot the state, in one batch with the new log base.

    The log becomes empty. In Paxos only slots up to the snapshot's last entry are discarded: an
    acceptor must keep what it accepted in later slots, because it may be chosen.
    """

    number: WriteNumber
    snapshot: int
    meta: SnapshotMeta
    hard_state: HardState


class StreamSnapshot(msgspec.Struct, frozen=True, gc=False):
    """A replica needs `snapshot` from piece `sequence` on; if `snapshot` is 0, it needs a new one.

    The driver may send later pieces ahead. The same effect again means that a piece may be lost.
    """

    to: ReplicaId
    snapshot: int
    sequence: int
    window_bytes: int = 0  # the limit for the pieces in flight; 0: one at a time


class RoleChanged(msgspec.Struct, frozen=True, gc=False):
    """The replica's role, term or leader changed."""

    role: str  # follower | pre-candidate | candidate | leader
    term: Term
    leader: ReplicaId  # 0: unknown
    reason: str


class Retired(msgspec.Struct, frozen=True, gc=False):
    """This identity must never vote or acknowledge again."""

    reason: str


class Outdated(msgspec.Struct, frozen=True, gc=False):
    """The group uses a format that only a newer release can read."""

    group: int  # the version of the group
    handled: int  # the newest version that this release can read


Effect = (
    Persist
    | PersistAccepted
    | Send
    | Apply
    | ReadReady
    | ReadFailed
    | StageChunk
    | InstallSnapshot
    | StreamSnapshot
    | RoleChanged
    | Retired
    | Outdated
)


class Refusal(NamedTuple):
    """Why a replica rejected a proposal; nothing was appended."""

    reason: str  # not-leader | overloaded | transferring | configuration-changed | ...
    leader: ReplicaId  # the replica that may accept it; 0: unknown


# --- the replica ----------------------------------------------------------------------------------


class CommittedEntryConflict(AssertionError):
    """The leader's log lacks an entry that is committed here, so other disks have lost it."""


class LogReader(Protocol):
    """Reads entries that are no longer in memory."""

    def read(self, first: Index, last: Index, max_bytes: int) -> list[Entry]:
        """Entries from `first` to `last`: as many as fit into `max_bytes`, but at least one."""


class LogView(Protocol):
    """The part of a replica's log that its driver may read."""

    base: EntryId  # the entry before the first one
    last_index: Index

    def slice(self, first: Index, last: Index, max_bytes: int) -> list[Entry]:
        """Committed entries from `first` to `last`: as many as fit `max_bytes`, at least one."""


class FollowerView(Protocol):
    """The part of a leader's record of a follower that the driver may read."""

    heard_at: float  # adjusted by the time for which the leader was paused

    @property
    def match(self) -> Index:
        """The index up to which the follower reported that it has the log."""

    @property
    def condition(self) -> str:
        """How the leader sends to the follower, in one word."""

    @property
    def distance_s(self) -> float:
        """The round trip to the follower, without queues; 0: not measured yet."""


class FormatVersions(msgspec.Struct):
    """The formats of commands that a replica can work with."""

    newest: int  # that this release handles
    offered: int  # to which the leader may raise the group; the driver can hold it back


class Replica(Protocol):
    """One replica of one group, with any protocol."""

    id: ReplicaId
    settings: RaftSettings
    versions: FormatVersions
    role: Any  # as in RoleChanged
    term: Term
    leader: ReplicaId  # 0: unknown
    leader_heard_at: float
    commit: Index
    disk_lags: bool  # as the leader: its followers have faster disks, and commit without its own
    # Set by the driver: whether to stage this SnapshotChunk now. If not, the snapshot is abandoned.
    admit_chunk: Callable[[Any, float], bool]
    retired: bool
    round_trips: PeerRoundTrips

    @property
    def ballot(self) -> str:
        """The term in readable form if it is a ballot; otherwise ""."""

    @property
    def log(self) -> LogView:
        """The log, as far as the driver needs it."""

    @property
    def newest_entry(self) -> EntryId:
        """The last entry with the highest term, before any gap: how up to date the log is."""

    @property
    def incoming(self) -> int:
        """The snapshot that is being received; 0: none."""

    @property
    def progress(self) -> Mapping[ReplicaId, FollowerView]:
        """The followers of a leader."""

    @property
    def term_start(self) -> Index:
        """Once this entry of a leader is committed, so is everything from earlier leaders."""

    @property
    def transferee(self) -> ReplicaId:
        """The successor in a leadership transfer; 0: none."""

    @property
    def uncommitted_bytes(self) -> int:
        """The size of the entries that a leader has proposed, and that have not committed."""

    @property
    def configuration(self) -> Configuration:
        """The newest configuration that this replica knows; it may not be in force yet."""

    @property
    def configuration_index(self) -> Index:
        """The index of the entry with that configuration."""

    @property
    def listed(self) -> Configuration:
        """`configuration`, plus the members that still vote until it is in force, marked as
        leaving.

        The driver keeps connections to all of them, and must not stop any of them yet.
        """

    @property
    def needed_peers(self) -> Collection[ReplicaId]:
        """The peers to which the driver keeps its connections, even if `listed` lacks them."""

    @property
    def pending(self) -> bool:
        """Whether an acknowledgement or a completed write caused effects, so `drain` is needed.

        After other events a drain is always needed.
        """

    def receive(self, sender: ReplicaId, message: Any, now: float) -> None:
        """A message from a peer arrived."""

    def propose(self, data: bytes, machine: int, version: int, now: float) -> EntryId | Refusal:
        """Append a command; its outcome is known when the entry at that index is applied."""

    def propose_change(
        self, change: Callable[[Configuration], Configuration], based_on: Index, now: float
    ) -> EntryId | Refusal:
        """Apply `change` to the configuration with index `based_on`, and append the result.

        Raises membership.BadChange if the change does not fit.
        """

    def transfer(self, to: ReplicaId, now: float) -> Refusal | None:
        """Start to hand leadership to `to` (0: the most caught-up successor).

        Returns None if the transfer started.
        """

    def replicated_time_us(self, now: float) -> int:
        """The replicated time; only a leader knows it exactly."""

    def reply_timeout_s(self, now: float) -> float:
        """How long a peer may take to answer."""

    def streams_to(self, peer: ReplicaId) -> bool:
        """Whether `peer` still needs a snapshot.

        If not, the driver closes the view of the state that it opened for this peer.
        """

    def position_of(self, peer: ReplicaId) -> Index:
        """The index up to which `peer` is known to have the log; 0: unknown."""

    def read(self, context: ReadContext, now: float) -> None:
        """Start a linearizable read; ReadReady or ReadFailed answers it."""

    def durable(self, number: WriteNumber, now: float) -> None:
        """Write `number` and all before it are on disk."""

    def all_connected(self, now: float) -> None:
        """This replica has connections to all others; this only hastens the first election."""

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        """The last live connection to `peer` closed, and not by this side."""

    def tick(self, now: float) -> None:
        """A deadline may have passed."""

    def next_deadline(self) -> float:
        """When to call `tick` next if nothing else happens before."""

    def drain(self, now: float) -> list[Effect]:
        """The effects of all events since the last drain."""
