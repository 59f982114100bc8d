"""The locks of `threading`, in a form that Ctrl-C cannot leave held.

CPython handles signals whenever a call into C returns. In 3.14, that includes the call with which
`with lock:` takes the lock, and an exception there skips the release (CPython issue 148874). These
locks are taken by advancing an iterator, and CPython handles no signals between that and the body
of the `with`. A thread that still waits for the lock can be interrupted as usual.

Python 3.15 fixes `Lock` and `RLock`, so they can then be replaced by those of `threading`. Its
`Condition` takes its lock in a Python method, which is unsafe in any version, and `Event` and
`Future` contain one.
"""

import concurrent.futures
import threading
from collections.abc import Callable, Iterator
from itertools import repeat, starmap
from typing import Any


class _SafeWith:
    """Makes `with` safe for the lock that `_guard` gets."""

    # This slot holds the lock's own C function, because a method can be interrupted as it starts.
    __slots__ = ("__exit__", "_acquisitions")
    __exit__: Callable[..., None]

    def _guard(self, lock: Any) -> None:
        self._acquisitions: Iterator[bool] = starmap(lock.acquire, repeat(()))
        self.__exit__ = lock.__exit__

    def __enter__(self) -> bool:
        for acquired in self._acquisitions:
            return acquired
        raise AssertionError("unreachable")


class Lock(_SafeWith):
    """A `threading.Lock`, or a wrapper of `lock`. Only `with` takes it safely."""

    __slots__ = ("acquire", "locked", "release")

    def __init__(self, lock: Any = None) -> None:
        lock = lock or threading.Lock()
        self._guard(lock)
        self.acquire, self.locked, self.release = lock.acquire, lock.locked, lock.release


def RLock() -> Lock:  # noqa: N802 - as in `threading`
    """A lock that its holder can take again."""
    return Lock(threading.RLock())


class Condition(_SafeWith, threading.Condition):
    """A `threading.Condition` with its own lock."""

    def __init__(self) -> None:
        super().__init__(lock := threading.RLock())
        self._guard(lock)


class _Event(threading.Event):
    def __init__(self) -> None:
        self._cond, self._flag = Condition(), False


def Event() -> threading.Event:  # noqa: N802 - as in `threading`
    """A `threading.Event`; that of gevent, if it has replaced the class."""
    return _Event() if threading.Event.__module__ == "threading" else threading.Event()


class Future[T](concurrent.futures.Future[T]):
    """A `concurrent.futures.Future`."""

    def __init__(self) -> None:
        super().__init__()
        self._condition = Condition()
