"""One event loop in a background thread for all blocking handles of a process.

A forked child inherits memory but no threads, so it starts its own loop when it first needs one.
While the interpreter exits (after `atexit`, when it destroys modules and the last objects), the
thread no longer runs. A call then raises Closed instead of waiting forever.
"""

import asyncio
import atexit
import concurrent.futures
import contextlib
import contextvars
import os
import sys
from collections import deque
from collections.abc import Callable, Coroutine
from queue import Empty
from typing import Any

import uvloop

from raycons.errors import Closed
from raycons.runtime.client import long_waits
from raycons.runtime.green_threads import Executor, new_mailbox, refuse_eventlet, start_thread
from raycons.runtime.objects.calls import refuse_inside_method
from raycons.util import thread_locks

TICK_S = 0.001  # at the end of the program
# A thread sleeps no longer at a time. A signal that arrives just before it sleeps, or in another
# thread, does not wake it, and Python runs the handler only when it is awake.
MAX_SLEEP_S = 0.5


class ThreadWaiter[T]:
    """A thread that waits for a task of the loop."""

    __slots__ = ("_error", "_gate", "_has_ended", "_result", "takes_calls")

    def __init__(self) -> None:
        self._result: T | None = None
        self._error: BaseException | None = None
        self._gate = new_mailbox()  # what `ask` gives the thread to do, and None at the end
        self._has_ended = False  # for a second `wait`, after an interrupt has swallowed that None
        self.takes_calls = False

    def wait(self) -> None:
        """Wait until the task has ended, and make the calls that it asks for."""
        while not self._has_ended:
            if (handler := long_waits.handler) is not None:
                handler.block(self._gate)
            try:
                call = self._gate.get(timeout=MAX_SLEEP_S)
            except Empty:
                continue
            if call is not None:
                call()

    def ask(self, call: Callable[[], None]) -> None:
        """Have the thread make this call, while it `takes_calls`."""
        self._gate.put(call)

    def finished(self, task: asyncio.Task[T]) -> None:
        """The task has ended; for `add_done_callback`."""
        if task.cancelled():
            self._error = asyncio.CancelledError()
        else:
            self._error = task.exception()
            if self._error is None:
                self._result = task.result()
        self.takes_calls, self._has_ended = False, True
        self._gate.put(None)

    def outcome(self) -> T:
        """The task's result; raises its exception."""
        if self._error is not None:
            raise self._error
        return self._result  # type: ignore[return-value]  # set where there is no error


class BlockingCall[T](ThreadWaiter[T]):
    """A thread that waits for a coroutine, which `BackgroundLoop.start` runs on the loop."""

    __slots__ = ("abandoned", "context", "coroutine", "task")

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        super().__init__()
        self.coroutine = coroutine
        self.context = contextvars.copy_context()  # or it gets that of whichever woke the loop
        self.task: asyncio.Task[T] | None = None
        self.abandoned = False  # before the loop has made the task


class AwaitedCall[T](BlockingCall[T]):
    """The same for a coroutine on another event loop, which runs on meanwhile."""

    __slots__ = ("_ended",)

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        super().__init__(coroutine)
        self._ended: concurrent.futures.Future[None] = thread_locks.Future()
        self._ended.set_running_or_notify_cancel()  # a cancellation only ends the wait

    async def run(self, background: BackgroundLoop) -> T:
        """Start the call, and wait for it. If this is cancelled, the call goes on."""
        background.start(self)
        with long_waits.awaiting():
            await asyncio.wrap_future(self._ended)
        return self.outcome()

    def finished(self, task: asyncio.Task[T]) -> None:
        super().finished(task)
        self._ended.set_result(None)


class BackgroundLoop:
    """An event loop in a daemon thread, for use from other threads."""

    def __init__(self, name: str = "raycons") -> None:
        self.loop: asyncio.AbstractEventLoop = uvloop.new_event_loop()
        self._arrived: deque[BlockingCall[Any]] = deque()
        self._woken = False  # set to schedule `_begin`, which clears it
        # With the thread that waits for each. The loop itself keeps only weak references.
        self._tasks: dict[asyncio.Task[Any], ThreadWaiter[Any] | None] = {}
        self.inherited = False  # whether this is a forked child, where the thread does not run
        self._for_user: BackgroundLoop | None = None
        self.loop.set_default_executor(Executor(thread_name_prefix="asyncio"))
        start_thread(self._run, name)

    def for_user(self) -> BackgroundLoop:
        """A second loop, for the user's coroutines, which may block; call this on the first."""
        if self._for_user is None:
            self._for_user = BackgroundLoop("raycons-user-coroutines")
        return self._for_user

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run the coroutine on the loop and wait for it, from any thread but the loop's own.

        An interrupt of the waiting thread (Ctrl-C) cancels the coroutine. Raises Closed while the
        interpreter exits.
        """
        call = BlockingCall(coroutine)
        call.takes_calls = True
        try:
            self.start(call)
            call.wait()
        except BaseException:
            self.loop.call_soon_threadsafe(self.cancel, call)
            raise
        return call.outcome()

    def run_detachable[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Like `run`, but an interrupt only ends the wait: the coroutine goes on."""
        call = BlockingCall(coroutine)
        self.start(call)
        call.wait()
        return call.outcome()

    def run_uninterruptible[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Like `run`, but an interrupt is raised only after the coroutine has ended."""
        call = BlockingCall(coroutine)
        self.start(call)
        interrupt: BaseException | None = None
        while True:
            try:
                call.wait()
                break
            except BaseException as error:  # noqa: BLE001 - raised below
                interrupt = error
        if interrupt is not None:
            raise interrupt
        return call.outcome()

    def check_wait(self) -> None:
        """Raise an exception if this thread would wait forever for the loop."""
        if sys.is_finalizing():
            raise _exiting_error()
        refuse_eventlet()
        refuse_inside_method()
        if asyncio._get_running_loop() is self.loop:
            raise RuntimeError("a blocking call on raycons' own event loop would never return")

    def start(self, call: BlockingCall[Any]) -> None:
        """Have the loop begin its coroutine."""
        try:
            self.check_wait()
        except BaseException:
            call.coroutine.close()
            raise
        self._arrived.append(call)
        # If many threads call at once, only the first pays for waking the loop. The loop clears the
        # flag before it reads `_arrived`, so it finds the call of every thread that saw the flag
        # set.
        if not self._woken:
            self._woken = True
            self.loop.call_soon_threadsafe(self._begin)

    def _begin(self) -> None:
        self._woken = False
        while self._arrived:
            call = self._arrived.popleft()
            if call.abandoned:
                continue
            call.task = call.context.run(self.spawn, call.coroutine, call)
            call.task.add_done_callback(call.finished)

    def spawn[T](
        self, coroutine: Coroutine[Any, Any, T], waiter: ThreadWaiter[Any] | None = None
    ) -> asyncio.Task[T]:
        """Run the coroutine; call this on the loop."""
        task = self.loop.create_task(coroutine)
        self._tasks[task] = waiter
        task.add_done_callback(self._tasks.pop)
        return task

    def waiter(self) -> ThreadWaiter[Any] | None:
        """The thread that waits for the present task, if it takes calls; see `calling_thread`."""
        task = asyncio.current_task()
        waiter = None if task is None else self._tasks.get(task)
        return waiter if waiter is not None and waiter.takes_calls else None

    def cancel(self, call: BlockingCall[Any]) -> None:
        """Cancel what `start` began, or will begin; call this on the loop."""
        call.takes_calls = False
        if call.task is not None:
            call.task.cancel()
        elif not call.abandoned:
            call.abandoned = True
            call.coroutine.close()

    def tick(self) -> None:
        """Wake up again and again; call this on the loop.

        Python stops a daemon thread that asks for the interpreter while the program ends. But if
        uvloop sleeps through that time, and then has an event, it enters an interpreter that is
        gone, and the process crashes.
        """
        self.loop.call_later(TICK_S, self.tick)
        if self._for_user is not None:
            self._for_user.loop.call_soon_threadsafe(lambda: None)

    def _run(self) -> None:
        asyncio.set_event_loop(self.loop)
        while True:  # a SystemExit in a task ends only this run of the loop
            with contextlib.suppress(SystemExit, KeyboardInterrupt):
                self.loop.run_forever()


_lock = thread_locks.Lock()
_background: BackgroundLoop | None = None


def background() -> BackgroundLoop:
    """This process's background loop, created by the first call.

    Raises Closed if the interpreter is already exiting.
    """
    global _background
    if _background is None and sys.is_finalizing():
        raise _exiting_error()
    with _lock:
        if _background is None:
            refuse_eventlet()
            _background = BackgroundLoop()
        return _background


def running_background() -> BackgroundLoop | None:
    """The background loop, if the caller runs on it."""
    found = _background
    return found if found is not None and asyncio._get_running_loop() is found.loop else None


def _exiting_error() -> Closed:
    return Closed(
        "the interpreter is shutting down, and the thread that serves raycons' handles has "
        "stopped; nothing was sent: call this before the program exits, or in an atexit handler"
    )


@atexit.register
def _prepare_exit() -> None:
    if _background is not None:
        _background.loop.call_soon_threadsafe(_background.tick)


def _forget_after_fork() -> None:
    global _background, _lock
    if _background is not None:
        _background.inherited = True
    _background = None  # a fork does not copy its thread
    _lock = thread_locks.Lock()  # another thread of the parent may have held it


os.register_at_fork(after_in_child=_forget_after_fork)
