"""The coordinator of one transaction, without clock and I/O: events in, requests out.

    coordinator             databases              cluster
         |--- Prepare ---------->|                    |
         |<-- voted YES ---------|                    |
         |--- Decide COMMIT ------------------------->|  the first write under the id decides
         |<-- decided COMMIT -------------------------|
         |--- Finish COMMIT ---->|                    |
         |<-- finished ----------|                    |
         Answer COMMIT

If the coordinator is lost, `recovery` writes ABORT under the transaction's id, unless the cluster
already holds a decision, and then finishes what the databases still hold. So the outcome is correct
even if a living coordinator is taken for dead.

Rules of this file
- No participant commits before the cluster has acknowledged the decision. The exception is a
  transaction with a single writer: the writer's own commit is the decision.
- Only this coordinator ever writes COMMIT. Until it does, it may roll back without asking the
  cluster.
- If the outcome is unknown, the coordinator writes ABORT. The cluster keeps the first decision, and
  returns it.
"""

from collections.abc import Collection
from enum import StrEnum

import msgspec


class Outcome(StrEnum):
    """How a transaction ends."""

    COMMIT = "commit"
    ABORT = "abort"


class Vote(StrEnum):
    """What a participant answered."""

    YES = "yes"  # it can commit, even after a crash
    NO = "no"  # it has rolled back
    LOST = "lost"  # no answer: it may hold the transaction prepared, now or later


class End(msgspec.Struct, frozen=True):
    """Commit a participant that has only read; it takes no part in the rest."""

    participant: str


class Prepare(msgspec.Struct, frozen=True):
    """Ask a participant to prepare its part, and so to vote."""

    participant: str


class CommitAlone(msgspec.Struct, frozen=True):
    """Commit the only participant that has written, and report `committed_alone`."""

    participant: str


class Decide(msgspec.Struct, frozen=True):
    """Write this outcome, unless the cluster holds a decision; report the decision that it has."""

    outcome: Outcome


class Finish(msgspec.Struct, frozen=True):
    """Commit or roll back a participant, prepared or not."""

    participant: str
    outcome: Outcome


class Leave(msgspec.Struct, frozen=True):
    """Stop counting as alive, so that the resolver finishes this transaction."""


class Answer(msgspec.Struct, frozen=True):
    """Report the outcome to the user."""

    outcome: Outcome | None  # None: unknown until the cluster can be asked
    unfinished: frozenset[str] = frozenset()  # participants that do not answer, and follow later


Request = End | Prepare | CommitAlone | Decide | Finish | Leave | Answer


class Coordinator:
    """Commits the work of several participants, or rolls all of it back.

    Each method is an event, and returns the requests to carry out next, in parallel. The caller
    reports the result of each request once, with another event.
    """

    def __init__(
        self, writers: Collection[str], readers: Collection[str] = (), *, in_entry: bool = False
    ) -> None:
        """`writers` are the participants that have written, `readers` those that have only read.

        With `in_entry`, the entry with the decision also has writes or conditions of its own.
        """
        self._writers = list(writers)
        self._readers = list(readers)
        self._alone = len(self._writers) == 1 and not in_entry
        self._in_entry = in_entry
        self._awaited: set[str] = set()  # participants that have not reported their last request
        # the participants whose work may be neither committed nor rolled back
        self.holding = set(writers)
        self._unfinished: set[str] = set()  # those in `holding` that do not answer
        self._refused = False  # whether any participant did not vote YES
        self._asked: Outcome | None = None  # the last decision that was requested
        self._outcome: Outcome | None = None
        self._recorded = False  # whether the cluster holds the outcome

    def begin(self) -> list[Request]:
        asked: list[End | Prepare] = [End(name) for name in self._readers]
        if not self._alone:
            asked += [Prepare(name) for name in self._writers]
        self._awaited = {each.participant for each in asked}
        return [*asked] or self._after_votes()

    def voted(self, participant: str, vote: Vote) -> list[Request]:
        """An End or a Prepare was answered, or certainly will not be."""
        self._awaited.remove(participant)
        self._refused |= vote is not Vote.YES
        if vote is Vote.NO:
            self.holding.discard(participant)
        elif vote is Vote.LOST and participant in self.holding:
            self._unfinished.add(participant)
        return [] if self._awaited else self._after_votes()

    def _after_votes(self) -> list[Request]:
        if self._refused:
            return self._finish(Outcome.ABORT)
        if self._alone:
            return [CommitAlone(self._writers[0])]
        if self._writers or self._in_entry:
            return self._decide(Outcome.COMMIT)
        return [Answer(Outcome.COMMIT)]

    def committed_alone(self, outcome: Outcome | None) -> list[Request]:
        """The only writer has committed or rolled back; None: its outcome is unknown."""
        return [Answer(outcome)]

    # --- the decision -----------------------------------------------------------------------------

    def _decide(self, outcome: Outcome) -> list[Request]:
        self._asked = outcome
        return [Decide(outcome)]

    def decided(self, outcome: Outcome) -> list[Request]:
        """The cluster holds this decision."""
        self._recorded = True
        if self._outcome is None:
            return self._finish(outcome)
        assert outcome is self._outcome, "another coordinator has committed this transaction"
        return self._answer()

    def refused(self) -> list[Request]:
        """The requested decision was certainly not written, and the cluster holds no other."""
        if self._asked is Outcome.COMMIT:
            return self._finish(Outcome.ABORT)
        return self._decide(Outcome.ABORT)

    def unanswered(self) -> list[Request]:
        """The requested decision may have been written, or may still be written later."""
        return self._decide(Outcome.ABORT)

    def give_up(self) -> list[Request]:
        """The cluster has not answered for too long."""
        if self._outcome is None:
            return [Leave(), Answer(None, frozenset(self.holding))]
        return [Leave(), *self._answer()]

    # --- the end ----------------------------------------------------------------------------------

    def _finish(self, outcome: Outcome) -> list[Request]:
        self._outcome = outcome
        self._awaited = self.holding - self._unfinished
        return [Finish(name, outcome) for name in sorted(self._awaited)] or self._after_finish()

    def finished(self, participant: str, *, done: bool) -> list[Request]:
        """A Finish has ended; `done` is false if the participant did not answer."""
        self._awaited.remove(participant)
        if done:
            self.holding.discard(participant)
        else:
            self._unfinished.add(participant)
        return [] if self._awaited else self._after_finish()

    def _after_finish(self) -> list[Request]:
        if self._unfinished and not self._recorded:
            return self._decide(Outcome.ABORT)  # so that the resolver rolls back the rest
        return self._answer()

    def _answer(self) -> list[Request]:
        return [Answer(self._outcome, frozenset(self._unfinished))]
