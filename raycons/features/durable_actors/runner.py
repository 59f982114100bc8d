"""Runs the calls of a durable actor. Three threads share the work:

Ray's event loop             receives the calls, and sends the answers
the loop of `ActorRunner`    puts the calls in order, commits the changes of all that ended since
                             the last commit, and answers them
the loop of `MethodThread`   runs them one by one

`core` has the rules. If a commit fails, the object differs from the stored state. So the process
ends, and Ray restarts the actor, which loads that state. A repeated call then gets the committed
answer, if there is one.
"""

import asyncio
import contextvars
import logging
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple

import uvloop

from raycons.errors import NotApplied
from raycons.features.durable_actors.core import ActorCall, ActorCore
from raycons.features.durable_actors.deadlock_detector import DeadlockDetector
from raycons.features.durable_actors.deadlocks import WaitCycle, WaitEdge
from raycons.features.durable_actors.methods import MethodThread
from raycons.features.durable_actors.order import MISSING_S, UNKNOWN_CALLER_S, CallSequencer
from raycons.features.durable_actors.results import CallId
from raycons.features.durable_actors.start import RunOnMethodThread
from raycons.features.durable_actors.storage import ActorStorage, Superseded
from raycons.runtime.member.ray_support.death_notices import claim_worker
from raycons.runtime.serialization.pickles import loads

log = logging.getLogger(__name__)

REORDER_S = 60.0  # how long a call waits at most while older ones still arrive
EXIT_GRACE_S = 0.5  # for errors to reach the callers before the process ends


class CallRequest(NamedTuple):
    """A call as it arrives."""

    call: ActorCall
    previous: int  # the number of the caller's previous call
    answer: asyncio.Future[Any]  # of Ray's event loop
    context: contextvars.Context | None = None  # in which Ray knows the id of its task


Answers = list[tuple[CallRequest, Any, BaseException | None]]
Opening = Callable[[RunOnMethodThread], Coroutine[Any, Any, tuple[ActorCore, ActorStorage]]]


class ActorRunner:
    """Runs the calls of a durable actor; see the docstring of this module."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._arrived: deque[CallRequest] = deque()
        self._woken = False  # whether the loop will look at the arrived requests
        self._waiting: dict[CallId, list[CallRequest]] = {}  # for the answer to each call
        self._order: CallSequencer[ActorCall | None]
        self._last_arrival = 0.0
        self._early_us = 0  # calls up to this number may have waited for the start
        self._last_late = 0.0  # when one of these last arrived after a newer one of the same caller
        self._loop = uvloop.new_event_loop()
        self._methods = MethodThread(name, self._call_ended)
        self._detector = DeadlockDetector(
            name, self._methods, self._ray_task_ids, self._break_deadlock
        )
        self._asked = False  # whether the loop will begin commits
        self._leaves = False  # whether the process ends, and commits no more
        self._commits: asyncio.Task[None] | None = None
        self._actor: ActorCore
        self._storage: ActorStorage

    def start(self, open_actor: Opening) -> None:
        """Start the thread and open the actor. Raises the same as `open_actor`."""
        claim_worker()
        threading.Thread(target=self._run_loop, name="raycons-runner", daemon=True).start()
        opening = open_actor(self._methods.run_setup)
        self._actor, self._storage = asyncio.run_coroutine_threadsafe(opening, self._loop).result()
        self._order = CallSequencer(restarted=self._actor.restarted)
        self._early_us = time.time_ns() // 1000 + int(MISSING_S * 1e6)
        self._methods.start_background_checks(self._actor)

    def run(self, request: CallRequest) -> None:
        """Run a call once, and set its answer; for Ray's event loop."""
        self._arrived.append(request)
        if not self._woken:
            self._woken = True
            self._loop.call_soon_threadsafe(self._drain_inbox)

    # --- arrivals ---------------------------------------------------------------------------------

    def _run_loop(self) -> None:
        asyncio.set_event_loop(self._loop)
        self._loop.run_forever()

    def _drain_inbox(self) -> None:
        self._woken = False
        if self._arrived:
            self._last_arrival = self._loop.time()
        while self._arrived:
            self._enqueue(self._arrived.popleft())

    def _enqueue(self, request: CallRequest) -> None:
        """Queue a call. One with an answer keeps its place in the order, but does not run."""
        call: ActorCall | None = request.call
        id = request.call.id
        if id in self._waiting:
            self._waiting[id].append(request)
            call = None
        else:
            try:
                answer = self._actor.find_answer(request.call)
                if answer is None:
                    self._waiting[id] = [request]
                else:
                    call = None
                    ray_loop = request.answer.get_loop()
                    ray_loop.call_soon_threadsafe(_deliver_stored, request, answer)
            except Exception as error:  # noqa: BLE001  the caller gets it
                call = None
                _set_results([(request, None, error)])
        previous = request.previous
        if request.call.is_retry or self._actor.has_run(CallId(id.caller, previous)):
            previous = 0
        if id.number < self._early_us and self._order.is_late(id):
            self._last_late = self._last_arrival
        ready, wait_s = self._order.arrived(id, previous, call)
        self._run(ready)
        if not ready:
            arrived = self._last_arrival
            self._loop.call_later(wait_s, self._release, id, previous, wait_s, arrived)

    def _release(self, place: CallId, previous: int, wait_s: float, arrived: float) -> None:
        """Run a call although the one before it is missing.

        While Ray starts the calls that waited for the actor, in disorder, wait for the missing one.
        After a restart, the one before the first has probably been answered, so the wait ends when
        no calls arrive. But Ray still has to send those that are missing between others.
        """
        if not self._order.is_awaited(place.caller, previous):
            return
        self._drain_inbox()  # the missing call may be among them
        now, recent = self._loop.time(), self._last_late
        if wait_s == UNKNOWN_CALLER_S and now < arrived + MISSING_S:
            recent = self._last_arrival
        wait_until = recent + wait_s
        if wait_until <= now < max(arrived, self._last_late) + MISSING_S:
            if self._order.has_gaps(place.caller):
                wait_until = now + UNKNOWN_CALLER_S
        wait_until = min(arrived + REORDER_S, wait_until)
        if now < wait_until:
            self._loop.call_at(wait_until, self._release, place, previous, wait_s, arrived)
            return
        self._run(self._order.release(place, previous))

    def _run(self, calls: list[ActorCall | None]) -> None:
        new = [call for call in calls if call is not None]
        if new:
            self._methods.run(self._actor, new)
            self._detector.start()

    def _answer(self, calls: list[ActorCall]) -> None:
        _set_results(
            [
                (request, call.result, call.error)
                for call in calls
                for request in self._waiting.pop(call.id, ())  # nobody waits for a sweep
            ]
        )

    async def _fail(self, error: Exception) -> None:
        """Fail all calls in progress, and end the process.

        If a newer copy serves, `Host.call` ends this one: Ray would restart it after `os._exit`.
        """
        while True:
            # They remain in `_waiting`: a repeated one must not find its uncommitted answer.
            waiting = [request for requests in self._waiting.values() for request in requests]
            _set_results([(request, None, error) for request in waiting])
            await asyncio.sleep(EXIT_GRACE_S)
            if not isinstance(error, Superseded):
                os._exit(1)

    # --- methods that cannot end ------------------------------------------------------------------

    async def continue_search(self, task: str, steps: list[WaitEdge]) -> WaitCycle | None:
        """See DeadlockDetector; from any event loop."""
        found = asyncio.run_coroutine_threadsafe(
            self._detector.continue_search(task, steps), self._loop
        )
        return await asyncio.wrap_future(found)

    async def request_exit(self) -> None:
        """End the process soon, so that Ray starts the actor again; from any event loop.

        The method that runs, which may hang, is answered with an error, and changes nothing. Ray
        repeats all other calls.
        """
        ended = asyncio.run_coroutine_threadsafe(self._exit(), self._loop)
        await asyncio.wrap_future(ended)

    async def _exit(self) -> None:
        self._leaves = True
        if self._commits is not None:
            await asyncio.wait({self._commits})
        running = self._methods.running  # even if it ends now, its changes are not committed
        if running is not None:
            error = NotApplied(
                f"durable actor {self._name!r} was restarted while {running.method} was running, "
                "so this call changed none of its fields"
            )
            same = [call for call in self._methods.queue() if call.key and call.key == running.key]
            for call in running, *same:  # these would hang, too
                _set_results([(each, None, error) for each in self._waiting.pop(call.id, [])])
        self._loop.call_later(EXIT_GRACE_S, os._exit, 1)

    def _ray_task_ids(self, call: ActorCall) -> list[str]:
        """The ids that Ray gave this call, once for each time that it arrived."""
        return [_ray_task_id(request) for request in self._waiting.get(call.id, [])]

    def _break_deadlock(self, cycle: WaitCycle) -> None:
        """Answer the call for which a cycle of methods waits with an error, and do not run it."""
        for call in self._methods.queue():
            requests = self._waiting.get(call.id, [])
            for request in requests:
                if _ray_task_id(request) != cycle.task:
                    continue
                if len(requests) == 1:  # else Ray has sent the same call again
                    if not self._methods.cancel_call(call):
                        return
                    del self._waiting[call.id]
                requests.remove(request)
                _set_results([(request, None, cycle.error(f"{self._name}.{call.method}"))])
                return

    # --- commits ----------------------------------------------------------------------------------

    def _call_ended(self) -> None:
        """Have the loop commit the call; from the methods' thread."""
        if not self._asked:
            self._asked = True
            self._loop.call_soon_threadsafe(self._begin_commits)

    def _begin_commits(self) -> None:
        self._asked = False
        if self._commits is None:
            self._commits = self._loop.create_task(self._commit_all())

    async def _commit_all(self) -> None:
        while not self._leaves and (commit := self._actor.next_commit()) is not None:
            try:
                if commit.batch:
                    await self._storage.commit(commit.batch)
                else:
                    await self._storage.check_not_superseded()
            except Exception as error:  # noqa: BLE001  nothing in memory can be relied on
                log.warning("event=actor-gives-up name=%s error=%r", self._name, error)
                if not isinstance(error, NotApplied | Superseded):
                    os._exit(1)  # the next incarnation knows the outcome, and answers
                await self._fail(error)
            self._methods.committed(commit)
            self._answer(commit.calls)
        self._commits = None


def _ray_task_id(request: CallRequest) -> str:
    import ray

    read = ray.get_runtime_context().get_task_id
    return (request.context.run(read) if request.context is not None else None) or ""


def _set_results(answers: Answers) -> None:
    """Set the answers of some requests, on Ray's event loop."""
    if answers:
        answers[0][0].answer.get_loop().call_soon_threadsafe(_deliver, answers)


def _deliver_stored(request: CallRequest, pickled: bytes) -> None:
    """Answer a repeated call. Ray's loop unpickles, as for arguments: ours has to commit."""
    try:
        _deliver([(request, loads(pickled), None)])
    except Exception as error:  # noqa: BLE001  from the user's classes
        _deliver([(request, None, error)])


def _deliver(answers: Answers) -> None:
    for request, result, error in answers:
        if request.answer.done():
            continue  # the call was cancelled
        if error is None:
            request.answer.set_result(result)
        else:
            request.answer.set_exception(error)
