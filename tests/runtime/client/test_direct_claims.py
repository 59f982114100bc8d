"""A thread that locks, takes and finishes by itself, with real members and sockets."""

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from raycons import errors
from raycons.features.locks.blocking import Lock
from raycons.features.locks.handles import lock_claim_request
from raycons.features.queues import blocking as blocking_queues
from raycons.features.queues.blocking import Queue
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.runtime.client import direct
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.protocol import TransferLeadership
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.state_machines.kv.coordination import ListClaims, RevokeLease
from tests.safety.local_cluster import leave_ray_out
from tests.waiting import eventually
from tests.work import counted_calls

from .test_direct import Stage, calls_of_the_loop
from .test_interrupts import Strike


class ClaimStage(Stage):
    """With locks, a queue, and a lease for their claims."""

    def __init__(self, path: Path) -> None:
        super().__init__(path, storage="memory")
        self.queue = self.new_queue("jobs")

    def lock(self, name: str = "lock", capacity: int = 1, at_most: float | None = None) -> Lock:
        return Lock(self.client, name, lock_claim_request("lock", name, 1, capacity, at_most), None)

    def new_queue(self, name: str) -> Queue[bytes]:
        builder = QueueOperationBuilder(name, codec_named("bytes"), self.client.settings)
        return Queue(self.client, builder)

    def on_loop(self, call: Callable[[AsyncClient], Any]) -> Any:
        async def run(client: AsyncClient) -> Any:
            return call(client)

        return self.client.run(run)

    def warm_up(self) -> None:
        """Lock until the thread has the connection, and the client has nothing else to do."""

        def is_ready() -> bool:
            with self.lock("warming up"):
                pass
            return self.shell.direct.is_idle and not self.shell._coordinator.under_way

        if not self.shell.direct.is_idle:  # after an interrupt, it would wait for the next window
            self.on_loop(lambda client: client.direct.close())
        eventually(is_ready)

    def held(self) -> int:
        """How many locks and items are held or awaited."""
        return len(self.client.run(lambda client: client.ask(ListClaims(b""))).claims)

    def lose_lease(self) -> None:
        def lose(client: AsyncClient) -> None:
            if (claims := client.coordinator.claim_session.lease_claims) is not None:
                client.coordinator.leases.mark_lost(claims.lease, "the test has ended it")

        self.on_loop(lose)

    def lose_answer(self) -> None:
        [(connection, _)] = self.shell.direct._idle
        request = connection.request
        connection.request = lambda *arguments: request(*arguments) and None

    @contextlib.contextmanager
    def commands(self) -> Iterator[list[Any]]:
        """The operations of each command that a thread sends."""
        sent, send = [], self.shell.direct.send
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(
                self.shell.direct, "send", lambda it: (sent.append(it.operations), send(it))[1]
            )
            yield sent


@pytest.fixture
def stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ClaimStage]:
    leave_ray_out(monkeypatch)
    monkeypatch.setattr(direct, "WINDOW_S", 600.0)  # also a busy host keeps the connection
    monkeypatch.setattr(direct, "MIN_CALLS", 1)
    made = ClaimStage(tmp_path)
    # No renewal comes between the calls, which would take the loop then.
    made.on_loop(lambda client: setattr(client.coordinator.claim_session, "_ttl_s", 600.0))
    made.on_loop(lambda client: client.direct.close())  # so that claims alone must open it
    made.warm_up()
    made.shell.direct._idle[0][0]._socket.settimeout(None)  # nor does a slow answer end it
    yield made
    made.close()


def test_locks_and_items_need_no_loop(stage: ClaimStage, monkeypatch: pytest.MonkeyPatch) -> None:
    queue, lock = stage.queue, stage.lock()
    tickets = [queue.put(b"%d" % number) for number in range(3)]
    with calls_of_the_loop(monkeypatch) as started, stage.commands() as sent:
        with lock:
            token = lock.token
        assert lock.acquire(timeout=60)
        assert lock.token > token
        lock.release()
        with pytest.raises(KeyError), queue.take(blocking=False):
            raise KeyError("ada")
        with queue.take() as item:
            assert (item.value, item.deliveries) == (b"0", 2)
            following = item.next(b"zero")
        following.decline()
        with queue.take(timeout=60) as item:
            assert (item.value, item.deliveries) == (b"1", 1)
            item.done(b"one")
        with queue.take():
            pass
    assert started == []
    assert [*map(len, sent)] == [1] * 7 + [2] + [1] * 5
    assert [each.result() for each in tickets] == [b"zero", b"one", None]
    assert stage.held() == 0
    for again in (lock.release, item.done):
        with pytest.raises(errors.NotHeld):
            again()


def test_a_worker_needs_one_commit_for_an_item(stage: ClaimStage) -> None:
    def function(value: bytes) -> bytes:
        if value == b"3":
            raise errors.GiveUp("bad")
        return value * 2

    tickets = [stage.queue.put(b"%d" % number) for number in range(8)]
    with stage.commands() as sent:
        assert stage.queue.work(function, timeout=0) == 7
    assert [*map(len, sent)] == [2] * 7
    assert [each.value for each in stage.queue.failed()] == [b"3"]
    assert [each.result() for each in tickets[4:]] == [b"44", b"55", b"66", b"77"]


@pytest.mark.slow
def test_a_lock_and_an_item_cost_their_thread_few_functions(stage: ClaimStage) -> None:
    def functions(call: Callable[[ClaimStage], object]) -> int:
        with counted_calls() as calls:
            call(stage)
        return calls.count

    def work_off(stage: ClaimStage, items: int) -> int:
        stage.queue.put_all([b""] * items)
        return functions(lambda _: stage.queue.work(lambda _: None, timeout=0))

    stage.queue.put_all([b""] * 3)
    assert min(functions(enter_lock) for _ in range(3)) <= 245
    assert min(functions(take_item) for _ in range(3)) <= 230
    assert min(work_off(stage, 11) - work_off(stage, 1) for _ in range(3)) / 10 <= 210


def test_a_claim_that_is_not_granted_goes_on_in_its_place(stage: ClaimStage) -> None:
    first, second = stage.lock(), stage.lock()
    with ThreadPoolExecutor(1) as pool, stage.commands() as sent:
        with first:
            assert not second.acquire(blocking=False)
            waiting = pool.submit(second.acquire)
            eventually(lambda: len(first.claimants()) == 2)
        assert waiting.result(30)
        second.release()
        with pytest.raises(errors.QueueEmpty):
            stage.queue.take(blocking=False)
        taking = pool.submit(stage.queue.take)
        eventually(stage.queue.holders)
        stage.queue.put(b"late")
        with taking.result(30) as item:
            assert (item.value, item.deliveries) == (b"late", 1)
    assert len(sent) >= 7
    assert stage.held() == 0
    assert stage.shell._coordinator.claim_session.lease_claims.unsettled == set()


def test_an_interrupted_take_costs_no_attempt(
    stage: ClaimStage, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    stage.queue.put(b"")
    monkeypatch.setattr(blocking_queues, "decode_values", interrupt)
    with stage.commands() as sent, pytest.raises(KeyboardInterrupt):
        stage.queue.take()
    eventually(lambda: not stage.held())
    assert (len(sent), [each.deliveries for each in stage.queue.items()]) == (1, [0])


def test_a_name_that_is_too_long_is_refused(stage: ClaimStage) -> None:
    name = "n" * stage.client.settings.max_key_bytes
    for call in (stage.lock(name).acquire, stage.new_queue(name).take):
        stage.warm_up()
        with pytest.raises(errors.BadArgument, match="shorten"):
            call()


@pytest.mark.slow
def test_a_time_limit_is_still_reported(stage: ClaimStage) -> None:
    lock = stage.lock(at_most=0.05)
    with pytest.raises(errors.LockLost), lock:
        assert lock.lost.wait(30)


def test_the_end_of_the_lease_is_reported(stage: ClaimStage) -> None:
    stage.queue.put(b"")
    lock, item = stage.lock(), stage.queue.take()
    with lock:
        stage.client.submit(RevokeLease(lock.claim.id[0]), None)
        assert lock.lost.wait(30)
        assert item.lost.wait(30)
    item.done()  # nobody has had either since, so the work counts
    assert (stage.held(), stage.queue.items()) == (0, [])


@pytest.mark.slow
@pytest.mark.parametrize("batch_size", [None, 2])
def test_a_worker_does_not_repeat_what_it_has_finished_after_its_lease(
    stage: ClaimStage, batch_size: int | None
) -> None:
    def function(given: Any) -> None:
        if not seen:
            stage.lose_lease()
        seen.extend(given if batch_size else [given])

    seen: list[bytes] = []
    stage.queue.put_all([b"0", b"1", b"2"])
    assert stage.queue.work(function, batch_size=batch_size, timeout=0) == 3
    assert seen == [b"0", b"1", b"2"]


def test_next_finishes_a_lost_item_that_nobody_else_has_had(stage: ClaimStage) -> None:
    tickets = [stage.queue.put(value) for value in (b"0", b"1")]
    item = stage.queue.take()
    stage.lose_lease()
    with item.next(b"zero") as following:
        assert (following.value, tickets[0].result()) == (b"1", b"zero")


def test_a_release_after_an_unnoticed_loss_raises(stage: ClaimStage) -> None:
    """Another claim has had the lock, while the client believed in its lease."""
    stage.lose_lease()
    stage.on_loop(lambda client: setattr(client.coordinator.leases, "_stay_connected", id))
    stage.warm_up()
    lock, other = stage.lock(), stage.run(stage._connect())

    async def take_over() -> None:
        await other.submit(RevokeLease(lock.claim.id[0]))
        async with lock._kind(other.coordinator.claim_session, lock.name, lock._wants):
            pass

    with stage.commands() as sent, pytest.raises(errors.LockLost), lock:
        stage.run(take_over())
    assert len(sent) == 2


def test_lost_answers_change_nothing(stage: ClaimStage) -> None:
    def without_answer(call: Callable[[], Any]) -> Any:
        stage.warm_up()
        stage.lose_answer()
        return call()

    tickets, lock = [stage.queue.put(b"%d" % number) for number in range(2)], stage.lock()
    assert without_answer(lock.acquire)
    without_answer(lock.release)
    first = without_answer(stage.queue.take)
    second = without_answer(partial(first.next, b"zero"))
    without_answer(partial(second.done, b"one"))
    assert [(each.value, each.deliveries) for each in (first, second)] == [(b"0", 1), (b"1", 1)]
    assert [each.result() for each in tickets] == [b"zero", b"one"]
    assert (stage.held(), stage.shell._core.session.open) == (0, {})


@pytest.mark.slow
def test_each_item_is_done_once_while_leaders_change_and_end(stage: ClaimStage) -> None:
    def function(value: bytes) -> None:
        seen.append(int(value))
        if len(seen) == 20:
            action = TransferLeadership(stage.shell.leader % 3 + 1)
            faults.append(pool.submit(stage.client.run, lambda it: it.change_members(action)))
        elif len(seen) == 80:
            faults[0].exception()
            stage.warm_up()
            leader = eventually(lambda: stage.shell.leader)
            faults.append(pool.submit(stage.run, stage.cluster.stop(leader)))

    seen: list[int] = []
    faults: list[Future[Any]] = []
    stage.queue.put_all(b"%d" % number for number in range(120))
    with ThreadPoolExecutor(1) as pool:
        done = stage.queue.work(function, timeout=0)
    faults[1].result()
    assert (done, seen) == (120, [*range(120)])


@pytest.mark.slow
def test_threads_share_a_semaphore(stage: ClaimStage) -> None:
    semaphore, inside = stage.lock(capacity=2), []

    def use(number: int) -> int:
        semaphore.acquire()
        inside.append(number)
        most = len(inside)
        inside.remove(number)
        semaphore.release()
        return most

    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        with ThreadPoolExecutor(3) as pool:
            assert max(pool.map(use, range(150))) <= 2
    finally:
        sys.setswitchinterval(interval_s)
    assert stage.held() == 0


@pytest.mark.usefixtures("processes")
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_releases_nothing(stage: ClaimStage) -> None:
    stage.queue.put(b"")
    with stage.lock() as lock, stage.queue.take() as item:
        child = os.fork()
        if not child:
            refused = 0
            try:
                for each in (lock, item):
                    try:
                        each.__exit__(None, None, None)
                    except errors.NotHeld:
                        refused += 1
            finally:
                os._exit(2 - refused)
        assert os.waitpid(child, 0)[1] == 0
        assert stage.held() == 2


def enter_lock(stage: ClaimStage) -> None:
    with stage.lock():
        pass


def acquire_lock(stage: ClaimStage) -> None:
    lock = stage.lock()
    assert lock.acquire()
    sys.setprofile(None)
    lock.release()


def take_item(stage: ClaimStage) -> None:
    with stage.queue.take():
        pass


def take_next_item(stage: ClaimStage) -> None:
    with stage.queue.take() as item, item.next() as following:
        following.done()


def work_off(stage: ClaimStage) -> None:
    calls = count()

    def function(value: bytes) -> None:
        if next(calls):
            raise SystemExit

    with contextlib.suppress(SystemExit):
        stage.queue.work(function)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine")  # one that was made, and then interrupted
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # in a generator
@pytest.mark.parametrize("work", [enter_lock, acquire_lock, take_next_item, work_off])
def test_nothing_stays_held_after_an_interrupt_at_any_point(
    stage: ClaimStage, work: Callable[[ClaimStage], None]
) -> None:
    stage.queue.put_all([b""] * 3000)
    struck = []
    for at in range(2000):
        stage.warm_up()
        strike = Strike(at)
        with contextlib.suppress(KeyboardInterrupt), strike:
            work(stage)
        if not strike.struck:
            break
        struck.append(strike.struck)
        eventually(lambda: not stage.held(), within_s=30, what=f"no claim after {strike.struck}")
    assert any("BlockingConnection.request" in each for each in struck)
    eventually(lambda: not stage.shell._core.session.open, within_s=30)
    assert stage.shell._coordinator.claim_session.lease_claims.unsettled == set()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_between_two_calls_costs_no_item_an_attempt(
    stage: ClaimStage, number: int, request: pytest.FixtureRequest
) -> None:
    def function(value: bytes) -> None:
        seen.append(value)
        if value == b"0":
            strike.__enter__()
        else:
            strike.__exit__()

    former = signal.signal(signal.SIGTERM, lambda *_: None)
    request.addfinalizer(partial(signal.signal, signal.SIGTERM, former))
    terminate = partial(signal.raise_signal, number) if number == signal.SIGTERM else None
    for at in range(2000):
        queue, strike, seen = stage.new_queue(f"jobs {at}"), Strike(at, terminate), []
        queue.put_all([b"0", b"1", b"2"])
        stage.warm_up()
        with contextlib.suppress(KeyboardInterrupt):
            queue.work(function, timeout=0)
        strike.__exit__()
        if not strike.struck:
            break
        eventually(lambda: not stage.held(), within_s=30, what=f"no claim after {strike.struck}")
        left = queue.items()
        assert not any(each.deliveries for each in left), strike.struck
        values = [*seen, *(each.value for each in left)]
        # Ctrl-C returns an item whose end the thread has not begun to report.
        assert (values if terminate else sorted({*values})) == [b"0", b"1", b"2"], strike.struck
    assert at > 50


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["lock", "item"])
def test_the_lease_may_end_at_any_point(stage: ClaimStage, kind: str) -> None:
    """What is lost is reported, and its release counts, since nobody else has had it."""
    stage.queue = stage.new_queue("single")
    for at in range(2000):
        ticket = stage.queue.put(b"")
        stage.warm_up()
        lease = stage.shell._coordinator.claim_session.lease_claims.lease
        strike = Strike(at, stage.lose_lease)
        with strike, stage.lock() if kind == "lock" else stage.queue.take() as held:
            if strike.struck:
                with contextlib.suppress(errors.LockLost):
                    assert held.claim.id[0] != lease.id or held.lost.wait(30), strike.struck
        if not strike.struck:
            break
        eventually(lambda: not stage.held(), within_s=30, what=f"no claim after {strike.struck}")
        assert kind == "lock" or ticket.state() == "done"
    assert at > 100
