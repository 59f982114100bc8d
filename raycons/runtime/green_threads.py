"""Programs in which gevent or eventlet has replaced threads by greenlets.

A greenlet that runs an event loop, or waits inside Ray, never lets the others run. So Ray cannot be
joined after such a patch. With gevent, a process that has joined before goes on: raycons starts
real threads, and a greenlet that waits for one yields. The locks and events of eventlet do not work
between real threads, so it is refused.
"""

import sys
import threading
from _queue import Empty, SimpleQueue  # gevent replaces the one in `queue`
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Protocol

from raycons.errors import ClusterError
from raycons.util import thread_locks

_POLL_S = 0.005


class Mailbox(Protocol):
    """Any thread puts, and the thread or greenlet that has made it gets."""

    def put(self, message: Any, /) -> None:
        """Add a message."""

    def get(self, *, timeout: float | None = None) -> Any:
        """Wait for the next message; raises `queue.Empty` after `timeout` seconds."""


def has_gevent() -> bool:
    """Whether gevent has patched threads."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and "threading" in getattr(monkey, "saved", ())


def refuse_eventlet() -> None:
    """Raise ClusterError if eventlet has patched threads."""
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and "thread" in getattr(patcher, "already_patched", ()):
        raise ClusterError(
            "eventlet has replaced this program's threads, which raycons and Ray need; nothing was"
            " sent: use workers with threads or processes, as with gunicorn -k gthread or"
            " celery -P threads"
        )


def refuse_green_threads(what: str, instead: str) -> None:
    """Raise ClusterError if threads are patched; `what` needs real ones."""
    refuse_eventlet()
    if has_gevent():
        raise ClusterError(f"{what} needs real threads, which gevent has replaced: {instead}")


def start_thread(function: Callable[[], object], name: str) -> None:
    """Call the function in a new daemon thread, which is a real one also under gevent."""
    if has_gevent():
        sys.modules["gevent.monkey"].get_original("_thread", "start_new_thread")(function, ())
    else:
        threading.Thread(target=function, name=name, daemon=True).start()


def new_lock() -> thread_locks.Lock:
    """A lock between real threads; its holder must not yield."""
    if has_gevent():
        allocate = sys.modules["gevent.monkey"].get_original("_thread", "allocate_lock")
        return thread_locks.Lock(allocate())
    return thread_locks.Lock()


def when_free(lock: thread_locks.Lock) -> thread_locks.Lock:
    """For `with`, where the holder may yield: a lock from before the patch stops all greenlets."""
    while has_gevent() and lock.locked():
        sys.modules["gevent"].sleep(_POLL_S)
    return lock


def per_greenlet[L: threading.local](local: L) -> L:
    """`local`, or under gevent a new object with its defaults, which greenlets do not share."""
    if not has_gevent():
        return local
    from gevent.local import local as greenlet_local

    if isinstance(local, greenlet_local):
        return local
    defaults = {name: it for name, it in vars(type(local)).items() if not name.startswith("__")}
    return type(type(local).__name__, (greenlet_local,), defaults)()  # type: ignore[no-any-return]


def new_mailbox() -> Mailbox:
    """An empty mailbox for the present thread or greenlet."""
    return _GeventMailbox() if has_gevent() else SimpleQueue()


class Executor(ThreadPoolExecutor):
    """For an event loop in a real thread, where the pool's greenlets would never run."""

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **named: Any) -> Future[Any]:
        """Under gevent each call gets a thread of its own."""
        if not has_gevent():
            return super().submit(function, *arguments, **named)
        answer: Future[Any] = thread_locks.Future()

        def call() -> None:
            if answer.set_running_or_notify_cancel():
                try:
                    answer.set_result(function(*arguments, **named))
                except BaseException as error:  # noqa: BLE001 - the caller gets it
                    answer.set_exception(error)

        start_thread(call, "raycons-executor")
        return answer


class _GeventMailbox:
    def __init__(self) -> None:
        self._messages: deque[Any] = deque()
        self._wake: Callable[[], object] | None = None

    def put(self, message: Any, /) -> None:
        self._messages.append(message)
        if (wake := self._wake) is not None:
            wake()

    def get(self, *, timeout: float | None = None) -> Any:
        from gevent import get_hub
        from gevent.event import Event

        loop, arrived = get_hub().loop, Event()
        # The hub raises LoopExit if it has no watcher: it does not know of other threads.
        with loop.async_() as watcher:
            watcher.start(lambda: None)
            try:
                self._wake = lambda: loop.run_callback_threadsafe(arrived.set)
                while not self._messages:
                    if not arrived.wait(timeout):
                        raise Empty
                    arrived.clear()
            finally:
                self._wake = None
                watcher.stop()
        return self._messages.popleft()
