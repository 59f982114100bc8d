"""Makes the calls of a function in a process that must outlive them, as that of `queue.work`.

An overdue coroutine is cancelled, and an overdue thread is left behind. The threads are daemons.
The interpreter would wait for those of a `ThreadPoolExecutor`, so a call that hangs would outlast
Ctrl-C and a second SIGTERM.
"""

import asyncio
import contextvars
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext
from functools import partial
from queue import SimpleQueue
from typing import Any

from raycons.errors import BadArgument
from raycons.features.user_functions.deadlines import (
    POLL_S,
    Deadline,
    current_deadline,
    timeout_error,
    within,
)
from raycons.features.user_functions.failures import causes
from raycons.features.user_functions.kinds import (
    check_function,
    instance_of,
    is_callable_class,
    is_coroutine_function,
    without_remote,
)
from raycons.features.user_functions.loops import Outcome, SharedEventLoop, outcome_of
from raycons.features.user_functions.results import UNFINISHED, awaited, collected
from raycons.util import thread_locks

MAX_HUNG = 1000  # threads with a call that has exceeded `at_most`


class AtMostExceeded(TimeoutError):
    """A call was cancelled or left behind, or its processes were killed."""


class TooManyHungCalls(AtMostExceeded):
    """It ends the work, since only the end of the process frees their threads."""


class CallCancelled(Exception):
    """A call has raised CancelledError, although nothing has cancelled its caller."""


class Caller:
    """The calls of one function. Threads and the event loop start when a call needs them.

    Each way to call takes the argument, and the call's deadline or None. It returns the result, or
    raises the call's error or one of those above.
    """

    def __init__(self, function: Any, owner: str) -> None:
        """Raises BadArgument for what cannot run here; `owner` is like "a worker"."""
        self._function, options = without_remote(function)
        check_function(self._function, owner)
        if options:
            raise BadArgument(
                f"{owner} calls its function in its own process, where Ray's options"
                f" {', '.join(sorted(options))} have no effect: pass a function that calls `remote`"
                " and returns the ObjectRef"
            )
        self._is_async = is_coroutine_function(self._function)
        self._context = contextvars.copy_context()
        self._loop = SharedEventLoop()
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._threads = 0
        self._running: set[Future[Outcome]] = set()  # in threads, also those that were left behind
        self._awaited = 0  # the others

    def prepare(self, *, on_this_loop: bool) -> None:
        """Make the instance that gets all calls, if the function is a class with `__call__`."""
        if is_callable_class(kind := self._function):
            self._function = kind() if on_this_loop else instance_of(kind, self._loop)

    def close(self) -> None:
        """End each thread after its call, and cancel the coroutines."""
        self._jobs.put(None)
        self._loop.close()

    # --- one call at a time -----------------------------------------------------------------------

    def call(self, argument: Any, deadline: Deadline | None) -> Any:
        """Call the function in this thread; the result may be for `wait` or `finish`."""
        if deadline is None:
            return self._call(argument, None)
        with _killing_children(deadline):
            return self._call(argument, deadline)

    def wait(self, returned: Any, deadline: Deadline | None) -> Any:
        """The result of a `call`, for blocking code."""
        if not isinstance(returned, UNFINISHED):
            return returned
        return self._loop.begin(self.finish(returned, deadline)).result().unpacked()

    async def finish(self, returned: Any, deadline: Deadline | None) -> Any:
        """The result of a `call`, on the present event loop."""
        if not isinstance(returned, UNFINISHED):
            return returned
        return await _in_own_task(partial(awaited, returned), deadline)

    # --- calls side by side -----------------------------------------------------------------------

    async def on_this_loop(self, argument: Any, deadline: Deadline | None) -> Any:
        """Run a plain function in a thread, and a coroutine on the present event loop."""
        if self._is_async:
            return await _in_own_task(lambda: awaited(self._function(argument)), deadline)
        return await self.finish(await self._in_thread(argument, deadline), deadline)

    async def on_another_loop(self, argument: Any, deadline: Deadline | None) -> Any:
        """As `on_this_loop`, but none of the user's code runs on the present event loop."""
        if self._is_async:
            rest = self.on_this_loop(argument, deadline)
        elif isinstance(returned := await self._in_thread(argument, deadline), UNFINISHED):
            rest = self.finish(returned, deadline)
        else:
            return returned
        return (await asyncio.wrap_future(self._context.run(self._loop.begin, rest))).unpacked()

    async def _in_thread(self, argument: Any, deadline: Deadline | None) -> Any:
        self._awaited += 1
        try:
            outcome = await _limited(deadline, self._submit(argument, deadline))
        except AtMostExceeded as error:
            hung = len(self._running) - self._awaited + 1  # this call still counts as awaited
            if hung < MAX_HUNG or deadline is None:
                raise
            raise TooManyHungCalls(
                f"{MAX_HUNG:,} calls have exceeded at_most={deadline.limit_s:g} s and are still "
                "hanging in their threads: add a timeout to the function's requests, and restart "
                "the worker"
            ) from error
        finally:
            self._awaited -= 1
        return outcome.unpacked()

    async def _submit(self, argument: Any, deadline: Deadline | None) -> Outcome:
        pending: Future[Outcome] = thread_locks.Future()

        def job() -> None:
            if pending.set_running_or_notify_cancel():
                try:
                    outcome = Outcome(self._call(argument, deadline))
                except BaseException as error:  # noqa: BLE001 - `unpacked` raises it
                    outcome = Outcome(error=error)
                self._running.discard(pending)  # first, or the next call would start a thread
                pending.set_result(outcome)

        self._running.add(pending)
        pending.add_done_callback(self._running.discard)
        if len(self._running) > self._threads:
            self._threads += 1
            serve = partial(self._context.copy().run, self._serve)
            threading.Thread(target=serve, name="raycons-call", daemon=True).start()
        self._jobs.put(job)
        return await asyncio.wrap_future(pending)

    def _serve(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()
        self._jobs.put(None)  # for the next thread

    def _call(self, argument: Any, deadline: Deadline | None) -> Any:
        if deadline is not None:
            deadline.runner = threading.get_ident()
        token = current_deadline.set(deadline or current_deadline.get())
        try:
            with nullcontext() if deadline is None else deadline.children.own_thread():
                return collected(self._function(argument))
        except BaseException as error:
            _check_not_cancelled(error)
            raise
        finally:
            current_deadline.reset(token)


async def _in_own_task(begin: Callable[[], Awaitable[Any]], deadline: Deadline | None) -> Any:
    """Await a call where it cannot cancel its caller, even by cancelling the current task."""

    async def call() -> Any:
        current_deadline.set(deadline or current_deadline.get())
        return await _limited(deadline, begin())

    caller = asyncio.current_task()
    assert caller is not None
    cancellations = caller.cancelling()
    try:
        outcome = await asyncio.create_task(outcome_of(call()))
    except asyncio.CancelledError as error:
        outcome = Outcome(error=error)
    if caller.cancelling() > cancellations:  # also if the call has swallowed it
        raise asyncio.CancelledError
    if outcome.error is not None:
        _check_not_cancelled(outcome.error)
    return outcome.unpacked()


async def _limited(deadline: Deadline | None, awaitable: Awaitable[Any]) -> Any:
    try:
        return await within(deadline, awaitable)
    except Exception as error:
        if deadline is None or not deadline.has_cancelled:
            raise
        cause = error if isinstance(error, TimeoutError) else timeout_error(deadline.limit_s)
        raise AtMostExceeded(str(cause)) from error


def _check_not_cancelled(error: BaseException) -> None:
    """Raise CallCancelled for a call's own CancelledError, which would end its caller."""
    special = [each for each in causes(error) if not isinstance(each, Exception)]
    if special and all(isinstance(each, asyncio.CancelledError) for each in special):
        raise CallCancelled(
            "the function raised CancelledError, perhaps by awaiting a task that it had cancelled"
        ) from error


@contextmanager
def _killing_children(deadline: Deadline) -> Iterator[None]:
    """Kill the processes of a call in this thread when it is overdue; it mostly waits for them."""
    ended = thread_locks.Event()
    errors: list[TimeoutError] = []

    def watch() -> None:
        while not (errors or ended.wait(max(deadline.left_s(), POLL_S))):
            if deadline.left_s() <= 0:
                errors.append(deadline.error())
                deadline.children.kill()

    deadline.children.on_first = lambda: threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    except Exception:
        if not errors:
            raise
    finally:
        deadline.children.on_first = None
        ended.set()
    if errors:  # what the call has made of their deaths is no result
        raise AtMostExceeded(str(errors[0])) from errors[0]
