"""The messages between clients and members.

    client --Submit--> leader            a command for the log    --Answer | Refused-->
    client --Read--> member              a question               --Answer | Refused-->
    client --ChangeMembership--> leader  also a transfer          --MembershipChanged | Refused-->
    client --GetStatus--> member         status, digest           --StatusReply-->
    client --HeldLeases--> members       what it holds while it is connected
    replica --Submit--> leader           with separate roles      --IndexAssigned | Refused-->
    member --DiskFull--> members         the sender's disk is nearly full: see `disk_space`
    member --LeaderHint--> clients       after a connection, and after each change of the leader
    member --ArchiveNews--> clients      the cluster has an archive, or has lost it: see `archiving`

The client chooses `request`, which is unique in its connection and returned in the answer.
"""

import enum
from typing import Literal

import msgspec

from raycons.consensus.contract import Entry
from raycons.runtime.transport.contract import Address, PeerId

GROUP = 0  # the number of the only group of a member


class _Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    pass


class ReadLevel(enum.IntEnum):
    """How recent the result of a read must be."""

    LINEARIZABLE = 0  # it includes everything acknowledged before the read began
    STALE = 1  # it is the member's current state, and the answer contains its maximum age


AWAITED = 2  # in place of a level: the leader answers once there is news (`pending_polls`)
LONG_POLL_S = 30.0  # the longest that such a question waits for news
# In place of a level, for session reads: the result includes `revision`, and everything that was
# acknowledged more than `max_lag_s` ago (`bounded_reads`). Members that do not know this level
# answer as if it were LINEARIZABLE.
BOUNDED = 3
COPIED = 4  # in place of a level: a client's copy of the whole state begins (`backups`)
LOGGED = 5  # in place of a level: the answer has entries of the log (`ReadLog`)
PROBED = 6  # in place of a level: the answer is a `ProbeReply`
NO_LOG = 0  # in place of a format of commands, for CASPaxos
MAX_SPACING_S = 0.05  # see `spacing_s`; an unanswered message may be lost rather than far away
LONG_LATENCY_S = 0.04  # from this latency on, messages are spaced early:
BURST_SHARE = 1 / 8  # once this share of the limit is in flight


class Submit(_Message, frozen=True):
    """Append `payload` to the log, apply it, and return the state machine's answer.

    Only the state machine decodes the payload; the member stores and forwards it as it is.
    """

    request: int
    machine: int
    payload: bytes
    # The places of the command's transactions that may store small records on full disks
    # (`disk_space`).
    freeing: tuple[int, ...] = ()


class Read(_Message, frozen=True):
    """Query the state machine; if LINEARIZABLE, a follower first asks the leader for its commit
    index.
    """

    request: int
    machine: int
    level: int  # ReadLevel, AWAITED or BOUNDED
    payload: bytes
    # For BOUNDED reads:
    revision: int = 0
    max_lag_s: float | None = None  # None: any age


class Answer(_Message, frozen=True):
    """The state machine's answer."""

    request: int
    body: bytes
    # For STALE reads, and BOUNDED ones without a limit: the maximum time since this member had news
    # from a leader. With a limit: the age of the state when the read arrived.
    lag_s: float = 0.0


class HeldLeases(_Message, frozen=True):
    """What the client holds in all, for the state machine (`Machine.note_held_leases`); without an
    answer.
    """

    machine: int
    payload: bytes


class IndexAssigned(_Message, frozen=True):
    """Leader to a replica that forwarded a command: the index that the command was assigned."""

    request: int
    index: int
    term: int


class RefusalCode(enum.IntEnum):
    """The reason why a member refused a request."""

    NOT_LEADER = 0  # this attempt had no effect; `leader` may be the leader
    LEADERSHIP_LOST = 1  # the command was in the log, and may still take effect
    OVERLOADED = 2  # a queue is full; nothing was done
    UNAVAILABLE = 3  # temporarily, as during a start or without a leader; nothing was done
    CONFIGURATION_CHANGED = 4
    CHANGE_IN_PROGRESS = 5
    NO_SUCH_MEMBER = 6
    LAST_VOTER = 7
    INVALID = 8
    NO_ROOM = 9  # the disks are nearly full, and the request would add data; nothing was done
    ARCHIVE = 10  # the archive is too far behind, or not known to be this cluster's; as UNAVAILABLE


class Refused(_Message, frozen=True):
    """A refusal; `code` determines whether the request may still take effect."""

    request: int
    code: int  # Code
    leader: PeerId  # 0: unknown
    message: str = ""


class DiskFull(_Message, frozen=True):
    """Sent to all other members, repeatedly: the sender's disk has no room for more data."""

    deletable_bytes: int = 2**62  # but room to delete values of this size
    freeing: bool = False  # and soon for more, because it is freeing the space of earlier deletions
    takes_calls: bool = False  # it still has room for small calls of a user's object


class CopyReport(_Message, frozen=True):
    """Sent to the other replicas: the state of the sender's copy of a user's object."""

    can_serve: bool
    applied: int  # an index
    version: int  # of the class
    deadly: tuple[str, ...]  # its queries that have killed or blocked a process


class Propose(_Message, frozen=True):
    """Sent to the leader: a command of the sender's state machine. It may be lost."""

    command: bytes


class LeaderHint(_Message, frozen=True):
    """The leader, as far as this member knows, and the addresses of all members.

    Term 0 means that the group has no leaders, and `leader` is any member.
    """

    term: int
    leader: PeerId  # 0: unknown
    addresses: tuple[tuple[PeerId, str, int], ...]
    version: int = 1  # the newest format of commands that the group accepts, or NO_LOG
    # With term 0: the sender has just lost this member, and can serve in its place.
    lost: PeerId = 0
    # With this many frames in flight, a client should space them (`spacing_s`); 0: no limit.
    max_frames: int = 0


# --- management -----------------------------------------------------------------------------------


class ReserveId(_Message, tag=1, frozen=True):
    """Reserve the next replica id, for a new store."""


class AddLearner(_Message, tag=2, frozen=True):
    """Add a replica as a learner.

    With `voter` it becomes a voter once it has caught up, and takes the place of `replaces`.
    """

    id: PeerId
    nonce: int
    host: str
    voter: bool = True
    replaces: PeerId = 0


class RemoveReplica(_Message, tag=3, frozen=True):
    """Remove a replica from the configuration."""

    id: PeerId


class TransferLeadership(_Message, tag=4, frozen=True):
    """Transfer leadership to `to` (0: the voter with the longest log)."""

    to: PeerId


Action = ReserveId | AddLearner | RemoveReplica | TransferLeadership


class ChangeMembership(_Message, frozen=True):
    """Change the members, unless the configuration has changed since index `based_on`."""

    request: int
    based_on: int
    action: Action


class MembershipChanged(_Message, frozen=True):
    """The change is committed. `value` is the reserved id, or the new leader after a transfer."""

    request: int
    configuration_index: int
    value: int


# --- the archive ----------------------------------------------------------------------------------


class ArchiveState(enum.IntEnum):
    """Whether the members of a cluster with an archive serve."""

    STARTING = 0  # not yet: nothing shows that the cluster owns its archive
    SERVING = 1
    STOPPING = 2  # no more: the archiver writes the last entries
    SUPERSEDED = 3  # never again: another run has claimed the archive


class ArchiveNews(_Message, frozen=True):
    """The cluster has an archive; with a reason, it has lost it and stopped for good."""

    superseded: str = ""


class ReadLog(_Message, tag=1, frozen=True):
    """Ask for the committed entries after an index, in a `LogTail`; for none without `max_bytes`.

    The answer's `applied` includes everything that was acknowledged before the request.
    """

    after: int = 0
    max_bytes: int = 0  # a larger entry is sent alone


class LogTail(msgspec.Struct, frozen=True):
    """A part of a member's log."""

    applied: int
    proposed: int  # the last index of the log, which may not be committed
    compacted: int  # the log begins after this index
    # The term and the time of the entry `after`; None if the log does not have it.
    previous: tuple[int, int] | None = None
    entries: tuple[Entry, ...] = ()
    store_bytes: int = 0  # of the state alone, without the log


class ArchiveReport(_Message, tag=2, frozen=True):
    """Archiver to each member: how far the archive is. The answer is a part of the status."""

    token: str  # of the run's claim; members ignore the reports of other runs
    state: ArchiveState
    archived: int  # the last index in the archive
    lag_s: float  # the archive has everything that was committed longer ago
    blocked_reason: str  # why it is behind, or who has superseded the run


class AwaitArchived(_Message, tag=3, frozen=True):
    """Answer once the archive has this index."""

    index: int


class AwaitSync(_Message, tag=4, frozen=True):
    """Archiver to each member: answer once a client waits for a higher index than `beyond`."""

    beyond: int


ArchiveRequest = ReadLog | ArchiveReport | AwaitArchived | AwaitSync


# --- `raycons status --verify` --------------------------------------------------------------------


class CheckStore(_Message, tag=1, frozen=True):
    """Read the store, once per connection. Repeat the request until the check has ended."""


class DigestAt(_Message, tag=2, frozen=True):
    """Compute the digest of the state after entry `index`, in place of the client's earlier one.

    Repeat the request until the digest is complete.
    """

    index: int


VerifyRequest = CheckStore | DigestAt
# waiting: for the index; missed: the member was past it; failed: the check itself did not work
CheckState = Literal["waiting", "missed", "running", "done", "damaged", "failed"]


class CheckProgress(msgspec.Struct, frozen=True):
    """The immediate answer to a `VerifyRequest`. The work ends if the client disconnects."""

    check: CheckState
    detail: str = ""  # the digest, or what went wrong
    applied: int = 0  # for `DigestAt`
    folder: str = ""  # for `CheckStore`; empty for a store in memory


# --- status, and copies ---------------------------------------------------------------------------


class GetStatus(_Message, frozen=True):
    """Ask for a member's status, and with `digest` for a digest of its state, which is slow.

    With `copy`, a number that the client chose, ask for a piece of a copy of the state instead: for
    piece 0 first, and for each next one when the last has arrived. The state includes everything
    that was acknowledged before the first request. Earlier releases do not know
    copies, and answer with their status; so they do for `archive`, `probe` and `verify`.
    """

    request: int
    digest: bool = False
    behind: bytes | None = None  # list the registers after this key (`member.caspaxos.listing`)
    copy: int = 0
    piece: int = 0
    history: bool = False  # whether the copy includes the history of the keys
    archive: ArchiveRequest | None = None
    probe: bool = False  # if any member can serve, ask for a `ProbeReply` instead
    preferred: tuple[PeerId, ...] = ()  # with `probe`: the client's member, and any faster ones
    verify: VerifyRequest | None = None  # ask for a `CheckProgress` instead
    local: bool = False  # copy the member's state as it is, without asking a quorum


class StatusReply(_Message, frozen=True):
    """A member's status; see `raycons.runtime.cluster.status`."""

    request: int
    status: bytes  # a map in msgpack; for a copy, a `BackupChunk`


class ProbeReply(msgspec.Struct, frozen=True):
    """A member has heard from a quorum since a client's probe arrived."""

    sync_s: float  # how long writes wait for the slowest disk of that quorum; 0: unknown
    # If other clients of this member write this client's keys: the members that all of them prefer.
    agreed: frozenset[PeerId] | None = None


class BackupChunk(msgspec.Struct, frozen=True):
    """A piece of a copy of the member's state."""

    copy: int
    records: bytes = b""  # as in `state_view`; empty: the copy is gone, begin another one
    final: bool = False
    # The last entry that the state includes, its replicated time, and the group's version.
    index: int = 0
    term: int = 0
    time_us: int = 0
    version: int = 0


CODES: dict[type[msgspec.Struct], int] = {
    Submit: 64,
    Read: 65,
    Answer: 66,
    Refused: 67,
    LeaderHint: 68,
    ChangeMembership: 69,
    MembershipChanged: 70,
    GetStatus: 71,
    StatusReply: 72,
    IndexAssigned: 73,
    DiskFull: 74,
    HeldLeases: 75,
    ArchiveNews: 76,
    Propose: 77,
    CopyReport: 78,
}


def spacing_s(in_flight: int, limit: int, latency_s: float) -> float:
    """The pause between two messages that keeps about `limit` of them in flight.

    Over a long distance, a burst that reached the limit would stall the next messages for most of a
    round trip, and then repeat. So only a part of the limit is free for a burst there.

    >>> [spacing_s(count, limit=32, latency_s=0.875) for count in (3, 4)]
    [0.0, 0.03125]
    >>> [spacing_s(count, limit=20, latency_s=0.01) for count in (19, 20)]
    [0.0, 0.0005]
    """
    if latency_s >= LONG_LATENCY_S and in_flight >= BURST_SHARE * limit:
        return min(latency_s / ((1 - BURST_SHARE) * limit), MAX_SPACING_S)
    return latency_s / limit if in_flight >= limit else 0.0


def addresses(leader: LeaderHint) -> dict[PeerId, Address]:
    """The addresses of a LeaderHint as a mapping."""
    return {id: Address(host, port) for id, host, port in leader.addresses}
