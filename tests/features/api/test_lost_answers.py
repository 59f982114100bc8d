"""Queues, steps and rate limits give the same results if leaders die before they answer.

Many of the random calls change nothing or raise, although they would take effect a moment later.
Each program runs twice: one call after the other without faults, and pipelined through failovers.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest

from raycons.errors import RayconsError
from raycons.features.api.handle import AsyncCluster
from raycons.features.queues.tickets import AsyncTicket
from raycons.runtime.member.protocol import Submit
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.sessions.records import Session
from raycons.runtime.state_machines.sessions.table import SessionTable
from tests.features.api.test_dropped_handles import opened
from tests.runtime.client import cluster as fakes

Call = Callable[[], Awaitable[Any]]
Burst = Callable[[AsyncCluster, random.Random], list[Call]]  # calls that may be sent at once


class FailingCluster(fakes.Cluster):
    """Its leaders hold back their answers for a while, and may die with them."""

    def __init__(self, draw: random.Random, deaths: float) -> None:
        super().__init__()
        self.version = VERSION
        self.lost_answers = 0
        self._draw, self._deaths = draw, deaths
        self._is_doomed = False

    def carry_out(self, member: int, message: Any) -> Any:
        answer = super().carry_out(member, message)
        if not isinstance(message, Submit) or member != self.leader:
            return answer
        if not self._is_doomed and self._draw.random() < self._deaths:
            self._is_doomed = True
            asyncio.get_running_loop().call_later(0.002, self._fail_over)
        self.lost_answers += self._is_doomed
        return None if self._is_doomed else answer

    def _fail_over(self) -> None:
        old, state = self.leader, self.machine._state
        self.key_value = KeyValueMachine(state)
        self.machine = SessionTable(self.key_value, state)
        self.machine.load()
        self._is_doomed = False
        self.kill(old)
        self.elect(old % 3 + 1)
        self.alive.add(old)
        for transport in self.transports:
            transport._connect(old)


def queue_calls(cluster: AsyncCluster, draw: random.Random) -> list[Call]:
    queue = cluster.queue("jobs", attempts=1)

    async def work(fails: bool) -> Any:
        async with await queue.take(blocking=False) as item:
            if fails:
                raise ValueError(item.value)
            return item.value

    if draw.random() < 0.5:
        return [partial(work, draw.random() < 0.7)]
    if draw.random() < 0.2:
        return [queue.length]
    puts = [partial(queue.put, key, key=key) for key in (None, "a", "b", "c")]
    return draw.choices([*puts, queue.pause, queue.resume, queue.resume], k=8)


def dead_letter_calls(cluster: AsyncCluster, draw: random.Random) -> list[Call]:
    queue = cluster.queue("jobs", attempts=1)
    if draw.random() < 0.25:
        return [draw.choice([queue.retry, queue.discard])]
    return queue_calls(cluster, draw)


def step_calls(cluster: AsyncCluster, draw: random.Random) -> list[Call]:
    def step(result: float | None, fails: bool) -> float | None:
        if fails:
            raise ValueError(result)
        return result

    def call(name: str) -> Call:
        if draw.random() < 0.3:
            return partial(cluster.once.delete, name)
        result, fails = draw.choice([None, draw.random(), draw.random()]), draw.random() < 0.4
        return partial(cluster.once, name, lambda: step(result, fails))

    return [call(name) for name in "abc"]


def limiter_calls(cluster: AsyncCluster, draw: random.Random) -> list[Call]:
    async def use(name: str, estimate: int, used: int) -> bool:
        limiter = cluster.limiter(name, 12, per=3600)
        reservation = await limiter.reserve(estimate, blocking=False)
        if reservation is not None:
            await reservation.correct(used)
        return reservation is not None

    # An estimate of 13 is never free, and raises. Most corrections give back all or nothing.
    sizes = [draw.choice([1, 2, 5, 13]) for _ in "abc"]
    return [
        partial(use, name, size, draw.choice([0, 0, 0, 1, size]))
        for name, size in zip("abc", sizes, strict=True)
    ]


async def outcome(call: Call) -> Any:
    try:
        return await call()
    except (ValueError, RayconsError) as error:
        return type(error).__name__


async def results(burst: Burst, seed: int, deaths: float) -> list[Any]:
    members, draw = FailingCluster(random.Random(-seed), deaths), random.Random(seed)
    found: list[Any] = []
    async with await opened(members) as cluster, asyncio.timeout(60):
        for _ in range(25):
            tasks = []
            for call in burst(cluster, draw):
                tasks.append(asyncio.create_task(outcome(call)))
                await (asyncio.sleep(0) if deaths else tasks[-1])
            found += await asyncio.gather(*tasks)
    assert bool(members.lost_answers) == bool(deaths)
    # An item's id is a position in the log, so compare which puts share an item.
    return [found.index(each) if isinstance(each, AsyncTicket) else each for each in found]


def compare(burst: Burst, seeds: range) -> None:
    for seed in seeds:
        plain = asyncio.run(results(burst, seed, 0.0))
        assert asyncio.run(results(burst, seed, 0.15)) == plain, f"seed {seed}"


@pytest.mark.slow
@pytest.mark.parametrize("burst", [dead_letter_calls, step_calls, limiter_calls])
@pytest.mark.parametrize(
    "seeds", [range(1), pytest.param(range(1, 5), marks=pytest.mark.slow)], ids=["one", "more"]
)
def test_lost_answers_change_no_result(burst: Burst, seeds: range) -> None:
    compare(burst, seeds)


@pytest.mark.slow
def test_the_comparison_finds_a_table_that_stores_no_answer_without_a_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    apply, cache_answer, changed = KeyValueMachine.apply, Session.cache_answer, [False]

    def apply_and_note(self: Any, *arguments: Any) -> bytes:
        before = self._state.writes
        answer = apply(self, *arguments)
        changed[0] = self._state.writes > before
        return answer

    monkeypatch.setattr(KeyValueMachine, "apply", apply_and_note)
    monkeypatch.setattr(Session, "cache_answer", lambda *all: changed[0] and cache_answer(*all))
    with pytest.raises(AssertionError, match="seed"):
        compare(queue_calls, range(20))
