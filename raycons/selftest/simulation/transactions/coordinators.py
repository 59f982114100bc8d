"""Processes that run transactions with the shipped coordinator, one after the other.

They carry out its requests as `features/transactions/commit.py` does. A vote is requested once, an
end until it is answered, and the decision until the time is used up.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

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
from raycons.consensus.commitment.names import CoordinatorId, Name, TransactionId, new_transaction
from raycons.lab.simulation.scenario import Scenario
from raycons.selftest.simulation.transactions.calls import Environment, NoAnswer, NotSent
from raycons.selftest.simulation.transactions.databases import CLUSTER
from raycons.selftest.simulation.transactions.records import TTL_S
from raycons.selftest.simulation.transactions.tasks import Pause, Process

RETRY_S = 0.1
REFUSAL_SHARE = 0.1  # the share of prepares, and of deciding entries with conditions


class ReportedOutcome(NamedTuple):
    """What the user of a transaction was told."""

    id: TransactionId
    writers: tuple[str, ...]  # the databases that have work to commit
    outcome: Outcome | None


class CoordinatorProcess(Process):
    """Announces itself to the cluster as `features/transactions/registration.py` does."""

    def __init__(self, number: int, environment: Environment, scenario: Scenario) -> None:
        world, self.calls, self.records, self.databases, self._events = environment
        super().__init__(world)
        self.answers: list[ReportedOutcome] = []
        self.stopping = False
        self.busy = False  # with a transaction
        self.random = world.random(f"coordinator {number}")
        self.scenario = scenario

    def begin(self) -> None:
        """Start the process, or another one in its place."""
        self.crash()
        self.busy = False
        self._restart_with_new_id()
        self.start(self._keep_lease_alive())
        self.start(self._work())

    def _restart_with_new_id(self) -> None:
        self._id: CoordinatorId = f"{self.random.getrandbits(48):012x}"
        self._last: TransactionId = ""
        self._lease_ends = 0.0

    async def _keep_lease_alive(self) -> None:
        while True:
            with suppress(NoAnswer, NotSent):
                await self._renew(self._id)
            await Pause(TTL_S / 6)

    async def _renew(self, id: CoordinatorId) -> None:
        sent_at = self.world.now
        await self.calls.call(self.records, lambda: self.records.renew(id), 1.0)
        if id == self._id:
            self._lease_ends = sent_at + TTL_S

    async def _work(self) -> None:
        while not self.stopping:
            await Pause(self.random.expovariate(1.0) * self.scenario.think_s)
            if not self.busy and self.world.now < self._lease_ends:
                self._transact()

    def _transact(self) -> None:
        random = self.random
        self._last = new_transaction(self._id, self._last, int(self.records.wall_s * 1000))
        chosen = random.sample([*self.databases], random.randint(1, len(self.databases)))
        readers = chosen[1:] if random.random() < 0.1 else []
        writers = tuple(each for each in chosen if each not in readers)
        self.busy = True
        Commit(self, self._last, writers, readers, in_entry=random.random() < 0.2).begin()

    # --- as the user of its transactions ----------------------------------------------------------

    def on_answer(self, answer: ReportedOutcome) -> None:
        """A transaction has ended."""
        self.busy = False
        self.answers.append(answer)
        self._events[f"answer {answer.outcome}"] += 1
        self.world.log_event("answer", *answer)

    def leave(self) -> None:
        """Stop counting as alive; later transactions have a new coordinator."""
        id = self._id
        self._restart_with_new_id()
        self.start(self._end_lease(id))

    async def _end_lease(self, id: CoordinatorId) -> None:
        with suppress(NoAnswer, NotSent):  # it ends by itself
            await self.calls.call(self.records, lambda: self.records.leave(id), 1.0)


class Commit:
    """The end of one transaction."""

    def __init__(
        self,
        process: CoordinatorProcess,
        id: TransactionId,
        writers: tuple[str, ...],
        readers: Sequence[str],
        *,
        in_entry: bool,
    ) -> None:
        self._process = process
        self._id = id
        self._writers = writers
        self._in_entry = in_entry
        self._calls, self._databases = process.calls, process.databases
        self._timeout_s = process.scenario.timeout_s
        self._decide_by = 0.0
        self._core = Coordinator(writers, readers, in_entry=in_entry)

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
                refused = self._process.random.random() < REFUSAL_SHARE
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
                self._process.leave()
            case Answer(outcome):
                self._process.on_answer(ReportedOutcome(self._id, self._writers, outcome))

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
        if committing and self._in_entry and self._process.random.random() < REFUSAL_SHARE:
            return self._core.refused()
        writers = self._writers if committing else ()
        records, id = self._process.records, self._id
        try:
            found = await self._calls.call(
                records, lambda: records.decide(id, outcome, writers), timeout_s
            )
        except NoAnswer:
            return self._core.unanswered()
        except NotSent:
            return self._core.refused()
        return self._core.give_up() if found is None else self._core.decided(found)
