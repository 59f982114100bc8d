"""A process that runs transactions, one after the other."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from raycons.consensus.commitment.names import CoordinatorId, TransactionId, new_transaction
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import World
from raycons.selftest.simulation.transactions.calls import FaultyRpc, NoAnswer, NotSent
from raycons.selftest.simulation.transactions.commits import Commit, ReportedOutcome
from raycons.selftest.simulation.transactions.databases import Database
from raycons.selftest.simulation.transactions.records import TTL_S, DecisionStore
from raycons.selftest.simulation.transactions.tasks import Pause, Process


class CoordinatorProcess(Process):
    """Announces itself to the cluster as `features/transactions/registration.py` does."""

    def __init__(
        self,
        number: int,
        world: World,
        scenario: Scenario,
        calls: FaultyRpc,
        records: DecisionStore,
        databases: Sequence[Database],
        events: Counter[str],
    ) -> None:
        super().__init__(world)
        self.answers: list[ReportedOutcome] = []
        self.stopping = False
        self.busy = False  # with a transaction
        self._random = world.random(f"coordinator {number}")
        self._scenario = scenario
        self._calls = calls
        self._records = records
        self._databases = databases
        self._events = events

    def begin(self) -> None:
        """Start the process, or another one in its place."""
        self.crash()
        self.busy = False
        self._restart_with_new_id()
        self.start(self._keep_lease_alive())
        self.start(self._work())

    def _restart_with_new_id(self) -> None:
        self._id: CoordinatorId = f"{self._random.getrandbits(48):012x}"
        self._last: TransactionId = ""
        self._lease_ends = 0.0

    async def _keep_lease_alive(self) -> None:
        """Renew the lease."""
        while True:
            with suppress(NoAnswer, NotSent):
                await self._renew(self._id)
            await Pause(TTL_S / 6)

    async def _renew(self, id: CoordinatorId) -> None:
        sent_at = self.world.now
        await self._calls.call(self._records, lambda: self._records.renew(id), 1.0)
        if id == self._id:
            self._lease_ends = sent_at + TTL_S

    async def _work(self) -> None:
        while not self.stopping:
            await Pause(self._random.expovariate(1.0) * self._scenario.think_s)
            if not self.busy and self.world.now < self._lease_ends:
                self._transact()

    def _transact(self) -> None:
        random = self._random
        self._last = new_transaction(self._id, self._last, int(self._records.wall_s * 1000))
        chosen = random.sample(self._databases, random.randint(1, len(self._databases)))
        readers = chosen[1:] if random.random() < 0.1 else []
        self.busy = True
        Commit(
            self._last,
            [each for each in chosen if each not in readers],
            readers,
            in_entry=random.random() < 0.2,
            process=self,
            user=self,
            calls=self._calls,
            records=self._records,
            random=random,
            timeout_s=self._scenario.timeout_s,
        ).begin()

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
            await self._calls.call(self._records, lambda: self._records.leave(id), 1.0)
