"""Carries out what the shipped coordinator requests, as `features/transactions/commit.py` does.

A vote is requested once, an end until it is answered, and the decision until the time is used up.
"""

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import NamedTuple, Protocol

from raycons.consensus.commitment.coordinator import (
    Answer,
    CommitAlone,
    Coordinator,
    Decide,
    End,
    Finish,
    Leave,
    Outcome,
    Prepare,
    Request,
    Vote,
)
from raycons.consensus.commitment.names import Name, TransactionId
from raycons.selftest.simulation.transactions.calls import FaultyRpc, NoAnswer, NotSent
from raycons.selftest.simulation.transactions.databases import CLUSTER, Database
from raycons.selftest.simulation.transactions.records import DecisionStore
from raycons.selftest.simulation.transactions.tasks import Pause, Process

RETRY_S = 0.1
REFUSAL_SHARE = 0.1  # the share of prepares, and of deciding entries with conditions


class ReportedOutcome(NamedTuple):
    """What the user of a transaction was told."""

    id: TransactionId
    writers: tuple[str, ...]  # the databases that have work to commit
    outcome: Outcome | None


class TransactionOwner(Protocol):
    """Who began the transaction."""

    def on_answer(self, answer: ReportedOutcome) -> None:
        """The transaction has ended, as far as its user is concerned."""

    def leave(self) -> None:
        """The process no longer counts as alive."""


class Commit:
    """The end of one transaction."""

    def __init__(
        self,
        id: TransactionId,
        writers: Sequence[Database],
        readers: Sequence[Database],
        *,
        in_entry: bool,
        process: Process,
        user: TransactionOwner,
        calls: FaultyRpc,
        records: DecisionStore,
        random: Random,
        timeout_s: float,
    ) -> None:
        self._id = id
        self._databases: Mapping[str, Database] = {db.address: db for db in (*writers, *readers)}
        self._writers = tuple(db.address for db in writers)
        self._in_entry = in_entry
        self._process = process
        self._user = user
        self._calls = calls
        self._records = records
        self._random = random
        self._timeout_s = timeout_s
        self._decide_by = 0.0
        self._core = Coordinator(self._writers, [db.address for db in readers], in_entry=in_entry)

    def begin(self) -> None:
        """Write in the databases, and commit."""
        for address in self._writers:
            self._databases[address].write(self._name(address))
        self._execute(self._core.begin())

    def _name(self, address: str) -> str:
        return str(Name(CLUSTER, self._id, address))

    def _execute(self, requests: Sequence[Request]) -> None:
        for request in requests:
            self._process.start(self._execute_one(request))

    async def _execute_one(self, request: Request) -> None:
        core = self._core
        match request:
            case End(address):
                self._execute(core.voted(address, await self._vote(address, lambda: Vote.YES)))
            case Prepare(address):
                database, name = self._databases[address], self._name(address)
                refused = self._random.random() < REFUSAL_SHARE
                vote = await self._vote(
                    address, lambda: database.refuse(name) if refused else database.prepare(name)
                )
                self._execute(core.voted(address, vote))
            case CommitAlone(address):
                database, name = self._databases[address], self._name(address)
                alone = await self._retry_until_answered(
                    address, lambda: database.commit_one_phase(name)
                )
                self._execute(core.committed_alone(alone))
            case Decide(outcome):
                self._execute(await self._decide(outcome))
            case Finish(address, ending):
                database, name = self._databases[address], self._name(address)
                self._decide_by = 0.0
                done = await self._retry_until_answered(
                    address, lambda: database.finish(name, ending)
                )
                self._execute(core.finished(address, done=done is not None))
            case Leave():
                self._user.leave()
            case Answer(outcome):
                self._user.on_answer(ReportedOutcome(self._id, self._writers, outcome))

    async def _vote(self, address: str, action: Callable[[], Vote]) -> Vote:
        try:
            return await self._calls.call(self._databases[address], action, self._timeout_s)
        except NoAnswer, NotSent:
            return Vote.LOST

    async def _retry_until_answered[T](self, address: str, action: Callable[[], T]) -> T | None:
        """Call a database again until it answers; returns None if it does not."""
        world = self._process.world
        until = world.now + self._timeout_s
        while world.now < until:
            try:
                return await self._calls.call(self._databases[address], action, until - world.now)
            except NoAnswer, NotSent:
                await Pause(RETRY_S)
        return None

    async def _decide(self, outcome: Outcome) -> Sequence[Request]:
        now = self._process.world.now
        if not self._decide_by:
            self._decide_by = now + self._timeout_s
            timeout_s = self._timeout_s / 2
        elif now < self._decide_by:
            await Pause(RETRY_S)
            timeout_s = self._decide_by - now
        else:
            return self._core.give_up()
        committing = outcome is Outcome.COMMIT
        if committing and self._in_entry and self._random.random() < REFUSAL_SHARE:
            return self._core.refused()
        writers = self._writers if committing else ()
        records, id = self._records, self._id
        try:
            found = await self._calls.call(
                records, lambda: records.decide(id, outcome, writers), timeout_s
            )
        except NoAnswer:
            return self._core.unanswered()
        except NotSent:
            return self._core.refused()
        return self._core.give_up() if found is None else self._core.decided(found)
