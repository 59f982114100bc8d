"""The thread that runs the methods of a durable actor, one by one.

It has an event loop of its own, for methods that are coroutines. Another thread (`runner`) commits
and answers, so a method may wait for the answer to an earlier call.

Rules of this file
- No loop seems to run during the user's ordinary code, which may thus call `asyncio.run`. That code
  runs in callbacks, because Python 3.14 starts no task inside another one.
- All of the user's code shares one context, as it would in the main thread of an ordinary actor:
  the precision that a method gives to `decimal` applies to later methods, too.
"""

import asyncio
import contextlib
import contextvars
import logging
import os
import threading
from asyncio import events
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any

import uvloop

from raycons.features.durable_actors import maps
from raycons.features.durable_actors.core import ActorCall, ActorCommit, ActorCore, as_raisable
from raycons.features.durable_actors.waits import AwaitedCall, awaited_calls
from raycons.features.once.wait_warnings import actor
from raycons.util import thread_locks

log = logging.getLogger(__name__)


SWEEP_S = 1.0  # how often changes by threads and tasks of the actor are looked for
_INTERNAL = ("raycons", "uvloop", "asyncio", "AsyncIO")  # begin the names of threads


class MethodThread:
    """Runs the user's code; other threads call `run_setup`, `run` and `committed`."""

    def __init__(self, name: str, ended: Callable[[], None]) -> None:
        """`ended` is called in this thread after each call."""
        self._name = name
        self.running: ActorCall | None = None  # until its method has ended
        self._ended = ended
        self._actor: ActorCore
        self._inbox: deque[ActorCall] = deque()
        self._committed: deque[maps.Changes] = deque()  # which the actor has not been told of
        self._woken = False  # whether the loop will look into the inbox
        self._coroutine: asyncio.Task[None] | None = None  # the method that runs, if it is one
        self._end: Callable[[], None]  # records the result of this coroutine
        self._context = contextvars.Context()
        self._context.run(actor.set, name)
        self._loop = uvloop.new_event_loop()
        self._thread = threading.Thread(target=self._run_loop, daemon=True)
        self._thread.start()
        self._others = set(threading.enumerate())  # that the user's code has not started
        self._quiet = threading.active_count()  # the number of threads without those
        self._has_company = False  # whether the user's code may have run between calls

    async def run_setup[T](self, code: Callable[[], T]) -> T:
        """Run the code that loads or creates the object, before any method."""
        done: Future[T] = thread_locks.Future()

        def run() -> None:
            try:
                done.set_result(_outside_of_loop(code))
            except BaseException as error:  # noqa: BLE001  the caller gets it
                done.set_exception(as_raisable("the start of the actor", error))

        self._loop.call_soon_threadsafe(run, context=self._context)
        return await asyncio.wrap_future(done)

    def run(self, actor: ActorCore, calls: Iterable[ActorCall]) -> None:
        """Run these calls after all earlier ones."""
        self._actor = actor
        self._inbox += calls
        if self._inbox and not self._woken:
            self._woken = True
            self._loop.call_soon_threadsafe(self._wake, context=self._context)

    def start_background_checks(self, actor: ActorCore) -> None:
        """From now on, store what threads and tasks of the actor change between its calls."""
        self._actor = actor
        self._loop.call_soon_threadsafe(self._check_background_changes, context=self._context)

    def committed(self, commit: ActorCommit) -> None:
        self._committed += [call.entries for call in commit.calls if call.entries]

    def queue(self) -> list[ActorCall]:
        """The calls that wait until the running one has ended."""
        return list(self._inbox)

    def cancel_call(self, call: ActorCall) -> bool:
        """Do not run this call; returns False if that is too late."""
        try:
            self._inbox.remove(call)
        except ValueError:
            return False
        return True

    def awaited_calls(self) -> set[AwaitedCall]:
        """The calls for whose answers the running method waits."""
        return awaited_calls(self._thread, self._coroutine)

    # --- this thread ------------------------------------------------------------------------------

    def _run_loop(self) -> None:
        asyncio.set_event_loop(self._loop)
        while True:  # a task that the user's code began ends the loop if it exits
            with contextlib.suppress(SystemExit, KeyboardInterrupt):
                self._loop.run_forever()

    def _wake(self) -> None:
        self._woken = False
        if self._coroutine is None:
            self._drain_inbox()

    def _drain_inbox(self, ended: asyncio.Task[None] | None = None) -> None:
        """Run the calls in the inbox until one is a coroutine; the last such one has `ended`."""
        try:
            if ended is not None:
                self._coroutine = None
                _outside_of_loop(self._end)
                del self._end  # with the call's arguments
                self.running = None
                self._ended()
            while self._inbox and self._coroutine is None:
                self.running = call = self._inbox.popleft()
                while self._committed:
                    self._actor.committed(self._committed.popleft())
                if self._has_company:  # else a call that fails would undo changes of others
                    _outside_of_loop(self._actor.collect_background_changes)
                coroutine = _outside_of_loop(partial(self._actor.run, call))
                if coroutine is None:
                    self.running = None
                    self._ended()
                else:
                    self._end = partial(self._actor.fail, call, asyncio.CancelledError())
                    waiting = self._wait(call, coroutine)  # does not begin if it is cancelled now
                    self._coroutine = self._loop.create_task(waiting, context=self._context)
                    self._coroutine.add_done_callback(self._drain_inbox, context=self._context)
            if threading.active_count() > self._quiet:
                self._has_company = True
        except BaseException:  # from `__restore__`, for example
            log.exception("event=actor-gives-up name=%s", self._name)
            os._exit(1)  # without this callback, callers would wait forever

    def _check_background_changes(self) -> None:
        if self._coroutine is None:
            threads = threading.enumerate()
            has_company = bool(asyncio.all_tasks(self._loop)) or any(
                thread not in self._others and not thread.name.startswith(_INTERNAL)
                for thread in threads
            )
            if (has_company or self._has_company) and _outside_of_loop(
                self._actor.collect_background_changes
            ):
                self._ended()
            self._has_company = has_company
            self._quiet = len(threads)
        self._loop.call_later(SWEEP_S, self._check_background_changes, context=self._context)

    async def _wait(self, call: ActorCall, coroutine: Coroutine[Any, Any, Any]) -> None:
        """Wait for a method that is a coroutine."""
        try:
            result = await coroutine
        except BaseException as error:  # noqa: BLE001  the caller raises it
            self._end = partial(self._actor.fail, call, error)
        else:
            self._end = partial(self._actor.finish, call, result)


def _outside_of_loop[T](call: Callable[[], T]) -> T:
    """Call a user's function as if no event loop ran in this thread, so that it can run its own."""
    loop = events._get_running_loop()
    events._set_running_loop(None)
    try:
        return call()
    finally:
        events._set_running_loop(loop)
