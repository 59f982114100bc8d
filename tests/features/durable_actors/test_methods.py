"""The thread that runs the methods of a durable actor, without a cluster and Ray."""

import asyncio
import contextvars
import gc
import pickle
import queue
import threading
import weakref
from collections.abc import Iterator
from typing import Any

import pytest
from ray.exceptions import AsyncioActorExit

from raycons.features.durable_actors import maps, methods
from raycons.features.durable_actors.core import ActorCall, ActorCore
from raycons.features.durable_actors.methods import MethodThread
from raycons.features.durable_actors.results import CallId
from raycons.runtime.client.settings import ClientSettings
from tests.features.durable_actors.test_core import Disk

SOON_S = 10.0

precision = contextvars.ContextVar("precision", default=28)  # as `decimal` keeps it


class Reference:
    """Can be awaited, like an ObjectRef."""

    def __await__(self) -> Any:
        raise AssertionError("this is for the caller")


class Thing:
    """A durable object with all kinds of methods."""

    def __init__(self) -> None:
        self.count = 0

    def __restore__(self) -> None:
        precision.set(5)
        self._task: Any = None
        self._told = asyncio.Event()
        self._local = threading.local()
        self._local.opened = asyncio.run(asyncio.sleep(0, "opened"))

    def precision(self) -> int:
        return precision.get()

    async def precision_later(self) -> int:
        await asyncio.sleep(0)
        return precision.get()

    def look(self) -> tuple[int, str]:
        return self.count, self._local.opened

    def add(self, argument: Any = None) -> int:
        self.count += 1
        return self.count

    async def add_later(self, argument: Any) -> int:
        return self.add(argument)

    async def fail_later(self) -> None:
        self.count += 1
        await asyncio.sleep(0)
        raise ValueError("after a change")

    def leave(self) -> None:
        self.count += 1
        raise SystemExit(3)

    def exit(self) -> None:
        self.count += 1
        raise AsyncioActorExit  # as `ray.actor.exit_actor` does

    def reference(self) -> Reference:
        return Reference()

    def numbers(self) -> Iterator[int]:
        return (number for number in range(3))

    async def begin_a_task_that_exits(self) -> None:
        async def leave() -> None:
            raise SystemExit(3)

        self._task = asyncio.create_task(leave())
        await asyncio.sleep(0.01)

    async def cancel_itself(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        task.cancel()

    async def prepare_to_cancel(self) -> None:
        async def cancel() -> None:
            await self._told.wait()
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()

        self._task = asyncio.create_task(cancel())
        await asyncio.sleep(0)

    def cancel_all(self) -> None:
        self._told.set()

    def is_in_task(self, loop: asyncio.AbstractEventLoop) -> bool:
        return asyncio.current_task(loop) is not None


class Running:
    """A `Thing` whose methods run in their thread; commits succeed at once."""

    def __init__(self, kind: type = Thing) -> None:
        self._ended: queue.SimpleQueue[None] = queue.SimpleQueue()
        self.methods = MethodThread("thing", lambda: self._ended.put(None))
        self._actor = ActorCore(kind, b"actor/", maps.MapCache(Disk(), 1 << 20), ClientSettings())
        asyncio.run(self.methods.run_setup(lambda: self._actor.create((), {})))

    def call(self, *methods: str, arguments: tuple[Any, ...] = ()) -> list[Any]:
        """Call these methods at once; returns their results and errors."""
        calls = [
            ActorCall(CallId("me", number), name, arguments, {})
            for number, name in enumerate(methods, 1)
        ]
        self.methods.run(self._actor, calls)
        for _ in calls:
            self._ended.get(timeout=SOON_S)
        commit = self._actor.next_commit()
        assert commit is not None
        self.methods.committed(commit)
        return [call.error or call.result for call in commit.calls]


@pytest.fixture(autouse=True)
def _stay(monkeypatch: pytest.MonkeyPatch) -> None:
    """Where the actor's process would end, the test fails instead."""
    monkeypatch.setattr("os._exit", lambda code: None)


def test_all_methods_share_one_context() -> None:
    assert Running().call("precision", "precision_later", "precision") == [5, 5, 5]


def test_a_coroutine_that_raises_is_undone_outside_of_the_event_loop() -> None:
    failed, looked = Running().call("fail_later", "look")
    assert isinstance(failed, ValueError)
    assert looked == (0, "opened")


def test_a_coroutine_that_cancels_itself_does_not_cancel_the_next() -> None:
    assert Running().call("cancel_itself", "precision_later")[1] == 5


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_coroutine_that_is_cancelled_before_it_begins_is_answered() -> None:
    running = Running()
    _, _, cancelled, looked = running.call(
        "prepare_to_cancel", "cancel_all", "precision_later", "look"
    )
    assert isinstance(cancelled, asyncio.CancelledError)
    assert looked == (0, "opened")


def test_a_plain_method_runs_in_no_task() -> None:
    running = Running()
    loop = running.methods._loop
    assert running.call("is_in_task", arguments=(loop,)) == [False]  # as `asyncio.run` needs it


def test_an_init_that_exits_is_an_error() -> None:
    class Exits:
        def __init__(self) -> None:
            raise SystemExit(3)

    with pytest.raises(RuntimeError, match=r"SystemExit\(3\)"):
        Running(Exits)


def test_a_method_that_exits_is_an_error() -> None:
    exited, looked = Running().call("leave", "look")
    assert isinstance(exited, RuntimeError)  # SystemExit would end Ray's event loop
    assert "leave raised SystemExit(3)" in str(exited)
    assert looked == (0, "opened")


def test_a_method_that_ends_its_process_keeps_its_changes() -> None:
    exited, looked = Running().call("exit", "look")
    assert isinstance(exited, AsyncioActorExit)
    assert looked == (1, "opened")


def test_calls_go_on_after_a_task_of_the_user_exits() -> None:
    assert Running().call("begin_a_task_that_exits", "add") == [None, 1]


def test_only_coroutines_are_awaited() -> None:
    reference, numbers = Running().call("reference", "numbers")
    assert isinstance(reference, Reference)
    assert list(numbers) == [0, 1, 2]


@pytest.mark.slow
@pytest.mark.parametrize("method", ["add", "add_later"])
def test_arguments_are_released_once_the_call_is_stored(method: str) -> None:
    running, argument = Running(), Thing()
    released = weakref.ref(argument)
    assert running.call(method, arguments=(argument,)) == [1]
    del argument
    gc.collect()
    assert released() is None


class Ticking(Thing):
    """Has a thread that works between calls."""

    def __restore__(self) -> None:
        super().__restore__()
        self._go = threading.Event()
        threading.Thread(target=self.tick, daemon=True).start()

    def tick(self) -> None:
        self._go.wait()
        self.count += 100


def test_changes_of_a_thread_are_stored_without_a_call(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(methods, "SWEEP_S", 0.01)
    running = Running(Ticking)
    running.methods.start_background_checks(running._actor)
    assert running.call("look") == [(0, "opened")]
    running._actor._object._go.set()
    running._ended.get(timeout=SOON_S)
    commit = running._actor.next_commit()
    assert commit is not None
    assert commit.batch.puts[b"actor/fields/count"] == pickle.dumps(100, 5)
    assert isinstance(running.call("fail_later")[0], ValueError)
    assert running.call("look") == [(100, "opened")]
