"""One seed of transactions over databases: faults, then none, and then nothing may be open."""

from collections.abc import Callable, Iterable

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.recovery import CLOCKS_S, KEEP_S
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.phases import SeedRun, draw_own_faults
from raycons.selftest.simulation.transactions.calls import LATE_S, Environment, FaultyRpc
from raycons.selftest.simulation.transactions.coordinators import CoordinatorProcess
from raycons.selftest.simulation.transactions.databases import Database
from raycons.selftest.simulation.transactions.records import DAY_S, DecisionStore
from raycons.selftest.simulation.transactions.resolvers import ResolverProcess

DATABASES = ("orders", "stock", "bank")
RESOLVERS = 2  # one that Ray restarts, and one that an operator starts beside it
SIMULATED_DAY_S = 2.0  # the part of a quiet day that is simulated
MAX_FAULT_S = 6.0  # that a pause or an absence lasts
MAX_PREPARED_AGE_S = KEEP_S - CLOCKS_S - 2 * DAY_S  # an older one is left to a person
# The kinds of faults, with the highest rate (per virtual second) that a seed may draw.
FAULTS: dict[str, float] = {
    "coordinator-crash": 1.0,
    "coordinator-pause": 0.5,
    "resolver-crash": 0.5,
    "resolver-pause": 0.3,
    "database-crash": 0.5,
    "database-away": 0.5,
    "standby": 0.5,
    "cluster-away": 0.5,
    "late-requests": 1.0,
    "quiet-days": 0.3,
}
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


def draw_transaction_scenario(seed: int) -> Scenario:
    """The scenario of the seed."""
    return draw_own_faults(seed, "transactions", FAULTS, decades=1.0)


class TransactionRun(SeedRun):
    """The simulation of one seed. Every kind of fault is a method `_<kind>`."""

    def __init__(self, seed: int, scenario: Scenario) -> None:
        super().__init__(seed, scenario)
        world, events = self.world, self.events
        self._random = world.random("nemesis")
        self._is_calm = False
        self._calls = FaultyRpc(world, scenario.weather)
        self._records = records = DecisionStore(world, events)
        databases = {address: Database(address, world, records, events) for address in DATABASES}
        self._databases = [*databases.values()]
        shared = Environment(world, self._calls, records, databases, events)
        self._coordinators = [
            CoordinatorProcess(number, shared, scenario) for number in range(scenario.clients)
        ]
        self._resolvers = [ResolverProcess(number, shared) for number in range(RESOLVERS)]

    def _run_with_faults(self, seconds: float) -> None:
        for coordinator in self._coordinators:
            coordinator.begin()
        for resolver in self._resolvers:
            resolver.begin()
        for kind in self.scenario.rates:
            self._schedule(kind)
        self.world.run(seconds)
        self._stop_faults()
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

    # --- faults -----------------------------------------------------------------------------------

    def _stop_faults(self) -> None:
        self._is_calm = True
        self._calls.late = 0.0
        self._records.away_until = 0.0
        for database in self._databases:
            database.away_until = 0.0
        for process in (*self._coordinators, *self._resolvers):
            process.paused_until = 0.0

    def _schedule(self, kind: str) -> None:
        self.world.after(self._random.expovariate(self.scenario.rates[kind]), self._inject, kind)

    def _inject(self, kind: str) -> None:
        if not self._is_calm:
            self.events[f"fault {kind}"] += 1
            self.world.log_event("fault", kind)
            getattr(self, f"_{kind.replace('-', '_')}")()
            self._schedule(kind)

    def _random_end_time(self) -> float:
        return self.world.now + self._random.uniform(0.0, MAX_FAULT_S)

    def _coordinator_crash(self) -> None:
        self._random.choice(self._coordinators).begin()

    def _coordinator_pause(self) -> None:
        self._random.choice(self._coordinators).paused_until = self._random_end_time()

    def _resolver_crash(self) -> None:
        self._random.choice(self._resolvers).begin()

    def _resolver_pause(self) -> None:
        self._random.choice(self._resolvers).paused_until = self._random_end_time()

    def _database_crash(self) -> None:
        self._random.choice(self._databases).crash()

    def _database_away(self) -> None:
        self._random.choice(self._databases).away_until = self._random_end_time()

    def _standby(self) -> None:
        self._random.choice(self._databases).fail_over(self._random.randint(1, 3))

    def _cluster_away(self) -> None:
        self._records.away_until = self._random_end_time()

    def _late_requests(self) -> None:
        self._calls.late = self._random.choice([0.0, 0.05, 0.3, 0.6])

    def _quiet_days(self) -> None:
        """Nobody begins a transaction for some days, in which resolvers have a few rounds each."""
        days = self._random.randint(1, 4)
        for coordinator in self._coordinators:
            coordinator.paused_until = self.world.now + (days + 0.5) * SIMULATED_DAY_S
        for day in range(1, days + 1):
            self.world.after(day * SIMULATED_DAY_S, self._pass_day)
        if self._random.random() < 0.5:
            self.world.after((days + 0.3) * SIMULATED_DAY_S, lambda _: self._standby())

    def _pass_day(self, _: object) -> None:
        oldest_s = max(database.oldest_s() for database in self._databases)
        if oldest_s < MAX_PREPARED_AGE_S:
            self._records.days += 1
