"""A thread that sends by itself, with real members and sockets."""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from random import Random
from typing import Any

import pytest

from raycons import errors
from raycons.features.kv.blocking import Kv
from raycons.features.queues.blocking import Queue
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.runtime.client import direct
from raycons.runtime.client.background import BackgroundLoop, background
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.requests.query_retries import HARMLESS
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.protocol import ReadLevel, TransferLeadership
from raycons.runtime.serialization.codecs import plain
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.objects import Query
from raycons.runtime.transport import blocking_connection
from tests.safety.local_cluster import leave_ray_out, local_cluster
from tests.waiting import eventually
from tests.work import counted_calls


class Stage:
    """Three members on a loop of their own, and a blocking client."""

    def __init__(self, path: Path, **spec: Any) -> None:
        self.loop, self._stack = BackgroundLoop(), AsyncExitStack()
        self.cluster = self.run(self._stack.enter_async_context(local_cluster(path, **spec)))
        self.run(self.cluster.bootstrap())
        self.client = BlockingClient(self._connect)
        self.kv = Kv(self.client)
        self.kv.put("first", b"")
        self.shell, _ = self.client._connected()
        eventually(lambda: self.shell.routing.version == VERSION)

    async def _connect(self) -> AsyncClient:
        return self.cluster.client()

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        return self.loop.run(coroutine)

    def on_leader[T](self, call: Callable[[Any], T]) -> T:
        async def run() -> T:
            return call(self.cluster.members[self.cluster.leader()])

        return self.run(run())

    def warm_up(self) -> None:
        """Call until the thread has the connection."""
        eventually(
            lambda: (
                [self.kv.get("first") for _ in range(direct.MIN_CALLS)] and self.shell.direct._idle
            )
        )

    def close(self) -> None:
        self.client.close()
        self.run(self._stack.aclose())
        self.loop.loop.call_soon_threadsafe(self.loop.loop.stop)


@pytest.fixture
def stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Stage]:
    leave_ray_out(monkeypatch)
    monkeypatch.setattr(direct, "WINDOW_S", 60.0)  # also a busy host keeps the connection
    made = Stage(tmp_path)
    yield made
    made.close()


@contextmanager
def calls_of_the_loop(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Any]]:
    started: list[Any] = []
    start = background().start
    with monkeypatch.context() as patch:
        patch.setattr(background(), "start", lambda call: (started.append(call), start(call)))
        yield started


@pytest.mark.slow
@pytest.mark.parametrize("over_tcp", [False, True])
def test_a_busy_thread_needs_no_loop(
    stage: Stage, monkeypatch: pytest.MonkeyPatch, over_tcp: bool
) -> None:
    if over_tcp:
        monkeypatch.setattr(blocking_connection, "connect_locally", lambda address: None)
    kv = stage.kv
    queue = Queue(stage.client, QueueOperationBuilder("jobs", plain(), stage.client.settings))
    stage.warm_up()
    with calls_of_the_loop(monkeypatch) as started:
        revision = kv.put("a", b"1")
        assert kv.append("a", b"2", ttl=60) == revision + 1
        assert kv.get("a") == b"12"
        assert kv.add("a", 3) == 15
        assert kv.compare_and_swap("a", expect=b"15", value=b"x")
        assert kv.txn().when(kv.key("a").value == b"x").then(kv.op.put("b", b"")).commit().succeeded
        with pytest.raises(errors.Refused, match="not an integer"):
            kv.add("a")
        with pytest.raises(errors.FutureRevision):
            kv.get_entry("a", revision=10**6)
        assert (kv.delete("a"), kv.get("a", default=7)) == (1, 7)
        assert stage.shell.session_position.revision == revision + 5
        ticket = queue.put(b"item")
    assert started == []
    assert queue.take().id == ticket.id


@pytest.mark.slow
def test_a_call_costs_its_thread_few_functions(stage: Stage) -> None:
    def functions(call: Callable[[], object]) -> int:
        with counted_calls() as calls:
            call()
        return calls.count

    stage.warm_up()
    assert min(functions(lambda: stage.kv.put("a", b"1")) for _ in range(3)) <= 85
    assert min(functions(lambda: stage.kv.get("a")) for _ in range(3)) <= 85


@pytest.mark.slow
def test_the_last_attempt_of_a_query_waits_for_a_live_leader(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def read(query: Any, *_: Any) -> tuple[Any, float]:
        asked.append(query)
        return None, 0.0

    asked: list[Any] = []
    first: Any = Query("report", b"")
    monkeypatch.setattr(type(stage.shell.direct), "read", lambda *_: direct.UNANSWERED)
    monkeypatch.setattr(AsyncClient, "read", staticmethod(read))
    stage.client.read(first, ReadLevel.LINEARIZABLE, None)
    assert asked == [HARMLESS, Query("report", b"", is_retry=True)]


@pytest.mark.slow
def test_only_a_busy_process_has_the_connection(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    def clients() -> int:
        return int(stage.on_leader(lambda member: member.status()["clients"]))

    for _ in range(direct.MIN_CALLS // 2):
        stage.kv.put("a", b"")
    assert (clients(), stage.shell.direct.member) == (1, 0)
    monkeypatch.setattr(direct, "WINDOW_S", 1.0)
    eventually(lambda: stage.warm_up() or clients() == 2)
    eventually(lambda: clients() == 1)


@pytest.mark.slow
def test_threads_and_the_loop_share_one_session(stage: Stage) -> None:
    stage.warm_up()
    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        with ThreadPoolExecutor(4) as pool:
            sums = [*pool.map(lambda _: stage.kv.add("n"), range(600))]
    finally:
        sys.setswitchinterval(interval_s)
    assert sorted(sums) == [*range(1, 601)]
    assert stage.shell._core.session.open == {}


@pytest.mark.slow
def test_a_lost_answer_is_asked_for_again_under_the_same_number(stage: Stage) -> None:
    stage.warm_up()
    [(connection, _)] = stage.shell.direct._idle
    request = connection.request
    connection.request = lambda *arguments: request(*arguments) and None
    assert (stage.kv.add("n"), stage.kv.get("n")) == (1, b"1")


@pytest.mark.slow
def test_each_call_counts_once_while_leaders_change_and_end(stage: Stage) -> None:
    def count() -> list[int]:
        return [stage.kv.add("n") for _ in range(150)]

    def transfer() -> None:
        action = TransferLeadership(stage.shell.leader % 3 + 1)
        stage.client.run(lambda client: client.change_members(action))

    sums: list[int] = []
    for fault in (transfer, lambda: stage.run(stage.cluster.stop(stage.shell.leader))):
        stage.warm_up()
        with ThreadPoolExecutor(1) as pool:
            counting = pool.submit(count)
            fault()
            sums += counting.result()
    assert sums == [*range(1, 301)]


@pytest.mark.slow
def test_a_leader_that_is_cut_off_is_left_before_the_attempt_times_out(stage: Stage) -> None:
    stage.warm_up()
    [(connection, _)] = stage.shell.direct._idle
    connection._socket.settimeout(None)
    stage.on_leader(lambda member: member.shell.gate.isolate(clients=True))
    assert stage.kv.add("n") == 1


@pytest.mark.slow
def test_without_an_answer_the_outcome_is_unknown(stage: Stage) -> None:
    stage.warm_up()
    for member in stage.cluster.members.values():
        member.shell.gate.drop_messages(outward=1.0)
    with pytest.raises(errors.OutcomeUnknown):
        stage.kv.put("a", b"", timeout=1.1)
    assert stage.shell.session_position.in_doubt


@pytest.mark.slow
def test_closing_the_handle_ends_the_wait_with_an_unknown_outcome(stage: Stage) -> None:
    stage.warm_up()
    session = stage.shell._core.session
    stage.shell.direct._idle[0][0]._socket.settimeout(None)
    stage.on_leader(lambda member: member.shell.gate.drop_messages(outward=1.0))
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(stage.kv.put, "a", b"")
        eventually(lambda: session.open)
        stage.client.close()
        assert isinstance(waiting.exception(10), errors.OutcomeUnknown)


@pytest.mark.parametrize("kind", [KeyboardInterrupt, TimeoutError])
@pytest.mark.slow
def test_an_interrupt_at_any_moment_reaches_the_caller_and_breaks_nothing(
    stage: Stage, monkeypatch: pytest.MonkeyPatch, kind: type[BaseException]
) -> None:
    def interrupt(*_: object) -> None:
        raise kind

    monkeypatch.setattr(direct, "WINDOW_S", 0.05)
    monkeypatch.setattr(direct, "MIN_CALLS", 1)
    kv, random, last = stage.kv, Random(1), 0
    before = signal.signal(signal.SIGALRM, interrupt)
    try:
        for _ in range(10):
            stage.warm_up()
            with pytest.raises(kind):  # noqa: PT012
                signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 3e-3))
                for _ in range(5000):
                    total = kv.add("n")
                    assert last < total
                    last = total
            assert last < (last := kv.add("n"))
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
    eventually(lambda: not stage.shell._core.session.open)


@pytest.mark.slow
def test_an_answer_counts_that_came_while_the_handler_of_a_signal_ran(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    def handle(*_: object) -> None:
        may_answer.set()
        time.sleep(0.6)

    stage.warm_up()
    stage.shell.direct._idle[0][0]._socket.settimeout(0.5)
    may_answer = threading.Event()
    stage.loop.loop.call_soon_threadsafe(may_answer.wait, 10)
    before = signal.signal(signal.SIGALRM, handle)
    try:
        with calls_of_the_loop(monkeypatch) as started:
            signal.setitimer(signal.ITIMER_REAL, 0.05)
            assert stage.kv.add("n") == 1
    finally:
        signal.signal(signal.SIGALRM, before)
    assert started == []


@pytest.mark.usefixtures("processes")
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_leaves_the_connection_to_its_parent(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage.warm_up()
    sock = stage.shell.direct._idle[0][0]._socket
    child = os.fork()
    if not child:
        os._exit(0 if sock.fileno() == -1 else 1)
    assert os.waitpid(child, 0)[1] == 0
    with calls_of_the_loop(monkeypatch) as started:
        stage.kv.put("a", b"")
    assert started == []
