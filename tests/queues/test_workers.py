"""`work`, blocking and for asyncio: bad items fail alone, and SIGTERM costs no item an attempt."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raycons import errors
from raycons.client.blocking import BlockingClient
from raycons.client.shell import AsyncClient
from raycons.endings import exit_on_sigterm
from raycons.machines.kv.coordination import Who
from raycons.queues import AsyncQueue, sigterm
from raycons.queues.blocking import Queue
from raycons.queues.builder import QueueBuilder
from raycons.serialization.codecs import codec_named

from .test_work_queues import Office, in_an_office, office, turns  # noqa: F401

PATIENCE_S = 30.0


class Program:
    """A blocking client of a cluster in this process."""

    def __init__(self) -> None:
        self.office = Office()
        self.client = BlockingClient(self._connect)

    async def _connect(self) -> AsyncClient:
        return self.office.connect()

    def queue(self, codec: str = "cloudpickle", **options: Any) -> Queue[Any]:
        builder = QueueBuilder("jobs", codec_named(codec), self.client.settings, **options)
        return Queue(self.client, builder)

    def left(self) -> list[tuple[str, int]]:
        """The state and the returns of each item."""
        return [(each.state, each.deliveries) for each in self.queue("bytes").items()]

    def terminate_when_idle(self) -> None:
        """Send SIGTERM to this process as soon as a worker waits for an item."""

        async def watch(client: AsyncClient) -> None:
            async with asyncio.timeout(PATIENCE_S):
                while not any(not each.token for each in (await client.ask(Who(b""))).claims):
                    await turns()
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)

        threading.Thread(target=self.client.run, args=[watch]).start()


@pytest.fixture
def program() -> Iterator[Program]:
    program = Program()
    yield program
    program.client.close()


@pytest.fixture(autouse=True)
def _without_a_handler(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Each test is a new program, as `connect` leaves it."""
    monkeypatch.setattr(sigterm, "_handler", sigterm._Handler())
    former = signal.signal(signal.SIGTERM, exit_on_sigterm)
    yield
    signal.signal(signal.SIGTERM, former)


def terminate(times: int = 1) -> None:
    for _ in range(times):
        signal.raise_signal(signal.SIGTERM)


def terminating(times: int = 1) -> Callable[[Any], str]:
    def function(value: Any) -> str:
        terminate(times)
        return "finished"

    return function


# --- bad items ------------------------------------------------------------------------------------


def test_a_result_that_nobody_keeps_is_not_encoded(program: Program) -> None:
    queue = program.queue()
    queue.put_all(range(5))
    queue.take().done(threading.Lock())
    queue.take_many(2).done([bytes(2 << 20)] * 2)
    assert queue.work(lambda _: threading.Lock(), timeout=0) == 2
    assert program.left() == []


@pytest.mark.parametrize(("version", "attempts"), [(5, 1), (4, 5)])
def test_an_item_whose_result_cannot_be_stored_is_set_aside_and_the_work_goes_on(
    program: Program, version: int, attempts: int
) -> None:
    program.office.version = version
    queue, calls = program.queue(), list[int]()
    large, small = queue.put(2 << 20), queue.put(1)

    def function(size: int) -> bytes:
        calls.append(size)
        return bytes(size)

    assert queue.work(function, timeout=0) == 1
    assert (calls, small.result()) == ([2 << 20] * attempts + [1], b"\0")
    with pytest.raises(errors.ItemFailed, match="its result cannot be stored: the value has more"):
        large.result()


@pytest.mark.parametrize("good", [0, 2])
def test_a_value_that_cannot_be_decoded_fails_alone(program: Program, good: int) -> None:
    program.queue("bytes").put(b"no pickle")
    program.queue().put_all(range(good))
    assert program.queue().work(str, timeout=0) == good
    assert program.left() == [("aside", 5)]


def test_a_worker_with_the_wrong_codec_leaves_all_items(program: Program) -> None:
    program.queue().put_all(range(2))
    with pytest.raises(errors.BadArgument, match=r"can decode no item.*is not json"):
        program.queue("json", attempts=1).work(str, timeout=0)
    assert program.left() == [("free", 0)] * 2


def test_items_that_were_set_aside_say_nothing_about_the_codec(program: Program) -> None:
    for aside in (1, 2):
        program.queue("bytes").put(b"no pickle")
        assert program.queue(attempts=1).work(str, timeout=0) == 0
        assert program.left() == [("aside", 1)] * aside


# --- SIGTERM --------------------------------------------------------------------------------------


def test_sigterm_ends_the_work_after_its_item_and_a_loop_around_it(program: Program) -> None:
    queue = program.queue(attempts=1)
    ticket, _ = queue.put(1), queue.put(2)
    assert queue.work(terminating()) == 1
    assert (ticket.result(timeout=0), program.left()) == ("finished", [("free", 0)])
    assert signal.getsignal(signal.SIGTERM) is exit_on_sigterm
    with pytest.raises(SystemExit):
        queue.work(str, timeout=0)


def test_sigterm_ends_the_wait_for_an_item(program: Program) -> None:
    queue = program.queue(attempts=1)
    queue.put(1)
    program.terminate_when_idle()
    assert queue.work(str) == 1
    queue.put(2)
    assert program.left() == [("free", 0)]


def test_a_second_sigterm_returns_the_item_without_an_attempt(program: Program) -> None:
    queue = program.queue(attempts=1)
    queue.put(1)
    assert queue.work(terminating(2)) == 0
    assert program.left() == [("free", 0)]


def test_a_second_sigterm_interrupts_an_event_loop_in_the_function(program: Program) -> None:
    async def main() -> None:
        asyncio.get_running_loop().call_soon(terminate, 2)
        await turns()

    program.queue().put(1)
    assert program.queue(attempts=1).work(lambda _: asyncio.run(main())) == 0
    assert program.left() == [("free", 0)]


@pytest.mark.parametrize("kind", [KeyboardInterrupt, RuntimeError])
def test_a_library_may_turn_the_second_sigterm_into_its_own_error(
    program: Program, kind: type[BaseException]
) -> None:
    def function(value: int) -> None:
        try:
            terminate(2)
        except BaseException:  # noqa: BLE001 - as native code does
            raise kind from None

    program.queue().put(1)
    assert program.queue(attempts=1).work(function) == 0
    assert program.left() == [("free", 0)]


def test_ctrl_c_returns_the_item_without_an_attempt(program: Program) -> None:
    queue = program.queue(attempts=1)
    queue.put(1)
    with pytest.raises(KeyboardInterrupt):
        queue.work(lambda _: signal.default_int_handler(signal.SIGINT, None))
    assert program.left() == [("free", 0)]


def test_the_programs_handler_is_called_at_once_and_exits_after_the_item(program: Program) -> None:
    events = []

    def handler(*_: Any) -> None:
        events.append("handler")
        sys.exit(7)

    def function(value: int) -> None:
        terminate()
        events.append("finished")

    signal.signal(signal.SIGTERM, handler)
    program.queue().put(1)
    with pytest.raises(SystemExit, match="7"):
        program.queue().work(function)
    assert (events, program.left()) == (["handler", "finished"], [])
    assert signal.getsignal(signal.SIGTERM) is handler
    assert program.queue().work(str, timeout=0) == 0


def test_a_handler_that_the_function_sets_may_call_the_one_before_it(program: Program) -> None:
    calls = []

    def set_up_a_library(value: int) -> None:
        former: Any = signal.getsignal(signal.SIGTERM)
        signal.signal(signal.SIGTERM, lambda *given: (calls.append("library"), former(*given)))

    queue = program.queue(attempts=1)
    queue.put(1)
    queue.work(set_up_a_library, timeout=0)
    with pytest.raises(SystemExit):
        terminate()
    ticket = queue.put(2)
    with pytest.raises(SystemExit):
        queue.work(terminating())
    assert (calls, ticket.result(timeout=0)) == (["library"] * 2, "finished")


def test_a_process_that_the_function_forks_has_the_former_handler(
    program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()  # the handler that is registered for forks

    def function(value: int) -> int:
        if not (pid := os.fork()):
            os._exit(signal.getsignal(signal.SIGTERM) is not exit_on_sigterm)
        return os.waitpid(pid, 0)[1]

    ticket = program.queue().put(1)
    program.queue().work(function, timeout=0)
    assert ticket.result() == 0


@pytest.mark.parametrize("signals", [1, 2])
@in_an_office
async def test_sigterm_stops_all_loops_of_an_event_loop_and_calls_its_handler(
    office: Office,  # noqa: F811
    signals: int,
) -> None:
    queue: AsyncQueue[int] = office.queue(attempts=1)
    handled, begun, finish = asyncio.Event(), asyncio.Semaphore(0), asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, handled.set)

    async def function(value: int) -> None:
        begun.release()
        await finish.wait()

    await queue.put_all(range(2))
    loops = asyncio.gather(*(queue.work(function) for _ in range(3)))  # one of them waits
    for _ in range(2):
        await begun.acquire()
    terminate(signals)
    await handled.wait()
    await turns()
    await queue.put(2)
    finish.set()
    assert sum(await loops) == (2 if signals == 1 else 0)
    left = [(each.state, each.deliveries) for each in await queue.items()]
    assert left == [("free", 0)] * (1 if signals == 1 else 3)
