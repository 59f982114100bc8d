"""`work`, blocking and for asyncio: bad items fail alone, and SIGTERM costs no item an attempt."""

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import numpy
import pytest

from raycons import errors
from raycons.features.queues import AsyncQueue, sigterm
from raycons.features.queues.blocking import Queue
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.features.user_functions.caller import Caller, TooManyHungCalls
from raycons.features.user_functions.deadlines import Deadline
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.exit_hooks import exit_on_sigterm
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.state_machines.kv.coordination import ListClaims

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
        builder = QueueOperationBuilder("jobs", codec_named(codec), self.client.settings, **options)
        return Queue(self.client, builder)

    def left(self) -> list[tuple[str, int]]:
        """The state and the returns of each item."""
        return [(each.state, each.deliveries) for each in self.queue("bytes").items()]

    def terminate_when_idle(self) -> None:
        """Send SIGTERM to this process as soon as a worker waits for an item."""

        async def watch(client: AsyncClient) -> None:
            async with asyncio.timeout(PATIENCE_S):
                while not any(
                    not each.token for each in (await client.ask(ListClaims(b""))).claims
                ):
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


def test_an_item_whose_result_cannot_be_stored_is_dead_lettered_and_the_work_goes_on(
    program: Program,
) -> None:
    queue, calls = program.queue(), list[int]()
    large, small = queue.put(2 << 20), queue.put(1)

    def function(size: int) -> bytes:
        calls.append(size)
        return bytes(size)

    assert queue.work(function, timeout=0) == 1
    assert (calls, small.result()) == ([2 << 20, 1], b"\0")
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
    with pytest.raises(errors.BadArgument, match=r"cannot decode any item.*is not json"):
        program.queue("json", attempts=1).work(str, timeout=0)
    assert program.left() == [("free", 0)] * 2


def test_items_that_were_dead_lettered_say_nothing_about_the_codec(program: Program) -> None:
    for aside in (1, 2):
        program.queue("bytes").put(b"no pickle")
        assert program.queue(attempts=1).work(str, timeout=0) == 0
        assert program.left() == [("aside", 1)] * aside


def test_give_up_fails_an_item_at_once(program: Program) -> None:
    def function(value: int) -> None:
        raise errors.GiveUp("no such user")

    queue = program.queue()
    queue.put_all(range(2))
    with pytest.raises(errors.GiveUp), queue.take():
        function(0)
    assert queue.work(function, timeout=0) == 0
    assert program.left() == [("aside", 1)] * 2
    assert queue.failed()[1].error == "raycons.errors.GiveUp: no such user"


@in_an_office
async def test_retry_after_delays_all_items_of_a_call_and_costs_no_attempt(
    office: Office,  # noqa: F811
) -> None:
    queue, calls = office.queue(attempts=1), []

    def function(values: list[int]) -> None:
        calls.append(values)
        if len(calls) == 1:
            raise errors.RetryAfter(30)

    await queue.put_all(range(2))
    for seconds, done in ((0, 0), (29, 0), (2, 2)):
        office.pass_time(seconds)
        assert await queue.work(function, batch_size=2, timeout=0) == done
    assert calls == [[0, 1]] * 2


@in_an_office
async def test_a_pause_holds_back_the_next_item_but_not_the_present_one(
    office: Office,  # noqa: F811
) -> None:
    queue, other = office.queue(), office.queue()
    await queue.put_all(range(3))
    assert await queue.work(lambda _: other.pause(), timeout=0) == 1
    assert (
        repr(await other.length()) == "Length(name='jobs', free=2, taken=0, failed=0, paused=True)"
    )
    waiting = asyncio.ensure_future(queue.take())
    await turns()
    assert not waiting.done()
    assert (await other.resume(), await other.resume()) == (True, False)
    assert (await waiting).value == 1


@pytest.mark.parametrize(
    "options", [{"concurrency": 0}, {"concurrency": "2"}, {"batch_size": 0}, {"batch_size": 1001}]
)
def test_bad_options_are_refused_by_name(program: Program, options: dict[str, Any]) -> None:
    with pytest.raises(errors.BadArgument, match=f"{next(iter(options))}="):
        program.queue().work(str, **options)


# --- batches --------------------------------------------------------------------------------------


def test_a_batch_that_raises_is_halved_until_the_bad_item_is_alone(program: Program) -> None:
    calls = []

    def function(values: list[list[int]]) -> Any:
        calls.append([value.pop() for value in values])  # a later call gets them whole
        if 5 in calls[-1]:
            raise ValueError(5)
        return numpy.array(calls[-1]) * 2

    queue = program.queue(attempts=2)
    tickets = [queue.put([number]) for number in range(10)]
    assert queue.work(function, batch_size=numpy.int64(8), timeout=0) == 9
    assert calls == [[*range(8)], [0, 1, 2, 3], [4, 5, 6, 7], [4, 5], [4], [5], [6, 7], [5], [8, 9]]
    assert [each.result() for each in tickets if each != tickets[5]] == [
        0,
        2,
        4,
        6,
        8,
        12,
        14,
        16,
        18,
    ]
    assert [(each.value, each.error) for each in queue.failed()] == [([5], "ValueError: 5")]


@pytest.mark.parametrize(
    ("returned", "problem"),
    [
        ([], "0 for 1"),
        ("a", "a str"),
        ({0: 1}, "a dict"),
        (7, "a int"),
        ((1,), "a tuple"),
    ],
)
def test_a_batch_needs_a_result_for_each_item(
    program: Program, returned: Any, problem: str
) -> None:
    queue = program.queue()
    queue.put_all(range(2))
    assert queue.work(lambda _: returned, batch_size=2, timeout=0) == 0
    assert program.left() == [("aside", 1)] * 2, "the work is not repeated in each attempt"
    assert [f"returned {problem}" in each.error for each in queue.failed()] == [True, True]


@pytest.mark.parametrize("options", [{"batch_size": 2}, {"batch_size": 2, "concurrency": 2}, {}])
def test_a_list_of_coroutines_finishes_no_item(program: Program, options: dict[str, int]) -> None:
    queue = program.queue()
    queue.put_all([[0], [1]])
    assert queue.work(lambda it: [asyncio.sleep(0) for _ in it], timeout=0, **options) == 0
    assert ["asyncio.gather" in each.error for each in queue.failed()] == [True, True]


def test_a_result_of_a_fixed_length_fits_no_half_of_a_batch(program: Program) -> None:
    queue = program.queue()
    queue.put_all(range(8))
    assert queue.work(lambda _: ["labels", "scores"], batch_size=8, timeout=0) == 0


def test_each_row_of_a_tensor_is_stored_without_the_others(program: Program) -> None:
    class Tensor(list[Any]):
        untyped_storage = None

        def clone(self) -> str:
            return "a copy"

    queue = program.queue()
    ticket = queue.put(1)
    queue.work(lambda _: Tensor([Tensor()]), batch_size=2, timeout=0)
    assert ticket.result() == "a copy"


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"concurrency": 2}, {"batch_size": 4}])
def test_at_most_cancels_coroutines_that_hang(program: Program, options: dict[str, int]) -> None:
    queue, calls = program.queue(attempts=1, at_most=0.05), []

    async def function(value: Any) -> None:
        calls.append(value)
        await asyncio.Future()

    queue.put_all(range(4))
    assert queue.work(function, timeout=0, **options) == 0
    assert len(calls) == 4 // options.get("batch_size", 1)


def test_values_and_results_that_the_codec_refuses_leave_their_batch(program: Program) -> None:
    queue, calls = program.queue(attempts=1), []

    def function(sizes: list[int]) -> list[bytes]:
        calls.append(sizes)
        return [*map(bytes, sizes)]

    program.queue("bytes").put(b"no pickle")
    _, small = queue.put(2 << 20), queue.put(1)
    assert queue.work(function, batch_size=3, timeout=0) == 1
    assert (calls, small.result(), program.left()) == ([[2 << 20, 1]], b"\0", [("aside", 1)] * 2)


# --- calls side by side ---------------------------------------------------------------------------


def test_plain_functions_run_in_threads_also_for_items_that_come_later(program: Program) -> None:
    queue, all_run, threads = program.queue(attempts=1), threading.Barrier(3), set()

    def function(value: int) -> None:
        threads.add(threading.get_ident())
        if value < 0:
            queue.put_all(range(6))
        else:
            all_run.wait(PATIENCE_S)

    queue.put(-1)
    assert queue.work(function, concurrency=3, timeout=0) == 7
    assert len(threads) == 3


@pytest.mark.parametrize("concurrency", [1, 4])
def test_coroutines_share_one_loop_and_may_block_it(program: Program, concurrency: int) -> None:
    queue, all_run, loops = program.queue(attempts=1), asyncio.Barrier(concurrency), set()

    async def function(values: list[int]) -> None:
        loops.add(asyncio.get_running_loop())
        assert queue.length().taken <= 2 * concurrency
        await asyncio.wait_for(all_run.wait(), PATIENCE_S)

    queue.put_all(range(16))
    assert queue.work(function, concurrency=concurrency, batch_size=2, timeout=0) == 16
    assert [loop.is_closed() for loop in loops] == [True]


@in_an_office
async def test_a_slow_call_delays_no_other(office: Office) -> None:  # noqa: F811
    queue, last = office.queue(), asyncio.Event()

    async def function(value: int) -> None:
        if value == 0:
            await last.wait()
        elif value == 19:
            last.set()

    await queue.put_all(range(20))
    assert await queue.work(function, concurrency=2, timeout=0) == 20


async def work_until_killed(office: Office, function: Any, **options: int) -> bool:  # noqa: F811
    """A worker whose lease ends if `function` returns "kill"; returns whether it did."""
    killed = asyncio.Event()

    async def call(value: Any) -> None:
        if await function(value) == "kill":
            for lease in [*office.key_value._leases._leases]:
                office.end_lease(lease)
            killed.set()
            working.cancel()
            await asyncio.Future()

    working = asyncio.create_task(office.queue(attempts=2).work(call, timeout=0, **options))
    await asyncio.wait([working])
    return killed.is_set()


@pytest.mark.parametrize("options", [{"concurrency": 4}, {"batch_size": 4}])
@in_an_office
async def test_an_item_that_kills_its_workers_costs_no_other_an_attempt(
    office: Office,  # noqa: F811
    options: dict[str, int],
) -> None:
    queue, running, company = office.queue(attempts=2), set(), []
    await queue.put_all(range(4))
    await (await queue.take_many(4)).give_back("so that all are in their last attempt")
    await queue.put_all(range(4, 12))
    killer = 4 if "batch_size" in options else 0

    async def function(given: Any) -> str:
        values = {*given} if isinstance(given, list) else {given}
        running.update(values)
        try:
            await turns()
            if killer in values:
                company.append(len(running))
                return "kill"
            await turns()
            return "done"
        finally:
            running.difference_update(values)

    while await work_until_killed(office, function, **options):
        pass
    assert company == ([4, 1, 1] if killer else [4, 4, 4, 1])
    assert [(each.value, each.deliveries) for each in await queue.items()] == [(killer, 2)]


@in_an_office
async def test_an_item_that_hangs_costs_the_others_of_its_list_no_attempt(
    office: Office,  # noqa: F811
) -> None:
    queue, calls, returns = office.queue(attempts=2, at_most=0.05), [], []

    async def function(values: list[int]) -> None:
        calls.append(values)
        returns.append([each.deliveries for each in await queue.items()])
        if 2 in values:
            await asyncio.Future()

    await queue.put_all(range(3))
    assert await queue.work(function, batch_size=4, timeout=0) == 2
    assert (calls, returns[1]) == ([[0, 1, 2], [0], [1], [2], [2]], [0, 0, 0])


@pytest.mark.slow
@pytest.mark.parametrize("max_hung", [3, 1000])
def test_a_plain_function_that_hangs_is_left_behind_in_its_thread(
    program: Program, monkeypatch: pytest.MonkeyPatch, max_hung: int
) -> None:
    monkeypatch.setattr("raycons.features.user_functions.caller.MAX_HUNG", max_hung)
    queue, ended = program.queue(attempts=1, at_most=0.3), threading.Event()
    queue.put_all([*[True] * 4, False])
    work = partial(queue.work, lambda hangs: hangs and ended.wait(PATIENCE_S), concurrency=2)
    try:
        if max_hung == 3:
            with pytest.raises(TimeoutError, match="3 calls have exceeded at_most"):
                work(timeout=0)
        else:
            assert (work(timeout=0), program.left()) == (1, [("aside", 1)] * 4)
    finally:
        ended.set()


def test_the_call_that_times_out_counts_as_hung(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raycons.features.user_functions.caller.MAX_HUNG", 1)
    began, ended = threading.Event(), threading.Event()

    def hang(_: None) -> None:
        began.set()
        ended.wait(PATIENCE_S)

    async def call() -> None:
        asyncio.get_running_loop().call_soon(began.wait, PATIENCE_S)  # before the deadline's timer
        await caller.on_this_loop(None, Deadline(0.01))

    caller = Caller(hang, "a worker")
    try:
        with pytest.raises(TooManyHungCalls):
            asyncio.run(call())
    finally:
        ended.set()
        caller.close()


def test_coroutines_have_as_many_threads_as_they_ask_for(program: Program) -> None:
    queue, all_run = program.queue(attempts=1), threading.Barrier(40)

    async def function(value: int) -> None:
        await asyncio.to_thread(all_run.wait, PATIENCE_S)

    queue.put_all(range(40))
    assert queue.work(function, concurrency=40, timeout=0) == 40


@pytest.mark.parametrize(("kind", "counted"), [(SystemExit, 1), (KeyboardInterrupt, 0)])
def test_a_call_that_ends_the_work_costs_its_neighbours_no_attempt(
    program: Program, kind: type[BaseException], counted: int
) -> None:
    queue, all_run, ended = program.queue(), threading.Barrier(2), threading.Event()

    def function(value: int) -> None:
        all_run.wait(PATIENCE_S)
        if value:
            raise kind
        ended.wait(PATIENCE_S)

    queue.put_all(range(2))
    with pytest.raises(kind):
        queue.work(function, concurrency=2)
    ended.set()
    assert program.left() == [("free", 0), ("free", counted)]


@pytest.mark.parametrize("signals", [1, 2])
def test_sigterm_stops_calls_that_run_side_by_side(program: Program, signals: int) -> None:
    queue, handled, ended = program.queue(), threading.Semaphore(0), threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: handled.release())
    signal.signal(signal.SIGURG, lambda *_: None)

    def send() -> None:
        main = threading.main_thread().ident or 0
        for _ in range(signals):
            signal.pthread_kill(main, signal.SIGTERM)
            # CPython overlooks a signal that comes just before the main thread waits for a lock.
            while not (handled.acquire(timeout=0.01) or ended.is_set()):
                signal.pthread_kill(main, signal.SIGURG)

    def function(value: int) -> None:
        all_run.wait(PATIENCE_S)
        if signals == 2:
            ended.wait(PATIENCE_S)

    all_run = threading.Barrier(2, send)
    queue.put_all(range(3))
    assert queue.work(function, concurrency=2) == (2 if signals == 1 else 0)
    ended.set()
    signal.signal(signal.SIGURG, signal.SIG_DFL)
    assert program.left() == [("free", 0)] * (1 if signals == 1 else 3)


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
    queue = program.queue()
    queue.put(1)
    assert queue.work(terminating(2)) == 0
    assert program.left() == [("free", 0)]


def test_a_second_sigterm_interrupts_an_event_loop_in_the_function(program: Program) -> None:
    async def main() -> None:
        asyncio.get_running_loop().call_soon(terminate, 2)
        await turns()

    program.queue().put(1)
    assert program.queue().work(lambda _: asyncio.run(main())) == 0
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
    assert program.queue().work(function) == 0
    assert program.left() == [("free", 0)]


def test_ctrl_c_returns_the_item_without_an_attempt(program: Program) -> None:
    queue = program.queue()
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


@pytest.mark.usefixtures("processes")
def test_a_process_that_the_function_forks_has_no_handler(
    program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()  # the handler that is registered for forks

    def function(value: int) -> int:
        if not (pid := os.fork()):
            os._exit(signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL)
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
    queue: AsyncQueue[int] = office.queue()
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
