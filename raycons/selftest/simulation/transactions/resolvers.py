"""Finishes what coordinators have left, as `features/transactions/resolver.py` does."""

from collections.abc import Callable
from contextlib import suppress

from raycons.consensus.commitment.attention import Attention
from raycons.consensus.commitment.names import CoordinatorId
from raycons.consensus.commitment.recovery import Close, FinishPrepared, Settle, Step, Survey
from raycons.selftest.simulation.transactions.calls import Environment, NoAnswer, NotSent
from raycons.selftest.simulation.transactions.databases import CLUSTER, Database
from raycons.selftest.simulation.transactions.records import DecisionStore
from raycons.selftest.simulation.transactions.tasks import Pause, Process

ROUND_S = 1.0
ANSWER_TIMEOUT_S = 2.0
DELAY_PROBABILITY = 0.3  # how often it is slow when it competes with a living coordinator


class ResolverProcess(Process):
    """Surveys all open transactions again and again."""

    def __init__(self, number: int, environment: Environment) -> None:
        world, self._calls, self._records, self._databases, self._events = environment
        super().__init__(world)
        self._random = world.random(f"resolver {number}")
        self._living: set[CoordinatorId] = set()

    def begin(self) -> None:
        """Start the process, or another one in its place."""
        self.crash()
        self._attention = Attention(self.world.now)
        self.start(self._work())

    async def _work(self) -> None:
        while True:
            with suppress(NoAnswer, NotSent):  # the cluster is silent
                await self._resolve_once()
            await Pause(ROUND_S)

    async def _call[T](self, place: Database | DecisionStore, action: Callable[[], T]) -> T:
        return await self._calls.call(place, action, ANSWER_TIMEOUT_S)

    async def _resolve_once(self) -> None:
        call, records = self._call, self._records
        living = await call(records, records.live_coordinators)
        if living != self._living:
            self._living = living
            self._attention.event(self.world.now)
        open = await call(records, lambda: dict(records.open))
        survey = Survey(CLUSTER, self._databases, open)
        chosen = self._attention.choose(self.world.now, self._databases, open.values())
        self._events["databases left alone"] += len(self._databases) - len(chosen)
        for address in sorted(chosen):
            database = self._databases[address]
            try:
                survey.listed(address, await call(database, database.list_prepared))
            except NoAnswer, NotSent:
                self._events["databases that did not list"] += 1
        undecided = survey.undecided()
        if undecided:
            decisions = await call(records, lambda: records.decisions(undecided))
            survey.decided(decisions, await call(records, records.live_coordinators))
        self._attention.surveyed(self.world.now, survey)
        for step in survey.steps():
            await self._execute(survey, step)
        still_open = {each.id for each in survey.transactions()}
        await call(records, lambda: records.forget(still_open))

    async def _execute(self, survey: Survey, step: Step) -> None:
        records = self._records
        match step:
            case Settle(id):
                if self._random.random() < DELAY_PROBABILITY:
                    await Pause(self._random.uniform(0.0, ANSWER_TIMEOUT_S))
                outcome = await self._call(records, lambda: records.abort_if_undecided(id))
                self._events[f"settled with {outcome}"] += 1
                for following in survey.settled(id, outcome):
                    await self._execute(survey, following)
            case FinishPrepared(address, name, outcome):
                database = self._databases[address]
                self._events[f"resolver finishes with {outcome}"] += 1
                with suppress(NoAnswer, NotSent):  # the next round tries again
                    await self._call(database, lambda: database.finish(name, outcome))
            case Close(ids):
                await self._call(records, lambda: records.close(ids))
