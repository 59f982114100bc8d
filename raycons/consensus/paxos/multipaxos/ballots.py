"""Ballots: one number that combines round and replica, so that two replicas never use the same.

A candidate takes a round above every round that it knows, and writes its ballot to disk before it
sends it. After a restart it therefore takes another one.
"""

from raycons.consensus.quorum import ReplicaId

Ballot = int

# Used in place of a ballot for a value that is known to be chosen. It is higher than every ballot,
# so a proposer that takes the value with the highest ballot takes this one.
DECIDED: Ballot = 1 << 62


def ballot_of(round: int, replica: ReplicaId) -> Ballot:
    """The ballot of a replica in a round.

    >>> ballot_of(2, 1) > ballot_of(1, 3) > ballot_of(1, 2)
    True
    """
    return round << 32 | replica


def round_of(ballot: Ballot) -> int:
    """The round of a ballot.

    >>> round_of(ballot_of(7, 3))
    7
    """
    return ballot >> 32


def owner_of(ballot: Ballot) -> ReplicaId:
    """The replica that may lead with a ballot; 0: none.

    >>> owner_of(ballot_of(7, 3))
    3
    """
    return ballot & 0xFFFFFFFF


def ballot_text(ballot: Ballot) -> str:
    """A ballot in readable form: its round and its proposer.

    >>> ballot_text(ballot_of(7, 3))
    '7.3'
    """
    return f"{round_of(ballot)}.{owner_of(ballot)}"
