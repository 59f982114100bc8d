"""Connects the pure pools of permits (`permit_pool`) to an `AsyncClient`.

A call takes permits in its own thread, under a mutex: a detour through the client's loop would take
longer than all the rest. The loop makes the requests, and wakes the calls that wait.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import math
import os
import queue
import random
import threading
import weakref
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from raycons import errors
from raycons.features.rate_limits.permit_pool import (
    POSTPONED_S,
    RETRY_S,
    SHORT_IDLE_S,
    PermitPool,
    PermitReceipt,
    PermitWaiter,
)
from raycons.features.user_functions.deadlines import clock_stopped
from raycons.runtime.client.background import MAX_SLEEP_S, AwaitedCall, background
from raycons.runtime.client.names import decode_name
from raycons.runtime.client.timers import ResettableTimer
from raycons.runtime.exit_hooks import before_ray_ends
from raycons.runtime.green_threads import new_lock, new_mailbox
from raycons.runtime.member.clock import boottime
from raycons.runtime.state_machines.kv.rate_limits.messages import (
    BorrowPermits,
    BorrowPostponed,
    CorrectUsage,
    RateRule,
)
from raycons.util.backoff import doubled

if TYPE_CHECKING:
    from raycons.runtime.client.shell import AsyncClient

# The timeout of the cluster's answer, if the caller does not wait for permits.
REPLY_TIMEOUT_S = 10.0
RETURN_TIMEOUT_S = 0.5  # how long a client that closes tries to give its permits back

# Set in a process that may be killed. Each request asks it whether to borrow ahead of the calls.
may_keep_stock: Callable[[], bool] | None = None


class RateLimitSpec(NamedTuple):
    """The name of a rate limit, and the rules that a program gives for it."""

    name: bytes
    rules: tuple[RateRule, ...]


class PermitRequest:
    """The checked arguments of a call; `receipt` is filled in if it gets its permits."""

    __slots__ = ("permits", "receipt", "timeout", "waits")

    def __init__(self, permits: int, blocking: bool = True, timeout: float | None = None) -> None:
        self.permits = permits
        self.waits = blocking and timeout != 0  # otherwise only for the cluster's answer
        self.timeout = timeout
        self.receipt: PermitReceipt | None = None

    @property
    def wait_s(self) -> float:
        """For how long the call waits."""
        if not self.timeout:
            return math.inf if self.waits else REPLY_TIMEOUT_S
        return math.inf if self.timeout > threading.TIMEOUT_MAX else self.timeout


class _PoolState:
    """A pool, and what the loop keeps for it."""

    def __init__(self, terms: RateLimitSpec, loop: asyncio.AbstractEventLoop, turn: _Turn) -> None:
        self.terms = terms
        self.pool = PermitPool(*terms, random.SystemRandom().getrandbits(62))
        self.turn = partial(turn, self)
        self.alarm = ResettableTimer(loop, self.turn)
        self.has_turn = False  # whether the loop is about to look at it


_Turn = Callable[[_PoolState], None]


class PermitPools:
    """The permits of one client; see `of`."""

    def __init__(self, client: AsyncClient) -> None:
        self.inherited = False  # whether this is a forked child; the permits are the parent's
        self._client = client
        self._loop = asyncio.get_running_loop()
        self._mutex = new_lock()  # for the accounts and their pools
        self._accounts: dict[RateLimitSpec, _PoolState] = {}
        self._last_draws: set[BorrowPermits] = set()  # of removed accounts, until they are answered
        self._is_watched = False  # see `_watch_loop`
        _all.add(self)
        before_ray_ends(return_unused_permits)

    @classmethod
    def of(cls, client: AsyncClient) -> PermitPools:
        """Those of `client`; call this on its loop, or it raises WrongEventLoop."""
        _ = client.coordinator  # checks the loop
        limits: PermitPools | None = client.companions.get(cls)
        if limits is None:
            limits = client.companions[cls] = cls(client)
            client.before_close.append(limits._end_with_client)
        return limits

    def awaited(self) -> list[bytes]:
        """The name of its rate limit for each call that waits."""
        with self._mutex:
            return [
                terms.name for terms, it in self._accounts.items() for _ in range(it.pool.calls)
            ]

    async def _end_with_client(self, lost: errors.ClusterLost | None) -> None:
        """End the calls, and give back the pools, for `RETURN_TIMEOUT_S` at most."""
        await self.close(lost or errors.Closed("the handle was closed; no permit was taken"))

    # --- calls ------------------------------------------------------------------------------------

    def take(self, terms: RateLimitSpec, request: PermitRequest) -> bool:
        """Take permits in a thread other than the loop's."""
        taken = self._try_take(terms, request)
        if taken is not None:
            return taken
        background().check_wait()
        woken = new_mailbox()
        call = PermitWaiter(request.permits, boottime(), request.waits, partial(woken.put, None))
        deadline = call.since + request.wait_s
        # A C function, so its effect comes before an interrupt: see `interrupts`.
        leave = partial(self._loop.call_soon_threadsafe, self._dequeue, terms, call)
        try:
            account = self._enqueue(terms, call)
            while (taken := self._claim(account, call, request.receipt)) is None:
                left_s = deadline - boottime()
                if left_s <= 0:
                    return _timed_out(request)
                with contextlib.suppress(queue.Empty), clock_stopped():
                    woken.get(timeout=min(left_s, MAX_SLEEP_S))
            return taken
        finally:
            leave()

    async def take_awaited(self, terms: RateLimitSpec, request: PermitRequest) -> bool:
        """As `take`, in a task of any event loop."""
        taken = self._try_take(terms, request)
        if taken is not None:
            return taken
        woken, loop = asyncio.Event(), asyncio.get_running_loop()
        wake = woken.set if loop is self._loop else partial(_set_on, loop, woken)
        call = PermitWaiter(request.permits, boottime(), request.waits, wake)
        limit = asyncio.timeout(None if request.wait_s == math.inf else request.wait_s)
        try:
            account = self._enqueue(terms, call)
            async with limit:
                while (taken := self._claim(account, call, request.receipt)) is None:
                    with clock_stopped():
                        await woken.wait()
                    woken.clear()
            return taken
        except TimeoutError:
            if not limit.expired():
                raise
            return _timed_out(request)
        finally:
            if not self._loop.is_closed():  # otherwise the task is being collected
                self._dequeue(terms, call)

    async def correct(
        self, terms: RateLimitSpec, receipt: PermitReceipt, permits: int, timeout: float | None
    ) -> None:
        """Add permits to those of a call, or remove some; raises the same as any write."""
        if asyncio.get_running_loop() is not self._loop:
            await AwaitedCall(self.correct(terms, receipt, permits, timeout)).run(background())
            return
        asked = CorrectUsage(*terms, permits, receipt.borrower, receipt.used, receipt.lent_us)
        timeout = left_s = self._client.settings.timeout_s if timeout is None else timeout
        deadline, pause_s = boottime() + timeout, POSTPONED_S
        while True:
            if permits < 0:
                self._update(terms, lambda pool: pool.request_report(receipt))
            if not isinstance(await self._client.submit(asked, left_s), BorrowPostponed):
                break
            await asyncio.sleep(pause_s)
            left_s, pause_s = deadline - boottime(), doubled(pause_s, RETRY_S)
            if left_s <= 0:
                raise errors.Unavailable.timed_out(
                    f"the cluster did not accept the correction within {timeout:g} s; nothing was"
                    " changed"
                )
        self._update(terms, lambda pool: pool.corrected(permits))

    def _update(self, terms: RateLimitSpec, change: Callable[[PermitPool], None]) -> None:
        """Change a pool, if there is one, and borrow at once if that is due; on the loop."""
        with self._mutex:
            account = self._accounts.get(terms)
            if account is None:
                return
            change(account.pool)
        self._process(account)

    def _try_take(self, terms: RateLimitSpec, request: PermitRequest) -> bool | None:
        """Whether the call has its permits; None: it has to wait for the cluster."""
        with self._mutex:
            account = self._accounts.get(terms)
            if account is None:
                return None
            pool, now = account.pool, boottime()
            if not pool.take(request.permits, now):
                is_refused = not request.waits and pool.is_known_exhausted(request.permits, now)
                return False if is_refused else None
            if request.receipt is not None:
                pool.fill_receipt(request.receipt)
            if pool.is_low:
                self._schedule(account)
            return True

    def _enqueue(self, terms: RateLimitSpec, call: PermitWaiter) -> _PoolState:
        with self._mutex:
            account = self._accounts.get(terms)
            if account is None:
                account = self._accounts[terms] = _PoolState(terms, self._loop, self._process)
            account.pool.enqueue(call)
            self._schedule(account)
            return account

    def _claim(
        self, account: _PoolState, call: PermitWaiter, receipt: PermitReceipt | None
    ) -> bool | None:
        """Whether the call has its permits; None: it goes on waiting."""
        with self._mutex:
            if isinstance(call.refusal, Exception):
                raise type(call.refusal)(*call.refusal.args)  # not one that other calls raise, too
            if call.refusal:
                return False
            if not account.pool.claim(call, boottime()):
                return None
            if receipt is not None:
                account.pool.fill_receipt(receipt)
            return True

    def _dequeue(self, terms: RateLimitSpec, call: PermitWaiter) -> None:
        with self._mutex:
            account = self._accounts.get(terms)
            if account is not None:
                account.pool.dequeue(call)
                self._schedule(account)

    def _schedule(self, account: _PoolState) -> None:
        """Have the loop look at the account; call this under the mutex, which `_process` needs."""
        if not account.has_turn:
            self._loop.call_soon_threadsafe(account.turn)
            account.has_turn = True

    # --- on the loop ------------------------------------------------------------------------------

    def _process(self, account: _PoolState) -> None:
        """Wake the calls that the pool can serve, and borrow if that is due."""
        pool, asked = account.pool, None
        with self._mutex:
            account.has_turn = False
            if self._accounts.get(account.terms) is not account:
                return
            now = boottime()
            if pool.unused_at <= now:
                del self._accounts[account.terms]
                account.alarm.cancel()
                return
            self._watch_loop()
            if pool.due_at(now) <= now:
                asked = pool.next_borrow(now, has_stock=may_keep_stock is None or may_keep_stock())
            for call in pool.ready_waiters(now):
                call.wake()
            next_at = min(pool.due_at(now), pool.unused_at)
        if next_at < account.alarm.due:
            account.alarm.set(next_at)
        if asked is not None:
            _send(self._client, asked).add_done_callback(partial(self._answered, account, asked))

    def _answered(
        self, account: _PoolState, asked: BorrowPermits, done: asyncio.Future[Any]
    ) -> None:
        with self._mutex:
            for call in account.pool.answered(asked, done.exception() or done.result(), boottime()):
                call.wake()
        self._process(account)

    # --- giving back ------------------------------------------------------------------------------

    def return_unused(self) -> concurrent.futures.Future[None] | None:
        """Give back the pools for which no call waits, from another thread than the loop's."""
        if self._loop.is_running():
            return asyncio.run_coroutine_threadsafe(self.close(None), self._loop)
        if self._is_watched:
            return asyncio.run_coroutine_threadsafe(self._close_without_loop(), background().loop)
        return None

    async def close(self, error: Exception | None) -> None:
        """Give back all pools. Without an `error` for them, calls that wait keep theirs."""
        with self._mutex:
            for account in [*self._accounts.values()]:
                if error is not None or not account.pool.calls:
                    account.alarm.cancel()
                    self._close(account)
                    for call in [] if error is None else account.pool.fail(error):
                        call.wake()
        await self._send_final_returns(self._client)

    def _close(self, account: _PoolState) -> None:
        """Remove an account; call this under the mutex."""
        del self._accounts[account.terms]
        asked = account.pool.final_return(boottime())
        if asked is not None:
            self._last_draws.add(asked)

    async def _send_final_returns(self, client: AsyncClient) -> None:
        """They remain if this is cancelled, as at the end of `asyncio.run`. Copies do no harm."""
        with self._mutex:
            draws = [*self._last_draws]
        if draws:
            sent = asyncio.gather(*(_send(client, each) for each in draws), return_exceptions=True)
            await asyncio.wait([sent], timeout=RETURN_TIMEOUT_S)
            with self._mutex:
                self._last_draws.difference_update(draws)

    def _watch_loop(self) -> None:
        """Have raycons' own loop look whether the program's still runs; call it under the mutex.

        A program's loop may stop at any time without closing the client: in `asyncio.run`, or in an
        actor that ends.
        """
        if self._is_watched:
            return
        own = background().loop
        if self._loop is not own:
            self._is_watched = True
            own.call_soon_threadsafe(own.call_later, SHORT_IDLE_S, self._check_loop)

    def _check_loop(self) -> None:
        with self._mutex:
            self._is_watched = bool(self._last_draws or self._with_unused())
            if not self._is_watched:
                return
        looking = background().spawn(self._close_without_loop())
        looking.add_done_callback(
            lambda _: background().loop.call_later(SHORT_IDLE_S, self._check_loop)
        )

    def _with_unused(self) -> list[_PoolState]:
        """The accounts with permits that may be left over; call this under the mutex."""
        is_over = self._loop.is_closed()  # then no call that waits will return
        return [
            each
            for each in self._accounts.values()
            if each.pool.has_unused and (is_over or not each.pool.calls)
        ]

    async def _close_without_loop(self) -> None:
        """If the client's loop has stopped, give back its pools through another client."""
        with self._mutex:
            if self._loop.is_running():
                return
            for account in self._with_unused():
                self._close(account)
            client = self._client.clone() if self._last_draws else None
            if client is None:
                self._last_draws.clear()
                return
        try:
            await self._send_final_returns(client)
        finally:
            await client.close()


def _set_on(loop: asyncio.AbstractEventLoop, event: asyncio.Event) -> None:
    with contextlib.suppress(RuntimeError):  # the loop is closed
        loop.call_soon_threadsafe(event.set)


def _send(client: AsyncClient, asked: BorrowPermits) -> asyncio.Future[Any]:
    try:
        done: asyncio.Future[Any] = client.begin(asked).done
    except errors.RayconsError as error:
        done = asyncio.get_running_loop().create_future()
        done.set_exception(error)
    return done


def _timed_out(request: PermitRequest) -> bool:
    if request.waits or request.timeout:
        return False
    raise errors.Unavailable.timed_out(
        f"the cluster did not confirm within {REPLY_TIMEOUT_S:g} s whether permits are free; none "
        "were taken: a majority of the members may be down"
    ) from None


_all: weakref.WeakSet[PermitPools] = weakref.WeakSet()


def _forget_after_fork() -> None:
    global may_keep_stock
    may_keep_stock = None
    for each in _all:
        each.inherited = True
    _all.clear()


os.register_at_fork(after_in_child=_forget_after_fork)


def awaited_limiters() -> list[str]:
    """The name of its limiter for each call of this process that waits for permits."""
    return [decode_name(name) for each in [*_all] for name in each.awaited()]


def return_unused_permits() -> None:
    """Give back this process's pooled permits before it ends; otherwise they count as used."""
    ending = [each.return_unused() for each in [*_all]]
    concurrent.futures.wait([each for each in ending if each], timeout=2 * RETURN_TIMEOUT_S)
