"""An event loop that skips all waiting, so that a measurement is fast and exactly repeatable."""

import asyncio
import selectors
import time
from collections.abc import Coroutine
from typing import Any
from unittest import mock


class _SkippingSelector(selectors.SelectSelector):
    now_s = 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "all tasks wait, and no timer is set"
        self.now_s += timeout
        return []


class _VirtualLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._clock = _SkippingSelector()
        super().__init__(self._clock)

    def time(self) -> float:
        return self._clock.now_s

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:
        assert func is time.sleep, "threads run in real time"
        return self.create_task(asyncio.sleep(*args))


def now() -> float:
    """The seconds since `run` began."""
    return asyncio.get_running_loop().time()


def run[T](main: Coroutine[Any, Any, T]) -> T:
    """Like `asyncio.run`. `time.perf_counter` follows the virtual time, too."""
    with (
        asyncio.Runner(loop_factory=_VirtualLoop) as runner,
        mock.patch.object(time, "perf_counter", runner.get_loop().time),
    ):
        return runner.run(main)
