"""Paxos Commit: each vote is a value that a majority of acceptors chooses.

    c                    p1, p2                         a1, a2, a3
    |------- prepare ------>|                               |
    |                       |--- accept 0, its vote ------->|
    |<------ accepted 0, all votes -------------------------|  the votes are on disk
    |------- ended -------->|

Gray and Lamport, "Consensus on Transaction Commit", 2006.

The transaction commits if for each participant a yes is chosen. Nobody holds that knowledge alone:
while a majority of acceptors is up, anybody can finish the transaction with a higher ballot, as in
Paxos. It asks the acceptors which votes they have accepted, repeats those, and proposes no for each
participant without a vote.

It does not matter whether the coordinator has crashed or is cut off. Two that try to finish the
transaction at the same time may delay each other, but cannot decide differently.
"""

from collections.abc import Sized
from typing import NamedTuple

from msgspec.structs import replace

from raycons.selftest.atomic_commit.contract import (
    COORDINATOR,
    ActorName,
    CoordinatorRole,
    Ended,
    Message,
    Prepare,
    Role,
    Step,
    TransactionState,
    all_except,
    to_all,
)


class Vote(NamedTuple):
    """What an acceptor has accepted for one participant."""

    participant: ActorName
    ballot: int  # in which it was proposed: 0 by the participant itself
    yes: bool

    def __str__(self) -> str:
        return f"{self.participant} {'yes' if self.yes else 'no'}"


Votes = frozenset[Vote]


class Accept(Message, frozen=True):
    """To an acceptor: accept these votes, unless you have promised a higher ballot."""

    ballot: int
    votes: Votes


class Accepted(Message, frozen=True):
    """Acceptor to leader: I have accepted a vote of every participant in this ballot."""

    ballot: int
    votes: Votes


class Ask(Message, frozen=True):
    """Leader to acceptor: accept nothing below this ballot any more, and report your votes."""

    ballot: int


class Promise(Message, frozen=True):
    """The answer to `Ask`."""

    ballot: int
    votes: Votes  # those that the acceptor has accepted so far


class Acceptor(Role, frozen=True):
    """Remembers votes. It has no vote itself."""

    participants: int = 0  # how many votes belong to the transaction
    promised: int = 0  # it accepts nothing below this ballot
    votes: Votes = frozenset()  # for each participant the newest that it has accepted

    def receive(self, source: ActorName, message: Message) -> Step | None:
        """Promise or accept, unless a higher ballot was promised."""
        match message:
            case Ask(ballot) if ballot > self.promised:
                promise = Promise(ballot, self.votes)
                return Step(replace(self, promised=ballot), ((source, promise),), forced=True)
            case Accept(ballot, votes) if ballot >= self.promised:
                names = {vote.participant for vote in votes}
                kept = votes | {vote for vote in self.votes if vote.participant not in names}
                accepted = replace(self, promised=ballot, votes=kept)
                # The votes of all participants are reported together, after one write.
                if sum(vote.ballot == ballot for vote in kept) < self.participants:
                    return Step(accepted)
                leader = source if ballot else COORDINATOR
                return Step(accepted, ((leader, Accepted(ballot, kept)),), forced=True)
        return None


class Coordinator(CoordinatorRole, frozen=True):
    """The leader of ballot 0, in which each participant proposes its own vote."""

    acceptors: tuple[ActorName, ...] = ()
    accepted: frozenset[ActorName] = frozenset()  # the acceptors that have accepted all votes

    def receive(self, source: ActorName, message: Message) -> Step | None:
        """Decide when a majority of acceptors has accepted all votes."""
        if self.stage.is_final or not isinstance(message, Accepted):
            return None
        accepted = self.accepted | {source}
        if not is_majority(accepted, self.acceptors):
            return Step(replace(self, accepted=accepted))
        # No write is needed: the acceptors hold the decision.
        outcome = outcome_of(message.votes)
        told = to_all(self.participants, Ended(outcome))
        return Step(replace(self, stage=outcome, accepted=frozenset()), told)


class Participant(Role, frozen=True):
    """Holds a part of the data, and its locks. May lead a higher ballot."""

    others: tuple[ActorName, ...] = ()  # the other participants
    acceptors: tuple[ActorName, ...] = ()
    ballot: int = 0  # that it leads; 0 for none
    promises: frozenset[tuple[ActorName, Votes]] = frozenset()  # in its ballot, by acceptor
    accepted: frozenset[ActorName] = frozenset()  # the acceptors of what it proposed in its ballot

    def receive(self, source: ActorName, message: Message) -> Step | None:
        """Vote and end the transaction; in a ballot of its own, lead it."""
        match message:
            case Prepare() if self.stage is TransactionState.WORKING:
                return self._vote(TransactionState.PREPARED)
            case Ended(outcome) if not self.stage.is_final:
                return Step(self._with_outcome(outcome), forced=True)
            case Promise(ballot, votes) if ballot == self.ballot and not self.stage.is_final:
                return self._on_promise(source, votes)
            case Accepted(ballot, votes) if ballot == self.ballot and not self.stage.is_final:
                return self._on_accepted(source, votes)
        return None

    def _vote(self, stage: TransactionState) -> Step:
        vote = Vote(self.name, 0, stage is TransactionState.PREPARED)
        accept = Accept(0, frozenset({vote}))
        sends = to_all(self.acceptors, accept)
        return Step(replace(self, stage=stage), sends, forced=True)

    def on_timeout(self, unreachable: frozenset[ActorName]) -> Step | None:
        """Before its vote, a participant may abort."""
        return (
            self._vote(TransactionState.ABORTED) if self.stage is TransactionState.WORKING else None
        )

    def take_over(self, term: int, unreachable: frozenset[ActorName]) -> Step | None:
        """Begin a ballot, whether or not the coordinator is alive."""
        if self.stage is not TransactionState.PREPARED:
            return None
        leading = replace(self, ballot=term, promises=frozenset(), accepted=frozenset())
        return Step(leading, to_all(self.acceptors, Ask(term)))

    def _on_promise(self, source: ActorName, votes: Votes) -> Step | None:
        if is_majority(dict(self.promises), self.acceptors):
            return None  # it has proposed already
        heard = replace(self, promises=self.promises | {(source, votes)})
        if not is_majority(dict(heard.promises), self.acceptors):
            return Step(heard)
        reported = [vote for _, each in heard.promises for vote in each]
        proposed = frozenset(
            Vote(name, self.ballot, newest_vote_is_yes(reported, name))
            for name in (self.name, *self.others)
        )
        accept = Accept(self.ballot, proposed)
        return Step(heard, to_all(self.acceptors, accept))

    def _on_accepted(self, source: ActorName, votes: Votes) -> Step:
        heard = replace(self, accepted=self.accepted | {source})
        if not is_majority(heard.accepted, self.acceptors):
            return Step(heard)
        outcome = outcome_of(votes)
        told = to_all(self.others, Ended(outcome))
        return Step(self._with_outcome(outcome), told, forced=True)

    def _with_outcome(self, stage: TransactionState) -> Participant:
        return replace(self, stage=stage, promises=frozenset(), accepted=frozenset())


def newest_vote_is_yes(reported: list[Vote], participant: ActorName) -> bool:
    """Whether the vote with the highest ballot, which may be chosen, is a yes; False without votes.

    >>> newest_vote_is_yes([Vote("p1", 0, True), Vote("p1", 1, False), Vote("p2", 0, True)], "p1")
    False
    """
    votes = [vote for vote in reported if vote.participant == participant]
    return bool(votes) and max(votes, key=lambda vote: vote.ballot).yes


def outcome_of(votes: Votes) -> TransactionState:
    """Commit if every vote is a yes."""
    return (
        TransactionState.COMMITTED if all(vote.yes for vote in votes) else TransactionState.ABORTED
    )


def is_majority(some: Sized, acceptors: tuple[ActorName, ...]) -> bool:
    """Whether these are more than half of the acceptors."""
    return len(some) * 2 > len(acceptors)


def actors(
    participants: tuple[ActorName, ...], acceptors: tuple[ActorName, ...]
) -> tuple[Role, ...]:
    """A coordinator, its participants, and the acceptors."""
    return (
        Coordinator(COORDINATOR, participants=participants, acceptors=acceptors),
        *(
            Participant(name, others=all_except(participants, name), acceptors=acceptors)
            for name in participants
        ),
        *(Acceptor(name, participants=len(participants)) for name in acceptors),
    )
