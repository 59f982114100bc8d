"""The log of an actor."""

import logging
import sys
from concurrent.futures import ThreadPoolExecutor

from raycons.runtime.member.monitoring.logs import LASTS_S, RepeatFilter


def test_a_condition_that_lasts_is_logged_once() -> None:
    once = RepeatFilter()

    def is_written(text: str, at: float, line: int = 1, error: Exception | None = None) -> bool:
        reason = (type(error), error, None) if error is not None else None
        record = logging.LogRecord("raycons", logging.ERROR, "a.py", line, "%s", (text,), reason)
        record.created = at
        return once.filter(record)

    lasting = [is_written("no leader", float(second)) for second in range(200)]
    assert lasting == [True] + 199 * [False]
    assert is_written("no leader", 200.0, line=2)  # of another statement
    assert is_written("no quorum", 200.0)
    assert not is_written("no leader", 201.0)  # two conditions last, and take turns
    assert is_written("no leader", 201.0, error=ValueError("a"))
    assert is_written("no leader", 201.0, error=KeyError("a"))
    assert not is_written("no leader", 202.0, error=KeyError("a"))
    assert is_written("no leader", 202.5 + LASTS_S)  # it has begun again


def test_threads_can_log_at_once() -> None:
    once = RepeatFilter()

    def log(first: int) -> None:
        for number in range(first, first + 3000):
            record = logging.LogRecord("raycons", logging.ERROR, "a.py", number, "", (), None)
            record.created = number * LASTS_S
            once.filter(record)

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(log, range(4)))
    finally:
        sys.setswitchinterval(interval)
