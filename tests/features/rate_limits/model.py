"""A small world for rate limits: the shipped state machine and pools, on a virtual clock.

The world has true time, which nothing else in it can read. Every process and every leader has a
clock with an origin and a rate of its own. Each permit is noted with the true time of its use.
"""

import heapq
import itertools
import math
import random
from collections.abc import Callable
from dataclasses import astuple
from functools import partial
from typing import NamedTuple

import msgspec

from raycons import errors
from raycons.features.rate_limits.handles import rate_limit_spec
from raycons.features.rate_limits.permit_pool import PermitPool, PermitReceipt, PermitWaiter
from raycons.runtime.state_machines.contract import VERSION, Command
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.formats import AnyResults
from raycons.runtime.state_machines.kv.rate_limits.messages import (
    BorrowPermits,
    BorrowPostponed,
    CorrectUsage,
    RateRule,
)
from tests.runtime.state_machines.dict_state import DictState

TIMEOUT_S = 1.5  # of a draw
_decode = msgspec.msgpack.Decoder(AnyResults).decode


class Use(NamedTuple):
    """Permits that a call got."""

    at: float
    permits: int
    process: Process
    since: float  # when it was made


class World:
    """A group, its leader's clock, and the network."""

    def __init__(self, seed: int = 0, *, faults: bool = False) -> None:
        self.random = random.Random(seed)
        self.faults = faults
        self.mishaps = 0.0  # the share of messages that are late; half as many are lost
        self.now = 0.0
        self.state = DictState()
        self.machine = KeyValueMachine(self.state)
        self.uses: list[Use] = []
        self.entries = 0
        self.term = 1
        self._events: list[tuple[float, int, Callable[[], object]]] = []
        self._numbers = itertools.count()
        self._time_us = 0  # of the last entry
        self._led = (0.0, 0, 1.0)  # since when, from which replicated time, and at which rate
        self._ahead: list[tuple[int, tuple[float, int, float]]] = []  # terms of former leaders
        self._elect_at = 0.0
        self.after(1.0, self._propose_due)

    def after(self, seconds: float, event: Callable[[], object]) -> None:
        heapq.heappush(self._events, (self.now + seconds, next(self._numbers), event))

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        while self._events and self._events[0][0] <= end:
            self.now, _, event = heapq.heappop(self._events)
            event()
        self.now = end

    def delay_s(self) -> float:
        """Of a message."""
        if self.faults and self.random.random() < self.mishaps:
            return self.random.uniform(0, self.random.choice([0.6, 3]))
        return self.random.uniform(0.0002, 0.0008)

    def loses(self) -> bool:
        return self.faults and self.random.random() < self.mishaps / 2

    # --- the group --------------------------------------------------------------------------------

    def request(
        self, asked: BorrowPermits | CorrectUsage, answer: Callable[[object], None]
    ) -> None:
        if self.now < self._elect_at:
            self.after(
                self._elect_at - self.now + self.delay_s(), partial(self.request, asked, answer)
            )
            return
        result = self._apply(msgspec.msgpack.encode((asked,)))
        if not self.loses():
            self.after(self.delay_s(), partial(answer, result))

    def fail_over(self, seconds: float, *, leaps: bool = False) -> None:
        """Another member leads after this time, from the stored state and the last entry's time.

        `leaps`: it finds a proposal of a former leader, whose time may be far ahead.
        """
        self._ahead.append((self.term, self._led))
        times = [self._time_of(led) for _, led in self._ahead] if leaps else []
        self.term += 1
        self._elect_at = self.now + seconds
        rate = self.random.choice([0.95, 1.0, 1.0009]) if self.faults else 1.0
        self._led = self._elect_at, max([self._time_us, *times]), rate
        self.machine = KeyValueMachine(self.state)
        self.machine.load()

    def _time_of(self, led: tuple[float, int, float]) -> int:
        since, from_us, rate = led
        return from_us + int(max(0.0, self.now - since) * rate * 1e6)

    def _apply(self, data: bytes) -> object:
        self.entries += 1
        self._time_us = self._time_of(self._led)
        command = Command(self.entries, self.term, self._time_us, VERSION, data)
        return _decode(self.machine.apply(command))[0]

    def _propose_due(self) -> None:
        while self.now >= self._elect_at and (
            data := self.machine.due_command(self._time_of(self._led))
        ):
            self._apply(data)
        self.after(1.0, self._propose_due)

    # --- the judge --------------------------------------------------------------------------------

    def most_in_a_window(self, rule: RateRule, since: float = 0.0, until: float = math.inf) -> int:
        """The most permits in any window of true time that lies between these times."""
        uses = [use for use in self.uses if since <= use.at <= until]
        most = held = first = 0
        for use in uses:
            held += use.permits
            while use.at - uses[first].at >= rule.per_us / 1e6:
                held -= uses[first].permits
                first += 1
            most = max(most, held)
        return most

    def used(self, since: float = 0.0) -> int:
        return sum(use.permits for use in self.uses if use.at >= since)


class Process:
    """A pool, driven as `raycons.features.rate_limits.loans` does it."""

    def __init__(
        self, world: World, limit: int, per: float = 1.0, burst: int | None = None
    ) -> None:
        self.world = world
        self.name, self.rules = rate_limit_spec("llm", limit, per, burst)
        self.refusals: list[Exception | bool] = []
        self.waits = 0  # calls that the pool did not serve at once
        self._pool: PermitPool | None = None
        self._origin = world.random.uniform(-1e5, 1e5)
        self._rate = world.random.choice([0.91, 1.0, 1.05]) if world.faults else 1.0
        self._paused_until = 0.0
        self._alarm = math.inf
        self._has_turn = False

    @property
    def now(self) -> float:
        return self._origin + self.world.now * self._rate

    def pause(self, seconds: float) -> None:
        self._paused_until = max(self._paused_until, self.world.now + seconds)

    def kill(self) -> None:
        self.pause(math.inf)

    def after(self, seconds: float, event: Callable[[], object]) -> None:
        self.world.after(seconds, partial(self._run, event))

    def _run(self, event: Callable[[], object]) -> None:
        if self.world.now >= self._paused_until:
            event()
        elif self._paused_until < math.inf:  # threads go on in any order
            left_s = self._paused_until - self.world.now
            self.after(left_s + self.world.random.uniform(0, 1e-4), event)

    # --- calls ------------------------------------------------------------------------------------

    def take(
        self,
        permits: int = 1,
        then: Callable[[], object] = lambda: None,
        timeout: float | None = None,
        surplus: int = 0,
    ) -> None:
        """Make a call; `then` follows it, with or without permits.

        `surplus`: it gives so many of them back later.
        """
        world, since = self.world, self.world.now
        if self._pool is None:
            self._pool = PermitPool(self.name, self.rules, world.random.getrandbits(62))
        pool = self._pool

        def note_use() -> None:
            world.uses.append(Use(world.now, permits, self, since))
            if surplus:
                pool.fill_receipt(receipt := PermitReceipt())
                refund = partial(self._refund, len(world.uses) - 1, surplus, receipt)
                self.after(world.random.uniform(0, 1.5e-6 * self.rules[0].per_us), refund)

        if pool.take(permits, self.now):
            note_use()
            if pool.is_low:
                self._schedule()
            then()
            return
        self.waits += 1
        ended: list[bool] = []

        def look(*, gives_up: bool = False) -> None:
            if ended:
                return
            if call.refusal:
                self.refusals.append(call.refusal)
            elif pool.claim(call, self.now):
                note_use()
            elif not gives_up:
                return
            ended.append(True)
            pool.dequeue(call)
            self._schedule()
            then()

        call = PermitWaiter(
            permits, self.now, timeout != 0, lambda: self.after(world.delay_s() / 10, look)
        )
        pool.enqueue(call)
        self._schedule()
        if timeout:
            self.after(timeout, partial(look, gives_up=True))

    def _refund(self, use: int, surplus: int, receipt: PermitReceipt, attempts: int = 5) -> None:
        """From now on, the judge does not count the surplus of this use."""

        def answered(result: object) -> None:
            if isinstance(result, BorrowPostponed) and attempts:
                self.after(0.02, partial(self._refund, use, surplus, receipt, attempts - 1))
            elif self._pool is not None:
                self._pool.corrected(-surplus)
                self._turn()

        uses = self.world.uses
        if attempts == 5:
            uses[use] = uses[use]._replace(permits=uses[use].permits - surplus)
        if self._pool is not None:
            self._pool.request_report(receipt)
            self._turn()
        asked = CorrectUsage(self.name, self.rules, -surplus, *astuple(receipt))
        self._send(asked, lambda result: self._run(partial(answered, result)))

    def keep_taking(self, permits: int = 1, gap_s: float = 0.0, until: float = math.inf) -> None:
        """One thread that calls again and again."""
        again = partial(self.keep_taking, permits, gap_s, until)
        if self.world.now < until:
            self.take(permits, lambda: self.after(gap_s + 1e-5, again))

    def close(self) -> None:
        asked = None if self._pool is None else self._pool.final_return(self.now)
        if asked is not None:
            self._send(asked, lambda _: None)
        self.kill()

    # --- the loop ---------------------------------------------------------------------------------

    def _schedule(self) -> None:
        if not self._has_turn:
            self._has_turn = True
            self.after(5e-5, self._turn)

    def _turn(self) -> None:
        self._has_turn = False
        pool, now = self._pool, self.now
        if pool is None or pool.unused_at <= now:
            self._pool = None
            return
        if pool.due_at(now) <= now:
            asked = pool.next_borrow(now)
            answered = partial(self._answered, pool, asked)
            self._send(asked, lambda result: self._run(partial(answered, result)))
            if self.world.faults:
                self.after(TIMEOUT_S, partial(answered, errors.OutcomeUnknown()))
        for call in pool.ready_waiters(now):
            call.wake()
        next_at = min(pool.due_at(now), pool.unused_at)
        if next_at < self._alarm:
            self._alarm = next_at
            self.after((next_at - now) / self._rate + 1e-4, partial(self._ring, next_at))

    def _ring(self, due: float) -> None:
        if due == self._alarm:
            self._alarm = math.inf
            self._turn()

    def _send(self, asked: BorrowPermits | CorrectUsage, answer: Callable[[object], None]) -> None:
        if not self.world.loses():
            self.world.after(self.world.delay_s(), partial(self.world.request, asked, answer))

    def _answered(self, pool: PermitPool, asked: BorrowPermits, result: object) -> None:
        for call in pool.answered(asked, result, self.now):
            call.wake()
        self._turn()


def run_with_faults(seed: int, *, refunds: bool = False) -> tuple[World, tuple[RateRule, ...]]:
    """Run a world with all faults; returns it, without faults now, and the rules that must hold.

    A wrong permit shows only in a full window, but a process has a pool only while the windows are
    not full. So calm times alternate with those in which processes take all that they can get.
    """
    world = World(seed, faults=True)
    draw = world.random
    world.mishaps = draw.choice([0.0, 0.02, 0.1, 0.25])
    limit, per = draw.choice([(1, 1.0), (3, 0.3), (40, 0.1), (64, 0.4), (64, 1.0), (80, 3.0)])
    burst = draw.choice([None, None, None, max(1, limit // 4)])
    calm_s = min(1.0, 10 * per / limit)
    greedy_until: dict[Process, float] = {}

    def work(process: Process) -> None:
        permits = draw.choice([1] * 30 + [draw.randint(1, burst or limit)])
        timeout = draw.choice([None, None, None, 0, draw.uniform(0, per)])
        is_greedy = world.now < greedy_until[process]
        gap_s = 1e-4 if is_greedy else draw.uniform(0, 2 * calm_s)
        surplus = draw.randint(1, permits) if refunds and draw.random() < 0.2 else 0
        then = partial(process.after, gap_s, partial(work, process))
        process.take(permits, then, timeout, surplus)

    def begin() -> Process:
        process = Process(world, limit, per, burst)
        greedy_until[process] = 0.0
        for _ in range(draw.choice([1, 1, 2])):
            process.after(0, partial(work, process))
        return process

    def gorge(process: Process, seconds: float) -> None:
        greedy_until[process] = world.now + seconds

    processes = [begin() for _ in range(draw.randint(2, 3))]
    while world.now < 30:
        world.run(draw.expovariate(0.7))
        at, fault = draw.randrange(len(processes)), draw.random()
        seconds = draw.choice([draw.uniform(0.4, 1.2), draw.uniform(0, 2 + 2 * per)])
        if fault < 0.6:
            processes[at].pause(seconds)
            world.after(seconds, partial(gorge, processes[at], 0.1))
        elif fault < 0.7:
            draw.choice([processes[at].kill, processes[at].close])()
            processes[at] = begin()
        elif fault < 0.85:
            world.fail_over(draw.choice([0.01, seconds]), leaps=draw.random() < 0.4)
        if draw.random() < 0.6:
            gorge(processes[at - 1], seconds + per)
            world.run(seconds + 2 * per)
    world.faults = False
    return world, processes[0].rules
