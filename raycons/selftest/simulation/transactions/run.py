"""One seed of transactions over databases: faults, then none, and then nothing may be open."""

from collections import Counter
from collections.abc import Callable, Iterable

from raycons.consensus.commitment.coordinator import Outcome
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import Violation, World
from raycons.selftest.simulation.phases import PhasedRun
from raycons.selftest.simulation.transactions.calls import LATE_S, FaultyRpc
from raycons.selftest.simulation.transactions.coordinators import CoordinatorProcess
from raycons.selftest.simulation.transactions.databases import Database
from raycons.selftest.simulation.transactions.faults import Nemesis
from raycons.selftest.simulation.transactions.records import DecisionStore
from raycons.selftest.simulation.transactions.resolvers import ResolverProcess
from raycons.selftest.simulation.transactions.scenario import FAULTS

DATABASES = ("orders", "stock", "bank")
RESOLVERS = 2  # one that Ray restarts, and one that an operator starts beside it
# What must have happened in a campaign.
EXPECTED_EVENTS = (
    *(f"fault {kind}" for kind in FAULTS),
    "answer commit",
    "answer abort",
    "answer None",
    "settled with abort",
    "settled with commit",
    "decided by another",
    "prepared after the abort",
    "ends forgotten",
    "decisions forgotten",
    "decided too late",
)


class TransactionRun(PhasedRun):
    """The simulation of one seed."""

    def __init__(self, seed: int, scenario: Scenario) -> None:
        self.scenario = scenario
        self.world = world = World(seed)
        self.events = events = Counter[str]()
        self._calls = FaultyRpc(world, scenario.weather)
        self._records = records = DecisionStore(world, events)
        self._databases = [Database(address, world, records, events) for address in DATABASES]
        self._coordinators = [
            CoordinatorProcess(
                number, world, scenario, self._calls, records, self._databases, events
            )
            for number in range(scenario.clients)
        ]
        self._resolvers = [
            ResolverProcess(number, world, self._calls, records, self._databases, events)
            for number in range(RESOLVERS)
        ]
        self._nemesis = Nemesis(
            world,
            scenario.rates,
            self._calls,
            records,
            self._databases,
            self._coordinators,
            self._resolvers,
            events,
        )

    def _run_with_faults(self, seconds: float) -> None:
        for coordinator in self._coordinators:
            coordinator.begin()
        for resolver in self._resolvers:
            resolver.begin()
        self._nemesis.begin()
        self.world.run(seconds)
        self._nemesis.stop_faults()
        for coordinator in self._coordinators:
            coordinator.stopping = True
        self.world.run(self.world.now + LATE_S)  # until the last late request has arrived
        self._await_end(lambda database: {*database.own_prepared()} - database.returned)
        self._records.days += 1
        self._await_end(Database.own_prepared)
        self._check_answers()

    def _await_end(self, awaited: Callable[[Database], Iterable[str]]) -> None:
        """Wait until none of these names is prepared, and no transaction recorded as open."""

        def open() -> list[str]:
            names = [
                f"{each.address}: {name}" for each in self._databases for name in awaited(each)
            ]
            return names + [f"the record of {id}" for id in self._records.open]

        self._await("nothing-stays-open", lambda: not open(), lambda: str(open()))

    def _check_answers(self) -> None:
        databases = {database.address: database for database in self._databases}
        for coordinator in self._coordinators:
            for id, writers, outcome in coordinator.answers:
                found = {databases[address].outcomes.get(id, Outcome.ABORT) for address in writers}
                if len(found) > 1 or (outcome is not None and found != {outcome}):
                    ended = f"{id} in {', '.join(writers)}: {sorted(found)}"
                    raise Violation("answers-are-true", f"told {outcome}, but {ended}")

    def _describe_state(self) -> str:
        return f"living: {sorted(self._records.live_coordinators())}"

    def _coverage(self) -> dict[str, int]:
        return dict(sorted(self.events.items()))

    def _fingerprint(self, coverage: dict[str, int]) -> tuple[int, ...]:
        return tuple(coverage.values())
