"""Connects the pure stocks of permits (`limit_stock`) to an `AsyncClient`.

A call takes permits in its own thread, under a mutex: a detour through the client's loop would take
longer than all the rest. The loop makes the draws, and wakes the calls that wait.
"""

# ruff: noqa: ASYNC109 - unlike asyncio.timeout, these timeouts leave a defined state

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
from raycons.client.background import background
from raycons.client.limit_stock import Call, Stock
from raycons.client.timers import Alarm
from raycons.endings import before_ray_ends
from raycons.machines.kv.quotas.messages import Draw, Rule
from raycons.member.clock import boottime

if TYPE_CHECKING:
    from raycons.client.shell import AsyncClient

ANSWER_S = 10.0  # the timeout of the cluster's answer, if the caller does not wait for permits
GIVE_BACK_S = 0.5  # how long a client that closes tries to give its permits back


class Terms(NamedTuple):
    """A quota, and the limits that a program names for it."""

    name: bytes
    rules: tuple[Rule, ...]


class _Account:
    """A stock, and what the loop keeps for it."""

    def __init__(self, terms: Terms, loop: asyncio.AbstractEventLoop, turn: _Turn) -> None:
        self.terms = terms
        self.stock = Stock(*terms, random.SystemRandom().getrandbits(62))
        self.turn = partial(turn, self)
        self.alarm = Alarm(loop, self.turn)
        self.has_turn = False  # whether the loop is about to look at it


_Turn = Callable[[_Account], None]


class Limits:
    """The permits of one client; see `of`."""

    def __init__(self, client: AsyncClient) -> None:
        self.inherited = False  # whether this is a forked child; the permits are the parent's
        self._client = client
        self._loop = asyncio.get_running_loop()
        self._mutex = threading.Lock()  # for the accounts and their stocks
        self._accounts: dict[Terms, _Account] = {}
        _all.add(self)
        before_ray_ends(_give_back)

    @classmethod
    def of(cls, client: AsyncClient) -> Limits:
        """Those of `client`; call this on its loop, or it raises WrongEventLoop."""
        _ = client.coordinator  # checks the loop
        limits: Limits | None = client.companions.get(cls)
        if limits is None:
            limits = client.companions[cls] = cls(client)
        return limits

    # --- calls ------------------------------------------------------------------------------------

    def take(self, terms: Terms, permits: int, timeout: float | None) -> bool:
        """Take permits in a thread other than the loop's. `timeout` 0: only if they are free."""
        taken = self._take_at_once(terms, permits, timeout)
        if taken is not None:
            return taken
        background().check_wait()
        woken: queue.SimpleQueue[None] = queue.SimpleQueue()
        call = Call(permits, boottime(), timeout != 0, partial(woken.put, None))
        deadline = call.since + _wait_s(timeout)
        # A C function, so its effect comes before an interrupt: see `interrupts`.
        leave = partial(self._loop.call_soon_threadsafe, self._leave, terms, call)
        try:
            account = self._join(terms, call)
            while (taken := self._claim(account, call)) is None:
                left_s = deadline - boottime()
                if left_s <= 0:
                    return _timed_out(call)
                with contextlib.suppress(queue.Empty):
                    woken.get(timeout=min(left_s, threading.TIMEOUT_MAX))
            return taken
        finally:
            leave()

    async def take_on_loop(self, terms: Terms, permits: int, timeout: float | None) -> bool:
        """As `take`, in a task of the client's loop."""
        taken = self._take_at_once(terms, permits, timeout)
        if taken is not None:
            return taken
        woken = asyncio.Event()
        call = Call(permits, boottime(), timeout != 0, woken.set)
        wait_s = _wait_s(timeout)
        try:
            account = self._join(terms, call)
            async with asyncio.timeout(None if wait_s == math.inf else wait_s):
                while (taken := self._claim(account, call)) is None:
                    await woken.wait()
                    woken.clear()
            return taken
        except TimeoutError:
            return _timed_out(call)
        finally:
            if not self._loop.is_closed():  # otherwise the task is being collected
                self._leave(terms, call)

    def _take_at_once(self, terms: Terms, permits: int, timeout: float | None) -> bool | None:
        """Whether the call has its permits; None: it has to wait for the cluster."""
        with self._mutex:
            account = self._accounts.get(terms)
            if account is None:
                return None
            stock, now = account.stock, boottime()
            if not stock.take(permits, now):
                return False if timeout == 0 and stock.lacks(permits, now) else None
            if stock.is_low:
                self._schedule(account)
            return True

    def _join(self, terms: Terms, call: Call) -> _Account:
        with self._mutex:
            account = self._accounts.get(terms)
            if account is None:
                account = self._accounts[terms] = _Account(terms, self._loop, self._turn)
            account.stock.join(call)
            self._schedule(account)
            return account

    def _claim(self, account: _Account, call: Call) -> bool | None:
        """Whether the call has its permits; None: it goes on waiting."""
        with self._mutex:
            if isinstance(call.refusal, Exception):
                raise type(call.refusal)(*call.refusal.args)  # not one that other calls raise, too
            if call.refusal:
                return False
            return account.stock.claim(call, boottime()) or None

    def _leave(self, terms: Terms, call: Call) -> None:
        with self._mutex:
            account = self._accounts.get(terms)
            if account is not None:
                account.stock.leave(call)
                self._schedule(account)

    def _schedule(self, account: _Account) -> None:
        """Have the loop look at the account; call this under the mutex, which `_turn` waits for."""
        if not account.has_turn:
            self._loop.call_soon_threadsafe(account.turn)
            account.has_turn = True

    # --- on the loop ------------------------------------------------------------------------------

    def _turn(self, account: _Account) -> None:
        """Wake the calls that the stock can serve, and draw if that is due."""
        stock, asked = account.stock, None
        with self._mutex:
            account.has_turn = False
            if self._accounts.get(account.terms) is not account:
                return
            now = boottime()
            if stock.unused_at <= now:
                del self._accounts[account.terms]
                account.alarm.cancel()
                return
            if stock.due_at(now) <= now:
                asked = stock.draw(now)
            for call in stock.served(now):
                call.wake()
            next_at = min(stock.due_at(now), stock.unused_at)
        if next_at < account.alarm.due:
            account.alarm.set(next_at)
        if asked is not None:
            self._send(asked).add_done_callback(partial(self._answered, account, asked))

    def _send(self, asked: Draw) -> asyncio.Future[Any]:
        try:
            done: asyncio.Future[Any] = self._client.begin(asked).done
        except errors.RayconsError as error:
            done = self._loop.create_future()
            done.set_exception(error)
        return done

    def _answered(self, account: _Account, asked: Draw, done: asyncio.Future[Any]) -> None:
        with self._mutex:
            for call in account.stock.answered(
                asked, done.exception() or done.result(), boottime()
            ):
                call.wake()
        self._turn(account)

    def give_back(self) -> concurrent.futures.Future[None] | None:
        """Give back the stocks at the end of the program, from another thread than the loop's."""
        if not self._loop.is_running():
            return None
        return asyncio.run_coroutine_threadsafe(self.end(None), self._loop)

    async def end(self, error: Exception | None) -> None:
        """Give back all stocks. Without an `error` for them, calls that wait keep theirs."""
        draws = []
        with self._mutex:
            for account in [*self._accounts.values()]:
                stock = account.stock
                if error is None and stock.has_calls:
                    continue
                del self._accounts[account.terms]
                account.alarm.cancel()
                draws.append(stock.last_draw(boottime()))
                for call in [] if error is None else stock.fail(error):
                    call.wake()
        sent = [self._send(asked) for asked in draws if asked is not None]
        if sent:
            await asyncio.wait([asyncio.gather(*sent, return_exceptions=True)], timeout=GIVE_BACK_S)


async def close_limits(client: AsyncClient, lost: errors.ClusterLost | None) -> None:
    """End the calls of a client that closes, and give back its stocks, for `GIVE_BACK_S` at most.

    `lost`: why there is no cluster any more.
    """
    limits: Limits | None = client.companions.get(Limits)
    if limits is not None:
        await limits.end(lost or errors.Closed("the handle was closed; no permit was taken"))


def _wait_s(timeout: float | None) -> float:
    return math.inf if timeout is None or timeout > threading.TIMEOUT_MAX else timeout or ANSWER_S


def _timed_out(call: Call) -> bool:
    if call.patient:
        return False
    raise errors.Unavailable(
        f"the cluster did not answer within {ANSWER_S:g} s whether permits are free; none were"
        " taken: a majority of the members may be down"
    ) from None


_all: weakref.WeakSet[Limits] = weakref.WeakSet()


def _forget_after_fork() -> None:
    for each in _all:
        each.inherited = True
    _all.clear()


os.register_at_fork(after_in_child=_forget_after_fork)


def _give_back() -> None:
    """Give back what this program has in stock when it ends; otherwise that counts as used."""
    ending = [each.give_back() for each in [*_all]]
    concurrent.futures.wait([each for each in ending if each], timeout=2 * GIVE_BACK_S)
