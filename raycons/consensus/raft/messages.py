"""Raft's messages: one small type for each, with a comment on every field.

    follower  --PreVote-->  peers      would you vote for me?        --PreVoteReply-->
    candidate --RequestVote--> peers   vote for me                   --VoteReply-->
    leader    --Append-->   follower   put these after `previous`    --Appended / AppendRejected-->
    leader    --Heartbeat--> follower  I lead; round n               --HeartbeatReply-->

`consensus/messages.py` has those that other protocols use too. A `term` is the sender's, unless its
comment says otherwise.
"""

import msgspec

from raycons.consensus.contract import Entry, Term
from raycons.consensus.messages import CODES as SHARED
from raycons.consensus.messages import Message
from raycons.consensus.quorum import Index, ReplicaId


class PreVote(Message, frozen=True):
    """Would you vote for me in `campaign_term`? The receiver changes neither its term nor its vote.

    Raft dissertation, section 9.6.
    """

    term: Term
    campaign_term: Term  # the term of the election that would follow
    last: tuple[Index, Term]  # the sender's last entry, for the up-to-date check
    sent_at: float | None = None  # on the sender's clock; echoed, to measure the round trip


class PreVoteReply(Message, frozen=True):
    """The answer to a PreVote; counts only for the campaign it names."""

    term: Term
    campaign_term: Term
    granted: bool
    asked_at: float | None = None  # the echo of `sent_at`


class RequestVote(Message, frozen=True):
    """Vote for me in `term`. Raft paper, section 5.2 and 5.4.1."""

    term: Term
    last: tuple[Index, Term]
    release: bool  # the old leader requested this election, which ends the lease promises to it


class VoteReply(Message, frozen=True):
    """The answer to a RequestVote of the same term; leaves only when the vote is on disk."""

    term: Term
    granted: bool
    last: tuple[Index, Term] | None = None  # the sender's last entry; the winner sends from there


class Append(Message, frozen=True):
    """Put `entries` after `previous`, if you have `previous`. Raft paper, section 5.3.

    An Append without entries is a probe for the point where the two logs diverge.
    """

    term: Term
    previous: tuple[Index, Term]
    entries: tuple[Entry, ...]
    # the leader's commit index; valid only as far as this message verifies the receiver's log
    commit: Index


class Appended(Message, frozen=True):
    """The sender's log matches the leader's up to `matched`, and is on disk up to there."""

    term: Term
    matched: Index


class AppendRejected(Message, frozen=True):
    """The sender does not have `previous`."""

    term: Term
    previous: Index  # echoed, so that an old rejection is not mistaken for a new one
    hint: tuple[Index, Term]  # the last entry at or before `previous` whose term is not later
    last: Index  # the end of the sender's log


class Heartbeat(Message, frozen=True):
    """I lead `term`. Resets the election timer; the receiver confirms `round`."""

    term: Term
    # a committed entry that the receiver has, as far as the leader knows
    commit: tuple[Index, Term]
    round: int  # echoed: a quorum of echoes proves that the leader still led when it sent the round
    pace: int  # the next heartbeat may come this many intervals later; see `idleness`
    lossy_leader: ReplicaId = 0  # only this one may hand over because of loss; see `degradation`


class HeartbeatReply(Message, frozen=True):
    """I still follow you, and vote for nobody in the next `promise_s` seconds (0: no promise)."""

    term: Term
    round: int
    promise_s: float
    last: Index  # the end of the sender's log; if it acknowledged more, its disk lost entries
    version: int = 1  # the newest format that the sender handles; see `common.changes`
    sync_s: float = 0.0  # how long the sender's syncs take; see `degradation`


# The wire code of each type. A code is never reused for another type.
CODES: dict[type[msgspec.Struct], int] = {
    **SHARED,
    PreVote: 1,
    PreVoteReply: 2,
    RequestVote: 3,
    VoteReply: 4,
    Append: 5,
    Appended: 6,
    AppendRejected: 7,
    Heartbeat: 8,
    HeartbeatReply: 9,
}
