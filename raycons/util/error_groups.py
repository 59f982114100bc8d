"""Groups errors that differ only in their values, for batches and queues. It has no clock.

Messages with free text make a group each. Where the number of groups is bounded, further errors are
therefore counted by their class and first word, and then by their class alone. An id begins with
digests of these two, so that the wider groups follow from the id.
"""

import re
from collections import Counter, deque
from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from hashlib import blake2b

import msgspec

from raycons.util.formatting import shortened

OTHER = "other"  # begins the id of each wider group; alone, it is that of the widest
OTHER_ERRORS = "other errors"
RECENT_S = 60
MAX_RECENT_GROUPS = 10  # and as many wider ones
EXAMPLE_CHARS = 200  # of a recent error

# Batches store the ids that these give (`maps.storage.error_records`). Another rule needs
# another key there.
_COMPARED_CHARS = 300
_CLASS_DIGITS, _WORD_DIGITS, _PATTERN_DIGITS = 3, 2, 7  # of an id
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
        id: identifies the group in `retry` and in listings, and is the same across jobs and queues.
            An ID that starts with "other" identifies a broader group of mixed errors.
        count: the number of units, rows, items or attempts with this error.
        error: the exception class name and message of one example.
        traceback: that example's traceback, or "" if none was kept.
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
    name, _, message = pattern.partition(": ")
    if not name.replace(".", "_").isidentifier():  # a queue's item can fail with any text
        name, message = "", pattern
    return (
        _digits(name, _CLASS_DIGITS)
        + _digits(message.partition(" ")[0], _WORD_DIGITS)
        + _digits(pattern, _PATTERN_DIGITS)
    )


def _digits(text: str, count: int) -> str:
    return blake2b(text.encode(errors="replace"), digest_size=4).hexdigest()[:count]


def _with_wider(id: str) -> tuple[str, str, str]:
    """An id, that for its class and first word, and that for its class."""
    if id == OTHER:
        return OTHER, OTHER, OTHER
    digits = id.removeprefix(f"{OTHER}-")
    return (
        id,
        f"{OTHER}-{digits[: _CLASS_DIGITS + _WORD_DIGITS]}",
        f"{OTHER}-{digits[:_CLASS_DIGITS]}",
    )


def counted_in(id: str, groups: Collection[str], limit: int) -> str:
    """The group that counts the errors with this id, beside these groups.

    After `limit` groups, as many wider ones can follow, and then OTHER. While groups are only
    added, each id keeps its answer.

    >>> [counted_in("abcde0123456", "1234"[:count], limit=2) for count in (1, 2, 3, 4)]
    ['abcde0123456', 'other-abcde', 'other-abc', 'other']
    """
    for each, room in zip(_with_wider(id), (limit, limit + limit // 2, 2 * limit), strict=True):
        if each in groups or len(groups) < room:
            return each
    return OTHER


def is_group_id(text: str) -> bool:
    """Whether a group can have this id."""
    return re.fullmatch("[0-9a-f]{12}|other(-[0-9a-f]{3}|-[0-9a-f]{5})?", text) is not None


def grouped(failures: Iterable[tuple[str, str]]) -> list[ErrorGroup]:
    """The groups of these errors, each of which comes with its traceback; the largest first."""
    counts, first = Counter[str](), dict[str, tuple[str, str]]()
    for failure in failures:
        id = group_id(failure[0])
        counts[id] += 1
        first.setdefault(id, failure)
    return [ErrorGroup(id, count, *first[id]) for id, count in counts.most_common()]


def most_varied(groups: Sequence[ErrorGroup], limit: int) -> list[ErrorGroup]:
    """So many of these groups, in their order; 0: all.

    Half are the first ones. For the others, a new class or first word counts more than the order.

    >>> errors = "KeyError: a", "KeyError: b", "KeyError: c", "OSError"
    >>> [each.error for each in most_varied(grouped((it, "") for it in errors), 2)]
    ['KeyError: a', 'OSError']
    """
    seen, ranks = set[str](), []
    for place, group in enumerate(groups):
        wider = _with_wider(group.id)[1:]
        ranks.append((0 if place < limit // 2 else len(seen.intersection(wider)), place))
        seen.update(wider)
    return [groups[place] for place in sorted(at for _, at in sorted(ranks)[: limit or None])]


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

    def add(self, error: str, count: int, now: float, id: str = "") -> None:
        """So many attempts have ended with this error, or with those of the group `id`."""
        self._forget(now)
        id = counted_in(id or group_id(error), self._groups, MAX_RECENT_GROUPS)
        if id not in self._groups:
            self._groups[id] = OTHER_ERRORS if id == OTHER else example_of(error), deque()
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


def example_of(error: str, max_chars: int = EXAMPLE_CHARS) -> str:
    """An error in a short form that is valid as UTF-8."""
    return shortened(error.encode(errors="backslashreplace").decode(), max_chars)
