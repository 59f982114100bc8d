"""One rate limit: which permits count against its limits, and who is next.

A borrower borrows permits for a short time, uses them without asking, and reports later how many it
used. Until then, they all count as used at the last moment of the loan.

Why no window has too many: of the permits that were used in a window, take the one that was lent
last. Each of the others was then on loan, or recorded at a time no earlier than its use. That was
less than a window ago, also by the clock of `table`, which is never fast. So all of them were
counted, and there was room for one more.

A refund of permits that were recorded at time T or later removes the earliest ones from T on. If
those belong to other calls, the refunded ones stand for them, and are no earlier.

Every simplification moves permits to a later time, where they count for longer, or replaces rules
by a stricter one. All constants are part of the log's format.
"""

from bisect import insort
from fractions import Fraction
from itertools import combinations, pairwise

import msgspec

from raycons.runtime.state_machines.kv.rate_limits.messages import (
    MAX_PERMITS,
    BorrowPermits,
    CorrectUsage,
    PermitsLent,
    RateRule,
    WaiterGroup,
)

MAX_RULES = 8
MAX_BORROWERS = 256
MAX_MOMENTS = 128  # in the history of a window

_DRIFT = 1000  # a window lasts longer by one part in this many, for a leader whose clock is fast
_SPARE = 8  # a borrower gets one in this many of the permits for which nobody waits, in advance
_TURN_US = 50_000  # while others wait, it gets what the limit allows in this time
_TURNS = 16  # but a window has at least this many turns
_SOONEST_US = 1000  # between two requests of a borrower that waits
_LATEST_US = 1_000_000  # for the first in line: permits may return early, and others may leave
# More for each waiter group before its own, so that a long line borrows no more often.
_LATER_US = 10_000
_RETURN_US = 25_000  # at most, if it waits for permits that others may be about to return

Moment = tuple[int, int]  # a time, and the permits that were used then or before
Waiting = tuple[int, int, int]  # since when calls wait, their permits, and `WaiterGroup.call`


class SlidingWindow(msgspec.Struct, array_like=True):
    """A rule, and the reported permits that still count against it."""

    rule: RateRule
    ends_us: int  # the rule binds all borrowers until a window after the last loan under it
    history: list[Moment]  # the oldest first

    @property
    def span_us(self) -> int:
        """For how long a permit counts."""
        return self.rule.per_us + self.rule.per_us // _DRIFT + 1

    @property
    def min_share(self) -> int:
        """The permits that a borrower may get although it does not need them yet, and others do."""
        limit, per_us = self.rule.limit, self.rule.per_us
        return min(limit * _TURN_US // per_us, limit // _TURNS)

    def record(self, time_us: int, permits: int) -> None:
        """Add used permits. If the history is full, join the two moments where it costs least."""
        history = self.history
        insort(history, (time_us, permits))
        if len(history) > MAX_MOMENTS:
            costs = [
                count * (later_us - earlier_us)
                for (earlier_us, count), (later_us, _) in pairwise(history)
            ]
            at = costs.index(min(costs))
            (_, first), (later_us, second) = history[at : at + 2]
            history[at : at + 2] = [(later_us, first + second)]

    def remove(self, since_us: int, permits: int) -> None:
        """Remove the earliest permits that were recorded at this time or later."""
        history = []
        for time_us, count in self.history:
            removed = min(count, permits) if time_us >= since_us else 0
            permits -= removed
            if count > removed:
                history.append((time_us, count - removed))
        self.history = history


class Borrower(msgspec.Struct, array_like=True):
    """A process that has permits on loan, or waits for some."""

    number: int  # of its last request
    used: int  # as of that request
    lent: int = 0
    ends_us: int = 0  # of the loan
    groups: list[Waiting] = []
    leaves_us: int = 0  # it loses its waiter groups unless it borrows again by then

    def set_waiters(self, groups: tuple[WaiterGroup, ...], now_us: int) -> None:
        """Replace the waiter groups. A call keeps the time that it was given first.

        Otherwise delay and drift could swap the ranks of two calls with each of their loans, so
        that they wait for each other.
        """
        known = {call: since_us for since_us, _, call in self.groups}
        self.groups = []
        for group in groups:
            since_us = known.get(group.call, now_us - group.waited_us)
            if self.groups:
                since_us = max(since_us, self.groups[-1][0])
            self.groups.append((since_us, group.permits, group.call))


class RateLimit(msgspec.Struct, array_like=True):
    """A rate limit in its stored form."""

    windows: list[SlidingWindow] = []
    borrowers: dict[int, Borrower] = {}

    @property
    def ends_us(self) -> int:
        """The time after which the rate limit is as good as a new one."""
        return max((window.ends_us for window in self.windows), default=0)

    def expire(self, now_us: int) -> None:
        """Remove the rules, permits and waiter groups whose time is over."""
        self.windows = [window for window in self.windows if window.ends_us >= now_us]
        for window in self.windows:
            since_us = now_us - window.span_us
            window.history = [moment for moment in window.history if moment[0] > since_us]
        since_us = now_us - max((window.span_us for window in self.windows), default=0)
        for id, borrower in [*self.borrowers.items()]:
            if borrower.leaves_us < now_us:
                borrower.groups = []
            if not borrower.groups and (not borrower.lent or borrower.ends_us <= since_us):
                del self.borrowers[id]

    def has_room_for(self, rules: tuple[RateRule, ...]) -> bool:
        """Whether these rules can be in force beside the present ones."""
        return len({*rules, *(window.rule for window in self.windows)}) <= MAX_RULES

    @property
    def lowest_limit(self) -> int:
        return min((window.rule.limit for window in self.windows), default=MAX_PERMITS)

    def is_outdated(self, asked: BorrowPermits) -> bool:
        """Whether a later request of the same borrower has overtaken this one."""
        borrower = self.borrowers.get(asked.borrower)
        return borrower is not None and asked.number <= borrower.number

    def lend(self, asked: BorrowPermits, now_us: int) -> PermitsLent:
        """Settle the borrower's loan, and lend it what is its due. Call `expire` first."""
        self._enforce(asked.rules, now_us + asked.loan_us)
        borrower = self._settle_loan(asked, now_us)
        borrower.set_waiters(asked.groups, now_us)
        others = [
            group
            for other in self.borrowers.values()
            if other is not borrower
            for group in other.groups
        ]
        free = min(self._free(window, now_us) for window in self.windows)
        due, left = _fair_share(borrower.groups, others, free)
        wanted = sum(permits for _, permits, _ in others)
        again_us = 0
        if due < asked.need:
            again_us = self._wait_us(borrower.groups[0][0], asked.need, others, now_us)
        else:
            spare = (free - due - wanted) // _SPARE
            if due:
                spare = max(
                    spare, min(left, min(window.min_share for window in self.windows) - due)
                )
            borrower.lent += due + max(0, min(spare, asked.spare))
            borrower.groups = _still_waiting(borrower.groups, due)
        borrower.leaves_us = now_us + again_us + asked.loan_us
        if borrower.lent:
            # Never earlier: if the answer is lost, the borrower goes by the end of its last loan.
            borrower.ends_us = max(borrower.ends_us, now_us + asked.loan_us)
        elif not borrower.groups:
            del self.borrowers[asked.borrower]
        if len(self.borrowers) > MAX_BORROWERS:
            self._evict()
        return PermitsLent(borrower.lent, wanted > 0, again_us)

    @property
    def recorded(self) -> int:
        """The most reported permits that count against one rule."""
        return max((sum(count for _, count in each.history) for each in self.windows), default=0)

    @property
    def waiting_permits(self) -> int:
        return sum(
            permits for borrower in self.borrowers.values() for _, permits, _ in borrower.groups
        )

    def usage(self, now_us: int) -> list[tuple[RateRule, int]]:
        """Each rule, with the permits that count against it. Call `expire` first."""
        return [(each.rule, each.rule.limit - self._free(each, now_us)) for each in self.windows]

    def has_recorded(self, asked: CorrectUsage) -> bool:
        """Whether the permits of the call were reported, and are no longer a part of a loan."""
        borrower = self.borrowers.get(asked.borrower)
        return borrower is None or borrower.used >= asked.used

    def charge(self, asked: CorrectUsage, now_us: int) -> None:
        """Count more permits from now on, whether they are free or not."""
        self._enforce(asked.rules, now_us)
        self._record(now_us, asked.permits)

    def refund(self, asked: CorrectUsage, age_us: int, now_us: int) -> None:
        """Remove permits that were recorded at most this long ago.

        A window that may have forgotten them stays as it is: it would lose those of other calls.
        """
        # A window that is younger than the permits has them only if the borrower's own still had.
        kept_us = max(rule.per_us for rule in asked.rules)
        for window in self.windows:
            if 0 <= age_us < min(window.span_us, kept_us):
                window.remove(now_us - age_us, -asked.permits)

    def _enforce(self, rules: tuple[RateRule, ...], until_us: int) -> None:
        """Put the rules in force for permits that are used until this time."""
        for rule in rules:
            window = next((window for window in self.windows if window.rule == rule), None)
            if window is None:
                longest = max(self.windows, key=lambda window: window.span_us, default=None)
                window = SlidingWindow(rule, 0, [] if longest is None else [*longest.history])
                self.windows.append(window)
            window.ends_us = max(window.ends_us, until_us + window.span_us)
        while len(self.windows) > MAX_RULES:
            self._join_closest_rules()

    def _join_closest_rules(self) -> None:
        """Replace two rules by one that implies both, for as long as either would hold."""
        pair = min(
            combinations(self.windows, 2), key=lambda two: _slowdown(two[0].rule, two[1].rule)
        )
        shorter, longer = sorted(pair, key=lambda window: window.span_us)
        longer.rule = _stricter(shorter.rule, longer.rule)
        longer.ends_us = max(shorter.ends_us, longer.ends_us)
        self.windows = [window for window in self.windows if window is not shorter]

    def _settle_loan(self, asked: BorrowPermits, now_us: int) -> Borrower:
        """Record what the borrower has used, and take back what it has not kept."""
        borrower = self.borrowers.setdefault(asked.borrower, Borrower(asked.number, asked.used))
        used = max(0, min(asked.used - borrower.used, borrower.lent))
        kept = min(asked.kept, borrower.lent - used)
        self._record(min(now_us - asked.idle_us, borrower.ends_us), used)
        if borrower.ends_us < now_us:
            # Others may have got these permits since, so the loan cannot go on. The borrower may
            # have used them after it sent the request.
            self._record(borrower.ends_us, kept)
            kept = 0
        borrower.number, borrower.used, borrower.lent = asked.number, asked.used, kept
        return borrower

    def _record(self, time_us: int, permits: int) -> None:
        if permits:
            for window in self.windows:
                window.record(time_us, permits)

    def _used_permits(self, window: SlidingWindow, now_us: int) -> list[Moment]:
        """The permits that count against a rule; a running loan as if it were used up now."""
        since_us = now_us - window.span_us
        loans = [(min(each.ends_us, now_us), each.lent) for each in self.borrowers.values()]
        return [moment for moment in (*window.history, *loans) if moment[0] > since_us]

    def _free(self, window: SlidingWindow, now_us: int) -> int:
        return window.rule.limit - sum(permits for _, permits in self._used_permits(window, now_us))

    def _wait_us(self, since_us: int, need: int, others: list[Waiting], now_us: int) -> int:
        """When a call that has waited since this time should ask again."""
        before = [permits for other_us, permits, _ in others if other_us < since_us]
        lent = sum(
            borrower.lent for borrower in self.borrowers.values() if borrower.ends_us >= now_us
        )
        wait_us = _SOONEST_US
        for window in self.windows:
            # The calls before it fill some whole windows, and a part of the one that it shares.
            whole, part = divmod(sum(before) + need - 1, window.rule.limit)
            lacking, free_us = part + 1 - self._free(window, now_us), now_us
            may_return = not whole and lacking <= lent
            for time_us, permits in sorted(self._used_permits(window, now_us)):
                if lacking <= 0:
                    break
                lacking, free_us = lacking - permits, time_us + window.span_us
            until_us = free_us - now_us + whole * window.span_us
            wait_us = max(wait_us, min(until_us, _RETURN_US) if may_return else until_us)
        return min(wait_us, _LATEST_US + len(before) * _LATER_US)

    def _evict(self) -> None:
        """Remove the borrower with the oldest loan, or else the last in line.

        All its permits count as used. It keeps its rank, because each request says how long it
        waits.
        """

        def claim(id: int) -> tuple[bool, int, int]:
            groups, ends_us = self.borrowers[id].groups, self.borrowers[id].ends_us
            return (True, -groups[0][0], id) if groups else (False, ends_us, id)

        borrower = self.borrowers.pop(min(self.borrowers, key=claim))
        self._record(borrower.ends_us, borrower.lent)


def _stricter(one: RateRule, other: RateRule) -> RateRule:
    return RateRule(min(one.limit, other.limit), max(one.per_us, other.per_us))


def _slowdown(one: RateRule, other: RateRule) -> Fraction:
    """By what factor the faster of two rules is slowed down if they are joined.

    >>> _slowdown(RateRule(10, 1000), RateRule(12, 1000))
    Fraction(6, 5)
    """
    joined = _stricter(one, other)
    return max(
        Fraction(rule.limit * joined.per_us, rule.per_us * joined.limit) for rule in (one, other)
    )


def _fair_share(own: list[Waiting], others: list[Waiting], free: int) -> tuple[int, int]:
    """The free permits for a borrower's waiters, and those that later waiters would get.

    >>> _fair_share([(10, 1, 0), (30, 5, 1)], [(20, 2, 0), (40, 9, 0)], 6)
    (4, 0)
    >>> _fair_share([(10, 1, 0)], [(5, 2, 0), (40, 9, 0)], 6)
    (1, 3)
    """
    due = left = 0
    for since_us, permits, _ in own:
        room = free - due - sum(count for other_us, count, _ in others if other_us < since_us)
        due += max(0, min(permits, room))
        left = max(0, room - permits)
    return due, left


def _still_waiting(groups: list[Waiting], served: int) -> list[Waiting]:
    """The waiter groups that still wait after the first ones got this many permits.

    >>> _still_waiting([(10, 1, 0), (30, 5, 1)], 4)
    [(30, 2, 1)]
    """
    waiting = []
    for since_us, permits, call in groups:
        if permits > served:
            waiting.append((since_us, permits - served, call))
        served = max(0, served - permits)
    return waiting
