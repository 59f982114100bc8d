"""Waits for conditions that no event announces; the test fails at the deadline."""

import asyncio
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest


def eventually(condition: Callable[[], Any], *, within_s: float = 120.0, what: str = "") -> Any:
    """The first true value of `condition`."""
    pauses = _pauses(0.05, within_s, what or condition)
    while not (value := condition()):
        time.sleep(next(pauses))
    return value


async def wait_until(condition: Callable[[], Any], what: str = "", seconds: float = 30.0) -> None:
    """As `eventually`, on an event loop."""
    pauses = _pauses(0.002, seconds, what or condition)
    while not condition():  # noqa: ASYNC110 - there is no event
        await asyncio.sleep(next(pauses))


def _pauses(longest_s: float, within_s: float, what: object) -> Iterator[float]:
    deadline, pause_s = time.monotonic() + within_s, 0.001
    while time.monotonic() < deadline:
        yield pause_s
        pause_s = min(2 * pause_s, longest_s)
    pytest.fail(f"not within {within_s} s: {what}")
