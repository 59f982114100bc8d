"""Lets pytest end although a test hangs.

pytest-timeout fails such a test, but it sends only one signal, and none after a failure. So a
`finally`, a teardown or an exit handler could wait forever for the same lock, and so could every
later test. Here a timeout stops the run, and a watchdog kills a process that is overdue.
"""

import _thread
import contextlib
import faulthandler
import math
import os
import sys
import time
from collections.abc import Generator
from typing import Any

import psutil
import pytest

GRACE_S = 120.0  # after a test's timeout, and for the process to exit
LOOK_S = 0.5

_deadline = math.inf


def pytest_configure(config: pytest.Config) -> None:
    config.option.maxworkerrestart = "0"  # a new worker would run the same test again
    # `threading` doesn't list this thread, so tests that count threads don't see it.
    _thread.start_new_thread(_watch, (os.dup(sys.stderr.fileno()),))


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_timeout_set_timer(settings: Any) -> None:
    _allow(settings.timeout + GRACE_S)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    if call.excinfo and str(call.excinfo.value).endswith("from pytest-timeout."):
        item.session.shouldfail = f"{item.nodeid} has hung, so later tests could hang too"
    return (yield)


def pytest_runtest_logfinish() -> None:
    _allow(math.inf)


def pytest_enter_pdb() -> None:
    _allow(math.inf)


@pytest.hookimpl(wrapper=True)
def pytest_sessionfinish(session: pytest.Session) -> Generator[None]:
    _allow(GRACE_S)
    yield
    if hasattr(session.config, "workerinput"):  # it waits for the others; xdist then kills it
        _allow(math.inf)


def _allow(seconds: float) -> None:
    global _deadline
    _deadline = time.monotonic() + seconds


def _watch(stderr: int, sleep: Any = time.sleep, now: Any = time.monotonic) -> None:
    """The default arguments keep working while a test patches `time`."""
    while now() < _deadline:
        sleep(LOOK_S)
    os.write(stderr, b"\nThis process of pytest hangs, and is killed:\n")
    faulthandler.dump_traceback(stderr)
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            child.kill()
    os._exit(1)
