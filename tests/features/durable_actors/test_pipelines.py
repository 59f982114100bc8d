"""Pipelined calls get the results of a plain object, whenever the actor's process is killed.

The shipped runner and core run in virtual time. As in Ray, calls start in disorder, replies take
time, and each call without a reply is sent again to the next process.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any
from unittest import mock

import pytest

from raycons.features.durable_actors import maps, runner
from raycons.features.durable_actors.core import ActorCall, ActorCommit, ActorCore
from raycons.features.durable_actors.order import CallSequencer
from raycons.features.durable_actors.results import CallId
from raycons.features.durable_actors.runner import ActorRunner, CallRequest
from raycons.features.durable_actors.storage import WriteBatch
from tests.features.durable_actors.pipelines import Call, panel_class, plain_results, random_calls
from tests.features.durable_actors.program import Program
from tests.lab.calibration import virtual_time

CALLS = 80  # of each caller


class Process:
    """A process of the actor. For its runner, it is the storage and the thread of the methods."""

    running = None

    def __init__(self, program: Program, draw: random.Random) -> None:
        self.is_alive = True
        self._disk, self._core, self._draw = program.disk, program.actor, draw
        self._loop = asyncio.get_running_loop()
        self._inbox: deque[ActorCall] = deque()
        with (
            mock.patch.object(runner.uvloop, "new_event_loop", return_value=self._loop),
            mock.patch.object(runner, "MethodThread", return_value=self),
        ):
            self._runner: Any = ActorRunner("panel")
        self._runner._actor, self._runner._storage = self._core, self
        self._runner._order = CallSequencer(restarted=self._core.restarted)

    def after(self, most_s: float, action: Callable[[], object]) -> None:
        self._loop.call_later(self._draw.uniform(0, most_s), lambda: self.is_alive and action())

    def send(self, id: CallId, call: Call, results: dict[CallId, Any]) -> None:
        def reply(answer: asyncio.Future[Any]) -> None:
            error = answer.exception()
            result = answer.result() if error is None else type(error).__name__
            self.after(self._draw.choice([0.001, 0.03]), lambda: results.setdefault(id, result))

        answer = self._loop.create_future()
        answer.add_done_callback(reply)
        made = ActorCall(id, call.method, call.arguments, {}, call.key)
        self.after(0.003, lambda: self._runner.run(CallRequest(made, id.number - 1, answer)))

    # As MethodThread:

    def run(self, actor: ActorCore, calls: Iterable[ActorCall]) -> None:
        for call in calls:
            self._inbox.append(call)
            self.after(0.003, self._run_next)

    def _run_next(self) -> None:
        self._core.run(self._inbox.popleft())
        self._runner._call_ended()

    def committed(self, commit: ActorCommit) -> None:
        for call in commit.calls:
            self._core.committed(call.entries)

    # As ActorStorage:

    async def commit(self, batch: WriteBatch) -> None:
        await self.check_not_superseded()
        if self.is_alive:
            self._disk.commit(0, batch)
        await self.check_not_superseded()

    async def check_not_superseded(self) -> None:
        await asyncio.sleep(self._draw.uniform(0, 0.003))


async def compare(seed: int) -> None:
    draw = random.Random(seed)
    program = Program(panel_class)
    process = Process(program, draw)
    calls = {who: random_calls(draw, who, CALLS) for who in "ab"}
    unsent = {who: deque(enumerate(each, 1)) for who, each in calls.items()}
    sent: dict[CallId, Call] = {}
    results: dict[CallId, Any] = {}
    while any(unsent.values()):
        who = draw.choice("ab")
        for _ in range(min(draw.choice([1, 3, 20]), len(unsent[who]))):
            number, call = unsent[who].popleft()
            sent[CallId(who, number)] = call
            process.send(CallId(who, number), call, results)
        await asyncio.sleep(draw.uniform(0, draw.choice([0.02, 0.02, 3.0])))
        if draw.random() < 0.5:
            process.is_alive = False
            program.restart()
            process = Process(program, draw)
            for id, call in sent.items():
                if id not in results:
                    process.send(id, call, results)
    await asyncio.sleep(60)
    process.is_alive = False
    program.restart()
    for who, each in calls.items():
        expected = plain_results(each)
        found = [results.get(CallId(who, number), "none") for number in range(1, CALLS + 1)]
        assert found == expected, f"seed {seed}"
        assert program.call("look", who) == expected[-1], f"seed {seed}"


@pytest.fixture(autouse=True)
def _no_cache_remains(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(maps, "_cache", None)


@pytest.mark.sampled(1)
@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds", [range(10), pytest.param(range(10, 100), marks=pytest.mark.slow)], ids=str
)
def test_pipelined_calls_get_the_results_of_a_plain_object(seeds: range) -> None:
    for seed in seeds:
        virtual_time.run(compare(seed))


def test_the_comparison_finds_outcomes_that_are_stored_only_with_their_own_commit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    next_commit = ActorCore.next_commit

    def forgetful(self: ActorCore) -> ActorCommit | None:
        for call in [*self._outcomes._unstored]:
            self._outcomes._forget(call)
        self._outcomes._unstored.clear()
        return next_commit(self)

    monkeypatch.setattr(ActorCore, "next_commit", forgetful)
    with pytest.raises(AssertionError, match="seed"):
        test_pipelined_calls_get_the_results_of_a_plain_object(range(20))
