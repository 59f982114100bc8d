"""The attempts of a batch that will be tried again, and whether any other kind still ends.

Workers report their counts so far, so a report that is lost or repeated changes no sum.
"""

from collections.abc import Sequence

from raycons.util.error_groups import (
    MAX_RECENT_GROUPS,
    ErrorGroup,
    RecentErrors,
    counted_in,
    example_of,
    group_id,
    grouped,
)

STALL_S = 15.0  # without a success, after which a batch says what it waits for
COMMON_ERRORS, SAMPLED_ERRORS = 3, 1000

# For each group of errors an example, and the number of attempts.
RetryCounts = dict[str, tuple[str, int]]


def count_retries(counts: RetryCounts, error: str, attempts: int = 1) -> None:
    """Add attempts that have ended with this error.

    >>> count_retries(counts := {}, "KeyError: 1")
    >>> count_retries(counts, "KeyError: 2", 4)
    >>> [*counts.values()]
    [('KeyError: 1', 5)]
    """
    id = counted_in(group_id(error), counts, MAX_RECENT_GROUPS)
    example, before = counts.get(id) or (example_of(error), 0)
    counts[id] = example, before + attempts


def common_errors(errors: Sequence[str]) -> RetryCounts:
    """The largest groups of these errors. Of many, it counts a sample.

    >>> [*common_errors(["OSError", "KeyError: 1", "KeyError: 2"]).values()]
    [('KeyError: 1', 2), ('OSError', 1)]
    """
    step = len(errors) // SAMPLED_ERRORS + 1
    groups = grouped((each, "") for each in errors[::step])[:COMMON_ERRORS]
    return {each.id: (example_of(each.error), each.count * step) for each in groups}


def retry_after(delay_s: float) -> str:
    """The error of an attempt that has raised RetryAfter."""
    return f"RetryAfter: {delay_s}"


class RetryTracker:
    """What a scheduler has heard of the attempts of its batch."""

    def __init__(self, now: float) -> None:
        self._recent = RecentErrors()
        self._has_succeeded = False
        self._succeeded_at = now  # or when the work began
        # The first and the last retried attempt since then:
        self._first_at: float | None = None
        self._last_at = now
        self._error = ""  # the most frequent one, when the last came

    def succeeded(self, now: float) -> None:
        """A unit or a row has got a result that is no failure."""
        self._has_succeeded, self._succeeded_at, self._first_at = True, now, None

    def retried(self, before: RetryCounts, after: RetryCounts, now: float) -> None:
        """The counts of one worker have changed like this."""
        if after == before:
            return
        for id, (error, count) in after.items():
            if (added := count - before.get(id, ("", 0))[1]) > 0:
                self._recent.add(error, added, now, id)
                self._last_at = now
                self._first_at = now if self._first_at is None else self._first_at
        if groups := self._recent.groups(now):
            self._error = groups[0].error

    def groups(self, now: float) -> tuple[ErrorGroup, ...]:
        """The errors of the last minute, the most frequent first."""
        return self._recent.groups(now)

    @property
    def is_succeeding(self) -> bool:
        """Whether something has succeeded, and no attempt was retried since."""
        return self._has_succeeded and self._first_at is None

    @property
    def has_only_failed(self) -> bool:
        """Whether attempts were retried, and none has succeeded so far."""
        return self._first_at is not None and not self._has_succeeded

    def stall(self, now: float, busy_s: float | None, limiter: str) -> str:
        """Why nothing has succeeded for a while; "": something has, or calls are only slow.

        The text has no count and no time, because programs log each change of it.

        Args:
            now: the time.
            busy_s: for how long the oldest call has run; None: no call runs.
            limiter: the one for whose permits all calls wait; "": some call does not wait.
        """
        if limiter and now - self._succeeded_at >= STALL_S:
            return f"its units are waiting for permits from the limiter {limiter!r}"
        if self._first_at is None or now - self._first_at < STALL_S:
            return ""
        # A call that lasts for much of the time in which the others fail may be a healthy one.
        if busy_s is not None and 2 * busy_s >= self._last_at - self._first_at:
            return ""
        return f"all attempts are failing, most of them with {self._error}"
