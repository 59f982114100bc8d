"""Finishes transactions that their coordinators have left, without clock and I/O.

    survey = Survey(cluster, databases, open)     1. what the cluster holds about open transactions,
                                                     and about aborted ones
    survey.listed(database, prepared)             2. what each database holds prepared; one that
                                                     does not answer is away
    survey.decided(decisions, living)             3. the decisions about `undecided()`, and which
                                                     coordinators live
    survey.steps()                                4. what to do now

Rules of this file
- The order is part of the protocol. A transaction is committed only after all its participants are
  prepared. So a transaction that is open in step 1 and not prepared in step 2 has ended. A
  coordinator is listed as living before its first transaction begins. So a coordinator that is
  missing in step 3 has ended.
- Nothing is rolled back unless the cluster holds ABORT under the transaction's id. Whether the
  coordinator lives only determines when the resolver writes ABORT: a wrong guess costs a retry, but
  never a wrong outcome.
- A prepare may arrive after the abort of its transaction. The decision is still there then, and the
  next survey finds both.
- A living coordinator may have forgotten a transaction that the cluster holds no decision about: it
  rolled back, and then a standby took over that had only received the prepare.
- A copy of a cluster's disks has its UUID, but not its later decisions. So the lack of a decision
  proves nothing about a transaction whose coordinator the cluster has never known.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

import msgspec

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import (
    CoordinatorId,
    Name,
    TransactionId,
    coordinator_of,
    parse,
)

PATIENCE_S = 1.0  # a living coordinator finishes its transactions itself within this time
ABANDONED_S = 600.0  # no living coordinator needs that long to decide
KEEP_S = 7 * 86_400.0  # how long decisions are kept, for databases that return to an older state
CLOCKS_S = 86_400.0  # the most by which the clocks of databases and resolvers may differ


class Prepared(NamedTuple):
    """A prepared transaction, as listed by a database."""

    name: str
    age_s: float  # by the clock of the database


class Settle(msgspec.Struct, frozen=True):
    """Write ABORT, unless the cluster holds a decision; pass the decision that it has to
    `settled`.
    """

    transaction: TransactionId


class FinishPrepared(msgspec.Struct, frozen=True):
    """Commit or roll back what a database holds under this name."""

    database: str
    name: str
    outcome: Outcome


class Close(msgspec.Struct, frozen=True):
    """These transactions have ended everywhere: delete the records that say that they are open."""

    transactions: tuple[TransactionId, ...]


Step = Settle | FinishPrepared | Close


class OpenTransaction(msgspec.Struct, frozen=True):
    """A transaction that has not ended everywhere."""

    id: TransactionId
    age_s: float  # of its oldest prepared part; 0 if no reachable database holds one
    outcome: Outcome | None  # None: not decided
    coordinated: bool  # whether its coordinator lives
    forgotten: bool  # its decision may be deleted, or in a copy, so a person has to decide
    waits_for: tuple[str, ...]  # the databases in which it may not have ended


class Survey:
    """One look at all open transactions of a cluster."""

    def __init__(
        self,
        cluster: str,
        databases: Collection[str],
        open: Mapping[TransactionId, Collection[str]],
        aborted: Mapping[TransactionId, Collection[str]] | None = None,
    ) -> None:
        """Begin with what the cluster held at one revision.

        `databases` are all known ones; `open` has the databases of each committed transaction that
        may not have ended everywhere. `aborted` has those of transactions whose coordinator could
        not roll them back everywhere.
        """
        self.databases = frozenset(databases)
        self._cluster = cluster
        self._committed = open.keys()
        self._open = {**(aborted or {}), **open}
        self._away = set(databases)  # the databases that have not answered
        self._prepared: dict[TransactionId, list[tuple[str, Name, float]]] = {}
        self._decisions: Mapping[TransactionId, Outcome] = {}
        self._living: Collection[CoordinatorId] = ()
        self._unknown: Collection[CoordinatorId] = ()

    def listed(self, database: str, prepared: Iterable[Prepared]) -> None:
        """A database lists these prepared transactions, perhaps with those of other programs."""
        for each in prepared:
            name = parse(each.name, self._cluster)
            if name is not None:
                parts = self._prepared.setdefault(name.transaction, [])
                parts.append((database, name, each.age_s))
        self._away.discard(database)  # only now: a faulty list raises an exception above

    def undecided(self) -> list[TransactionId]:
        """The transactions whose decision has to be read."""
        return sorted(self._prepared)

    def decided(
        self,
        decisions: Mapping[TransactionId, Outcome],
        living: Collection[CoordinatorId],
        unknown: Collection[CoordinatorId] = (),
    ) -> None:
        """The cluster holds these decisions, these coordinators live, and it never knew those."""
        self._decisions = decisions
        self._living = living
        self._unknown = unknown

    def steps(self, patience_s: float = PATIENCE_S) -> list[Step]:
        """What to do now. A living coordinator has `patience_s` to carry out its decision."""
        steps: list[Step] = []
        for each in self.transactions():
            if each.outcome is not None:
                if not each.coordinated or each.age_s > patience_s:
                    steps += self.settled(each.id, each.outcome)
            elif not each.forgotten and (not each.coordinated or each.age_s > ABANDONED_S):
                steps.append(Settle(each.id))
        ended = tuple(id for id in sorted(self._open) if not self._may_be_open(id))
        return [*steps, Close(ended)] if ended else steps

    def settled(self, transaction: TransactionId, outcome: Outcome) -> list[Step]:
        """The cluster holds this decision about a transaction."""
        return [
            FinishPrepared(database, str(name), outcome)
            for database, name, _ in self._prepared.get(transaction, ())
        ]

    def transactions(self) -> Sequence[OpenTransaction]:
        """All open transactions, in the order in which they began."""
        ids = {id for id in self._open if self._may_be_open(id)} | self._prepared.keys()
        return [self._transaction(id) for id in sorted(ids)]

    def _transaction(self, id: TransactionId) -> OpenTransaction:
        parts = self._prepared.get(id, ())
        age_s = max((age_s for *_, age_s in parts), default=0.0)
        outcome = self._decisions.get(id, Outcome.ABORT if id in self._open else None)
        if id in self._committed:
            outcome = Outcome.COMMIT
        may_be_decided = age_s > KEEP_S - CLOCKS_S or coordinator_of(id) in self._unknown
        return OpenTransaction(
            id=id,
            age_s=age_s,
            outcome=outcome,
            coordinated=coordinator_of(id) in self._living,
            forgotten=outcome is None and may_be_decided,
            waits_for=tuple(sorted({database for database, *_ in parts} | self._silent(id))),
        )

    def _silent(self, id: TransactionId) -> set[str]:
        """The databases that may still hold a decided transaction, and do not answer."""
        return self._away.intersection(self._open.get(id, ()))

    def _may_be_open(self, id: TransactionId) -> bool:
        return id in self._prepared or bool(self._silent(id))


class Mark(NamedTuple):
    """The revision of the store at a moment."""

    at: float  # seconds since 1970, by the clock of the resolver that made the mark
    revision: int


def forgettable(marks: Iterable[Mark], now: float) -> int:
    """Decisions up to this revision may be deleted; 0 if there are none.

    >>> forgettable([Mark(0, 10), Mark(86_400, 20)], now=7.5 * 86_400)
    10
    """
    return max((mark.revision for mark in marks if mark.at <= now - KEEP_S), default=0)
