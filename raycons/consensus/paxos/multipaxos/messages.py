"""MultiPaxos' messages: one small type for each, with a comment on every field.

    follower  --Ask-->      acceptors  would you promise me?                 --AskReply-->
    candidate --Prepare-->  acceptors  promise; what did you accept?         --Promise-->
    leader    --Accept-->   everyone   accept these, each in its slot        --Accepted-->
    leader    --Heartbeat--> everyone  I lead; round n                       --HeartbeatReply-->
    laggard   --CatchUp-->  anyone     what is chosen from this slot on?     --Chosen-->
    acceptor  --Refused-->  proposer   I have promised a higher ballot

With separate roles a proxy leader may stand between the leader and the acceptors:

    leader    --Relay-->    proxy      get these accepted                    --Settled-->
    proxy     --Accept-->   acceptors                                        --Accepted-->
    proxy     --Chosen-->   replicas

`consensus/messages.py` has those that other protocols use too; their `term` is a ballot here.
"""

import msgspec

from raycons.consensus.contract import Entry, Proposal
from raycons.consensus.messages import CODES as SHARED
from raycons.consensus.messages import Message
from raycons.consensus.paxos.multipaxos.ballots import Ballot
from raycons.consensus.quorum import Index, ReplicaId

PROBE: Ballot = 0  # in an Ask that only tests the link, since nobody grants it; see `isolation`


class Ask(Message, frozen=True):
    """Would you promise me `ballot`? The receiver changes nothing.

    Like Raft's pre-vote, this keeps a replica that cannot win from disturbing a live leader.
    """

    ballot: Ballot
    sent_at: float | None = None  # on the sender's clock; echoed, to measure the round trip
    decided: Index | None = None  # the end of the sender's chosen prefix; None from older releases
    volunteers: bool = False  # no question: the sender offers to replace an isolated leader


class AskReply(Message, frozen=True):
    """The answer to an Ask; it counts only for the ballot that it names."""

    ballot: Ballot  # echoed
    granted: bool
    promised: Ballot  # the sender's promise, for the next attempt
    decided: Index  # the slot up to which the sender knows what is chosen
    asked_at: float | None = None  # the echo of `sent_at`
    isolated: bool = False  # as in the last Heartbeat that the sender received


class Prepare(Message, frozen=True):
    """Phase 1a for all slots from `first` on: promise to accept nothing below `ballot`."""

    ballot: Ballot
    first: Index  # the first slot whose chosen value the sender does not know
    # the leader of this ballot requested the campaign, so promises to that leader end; 0: none
    released: Ballot


class Promise(Message, frozen=True):
    """Phase 1b: the sender has promised, and reports what it accepted; all of it is on its disk."""

    ballot: Ballot
    first: Index  # echoed
    accepted: tuple[Proposal, ...]  # in the order of slots; ballot DECIDED: chosen
    next: Index  # request the rest from here; 0: complete
    decided: Index  # the slot up to which the sender knows what is chosen
    base: Index  # the slot up to which it has only the state


class Refused(Message, frozen=True):
    """The sender has promised a higher ballot than that of the request."""

    ballot: Ballot  # the ballot of the request
    promised: Ballot


class Accept(Message, frozen=True):
    """Phase 2a: accept these consecutive entries, each in the slot of its index."""

    ballot: Ballot
    entries: tuple[Entry, ...]
    # everything up to here is chosen; the receiver knows the values that it accepted in `ballot`
    decided: Index


class Accepted(Message, frozen=True):
    """Phase 2b: accepted in `ballot`, and on the sender's disk."""

    ballot: Ballot
    slots: tuple[tuple[Index, Index], ...]  # ranges: first, last
    decided: Index  # the sender has every chosen value up to here on disk


class Heartbeat(Message, frozen=True):
    """I lead `ballot`. The receiver confirms `round`."""

    ballot: Ballot
    decided: Index  # as in Accept
    first: Index  # slots below it were chosen in earlier ballots, so no Accept will bring them
    round: int  # echoed: a quorum of echoes proves that the leader still led when it sent the round
    # With separate roles:
    # a majority of the replicas has everything up to here, so others may discard it
    kept: Index = 0
    # a quorum of the acceptors has everything up to here, so proposers may discard it
    known: Index = 0
    # With any roles:
    lossy_leader: ReplicaId = 0  # only this one may hand over because of loss; see `degradation`
    isolated: bool = False  # the roles are separate, and no replica answers; see `isolation`


class HeartbeatReply(Message, frozen=True):
    """The sender has promised no higher ballot, and will promise none for `promise_s` seconds."""

    ballot: Ballot
    round: int
    promise_s: float
    decided: Index  # the sender has every chosen value up to here on disk
    last: Index  # the sender's highest slot; if it acknowledged a higher one, its disk lost entries
    version: int = 1  # the newest format that the sender can read
    sync_s: float = 0.0  # how long the sender's syncs take; see `degradation`
    volunteer: ReplicaId = 0  # a standby that offers to take over; see `isolation`


class CatchUp(Message, frozen=True):
    """What is chosen from slot `first` on? Any replica may be asked."""

    first: Index
    asker: ReplicaId = 0  # the replica that needs the answer, if another one forwards the request
    window_bytes: int = 0  # the answer may be several messages up to this total; 0: only one


class Chosen(Message, frozen=True):
    """The chosen values of consecutive slots; any replica that knows them may send them."""

    entries: tuple[Entry, ...]
    decided: Index  # the slot up to which the sender can send more; 0: do not ask for more yet


class Relay(Message, frozen=True):
    """Phase 2a by proxy: get these consecutive entries accepted in `ballot`.

    It contains everything that the proxy leader needs, so a proxy keeps no other state.
    """

    ballot: Ballot
    entries: tuple[Entry, ...]
    decided: Index  # as in Accept
    era: Index  # the slot in which the configuration for all these entries was chosen
    configuration: bytes  # that configuration, encoded
    defer_s: float = 0.0  # how long entries may wait for members that no client is waiting for
    serving: tuple[ReplicaId, ...] = ()  # the replicas that clients may be waiting for


class Settled(Message, frozen=True):
    """A quorum accepted the proposals of `ballot` in these slots, so they are chosen."""

    ballot: Ballot
    slots: tuple[tuple[Index, Index], ...]  # ranges: first, last


# The wire code of each type. A code is never reused for another type.
CODES: dict[type[msgspec.Struct], int] = {
    **SHARED,
    Ask: 20,
    AskReply: 21,
    Prepare: 22,
    Promise: 23,
    Refused: 24,
    Accept: 25,
    Accepted: 26,
    Heartbeat: 27,
    HeartbeatReply: 28,
    CatchUp: 29,
    Chosen: 30,
    Relay: 31,
    Settled: 32,
}
