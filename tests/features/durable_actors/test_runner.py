"""The order in which a durable actor runs calls that Ray starts in disorder, without Ray."""

import asyncio
import time
from typing import Any

import pytest

from raycons.features.durable_actors import maps, order, runner
from raycons.features.durable_actors.core import ActorCall, ActorCore
from raycons.features.durable_actors.fields import FieldTracker
from raycons.features.durable_actors.results import CallId
from raycons.features.durable_actors.runner import ActorRunner, CallRequest
from raycons.features.durable_actors.start import RunOnMethodThread
from raycons.runtime.client.settings import ClientSettings
from tests.features.durable_actors.test_core import Disk

MISSING_S = 0.5


class Log:
    """Notes its calls."""

    def __init__(self) -> None:
        self.calls: list[int] = []

    def add(self, number: int) -> list[int]:
        self.calls.append(number)
        return self.calls


class NoStorage:
    """Commits at once."""

    async def commit(self, batch: object) -> None:
        """See Storage."""


async def opened(run_first: RunOnMethodThread) -> tuple[ActorCore, Any]:
    actor = ActorCore(Log, b"log/", maps.MapCache(Disk(), 1 << 20), ClientSettings())
    await run_first(lambda: actor.create((), {}))
    return actor, NoStorage()


async def opened_again(run_first: RunOnMethodThread) -> tuple[ActorCore, Any]:
    actor, storage = await opened(run_first)
    actor.restarted = True
    return actor, storage


async def call(running: ActorRunner, number: int, caller: str = "me") -> list[int]:
    id = CallId(caller, number)
    answer = asyncio.get_running_loop().create_future()
    running.run(CallRequest(ActorCall(id, "add", (number,), {}), number - 1, answer))
    return await answer  # type: ignore[no-any-return]


@pytest.mark.slow
def test_a_call_waits_while_older_ones_still_arrive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(order, "MISSING_S", MISSING_S)
    monkeypatch.setattr(runner, "MISSING_S", MISSING_S)
    running = ActorRunner("log")
    running.start(opened)

    async def main() -> None:
        answers = []
        for number in (6, 5, 4, 3, 2, 1):  # takes three times as long as a call waits otherwise
            answers.append(asyncio.create_task(call(running, number)))
            await asyncio.sleep(MISSING_S / 2)
        assert await answers[0] == [1, 2, 3, 4, 5, 6]

        answers = []
        for number in (8, 9, 10, 11):  # the seventh was cancelled, and never arrives
            answers.append(asyncio.create_task(call(running, number)))
            await asyncio.sleep(MISSING_S / 2)
        assert answers[0].done()

    asyncio.run(main())


def test_the_fields_are_compared_once_for_each_call(monkeypatch: pytest.MonkeyPatch) -> None:
    compared = []
    changes = FieldTracker.changes
    monkeypatch.setattr(
        FieldTracker, "changes", lambda *given: [compared.append(1), changes(*given)][1]
    )
    running = ActorRunner("log")
    running.start(opened)

    async def main() -> None:
        compared.clear()
        for number in range(1, 21):
            await call(running, number)

    asyncio.run(main())
    assert len(compared) == 20  # twice as many if a thread of raycons is taken for the user's


@pytest.mark.slow
def test_a_restarted_actor_keeps_the_order_of_calls_that_take_long_to_arrive(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name in ("MISSING_S", "UNKNOWN_CALLER_S"):
        monkeypatch.setattr(order, name, MISSING_S)
        monkeypatch.setattr(runner, name, MISSING_S)
    running = ActorRunner("log")
    running.start(opened_again)

    async def main() -> None:
        answers = []
        for number in range(20, 10, -1):  # the tenth was answered before the restart
            answers.append(asyncio.create_task(call(running, number)))
            await asyncio.sleep(MISSING_S / 5)
        assert await answers[0] == [*range(11, 21)]

    asyncio.run(main())


@pytest.mark.slow
def test_a_restarted_actor_waits_for_the_calls_between_others() -> None:
    running = ActorRunner("log")
    running.start(opened_again)

    async def main() -> None:
        answers = [asyncio.create_task(call(running, number)) for number in (20, 15, 12)]
        await asyncio.sleep(2 * order.UNKNOWN_CALLER_S)  # Ray sends the others after a pause
        answers += [asyncio.create_task(call(running, n)) for n in (18, 11, 13, 17, 14, 19, 16)]
        assert await answers[0] == [*range(11, 21)]

    asyncio.run(main())


@pytest.mark.slow
def test_a_call_does_not_wait_longer_because_others_have_slow_arguments(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(order, "MISSING_S", MISSING_S)
    monkeypatch.setattr(runner, "MISSING_S", MISSING_S)
    running = ActorRunner("log")
    running.start(opened)

    async def main() -> None:
        later = time.time_ns() // 1000 + 10**9  # long after the start
        answer = asyncio.create_task(call(running, later))  # that before it was cancelled
        others = []
        for pair in range(0, 20, 2):
            for number in (later + pair + 1, later + pair):
                others.append(asyncio.create_task(call(running, number, "other")))
                await asyncio.sleep(MISSING_S / 10)
        assert answer.done()
        await asyncio.wait(others)

    asyncio.run(main())
