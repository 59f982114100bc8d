"""The permits of one rate limit that a process has on loan, and the calls that wait for more.

No clock, tasks or I/O: each method is given the time, and `next_borrow` returns what to send.

Rules of this file
- A loan runs from the moment at which its request was made, not from the answer, and ends early by
  a margin. So it is over here before it is over in the cluster, whatever was delayed or paused.
- A call takes its permits itself (`take`, `claim`), with the time just before it returns. Nothing
  is handed to a call that may not run for a while, or is cancelled.
- The permits that a request does not keep are gone at once, because its answer may never come.
- The methods for calls may be interrupted: between their assignments they call nothing.
"""

import math
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from heapq import nlargest
from itertools import islice, pairwise

from raycons import errors
from raycons.runtime.client.claims.leases import is_transient
from raycons.runtime.client.names import decode_name
from raycons.runtime.client.requests import outcome
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode
from raycons.runtime.state_machines.kv.rate_limits.messages import (
    MAX_LOAN_US,
    MAX_PERMITS,
    MAX_WAITER_GROUPS,
    BorrowPermits,
    BorrowPostponed,
    PermitsLent,
    RateRule,
    WaiterGroup,
)

LOAN_S = 1.0  # or several round trips, if those take long
SLOWEST = 0.9  # this clock, as a share of the leader's rate; and the leader's as a share of this
RETURN_S = 0.01  # after its permits were taken, a call may need this long to return
IDLE_S = 2.0  # a process that takes nothing for this long keeps nothing in its pool
# The same for windows longer than that, in which a lost pool would count for long. Ray kills the
# workers of a program half a second after its end, and their exit handlers do not run.
SHORT_IDLE_S = 0.2
CROWDED_S = 0.05  # nor for longer than this while others wait; and it tells them of new calls
RETRY_S = 0.1  # after a request that failed
POSTPONED_S = 0.005

_TRIPS = 4  # in a loan, at least
_MEMORY_S = 0.5  # of the estimate of demand. The pool is meant to last for twice as long
_MAX_CALLS = 4096  # that one request asks for


@dataclass(slots=True, eq=False)
class PermitWaiter:
    """A call that waits for permits."""

    permits: int
    since: float
    patient: bool  # otherwise it waits for one answer of the cluster only
    wake: Callable[[], None]
    number: int = 0  # among the calls of its pool
    refusal: Exception | bool = False  # True: it is not patient, and none are free


@dataclass(slots=True)
class PermitReceipt:
    """What a correction needs to find the permits of a call; see `CorrectUsage`."""

    borrower: int = 0
    used: int = 0
    lent_us: int = 0


class PermitPool:
    """What one process has and wants of a rate limit; `borrower` is a random number."""

    def __init__(self, name: bytes, rules: tuple[RateRule, ...], borrower: int) -> None:
        self._name = name
        self._rules = rules
        self._borrower = borrower
        self._idle_s = SHORT_IDLE_S if rules[0].per_us > IDLE_S * 1e6 else IDLE_S
        self._has_receipts = False
        self._used = 0  # ever
        self._allowed = 0  # `_used` may grow to this
        self._ends = -math.inf  # until then
        self._low = 0  # when `_used` reaches this, it is time to borrow
        self._used_at = -math.inf
        self._repeats = False  # whether the last two calls were less than IDLE_S apart
        self._waiting: OrderedDict[PermitWaiter, None] = OrderedDict()
        self._wanted = 0  # by the calls that wait
        self._joined = 0  # calls, ever
        # The last request:
        self._number = 0
        self._drawn_at = -math.inf
        self._reported = 0  # `_used` then
        self._last_call = 0  # `_joined` then
        self._demand = 0.0  # the permits that were used recently, the older with less weight
        self._first: PermitWaiter | None = None  # the first call that it asked for, and did not get
        self._changed = False  # whether calls have come or left since
        self._unanswered: BorrowPermits | None = None
        # Its outcome:
        self._settled = True  # the cluster has neither a loan nor a waiter group for this borrower
        self._lent_us = 0
        self._crowded = False
        self._again_at = math.inf  # the latest time for the next request
        self._not_before = -math.inf
        self._loan_s = LOAN_S
        self._lacking = (0, -math.inf)  # so many permits are not free, probably until then

    # --- calls ------------------------------------------------------------------------------------

    def take(self, permits: int, now: float) -> bool:
        """Use permits from the pool, if it has them beside those for the calls that wait."""
        return self._use(permits, self._wanted, now)

    @property
    def is_low(self) -> bool:
        """Whether so much was used that a request is due."""
        return self._used >= self._low and self._unanswered is None

    @property
    def calls(self) -> int:
        return len(self._waiting)

    @property
    def has_unused(self) -> bool:
        """Whether the cluster may count permits that no call has used."""
        return self._allowed > self._used or self._unanswered is not None

    def is_known_exhausted(self, permits: int, now: float) -> bool:
        """Whether the cluster has just said that so many permits are not free."""
        return permits >= self._lacking[0] and now < self._lacking[1]

    def enqueue(self, call: PermitWaiter) -> None:
        """Let a call wait; `dequeue` must follow."""
        self._joined = call.number = self._joined + 1
        self._waiting[call] = None
        self._wanted += call.permits
        self._changed = True

    def claim(self, call: PermitWaiter, now: float) -> bool:
        """Use permits for a call that waits, if there are enough for earlier ones, too."""
        before = 0
        for earlier in self._waiting:
            if earlier is call:
                break
            before += earlier.permits
            if self._used + before > self._allowed:
                return False
        if call not in self._waiting or not self._use(call.permits, before, now):
            return False
        self.dequeue(call)
        return True

    def dequeue(self, call: PermitWaiter) -> None:
        """The call waits no more, if it did."""
        if call in self._waiting:
            del self._waiting[call]
            self._wanted -= call.permits
            self._changed = True

    def _use(self, permits: int, reserved: int, now: float) -> bool:
        if now >= self._ends or self._used + reserved + permits > self._allowed:
            return False
        self._repeats = now - self._used_at < IDLE_S
        self._used_at = now
        self._used += permits
        return True

    def fill_receipt(self, receipt: PermitReceipt) -> None:
        """Note the call that has just used permits."""
        self._has_receipts = True
        receipt.borrower, receipt.used, receipt.lent_us = self._borrower, self._used, self._lent_us

    def request_report(self, receipt: PermitReceipt) -> None:
        """Make a request due, unless one has reported the permits of this receipt."""
        if receipt.borrower == self._borrower and receipt.used > self._reported:
            self._again_at = -math.inf

    def corrected(self, permits: int) -> None:
        """The cluster has added or removed permits: its last answer is old."""
        self._lacking = 0, -math.inf
        if permits > 0:  # there may be no room for the pool now
            self._allowed = self._used
        if not self._settled and (permits > 0 or self._waiting):
            self._again_at = -math.inf

    def ready_waiters(self, now: float) -> list[PermitWaiter]:
        """The first calls that wait, as far as the pool has permits for them: wake them."""
        calls, left = [], self._available(now)
        for call in self._waiting:
            left -= call.permits
            if left < 0:
                break
            calls.append(call)
        return calls

    def _available(self, now: float) -> int:
        return max(0, self._allowed - self._used) if now < self._ends else 0

    # --- borrowing --------------------------------------------------------------------------------

    def due_at(self, now: float) -> float:
        """When to call `next_borrow`; infinity: not before something else has happened."""
        if self._unanswered is not None:
            return math.inf
        first = next(iter(self._waiting), None)
        due_at = self._again_at
        if first is not None and first.permits <= self._available(now):
            pass  # it is about to use them, and the request can report that, too
        elif first is not self._first or (self._used > self._reported and self.is_low):
            due_at = now
        elif first is not None and self._changed:
            due_at = min(due_at, self._drawn_at + CROWDED_S)
        elif first is None and self._allowed > self._used:
            due_at = min(due_at, self._used_at + self._idle_s)
        return max(due_at, self._not_before)

    @property
    def unused_at(self) -> float:
        """From when a new pool would do as well; infinity if calls or the cluster count on it."""
        if self._waiting or not self._settled:
            return math.inf
        return max(self._used_at + IDLE_S, self._lacking[1])

    def next_borrow(self, now: float, *, has_stock: bool = True) -> BorrowPermits:
        """The next operation. Pass its outcome to `answered`, or make a later one.

        Without `has_stock`, it keeps and borrows permits only for the calls that wait.
        """
        self._demand *= math.exp((self._drawn_at - now) / _MEMORY_S)
        self._demand += self._used - self._reported
        served = self.ready_waiters(now)
        calls = self._first_waiters(len(served))
        kept = sum(call.permits for call in served)
        spare = self._target_size(now) if has_stock else 0
        if not calls and not self._crowded:
            unused = min(self._available(now) - kept, spare)
            kept, spare = kept + unused, spare - unused
        self._first = calls[0] if calls else None
        return self._borrow(now, kept, calls, spare)

    def final_return(self, now: float) -> BorrowPermits | None:
        """An operation that gives everything back, if there is anything."""
        return None if self._settled else self._borrow(now, 0, [], 0)

    def _borrow(
        self, now: float, kept: int, calls: list[PermitWaiter], spare: int
    ) -> BorrowPermits:
        self._allowed = self._used + kept
        self._number += 1
        self._drawn_at, self._reported, self._last_call = now, self._used, self._joined
        self._changed = self._settled = False
        # A refund looks for its permits from the time of their loan on, so do not date them back.
        may_date_back = self._used and not self._has_receipts
        idle_s = (now - self._used_at) * SLOWEST - RETURN_S if may_date_back else 0.0
        self._unanswered = BorrowPermits(
            self._name,
            self._rules,
            self._borrower,
            self._number,
            self._used,
            max(0, int(idle_s * 1e6)),
            kept,
            int(self._loan_s * 1e6),
            calls[0].permits if calls else 0,
            _waiter_groups(calls, now),
            spare,
        )
        return self._unanswered

    def _first_waiters(self, served: int) -> list[PermitWaiter]:
        """The calls without permits, as far as one window can serve them."""
        calls, room = [], min(rule.limit for rule in self._rules)
        for call in islice(self._waiting, served, served + _MAX_CALLS):
            if room <= 0:
                break
            calls.append(call)
            room -= call.permits
        return calls

    def _target_size(self, now: float) -> int:
        """How many permits to have in the pool. None for a process that has called only once."""
        idle_s = IDLE_S if self._waiting else self._idle_s
        if now >= self._used_at + idle_s or not (self._repeats or self._waiting):
            return 0
        return min(math.ceil(2 * self._demand), MAX_PERMITS)

    def answered(self, asked: BorrowPermits, result: object, now: float) -> list[PermitWaiter]:
        """Take the outcome of a request, which may be an exception; returns the refused calls."""
        if asked is not self._unanswered:
            return []
        self._unanswered = None
        if isinstance(result, PermitsLent):
            return self._add_loan(asked, result, now)
        self._again_at = now
        if isinstance(result, BorrowPostponed):
            self._not_before = now + POSTPONED_S
            return []
        if is_transient(result) and not isinstance(result, errors.Unreachable):
            self._not_before = now + RETRY_S
            return []
        assert isinstance(result, Failed | Exception)
        if isinstance(result, Failed) and result.reason is FailureCode.CAPACITY:
            calls = [call for call in self._waiting if call.permits > result.bound]
            return self._refuse(calls, self._above_limit_error(asked.need, result.bound))
        return self.fail(outcome.to_exception(result))

    def _above_limit_error(self, permits: int, limit: int) -> errors.BadArgument:
        return errors.BadArgument(
            f"{permits} permits of {decode_name(self._name)!r} are never available at once while "
            f"another limit or burst of {limit} applies to this name, until a window after its "
            "last use; acquire fewer at a time, or use another name"
        )

    def fail(self, error: Exception) -> list[PermitWaiter]:
        """Refuse all calls, and leave the loan to end by itself; returns the calls."""
        self._allowed, self._reported = self._used, self._used
        self._settled, self._again_at, self._first, self._unanswered = True, math.inf, None, None
        return self._refuse([*self._waiting], error)

    def _add_loan(self, asked: BorrowPermits, drawn: PermitsLent, now: float) -> list[PermitWaiter]:
        loan_s = asked.loan_us / 1e6
        self._allowed = asked.used + drawn.lent
        self._ends = self._drawn_at + loan_s * SLOWEST
        # It doubles at most: one slow answer, as after a pause, says little of the next.
        trips_s = _TRIPS * (now - self._drawn_at)
        self._loan_s = min(max(LOAN_S, trips_s), 2 * loan_s, MAX_LOAN_US / 1e6)
        self._crowded, self._lent_us = drawn.crowded, drawn.time_us
        if not drawn.again_us:
            self._first = None
        self._low = self._allowed - (0 if drawn.crowded else drawn.lent // 2)
        self._settled = not (drawn.lent or asked.groups or self._used > asked.used)
        self._again_at = now + drawn.again_us / 1e6 if asked.groups else math.inf
        if drawn.lent:
            renews_at = self._drawn_at + loan_s / 2
            self._again_at = min(renews_at, now + CROWDED_S) if drawn.crowded else renews_at
        if not asked.groups or now >= self._ends:
            return []
        if drawn.again_us:
            self._lacking = asked.need, min(self._again_at, now + CROWDED_S)
        # Calls that do not wait for permits have their answer, unless they came after the request.
        calls = islice(self._waiting, len(self.ready_waiters(now)), _MAX_CALLS)
        hasty = [call for call in calls if not call.patient and call.number <= self._last_call]
        return self._refuse(hasty, True)

    def _refuse(self, calls: list[PermitWaiter], refusal: Exception | bool) -> list[PermitWaiter]:
        for call in calls:
            call.refusal = refusal
            self.dequeue(call)
        return calls


def _waiter_groups(calls: list[PermitWaiter], now: float) -> tuple[WaiterGroup, ...]:
    """The calls in a few groups, which are parted where most time passed between two of them."""
    if not calls:
        return ()
    starts = nlargest(
        MAX_WAITER_GROUPS - 1,
        range(1, len(calls)),
        key=lambda at: calls[at].since - calls[at - 1].since,
    )
    groups = (calls[first:end] for first, end in pairwise((0, *sorted(starts), len(calls))))
    return tuple(
        WaiterGroup(
            sum(call.permits for call in group), int((now - group[0].since) * 1e6), group[0].number
        )
        for group in groups
    )
