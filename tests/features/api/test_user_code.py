"""Blocking methods run the user's code in the thread that calls them, never on raycons' loop."""

import contextlib
import sqlite3
import threading
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import pytest

from raycons.errors import BadArgument
from raycons.features.jobs.maps import opening
from raycons.features.jobs.maps.blocking import Job, start_batch
from raycons.features.jobs.maps.handle import ResultOptions
from raycons.features.jobs.maps.opening import StartOptions
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.blocking import Kv
from raycons.features.once.blocking import Once
from raycons.features.queues.blocking import Queue
from raycons.runtime.client.background import ThreadWaiter
from raycons.runtime.client.calling_thread import in_calling_thread
from tests.features.jobs.maps.in_memory import run_all, serialized_function
from tests.features.queues.test_workers import PATIENCE_S, Program, program  # noqa: F401

# ruff: noqa: F811 - fixtures

threads: list[str] = []  # in which the user's code has run


def noted(value: Any) -> Any:
    threads.append(threading.current_thread().name)
    return value


class Value:
    """Its pickling, unpickling and comparison are the user's code."""

    def __init__(self, number: int = 0) -> None:
        self.number = noted(number)

    def __reduce__(self) -> tuple[Any, ...]:
        return noted(Value), (self.number,)

    def __repr__(self) -> str:
        return str(noted(self.number))


class Failure(Exception):
    def __str__(self) -> str:
        return str(noted("failed"))

    def __reduce__(self) -> tuple[Any, ...]:
        return noted, (KeyError(),)


class Inputs(list[Any]):
    def __len__(self) -> int:
        return int(noted(super().__len__()))


def fail(value: Any) -> None:
    raise Failure


def same(value: Any) -> Any:
    return value


class Scene:
    """A key, an item and a dead letter, each with a `Value`."""

    def __init__(self, program: Program) -> None:
        self.client = program.client
        self.kv = Kv(program.client, "cloudpickle")
        self.queue: Queue[Any] = program.queue(attempts=1)
        self.once = Once(program.client, "")
        self.kv.put("a", Value())
        self.queue.put(Value())
        self.queue.take().give_back()
        self.ticket = self.queue.put(Value())

    def map(self, inputs: Any, function: Any = same, key: Any = None) -> Job[Any]:
        spec, options = BatchSpec("b", 0, 1), StartOptions(key, bar=False)
        with mock.patch.object(opening, "start_coordinator", mock.AsyncMock()):
            id, spec = start_batch(
                self.client, "", spec, serialized_function(function, spec), inputs, options
            )
        run_all(self.client, id, spec.total)
        return Job(self.client, "", id, spec, ResultOptions(bar=False))

    def refused_map(self, inputs: Any) -> None:
        self.map([Value(1), Value(2)])
        with pytest.raises(BadArgument, match="different inputs"):
            self.map(inputs)

    def fail_in(self, taken: Any) -> None:
        with contextlib.suppress(Failure), taken:
            raise Failure


METHODS: dict[str, Callable[[Scene], object]] = {
    "kv.put": lambda s: s.kv.put("a", Value(), ttl=60),
    "kv.get": lambda s: (s.kv.get("a"), s.kv.get_entry("a")),
    "kv.range": lambda s: (s.kv.range(prefix="a"), [*s.kv.scan("a")]),
    "kv.ttls": lambda s: s.kv.ttls(map(noted, "ab")),
    "kv.watch": lambda s: next(s.kv.watch("a", after=0)),
    "kv.txn": lambda s: s.kv.txn().then(s.kv.op.put("b", Value()), s.kv.op.get("a")).commit(),
    "txn on a queue": lambda s: (
        s.kv.txn().then(s.queue.op.put(Value()), s.queue.op.done(s.queue.take(), Value())).commit()
    ),
    "queue.put": lambda s: s.queue.put(Value()),
    "queue.put_all": lambda s: s.queue.put_all(map(Value, range(1001)), key=repr),
    "queue.items": lambda s: s.queue.items(),
    "queue.failed": lambda s: s.queue.failed(),
    "queue.retry": lambda s: s.queue.retry(map(noted, [1])),
    "queue.discard": lambda s: s.queue.discard(map(noted, [1])),
    "queue.every": lambda s: [s.queue.every(60, Value()) for _ in range(2)],
    "item.done": lambda s: s.queue.take().done(Value()),
    "item.next": lambda s: (s.queue.put(Value()), s.queue.take().next(Value())),
    "item.give_back": lambda s: s.queue.take().give_back(Failure()),
    "with item": lambda s: s.fail_in(s.queue.take()),
    "items.done": lambda s: s.queue.take_many(2).done(map(Value, [1])),
    "items.next": lambda s: (
        (it := s.queue.take_many(2)),
        s.queue.put(Value()),
        it.next([Value()]),
    ),
    "items.give_back": lambda s: s.queue.take_many(2).give_back(Failure()),
    "with items": lambda s: s.fail_in(s.queue.take_many(2)),
    "ticket.result": lambda s: (s.queue.take().done(Value()), s.ticket.result()),
    "queue.work": lambda s: s.queue.work(same, timeout=0),
    "work that fails": lambda s: s.queue.work(fail, timeout=0),
    "work in threads": lambda s: s.queue.work(same, concurrency=2, batch_size=2, timeout=0),
    "work that fails in threads": lambda s: s.queue.work(fail, concurrency=2, timeout=0),
    "once": lambda s: [s.once("step", Value) for _ in range(2)],
    "map": lambda s: [*s.map(Inputs([Value()]), key=repr)],
    "map gains keys": lambda s: (s.map([Value()]), s.map([Value()], key=repr)),
    "map of a changed input": lambda s: [s.map([Value(n)], key=lambda _: 0) for n in range(2)],
    "map of another input": lambda s: s.refused_map([Value(3)]),
    "map of fewer inputs": lambda s: s.refused_map([Value(1)]),
    "map of more inputs": lambda s: s.refused_map([*map(Value, (1, 2, 3))]),
    "batch.failed": lambda s: s.map([Value()], fail).failed(),
}


@pytest.fixture
def scene(program: Program, monkeypatch: pytest.MonkeyPatch) -> Scene:
    monkeypatch.setattr(opening, "FIRST_OF_LIST_S", 600.0)  # no thread waits for that timer
    return Scene(program)


@pytest.mark.slow
@pytest.mark.parametrize("method", METHODS)
def test_the_calling_thread_runs_the_code_of_the_user(scene: Scene, method: str) -> None:
    threads.clear()
    METHODS[method](scene)
    assert set(threads) == {threading.current_thread().name}


def test_put_all_takes_a_cursor_and_a_generator_that_calls_raycons(scene: Scene) -> None:
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        scene.queue.put_all(database.execute("select 1 union select 2"))
    scene.queue.put_all(entry.name for entry in scene.kv.scan("a"))
    assert [item.value for item in scene.queue.items()[2:]] == [(1,), (2,), "a"]


def test_other_threads_go_on_while_a_generator_waits(scene: Scene) -> None:
    def values() -> Iterator[bool]:
        other = threading.Thread(target=scene.queue.length)
        other.start()
        other.join(PATIENCE_S)
        yield other.is_alive()

    scene.queue.put_all(values())
    assert scene.queue.items()[-1].value is False


@pytest.mark.parametrize("error", [KeyError, KeyboardInterrupt, SystemExit])
def test_what_a_generator_raises_ends_only_its_call(
    scene: Scene, error: type[BaseException]
) -> None:
    def values() -> Iterator[int]:
        yield from range(1001)
        raise error

    with pytest.raises(error):
        scene.queue.put_all(values())
    assert scene.queue.length().free == 1001  # the scene's item, and one full request


def test_code_for_which_no_thread_waits_gets_its_own(program: Program) -> None:
    def code() -> tuple[str, int]:
        return threading.current_thread().name, program.queue().length().free

    assert program.client.run_detachable(lambda _: in_calling_thread(code)) == ("user-code", 0)


def test_an_unreadable_item_returns_and_the_others_are_taken(program: Program) -> None:
    queue = program.queue(attempts=1)
    program.queue("bytes").put_all([b"no pickle"] * 2)
    queue.put_all("ab")
    with pytest.raises(BadArgument, match="not cloudpickle"):
        queue.take()
    with queue.take_many(3) as items:
        assert [item.value for item in items] == ["a", "b"]
    assert program.left() == [("aside", 1)] * 2


def test_inputs_with_other_pickles_are_compared_together(scene: Scene) -> None:
    scene.map([{"a": number, "b": 0} for number in range(50)])
    with mock.patch.object(
        ThreadWaiter, "ask", autospec=True, side_effect=ThreadWaiter.ask
    ) as asked:
        assert len([*scene.map([{"b": 0, "a": number} for number in range(50)])]) == 50
    assert asked.call_count < 5  # each wakes two threads
