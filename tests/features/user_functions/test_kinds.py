"""Every kind of callable, in every way: it runs as in Python, or is refused before any work."""

import asyncio
import functools
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest
import ray

from raycons import BadArgument

from .ways import MAPS, QUEUES, STEPS, WORKERS


def plain(number: int, factor: int = 2) -> int:
    return number * factor


async def coroutine(number: int, factor: int = 2) -> int:
    await asyncio.sleep(0)
    return number * factor


def generator(number: int) -> Iterator[int]:
    yield number * 2


async def async_generator(number: int) -> AsyncIterator[int]:
    yield await coroutine(number)


async def forgets_to_await(number: int) -> Any:
    return coroutine(number)


class Model:
    def __init__(self, factor: int = 2) -> None:
        self.factor = factor

    def __call__(self, number: int) -> int:
        return number * self.factor

    def method(self, number: int) -> int:
        return self(number)

    async def async_method(self, number: int) -> int:
        return await coroutine(number)


class AsyncModel:
    async def __call__(self, number: int) -> int:
        return await coroutine(number)


class WithSession:
    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()

    async def __call__(self, number: int) -> int:
        assert self.loop is asyncio.get_running_loop()
        return number * 2


class Yielding:
    def __call__(self, number: int) -> Iterator[int]:
        yield number


@dataclass
class Record:
    number: int


class Awaitable:
    """Like an ObjectRef, or a request of aiohttp."""

    def __init__(self, number: int) -> None:
        self.number = number

    def __await__(self) -> Generator[Any, None, int]:
        return coroutine(self.number).__await__()


def decorated(function: Callable[[int], Any], then: Callable[[Any], Any]) -> Callable[[int], Any]:
    @functools.wraps(function)
    def wrapper(number: int) -> Any:
        return then(function(number))

    return wrapper


class LikeRayTask:
    """A decorator whose attributes have the names of those of `ray.remote`."""

    def __init__(self, function: Callable[..., int]) -> None:
        functools.update_wrapper(self, function)
        self._function = function
        self._default_options: dict[str, Any] = {}

    def __call__(self, number: int) -> int:
        return self._function(number, 1) * 2


def copy_of(function: Callable[..., Any]) -> Any:
    """`ray.remote` changes the signature of its function."""
    return lambda number: function(number)  # noqa: PLW0108


DOUBLED, LISTED, REFUSED = [2, 4], [[2], [4]], None

# Each makes a callable, since Ray's must not be made at the import. With what it returns for 1, 2.
FUNCTIONS: dict[str, tuple[Callable[[], Any], Any]] = {
    "function": (lambda: plain, DOUBLED),
    "lambda": (lambda: lambda number: number * 2, DOUBLED),
    "builtin": (lambda: (2).__mul__, DOUBLED),
    "partial": (lambda: partial(plain, factor=3), [3, 6]),
    "method": (lambda: Model().method, DOUBLED),
    "instance": (Model, DOUBLED),
    "class of results": (lambda: Record, [Record(1), Record(2)]),
    "decorated": (lambda: decorated(plain, str), ["2", "4"]),
    "decorated by a class": (lambda: LikeRayTask(plain), DOUBLED),
    "Ray task": (lambda: ray.remote(copy_of(plain)), DOUBLED),
    "async": (lambda: coroutine, DOUBLED),
    "async partial": (lambda: partial(coroutine, factor=3), [3, 6]),
    "async method": (lambda: Model().async_method, DOUBLED),
    "async instance": (AsyncModel, DOUBLED),
    "partial of an async instance": (lambda: partial(AsyncModel()), DOUBLED),
    "returns a coroutine": (lambda: copy_of(coroutine), DOUBLED),
    "returns an awaitable": (lambda: Awaitable, DOUBLED),
    "async, returns a coroutine": (lambda: forgets_to_await, DOUBLED),
    "decorator collects a generator": (lambda: decorated(generator, sum), DOUBLED),
    "returns a generator": (lambda: decorated(generator, iter), LISTED),
    "returns an async generator": (lambda: copy_of(async_generator), LISTED),
    "generator": (lambda: generator, REFUSED),
    "async generator": (lambda: async_generator, REFUSED),
    "partial of a generator": (lambda: partial(generator), REFUSED),
    "instance that yields": (Yielding, REFUSED),
    "Ray task that yields": (lambda: ray.remote(lambda number: (yield number)), REFUSED),
    "no callable": (lambda: "plain", REFUSED),
    "Ray actor without __call__": (lambda: ray.remote(Record), REFUSED),
}
CLASSES: dict[str, tuple[Callable[[], Any], Any]] = {
    "class": (lambda: Model, DOUBLED),
    "class with arguments": (lambda: partial(Model, 3), [3, 6]),
    "async class": (lambda: AsyncModel, DOUBLED),
    "class that needs its loop": (lambda: WithSession, DOUBLED),
    "Ray actor": (lambda: ray.remote(Model), DOUBLED),
    "class that yields": (lambda: Yielding, REFUSED),
}
WAYS = WORKERS | STEPS


@pytest.mark.parametrize(
    ("kind", "way"),
    [(kind, way) for kind in FUNCTIONS for way in WAYS]
    + [(kind, way) for kind in CLASSES for way in WORKERS],
)
@pytest.mark.slow
def test_a_callable_runs_or_is_refused(kind: str, way: str) -> None:
    make, expected = (FUNCTIONS | CLASSES)[kind]
    if expected is REFUSED:
        with pytest.raises(BadArgument, match=r"cannot yield|a function|__call__"):
            WAYS[way](make(), [1, 2])
    else:
        assert WAYS[way](make(), [1, 2]) == expected


@pytest.mark.parametrize("way", WAYS)
def test_rays_options_are_applied_or_refused(way: str) -> None:
    task = ray.remote(copy_of(plain)).options(num_cpus=2)
    if way in MAPS:
        assert WAYS[way](task, [1, 2]) == DOUBLED
    else:
        with pytest.raises(BadArgument, match=r"num_cpus have no effect|a step must be a function"):
            WAYS[way](task, [1, 2])


@dataclass
class Scaler:
    factor: int

    def __call__(self, number: int) -> int:
        return number * self.factor


@pytest.mark.parametrize("way", STEPS)
def test_the_result_of_a_step_that_is_a_class_is_its_instance(way: str) -> None:
    assert STEPS[way](Scaler, [1, 2]) == [Scaler(1), Scaler(2)]


@pytest.mark.parametrize("way", QUEUES)
def test_a_worker_whose_class_makes_no_instance_takes_no_item(way: str) -> None:
    with pytest.raises(TypeError, match="factor"):
        QUEUES[way](Scaler, [1, 2])


class Counter:
    def __init__(self) -> None:
        self.calls = iter(range(10))

    def __call__(self, _: int) -> int:
        return next(self.calls)


@pytest.mark.parametrize("way", WORKERS)
def test_one_instance_gets_all_calls(way: str) -> None:
    assert sorted(WORKERS[way](Counter, range(4))) == [0, 1, 2, 3]
