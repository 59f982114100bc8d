"""Requests to databases and to the cluster, which may be lost, late or carried out twice."""

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import NamedTuple

from raycons.lab.simulation.environment.network import NetworkConditions
from raycons.lab.simulation.world import World
from raycons.selftest.simulation.transactions.databases import Database
from raycons.selftest.simulation.transactions.records import DecisionStore
from raycons.selftest.simulation.transactions.tasks import Pause

LATE_S = 6.0  # the longest that a late request is under way


class NoAnswer(Exception):
    """Nobody knows whether the request was carried out, or will be."""


class NotSent(Exception):
    """The request was certainly not carried out."""


class FaultyRpc:
    """The way to all places."""

    def __init__(self, world: World, weather: NetworkConditions) -> None:
        self.weather = weather
        self.late = 0.0  # the share of requests that are under way for seconds
        self._world = world
        self._random: Random = world.random("calls")

    async def call[T](
        self, place: Database | DecisionStore, action: Callable[[], T], timeout_s: float
    ) -> T:
        """Carry out `action` at `place`, and return its result.

        Raises NotSent or NoAnswer. The action can still happen after that, or after the crash of
        the process that requested it.
        """
        random, weather = self._random, self.weather
        if self._world.now < place.away_until and random.random() < 0.5:
            await Pause(weather.delay_s)
            raise NotSent
        results: list[T] = []

        def arrive(_: object) -> None:
            if self._world.now >= place.away_until:
                results.append(action())

        way_s = self._latency_s()
        if random.random() < self.late:
            way_s += random.uniform(0.0, LATE_S)
        if random.random() >= weather.loss:
            self._world.after(way_s, arrive)
            if random.random() < weather.duplication:
                self._world.after(way_s + self._latency_s(), arrive)
        answered_s = way_s + self._latency_s()
        if answered_s < timeout_s and random.random() >= weather.loss:
            await Pause(answered_s)
            if results:
                return results[0]
            timeout_s -= answered_s
        await Pause(timeout_s)
        raise NoAnswer

    def _latency_s(self) -> float:
        return self.weather.delay_s + self._random.expovariate(1.0) * self.weather.jitter_s


class Environment(NamedTuple):
    """What the coordinators and resolvers of a run share."""

    world: World
    calls: FaultyRpc
    records: DecisionStore
    databases: dict[str, Database]  # by address
    events: Counter[str]
