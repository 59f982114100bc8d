"""Messages that every protocol with a leader and a log uses.

    any       --SnapshotChunk--> laggard   a piece of the state        --SnapshotReply-->
    follower  --ReadIndex-->  leader       what is committed by now?   --ReadIndexReply-->
    leader    --TimeoutNow--> follower     campaign at once (transfer)
    leader    --Retire-->     follower     your disk lost what you acknowledged

`term` is the sender's; in Paxos, the ballot that it leads or has promised.
"""

import msgspec

from raycons.consensus.contract import SnapshotMeta, Term
from raycons.consensus.quorum import Index


class Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The base of all messages of all protocols."""


class ReadIndex(Message, frozen=True):
    """A follower asks for an index at which it can serve a linearizable read."""

    term: Term
    context: int


class ReadIndexReply(Message, frozen=True):
    """Serve read `context` once `index` is applied; 0: the sender does not lead."""

    term: Term
    context: int
    index: Index


class SnapshotChunk(Message, frozen=True):
    """One piece of a snapshot. Pieces of different snapshots never mix. Raft paper, section 7."""

    term: Term
    snapshot: int  # identifies one consistent view of one leader's state
    meta: SnapshotMeta
    sequence: int  # counts pieces from 0
    data: bytes
    final: bool
    size_bytes: int = 0  # about how much disk space the whole snapshot takes; 0: unknown


class SnapshotReply(Message, frozen=True):
    """Send piece `next` of `snapshot`; `installed`: the sender has its state on disk."""

    term: Term
    snapshot: int
    next: int
    installed: bool
    window_bytes: int = 0  # send later pieces, too, up to this size; 0: one piece at a time


class TimeoutNow(Message, frozen=True):
    """Campaign at once, without waiting for your timer. Raft dissertation, section 3.10."""

    term: Term


class Retire(Message, frozen=True):
    """Your log ends before an entry that you acknowledged: your disk lost it. Never vote again."""

    term: Term
    reason: str


# The wire code of each type. A code is never reused for another type.
CODES: dict[type[msgspec.Struct], int] = {
    ReadIndex: 10,
    ReadIndexReply: 11,
    SnapshotChunk: 12,
    SnapshotReply: 13,
    TimeoutNow: 14,
    Retire: 15,
}
