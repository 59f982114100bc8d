"""Assigns client numbers to operations, so that no client has two operations at a time."""

import asyncio
import threading
import weakref
from collections import deque

from raycons.util import thread_locks


class ClientIds:
    """Numbers for the calling tasks and threads; thread-safe.

    A caller keeps its number until it ends; then another caller gets it. A number with an operation
    of unknown outcome is never reused, because nothing can follow an operation without an end.

    Args:
        first: the lowest number; each process that adds to one history needs a separate range.
    """

    def __init__(self, first: int = 0) -> None:
        self._fresh = first
        self._freed: deque[int] = deque()  # for finalizers, which must not take the lock
        self._lock = thread_locks.Lock()
        self._numbers: weakref.WeakKeyDictionary[object, _ClientIdLease] = (
            weakref.WeakKeyDictionary()
        )

    def begin(self) -> int:
        """The number for an operation that the present task or thread starts now."""
        caller = _current_caller()
        with self._lock:
            held = self._numbers.get(caller)
            if held is not None and not held.busy:
                held.busy = True
                return held.number
            number = self._free_number()
            if held is None:
                self._numbers[caller] = held = _ClientIdLease(number)
                held.end = weakref.finalize(caller, self._freed.append, number)
            return number

    def _free_number(self) -> int:
        if self._freed:
            return self._freed.popleft()
        self._fresh += 1
        return self._fresh - 1

    def end(self, number: int, *, known: bool) -> None:
        """The operation of `number` has ended; `known`: whether its outcome is known."""
        caller = _current_caller()
        with self._lock:
            held = self._numbers.get(caller)
            if held is None or held.number != number:
                if known:
                    self._freed.append(number)
            elif known:
                held.busy = False
            else:
                del self._numbers[caller]
                if held.end is not None:
                    held.end.detach()


class _ClientIdLease:
    """A caller's number."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.busy = True
        self.end: weakref.finalize[..., object] | None = None


def _current_caller() -> object:
    try:
        task = asyncio.current_task()
    except RuntimeError:
        task = None
    return task or threading.current_thread()
