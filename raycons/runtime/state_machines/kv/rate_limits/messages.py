"""The operations on rate limits, in format 4 of the log; format 5 added `CorrectUsage`.

They contain no times of a client: its clock and the group's have only their rate in common.
"""

from raycons.runtime.state_machines.contract import Wire

# Part of the log's format.
MAX_PERMITS = 10**15  # in one window
MAX_WINDOW_US = 10 * 366 * 86_400 * 10**6
MAX_LOAN_US = 60 * 10**6
MAX_WAITER_GROUPS = 8  # of one borrower


class RateRule(Wire, frozen=True):
    """At most `limit` permits are used in any `per_us` microseconds."""

    limit: int
    per_us: int


class WaiterGroup(Wire, frozen=True):
    """Consecutive calls that wait in one process."""

    permits: int  # for all of them
    waited_us: int  # by the first; the longest wait is served first
    call: int = 0  # identifies the first among the calls of its process


class BorrowPermits(Wire, tag=100, frozen=True):
    """Account for the permits that a process has on loan, and ask for more.

    Whatever the borrower has neither used nor kept returns to the rate limit. So the next
    `BorrowPermits` makes up for one that was lost, or whose answer was.
    """

    name: bytes
    rules: tuple[RateRule, ...]
    borrower: int  # identifies the process; random
    number: int  # higher than that of the borrower's earlier requests, which then have no effect
    used: int  # by the borrower, ever
    idle_us: int  # at least this long ago, it used the last of them
    kept: int  # it may use these while it waits for the answer
    loan_us: int  # for how long it wants the permits
    need: int = 0  # its first waiting call has no use for fewer
    groups: tuple[WaiterGroup, ...] = ()  # its waiting calls, in order; they replace earlier ones
    spare: int = 0  # it would like this many more, for calls that it expects


class PermitsLent(Wire, tag=101, frozen=True):
    """The answer to `BorrowPermits`."""

    lent: int  # with those that were kept; valid for `loan_us` from when the request was first sent
    crowded: bool  # others wait: return soon what is not used
    # If calls still wait, borrow again after this time, or they lose their waiter groups.
    again_us: int
    time_us: int = 0  # the replicated time of the loan; not in answers to commands before format 5


class BorrowPostponed(Wire, tag=102, frozen=True):
    """The operation had no effect; send a new one."""


class AdvanceClock(Wire, tag=103, frozen=True):
    """Record the time that has passed, and delete unused rate limits. The leader proposes it."""


class ClockAdvanced(Wire, tag=104, frozen=True):
    """The answer to `AdvanceClock`."""

    deleted: int


class CorrectUsage(Wire, tag=105, frozen=True):
    """A call has used more or fewer permits than it took.

    More count from now, even above the limit. Fewer are removed from the time at which they were
    taken; this is `BorrowPostponed` until a `BorrowPermits` has reported them.
    """

    name: bytes
    rules: tuple[RateRule, ...]
    permits: int  # to add; negative: to remove
    borrower: int
    used: int  # by the borrower, up to and including that call
    lent_us: int  # `PermitsLent.time_us` of a request before that call


class UsageCorrected(Wire, tag=106, frozen=True):
    """The answer to `CorrectUsage`."""


RateLimitOperation = BorrowPermits | AdvanceClock | CorrectUsage
RateLimitResult = PermitsLent | BorrowPostponed | ClockAdvanced | UsageCorrected
