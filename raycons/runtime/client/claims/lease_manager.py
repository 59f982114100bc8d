"""Connects the pure `leases` and `claim_session` to an `AsyncClient`."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import os
import socket
import sys
import weakref
from asyncio import Future
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from raycons.errors import ClusterLost, RayconsError
from raycons.runtime.client.claims.claim_session import ClaimSession
from raycons.runtime.client.claims.direct_claims import DirectClaims
from raycons.runtime.client.claims.leases import Callback, LeaseKeeper
from raycons.runtime.client.requests.direct_calls import DirectCommand
from raycons.runtime.client.timers import call_later
from raycons.runtime.exit_hooks import before_ray_ends, others_run
from raycons.runtime.member.clock import boottime
from raycons.runtime.state_machines.kv.formats import Coordination, Question
from raycons.util.formatting import printable

if TYPE_CHECKING:
    from raycons.runtime.client.shell import AsyncClient

# The leader ends a client's leases when the client has been disconnected for this long: it may be
# alive, and connect again. If its process ran on the leader's host and has ended, the leader sees
# this, and does not wait.
GRACE_S = 0.25
END_LEASES_S = 0.5  # how long a client that closes tries to end its leases


class LeaseOwner(msgspec.Struct, frozen=True):
    """The program that holds a lease, as other programs see it."""

    host: str
    pid: int
    program: str

    @classmethod
    def this_process(cls) -> LeaseOwner:
        program = os.path.basename(sys.argv[0] if sys.argv and sys.argv[0] else sys.executable)
        return cls(socket.gethostname()[:64], os.getpid(), printable(program)[:64])


def owner_of(description: bytes) -> LeaseOwner:
    """The program in the description of a lease; an empty one if another release wrote that."""
    try:
        return msgspec.msgpack.decode(description, type=LeaseOwner)
    except msgspec.DecodeError:
        return LeaseOwner("", 0, "")


class LeaseManager:
    """The leases and claims of one client."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self.loop = asyncio.get_running_loop()
        self.under_way: set[Future[Any]] = set()  # operations only, without questions
        self.leases = LeaseKeeper(self, msgspec.msgpack.encode(LeaseOwner.this_process()))
        self.claim_session = ClaimSession(self, self.leases, cluster=client.cluster)
        self.direct = DirectClaims(self, client)
        _coordinators.add(self)
        before_ray_ends(_release_at_exit)

    async def close(self, lost: ClusterLost | None = None) -> None:
        """End all leases, and wait up to `END_LEASES_S` until the cluster has ended them, too.

        `lost`: why there is no cluster any more.
        """
        self.claim_session.close(lost)
        self.leases.close()
        if self.under_way:
            await asyncio.wait(self.under_way, timeout=END_LEASES_S)

    def release_at_exit(self) -> concurrent.futures.Future[None] | None:
        """As `close`, at the end of the program, and from another thread than the loop's."""
        if not self.loop.is_running():
            return None
        return asyncio.run_coroutine_threadsafe(self._release_at_exit(), self.loop)

    async def _release_at_exit(self) -> None:
        self.leases.release_at_exit()
        await self._client.end_claims()  # a later step of the program can begin new ones

    def adopt(self, command: DirectCommand, timeout_s: float) -> list[Future[Any]]:
        """The outcomes of the operations that a thread has sent."""
        futures = [self.loop.create_future() for _ in command.operations]
        outcomes = command.results
        if not outcomes:
            try:
                self._client.begin_adopted(command, timeout_s, futures)
            except RayconsError as error:
                outcomes = (error,) * len(futures)
        for future, outcome in zip(futures, outcomes, strict=False):
            future.set_result(outcome)
        return futures

    def follow(self, done: Future[Any], then: Callback) -> None:
        """Call `then` with the result of an operation, or with its exception."""
        self.under_way.add(done)
        done.add_done_callback(partial(self._answered, then))

    def _answered(self, then: Callback, done: Future[Any]) -> None:
        self.under_way.discard(done)
        then(_outcome(done))

    # --- LeaseEnvironment -------------------------------------------------------------------------

    def now(self) -> float:
        return boottime()

    def call_later(self, seconds: float, call: Callable[[], None]) -> None:
        call_later(self.loop, seconds, call)

    def submit(self, operation: Coordination, timeout_s: float, then: Callback) -> None:
        if self.direct.has_missed_call:
            self.direct.has_missed_call = False
            self._client.direct.note_missed_call()
        try:
            done = self._client.begin(operation, timeout_s).done
        except RayconsError as error:
            self.loop.call_soon(then, error)
            return
        self.follow(done, then)

    def ask(self, question: Question, then: Callback) -> None:
        try:
            done = self._client.begin_question(question).done
        except RayconsError as error:
            self.loop.call_soon(then, error)
            return
        done.add_done_callback(lambda done: then(_outcome(done)))

    def report_held_leases(self, leases: tuple[int, ...]) -> None:
        with contextlib.suppress(ClusterLost):
            self._client.report_held_leases(msgspec.msgpack.encode(leases))

    def grace_s(self) -> float:
        return GRACE_S


_coordinators: weakref.WeakSet[LeaseManager] = weakref.WeakSet()
os.register_at_fork(after_in_child=_coordinators.clear)  # the parent still holds everything


def _release_at_exit() -> None:
    """Release what this program holds when it ends, before it leaves Ray.

    Otherwise others would wait while Ray ends, and over actor calls until the leases run out. But a
    daemon thread works until the process is gone, so what it may hold ends with the process.
    """
    if not others_run():
        ending = [each.release_at_exit() for each in [*_coordinators]]
        concurrent.futures.wait([each for each in ending if each], timeout=2 * END_LEASES_S)


def _outcome(done: Future[Any]) -> Any:
    return done.exception() or done.result()
