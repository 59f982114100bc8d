"""The requests and rounds of a proposer for one key."""

from typing import Any

import msgspec

from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.caspaxos.messages import Accept, Prepare, Stamp
from raycons.consensus.paxos.caspaxos.transition import Change
from raycons.consensus.paxos.messages import NO_BALLOT, Ballot
from raycons.consensus.quorum import AcceptorId


class Waiting(msgspec.Struct, gc=False):
    """A request that is not decided."""

    request: Any
    since: float
    reads: bool  # it changes nothing
    everywhere: bool  # all acceptors must accept the change, not only a quorum
    deadline: float = 0.0  # until when to wait for all of them
    proposals: int = 0  # the number of changes that included it; all of them may still be chosen


class Round(msgspec.Struct, gc=False):
    """A change in progress, in its first or second phase."""

    ballot: Ballot
    everywhere: bool
    promises: set[AcceptorId]
    # the highest accepted ballot that the promises reported, and its value
    highest: Ballot = NO_BALLOT
    value: bytes = b""
    erased: Stamp = 0
    request: Prepare | Accept | None = None  # of the present phase
    sent_at: float = 0.0  # when it was sent; NEVER: more than once, so it cannot be timed
    deadline: float = 0.0  # when to send it again
    # In the second phase:
    following: Ballot = NO_BALLOT
    proposing: list[Waiting] | None = None  # None: still in the first phase
    change: Change | None = None
    accepted: set[AcceptorId] = msgspec.field(default_factory=set)


class Lead(msgspec.Struct, gc=False):
    """Promises for the next change of a key, which the acceptors made with the last one."""

    ballot: Ballot
    holders: set[AcceptorId]
    base: Ballot  # the ballot under which the holders accepted `value`
    value: bytes
    outbid_at: float = NEVER  # when another proposer last used a higher ballot


class Reading(msgspec.Struct):
    """A read in progress."""

    sent_at: float
    deadline: float
    waiting: list[Waiting]  # empty: the query only measures the round trip
    answers: dict[AcceptorId, tuple[Ballot, bytes]]
    if_small: bool  # as in its query


class Slot:
    """Everything that a proposer does for one key."""

    __slots__ = (
        "lead",
        "query_at",
        "queue",
        "readers",
        "readings",
        "refusals",
        "resume_at",
        "round",
        "size_bytes",
    )

    def __init__(self) -> None:
        self.queue: list[Waiting] = []
        self.round: Round | None = None
        self.lead: Lead | None = None
        self.readers: list[Waiting] = []
        self.readings: dict[int, Reading] = {}  # by the number of their query
        self.query_at = 0.0  # when the next query may overlap those in progress
        self.refusals = 0  # in a row; they determine the pause before the next ballot
        self.resume_at = 0.0
        self.size_bytes = 0  # an estimate of the present value, or of the next if that is larger

    @property
    def idle(self) -> bool:
        """Whether nothing is in progress, waits, or is cached."""
        return not (self.queue or self.round or self.lead or self.readers or self.readings)
