"""What a database must be able to do to take part in transactions.

    class Ledger(Participant):
        address = "ledger@db7"

        async def prepare(self, name): ...      # keep the work, for a commit or a rollback
        async def commit(self, name): ...
        async def roll_back(self, name): ...
        async def prepared(self): ...           # all that the database holds prepared

    with raycons.transaction("prod", orders=orders_db, ledger=Ledger(...)) as t:
        t.ledger.book(...)

The methods run on one event loop: that of the caller, or for blocking code one that only
participants share.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence

from raycons.consensus.commitment.recovery import Prepared

RETRY_S = 0.1  # between attempts


class Away(Exception):
    """The database did not respond, so the outcome of the request is unknown."""


class HeuristicOutcome(Exception):
    """The database no longer holds the work, and did not end it as the transaction was decided."""


async def retry_until_answered[T](
    call: Callable[[], Awaitable[T]], unanswered: Callable[[Away], None] = lambda away: None
) -> T:
    """Repeat a participant's method until it answers; reports each attempt without an answer."""
    while True:
        try:
            return await call()
        except Away as away:
            unanswered(away)
        await asyncio.sleep(RETRY_S)


class Participant(ABC):
    """One database in one transaction.

    The cluster stores a pickled copy per address, on which the resolver calls `prepared`, `commit`
    and `roll_back`. The copy opens its own connection on first use.

    Every method raises Away if the database does not respond. Any other exception from `prepare`
    means that the database refused and rolled back its work.
    """

    address: str  # names the database, without secrets; the same in every process that uses it
    # The database itself, whatever its address: before the first commit, the resolver has to reach
    # it. None: the cluster does not check that.
    identity: str | None = None
    # Of two copies for one database, the cluster keeps the one for which this sorts later.
    precedence = ""
    commits_alone = False  # whether `commit_alone` works
    # Whether what was only read is valid once it has committed, and not before. A participant that
    # has written nothing then ends before the decision, otherwise after it.
    commit_validates_reads = False

    @abstractmethod
    async def prepare(self, name: str) -> None:
        """Persist this transaction's work under `name`.

        After a crash of either side, it must still be possible to commit it or to roll it back.
        """

    @abstractmethod
    async def commit(self, name: str) -> None:
        """Commit the work prepared under `name`. If there is none, it was already committed.

        A database that can detect that the work was not committed raises HeuristicOutcome.
        """

    @abstractmethod
    async def roll_back(self, name: str) -> None:
        """Roll back any remaining work, whether or not it was prepared under `name`."""

    @abstractmethod
    async def prepared(self) -> Sequence[Prepared]:
        """List the prepared transactions, with their ages according to the database's clock."""

    async def has_written(self) -> bool:
        """Whether there is, or was, anything to commit; raises if the work has already failed."""
        return True

    async def commit_alone(self) -> None:
        """Commit immediately, without a second phase."""
        raise NotImplementedError

    async def close(self) -> None:  # noqa: B027 - only those with a connection need it
        """Close any connection that this object opened itself."""
