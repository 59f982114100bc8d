"""Groups errors that differ only in their values, for batches and queues. It has no clock."""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b

import msgspec

from raycons.formatting import shortened

OTHER = "other"  # the id of all groups beyond a limit
OTHER_ERRORS = "other errors"
RECENT_S = 60
MAX_RECENT_GROUPS = 20
EXAMPLE_CHARS = 200  # of a recent error

# Batches store the ids that these give (`batches.storage.error_records`). Another rule needs
# another key there.
_COMPARED_CHARS = 300
_VALUE = re.compile(
    r"""
    ( \b (?: status | code | status_code | http | http\ error | errno ) \W{1,3} \d{1,3} \b )  # kept
    | (?<!\w) b? (?: '[^']*(?:'|$) | "[^"]*(?:"|$) )
    | [\w.:~-]* / \S+                                # a path or an address
    | (?<=\s) -? [\w-]* \d [\w.,-]* | (?<!\w) -? \d [\w.,-]*  # a number, or an id with a digit
    | (?<=[=(\[]) [\w-]* \d [\w.-]*
    """,
    re.IGNORECASE | re.VERBOSE,
)


class ErrorGroup(msgspec.Struct, frozen=True):
    """Errors that differ only in numbers, quoted values and paths.

    Attributes:
        id: names the group for `retry` and the listings; the same in each batch and queue.
        count: the units, rows, items or attempts with such an error.
        error: one of them: the name of the exception's class, and its message.
        traceback: that of this one; "": none is kept.
    """

    id: str
    count: int
    error: str
    traceback: str = ""


def group_id(error: str) -> str:
    """The id of an error's group.

    >>> group_id("KeyError: 'ada'") == group_id("KeyError: 'bob'") != group_id("ValueError: 'ada'")
    True
    >>> group_id("APIError: status 429 in 1.5 s") == group_id("APIError: status 500 in 1.5 s")
    False
    """
    return _digest(error[:_COMPARED_CHARS])


@lru_cache(maxsize=256)
def _digest(error: str) -> str:
    pattern = _VALUE.sub(lambda found: found[1] or "_", error)
    if len(error) == _COMPARED_CHARS:  # longer values have moved the place of the cut
        pattern = pattern[: _COMPARED_CHARS // 5]
    return blake2b(pattern.encode(errors="replace"), digest_size=4).hexdigest()


def is_group_id(text: str) -> bool:
    """Whether a group can have this id."""
    return text == OTHER or re.fullmatch("[0-9a-f]{8}", text) is not None


def grouped(failures: Iterable[tuple[str, str]]) -> list[ErrorGroup]:
    """The groups of these errors, each of which comes with its traceback; the largest first."""
    counts, first = Counter[str](), dict[str, tuple[str, str]]()
    for failure in failures:
        id = group_id(failure[0])
        counts[id] += 1
        first.setdefault(id, failure)
    return [ErrorGroup(id, count, *first[id]) for id, count in counts.most_common()]


class RecentErrors:
    """The errors of the last minute, in bounded memory.

    >>> recent = RecentErrors()
    >>> recent.add("KeyError: 1", 3, now=0.0)
    >>> recent.add("KeyError: 2", 4, now=30.0)
    >>> [[(each.count, each.error) for each in recent.groups(now)] for now in (59.0, 61.0, 91.0)]
    [[(7, 'KeyError: 1')], [(4, 'KeyError: 1')], []]
    """

    def __init__(self) -> None:
        # For each group an example, and the count of each second in which it has occurred.
        self._groups: dict[str, tuple[str, deque[list[int]]]] = {}
        self._second = 0  # of the last `_forget`

    def add(self, error: str, count: int, now: float) -> None:
        """So many attempts have ended with this error."""
        self._forget(now)
        id = group_id(error)
        if id not in self._groups and len(self._groups) >= MAX_RECENT_GROUPS:
            id, error = OTHER, OTHER_ERRORS
        if id not in self._groups:
            self._groups[id] = example_of(error), deque()
        _, seconds = self._groups[id]
        if not seconds or seconds[-1][0] < int(now):
            seconds.append([int(now), 0])
        seconds[-1][1] += count

    def groups(self, now: float) -> tuple[ErrorGroup, ...]:
        """The largest first. A group keeps its example for as long as it occurs."""
        self._forget(now)
        found = (
            ErrorGroup(id, sum(count for _, count in seconds), error)
            for id, (error, seconds) in self._groups.items()
        )
        return (*sorted(found, key=lambda each: -each.count),)

    def _forget(self, now: float) -> None:
        if int(now) == self._second:
            return
        self._second = int(now)
        for id, (_, seconds) in [*self._groups.items()]:
            while seconds and seconds[0][0] <= self._second - RECENT_S:
                seconds.popleft()
            if not seconds:
                del self._groups[id]


def example_of(error: str) -> str:
    """An error in a short form that is valid as UTF-8."""
    return shortened(error.encode(errors="backslashreplace").decode(), EXAMPLE_CHARS)
