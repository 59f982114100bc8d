"""Three-phase commit: before anybody commits, everybody knows that all can.

    c                            p1, p2
    |------- prepare ------------->|
    |<------ vote yes -------------|  prepared
    |------- move pre-committed -->|
    |<------ moved ----------------|  pre-committed
    |------- ended committed ----->|

Skeen, "Nonblocking Commit Protocols", 1981.

If the coordinator is silent, a participant takes its place. It first moves all others to its own
stage, then decides by that stage: commit if it is pre-committed, abort if it is only prepared. This
is safe as long as nobody is merely cut off. Somebody commits only when all others are
pre-committed, so whoever takes over then commits as well.

A participant cannot distinguish a crash from a partition, though. Behind a partition, those who are
pre-committed commit, while a participant that is only prepared aborts.
"""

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
from raycons.selftest.atomic_commit.two_phase import Vote


class Move(Message, frozen=True):
    """From the coordinator, or the participant in its place: get to the stage that I am in."""

    stage: TransactionState
    term: int  # 0 for the coordinator; a participant ignores lower terms than it has seen


class Moved(Message, frozen=True):
    """The answer to `Move`: its stage is on disk."""

    term: int  # of the `Move`


class Coordinator(CoordinatorRole, frozen=True):
    """Collects the votes, announces that all are yes, and then commits."""

    answers: frozenset[ActorName] = frozenset()  # those that voted yes, or later moved

    def receive(self, source: ActorName, message: Message) -> Step | None:
        """Count the votes, then those that have moved."""
        match message:
            case Vote(yes) if self.stage is TransactionState.WORKING:
                if not yes:
                    return self._decide(TransactionState.ABORTED)
                heard = replace(self, answers=self.answers | {source})
                return heard._pre_commit() if heard._has_all_answers() else Step(heard)
            case Moved() if self.stage is TransactionState.PRECOMMITTED:
                heard = replace(self, answers=self.answers | {source})
                return (
                    heard._decide(TransactionState.COMMITTED)
                    if heard._has_all_answers()
                    else Step(heard)
                )
        return None

    def on_timeout(self, unreachable: frozenset[ActorName]) -> Step | None:
        """A missing vote counts as a no; an unreachable participant is taken for dead."""
        if self.stage is TransactionState.WORKING:
            return self._decide(TransactionState.ABORTED)
        if self.stage is TransactionState.PRECOMMITTED and self._has_all_answers(unreachable):
            return self._decide(TransactionState.COMMITTED)
        return None

    def _has_all_answers(self, unreachable: frozenset[ActorName] = frozenset()) -> bool:
        return self.answers | unreachable >= set(self.participants)

    def _pre_commit(self) -> Step:
        move = Move(TransactionState.PRECOMMITTED, 0)
        moved = replace(self, stage=TransactionState.PRECOMMITTED, answers=frozenset())
        return Step(moved, to_all(self.participants, move), forced=True)

    def _decide(self, outcome: TransactionState) -> Step:
        told = to_all(self.participants, Ended(outcome))
        return Step(replace(self, stage=outcome, answers=frozenset()), told, forced=True)


class Participant(Role, frozen=True):
    """Holds a part of the data, and its locks. May take the coordinator's place."""

    others: tuple[ActorName, ...] = ()  # the other participants
    coordinator: ActorName = COORDINATOR  # the newest that it knows, perhaps itself
    term: int = 0  # of that coordinator
    moved: frozenset[ActorName] = frozenset()  # in the coordinator's place: those in the same stage

    def receive(self, source: ActorName, message: Message) -> Step | None:
        """Vote, follow the coordinator, or count in its place those that have moved."""
        match message:
            case Prepare() if self.stage is TransactionState.WORKING:
                prepared = replace(self, stage=TransactionState.PREPARED)
                return Step(prepared, ((source, Vote(yes=True)),), forced=True)
            case Move() if self.stage is TransactionState.WORKING or self.stage.is_final:
                # Without the vote of this participant nobody can have committed.
                outcome = self.stage if self.stage.is_final else TransactionState.ABORTED
                return Step(self._with_outcome(outcome), ((source, Ended(outcome)),))
            case Move(stage, term) if term >= self.term:
                followed = replace(self, stage=stage, coordinator=source, term=term)
                return Step(followed, ((source, Moved(term)),), forced=True)
            case Moved(term) if self.coordinator == self.name and term == self.term:
                heard = replace(self, moved=self.moved | {source})
                return heard.on_timeout(frozenset()) or Step(heard)
            case Ended(outcome) if not self.stage.is_final:
                return self._decide(outcome)
        return None

    def on_timeout(self, unreachable: frozenset[ActorName]) -> Step | None:
        """Before its vote, a participant may abort. In the coordinator's place it decides."""
        if self.stage is TransactionState.WORKING:
            return Step(
                self._with_outcome(TransactionState.ABORTED), ((COORDINATOR, Vote(yes=False)),)
            )
        if self.stage.is_final or self.coordinator != self.name:
            return None
        if not self.moved | unreachable >= set(self.others):
            return None
        committed = self.stage is TransactionState.PRECOMMITTED
        return self._decide(TransactionState.COMMITTED if committed else TransactionState.ABORTED)

    def take_over(self, term: int, unreachable: frozenset[ActorName]) -> Step | None:
        """Take the place of a coordinator that is unreachable."""
        if self.stage not in (TransactionState.PREPARED, TransactionState.PRECOMMITTED):
            return None
        if self.coordinator not in unreachable:
            return None
        leading = replace(self, coordinator=self.name, term=term, moved=frozenset())
        return Step(leading, to_all(self.others, Move(self.stage, term)))

    def _decide(self, outcome: TransactionState) -> Step:
        # The others wait for the coordinator, so a participant in its place has to tell them.
        listeners = self.others if self.coordinator == self.name else ()
        told = to_all(listeners, Ended(outcome))
        return Step(self._with_outcome(outcome), told, forced=True)

    def _with_outcome(self, outcome: TransactionState) -> Participant:
        return replace(self, stage=outcome, moved=frozenset())


def actors(participants: tuple[ActorName, ...]) -> tuple[Role, ...]:
    """A coordinator and its participants."""
    return (
        Coordinator(COORDINATOR, participants=participants),
        *(Participant(name, others=all_except(participants, name)) for name in participants),
    )
