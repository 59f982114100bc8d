"""With `attempts=1`, an item whose call has begun can only finish or fail."""

import asyncio
import gc
import threading
from contextlib import suppress
from itertools import count
from typing import Any
from unittest.mock import Mock

import pytest

from raycons.runtime.state_machines.kv.queues.attempts import INTERRUPTED

from .test_work_queues import Office, in_an_office, office  # noqa: F401
from .test_workers import PATIENCE_S, Program, _without_a_handler, program, terminate  # noqa: F401

# ruff: noqa: F811 - fixtures


@pytest.mark.parametrize("concurrency", [1, 2])
@pytest.mark.parametrize(("outcome", "error"), [(ValueError(7), "ValueError: 7"), ([], "0 for 8")])
def test_a_bad_item_fails_its_whole_batch_and_no_other(
    program: Program, caplog: pytest.LogCaptureFixture, concurrency: int, outcome: Any, error: str
) -> None:
    queue, called = program.queue(attempts=1), list[int]()

    def send(values: list[int]) -> Any:
        called.extend(values)
        if 7 in values and isinstance(outcome, Exception):
            raise outcome
        return outcome if 7 in values else None

    queue.put_all(range(12))
    assert queue.work(send, batch_size=8, concurrency=concurrency, timeout=0) == 4
    assert sorted(called) == [*range(12)]
    assert [each.value for each in queue.failed() if error in each.error] == [*range(8)]
    assert "the rest of its batch of 8" in caplog.text


@pytest.mark.parametrize("batch_size", [None, 2])
@pytest.mark.parametrize("finished", [0, 1])  # later items take the direct path
@pytest.mark.parametrize("how", ["Ctrl-C", "two SIGTERMs"])
def test_a_stop_fails_only_the_call_that_it_interrupts(
    program: Program, how: str, finished: int, batch_size: int | None
) -> None:
    queue, calls, size = program.queue(attempts=1), count(), batch_size or 1

    def send(_: object) -> None:
        if next(calls) == finished:
            if how == "Ctrl-C":
                raise KeyboardInterrupt
            terminate(2)

    queue.put_all(range((finished + 1) * size + 1))
    with suppress(KeyboardInterrupt):
        queue.work(send, batch_size=batch_size, timeout=0)
    assert program.left() == [("aside", 1)] * size + [("free", 0)]
    assert {each.error for each in queue.failed()} == {INTERRUPTED}


@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt])
def test_a_call_that_ends_the_work_fails_the_calls_beside_it(
    program: Program, kind: type[BaseException]
) -> None:
    queue, all_run, ended = program.queue(attempts=1), threading.Barrier(2), threading.Event()

    def send(value: int) -> None:
        all_run.wait(PATIENCE_S)
        if value:
            raise kind
        ended.wait(PATIENCE_S)

    queue.put_all(range(3))
    with pytest.raises(kind):
        queue.work(send, concurrency=2)
    ended.set()
    assert program.left() == [("aside", 1), ("aside", 1), ("free", 0)]


def test_an_item_whose_call_has_not_begun_returns(
    program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue, called = program.queue(attempts=1), list[int]()
    queue.put_all(range(2))
    decode = Mock(side_effect=[0, KeyboardInterrupt])
    monkeypatch.setattr(queue._builder, "codec", Mock(decode=decode))
    with pytest.raises(KeyboardInterrupt):
        queue.work(called.append, timeout=0)
    assert (called, program.left()) == ([0], [("free", 0)])


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # cancelled before its start
@pytest.mark.parametrize("options", [{}, {"concurrency": 2}, {"batch_size": 2}])
@in_an_office
async def test_no_cancellation_lets_an_item_run_twice(
    office: Office, options: dict[str, int]
) -> None:
    queue, called = office.queue(attempts=1), list[int]()

    async def send(given: Any) -> None:
        values = given if isinstance(given, list) else [given]
        called.extend(values)
        await asyncio.sleep(0)
        if any(value % 4 == 3 for value in values):
            raise ValueError

    for steps in range(25):
        await queue.put_all(range(4 * steps, 4 * steps + 4))
        working = asyncio.ensure_future(queue.work(send, **options))
        for _ in range(steps):
            await asyncio.sleep(0)
        working.cancel()
        await asyncio.wait([working])
        await queue.work(send, timeout=0, **options)
    assert len(called) == len({*called})
    assert {*called} | {each.value for each in await queue.failed()} == {*range(100)}
    gc.collect()  # within this filter
