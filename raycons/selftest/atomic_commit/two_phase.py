"""Two-phase commit: the coordinator asks, then decides.

    c                        p1, p2
    |------- prepare --------->|
    |<------ vote yes ---------|  the participant is prepared, on disk
    |------- ended committed ->|  the decision is on disk

Gray, "Notes on Data Base Operating Systems", 1978, which credits Lampson with it.

Between its vote and the decision a participant can do nothing by itself: the others may have
committed, or aborted. If the coordinator is silent, it asks the other participants. One of them can
help if it has heard the decision, or has not voted yet. If all have voted and none has heard more,
only the coordinator knows the outcome. They hold their locks until it returns.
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


class Vote(Message, frozen=True):
    """Participant to coordinator: the answer to `Prepare`."""

    yes: bool  # it can commit, and will not abort on its own any more


class Ask(Message, frozen=True):
    """Participant to participant: the coordinator is silent; how did the transaction end?"""


class Coordinator(CoordinatorRole, frozen=True):
    """Collects the votes, and decides."""

    yes: frozenset[ActorName] = frozenset()  # those that can commit

    def receive(self, source: ActorName, message: Message) -> Step | None:
        """Count the votes."""
        if self.stage.is_final or not isinstance(message, Vote):
            return None
        if not message.yes:
            return self._decide(TransactionState.ABORTED)
        counted = replace(self, yes=self.yes | {source})
        if counted.yes == set(self.participants):
            return counted._decide(TransactionState.COMMITTED)
        return Step(counted)

    def on_timeout(self, unreachable: frozenset[ActorName]) -> Step | None:
        """A missing vote counts as a no."""
        return None if self.stage.is_final else self._decide(TransactionState.ABORTED)

    def _decide(self, outcome: TransactionState) -> Step:
        # Once a participant has heard the decision, it must survive a crash of the coordinator.
        told = to_all(self.participants, Ended(outcome))
        return Step(replace(self, stage=outcome, yes=frozenset()), told, forced=True)


class Participant(Role, frozen=True):
    """Holds a part of the data, and its locks."""

    others: tuple[ActorName, ...] = ()  # the other participants

    def receive(self, source: ActorName, message: Message) -> Step | None:
        """Vote, end the transaction, and answer the other participants."""
        match message:
            case Prepare() if self.stage is TransactionState.WORKING:
                prepared = replace(self, stage=TransactionState.PREPARED)
                return Step(prepared, ((source, Vote(yes=True)),), forced=True)
            case Ended(outcome) if self.stage is TransactionState.PREPARED:
                return Step(replace(self, stage=outcome), forced=True)
            case Ask() if self.stage is not TransactionState.PREPARED:
                # Without the vote of this participant the coordinator cannot commit.
                outcome = self.stage if self.stage.is_final else TransactionState.ABORTED
                told = to_all(self.others, Ended(outcome))
                return Step(replace(self, stage=outcome), told)
        return None

    def on_timeout(self, unreachable: frozenset[ActorName]) -> Step | None:
        """Before its vote, a participant may abort."""
        if self.stage is TransactionState.WORKING:
            return Step(
                replace(self, stage=TransactionState.ABORTED), ((COORDINATOR, Vote(yes=False)),)
            )
        return None

    def take_over(self, term: int, unreachable: frozenset[ActorName]) -> Step | None:
        """Ask the others; it may not decide."""
        if self.stage is TransactionState.PREPARED:
            return Step(self, to_all(self.others, Ask()))
        return None


def actors(participants: tuple[ActorName, ...]) -> tuple[Role, ...]:
    """A coordinator and its participants."""
    return (
        Coordinator(COORDINATOR, participants=participants),
        *(Participant(name, others=all_except(participants, name)) for name in participants),
    )
