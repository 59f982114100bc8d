"""Injects faults into databases, coordinators, resolvers and the way between them.

Every kind of fault is a method `_<kind>`.
"""

from collections import Counter
from collections.abc import Sequence

from raycons.consensus.commitment.recovery import CLOCKS_S, KEEP_S
from raycons.lab.simulation.world import World
from raycons.selftest.simulation.transactions.calls import FaultyRpc
from raycons.selftest.simulation.transactions.coordinators import CoordinatorProcess
from raycons.selftest.simulation.transactions.databases import Database
from raycons.selftest.simulation.transactions.records import DAY_S, DecisionStore
from raycons.selftest.simulation.transactions.resolvers import ResolverProcess

SIMULATED_DAY_S = 2.0  # the part of a quiet day that is simulated
MAX_FAULT_S = 6.0  # that a pause or an absence lasts
MAX_PREPARED_AGE_S = (
    KEEP_S - CLOCKS_S - 2 * DAY_S
)  # an older prepared transaction is left to a person


class Nemesis:
    """Injects each kind of fault at its rate, until `stop_faults`."""

    def __init__(
        self,
        world: World,
        rates: dict[str, float],
        calls: FaultyRpc,
        records: DecisionStore,
        databases: Sequence[Database],
        coordinators: Sequence[CoordinatorProcess],
        resolvers: Sequence[ResolverProcess],
        events: Counter[str],
    ) -> None:
        self._world = world
        self._random = world.random("nemesis")
        self._rates = rates
        self._calls = calls
        self._records = records
        self._databases = databases
        self._coordinators = coordinators
        self._resolvers = resolvers
        self._events = events
        self._active = True

    def begin(self) -> None:
        """Schedule the first fault of each kind."""
        for kind in self._rates:
            self._schedule(kind)

    def stop_faults(self) -> None:
        """End all faults."""
        self._active = False
        self._calls.late = 0.0
        self._records.away_until = 0.0
        for database in self._databases:
            database.away_until = 0.0
        for process in (*self._coordinators, *self._resolvers):
            process.paused_until = 0.0

    def _schedule(self, kind: str) -> None:
        self._world.after(self._random.expovariate(self._rates[kind]), self._inject, kind)

    def _inject(self, kind: str) -> None:
        if self._active:
            self._events[f"fault {kind}"] += 1
            self._world.log_event("fault", kind)
            getattr(self, f"_{kind.replace('-', '_')}")()
            self._schedule(kind)

    def _random_end_time(self) -> float:
        return self._world.now + self._random.uniform(0.0, MAX_FAULT_S)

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
            coordinator.paused_until = self._world.now + (days + 0.5) * SIMULATED_DAY_S
        for day in range(1, days + 1):
            self._world.after(day * SIMULATED_DAY_S, self._pass_day)
        if self._random.random() < 0.5:
            self._world.after((days + 0.3) * SIMULATED_DAY_S, lambda _: self._standby())

    def _pass_day(self, _: object) -> None:
        oldest_s = max(database.oldest_s() for database in self._databases)
        if oldest_s < MAX_PREPARED_AGE_S:
            self._records.days += 1
