"""Messages of single-decree Paxos, with the names of "Paxos Made Simple" (Lamport, 2001).

proposer  --Prepare-->   acceptors   promise me to accept nothing below `ballot`
acceptor  --Promise-->   proposer    I do; this is what I have accepted
proposer  --Accept-->    acceptors   accept `value` under `ballot`
acceptor  --Accepted-->  proposer and learners
acceptor  --Refusal-->   proposer    I have promised a higher ballot
"""

from typing import NamedTuple

import msgspec


class Ballot(NamedTuple):
    """A proposal number: ordered, never used by two proposers, and never twice by one."""

    round: int
    proposer: int
    nonce: int  # of the proposer's process, which does not know the ballots of earlier processes


NO_BALLOT = Ballot(0, 0, 0)
MAX_SHOWN = 24  # characters of a value in charts and traces


class Proposal(NamedTuple):
    """A value with its ballot."""

    ballot: Ballot
    value: bytes


class _Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    pass


class Prepare(_Message, frozen=True):
    """Phase 1a: promise to accept nothing below `ballot`, and report the accepted proposal."""

    ballot: Ballot


class Promise(_Message, frozen=True):
    """Phase 1b; leaves only when the promise is on disk."""

    ballot: Ballot
    accepted: Proposal | None  # the proposal with the highest ballot that the sender accepted


class Accept(_Message, frozen=True):
    """Phase 2a: accept this proposal."""

    proposal: Proposal


class Accepted(_Message, frozen=True):
    """Phase 2b; leaves only when the proposal is on the sender's disk."""

    proposal: Proposal


class Refusal(_Message, frozen=True):
    """The sender has promised a higher ballot than that of the Prepare or Accept."""

    ballot: Ballot  # the ballot that was rejected
    promised: Ballot


def describe(message: Prepare | Promise | Accept | Accepted | Refusal) -> str:
    """A message in the paper's terms, for charts and traces.

    >>> describe(Promise(Ballot(2, 11, 7), Proposal(Ballot(1, 12, 7), b"a")))
    "promise 2.11, having accepted 1.12 b'a'"
    """
    match message:
        case Prepare(ballot):
            return f"prepare {_ballot_text(ballot)}"
        case Promise(ballot, accepted):
            before = "" if accepted is None else f", having accepted {_told_proposal(accepted)}"
            return f"promise {_ballot_text(ballot)}{before}"
        case Accept(proposal):
            return f"accept {_told_proposal(proposal)}"
        case Accepted(proposal):
            return f"accepted {_told_proposal(proposal)}"
        case Refusal(ballot, promised):
            return f"refuse {_ballot_text(ballot)}, having promised {_ballot_text(promised)}"


def _ballot_text(ballot: Ballot) -> str:
    return f"{ballot.round}.{ballot.proposer}"


def _told_proposal(proposal: Proposal) -> str:
    return f"{_ballot_text(proposal.ballot)} {shortened(proposal.value)}"


def shortened(value: bytes) -> str:
    """A value, shortened if it is long.

    >>> print(shortened(b"yes"), shortened(b"a" * 100))
    b'yes' b'aaaaaaaaaaaaaaaa...' (100 bytes)
    """
    shown = repr(value)
    return shown if len(shown) <= MAX_SHOWN else f"{shown[:18]}...' ({len(value):,} bytes)"
