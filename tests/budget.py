"""Fails a quick pure test that has grown slow, so that `make test` stays fast.

The limit is CPU time, relative to a fixed loop, so it holds on slow and busy hosts. Imports and
garbage collections fall to whichever test happens to cause them, so each one raises the limit.
"""

import gc
import sys
import time
from collections.abc import Callable, Generator

import pytest

LIMIT_LOOPS = 40  # one or two seconds on a laptop
LOOPS_PER_IMPORT = 1
ALWAYS_ALLOWED_S = 1.0


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    modules, collections, begin = len(sys.modules), _full_collections(), time.process_time()
    yield
    used_s = time.process_time() - begin
    is_quick = item.get_closest_marker("quick") and item.get_closest_marker("pure")
    is_comparable = sys.gettrace() is None  # no coverage.py
    if is_quick and is_comparable and used_s > ALWAYS_ALLOWED_S:
        loops = LIMIT_LOOPS + LOOPS_PER_IMPORT * max(0, len(sys.modules) - modules)
        collecting_s = (_full_collections() - collections) * _cpu_s(gc.collect)
        if used_s - collecting_s > loops * _cpu_s(loop):
            pytest.fail(f"{used_s:.1f} s of CPU time is too much for `make test`: mark it slow")


def loop() -> None:
    """A fixed amount of work."""
    sum(number * number for number in range(1_000_000))


def _cpu_s(work: Callable[[], object]) -> float:
    begin = time.thread_time()
    work()
    return time.thread_time() - begin


def _full_collections() -> int:
    return int(gc.get_stats()[-1]["collections"])
