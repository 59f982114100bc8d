"""A signal whose handler raises leaves no lock held."""

import contextlib
import re
import signal
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import raycons
from raycons.util import thread_locks

INTERRUPTS = 60  # about every third one leaves a `threading.Lock` held
SOON_S = 5.0


@pytest.fixture(autouse=True)
def handler() -> Iterator[None]:
    """A real signal, and not SIGALRM, which pytest-timeout uses."""
    previous = signal.signal(signal.SIGPROF, signal.default_int_handler)
    yield
    signal.signal(signal.SIGPROF, previous)


def interrupt(work: Callable[[], object]) -> None:
    with contextlib.suppress(KeyboardInterrupt):
        signal.setitimer(signal.ITIMER_PROF, 0.0001)
        while True:
            work()


def returns_in_another_thread(work: Callable[[], object]) -> bool:
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    thread.join(SOON_S)
    return not thread.is_alive()


def using(lock: Any) -> Callable[[], None]:
    def use() -> None:
        with lock:
            pass

    return use


@pytest.mark.slow
@pytest.mark.parametrize(
    "make",
    [
        pytest.param(lambda: using(thread_locks.Lock()), id="Lock"),
        pytest.param(lambda: using(thread_locks.RLock()), id="RLock"),
        pytest.param(lambda: using(thread_locks.Condition()), id="Condition"),
        pytest.param(lambda: thread_locks.Event().clear, id="Event"),
        pytest.param(lambda: thread_locks.Future().done, id="Future"),
    ],
)
def test_an_interrupt_leaves_the_lock_free(make: Callable[[], Callable[[], object]]) -> None:
    use = make()
    for _ in range(INTERRUPTS):
        interrupt(use)
        assert returns_in_another_thread(use)


@pytest.mark.slow
def test_an_interrupt_releases_only_the_inner_use_of_a_reentrant_lock() -> None:
    lock = thread_locks.RLock()
    for _ in range(INTERRUPTS):
        with lock:
            interrupt(using(lock))
            assert lock.locked()
        assert not lock.locked()


def test_an_interrupted_wait_does_not_release_the_lock_of_another_thread() -> None:
    plain = threading.Lock()
    lock = thread_locks.Lock(plain)
    main = threading.get_ident()
    with plain:
        with pytest.raises(KeyboardInterrupt):  # noqa: PT012 - the signal may arrive at any point
            threading.Timer(0.02, signal.pthread_kill, (main, signal.SIGPROF)).start()
            using(lock)()
        assert lock.locked()
    using(lock)()


def test_the_package_makes_no_other_locks() -> None:
    made = re.compile(
        r"threading\.(R?Lock|Condition|Event|\w*Semaphore)\(\w*\)(?!\.wait\(\))"
        r"|from threading import .*(Lock|Condition|Event|Semaphore)|= (conc\S+)?Future\("
    )
    package = Path(raycons.__file__).parent
    found = [path.name for path in package.rglob("*.py") if made.search(path.read_text())]
    assert found == ["thread_locks.py"]
