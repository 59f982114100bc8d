"""The latest results of an actor, which deduplicate calls: a repeated one takes effect once.

A caller numbers its calls in rising order, by its clock. The answers of one commit form a page. If
there are too many answers, the actor drops the oldest page. The new page then records, for each
caller in the dropped one, up to which number its answers are gone. If a call up to this number has
no stored answer, the actor refuses it, because it must not take effect twice.

If there are too many callers, the actor drops the ones that have been silent for longest, and keeps
only the highest of their numbers. From then on it refuses calls up to this number from all callers
without a record of their own. So the clocks of callers must not differ by as much as the time after
which a silent caller is dropped. It also drops callers if a page would be too large to be stored.
"""

import heapq
from collections import OrderedDict, deque
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from raycons.errors import Refused

MAX_RESULTS = 10_000
CALLER_BYTES = 24  # in a page, of a caller whose answers are dropped


class CallId(NamedTuple):
    """Identifies a call, however often it arrives."""

    caller: str
    number: int  # 0: `caller` is the user's key, which can be used again once its answer is dropped


class ResultPage(msgspec.Struct, array_like=True):
    """The answers of one commit."""

    answers: list[tuple[str, int, bytes]] = []
    over: dict[str, int] = {}  # by caller: the answers up to this number are dropped
    horizon: int = 0  # the highest such number of all dropped callers


class _PageInfo(NamedTuple):
    """The data about a page that is needed to drop it."""

    number: int
    calls: list[CallId]
    callers: list[str]  # in its `over`


class ResultCache:
    """The answers of one actor."""

    def __init__(
        self,
        *,
        most: int = MAX_RESULTS,
        most_bytes: int = 16 << 20,
        most_pages: int = MAX_RESULTS,
        most_callers: int = 100_000,
        most_callers_of_page: int = 10_000,
    ) -> None:
        self._most = most
        self._most_bytes = most_bytes
        self._most_pages = most_pages
        self._most_callers = most_callers
        self._most_callers_of_page = most_callers_of_page
        self._pages: deque[_PageInfo] = deque()
        self._answers: dict[CallId, bytes] = {}
        self._bytes = 0
        self._over: OrderedDict[str, int] = OrderedDict()  # the longest silent caller first
        self._written: dict[str, int] = {}  # by caller: the newest page with it in `over`
        self._horizon = 0

    def load(self, pages: Iterable[tuple[int, ResultPage]]) -> None:
        """Load all stored pages, in order."""
        for number, page in pages:
            self._horizon = max(self._horizon, page.horizon)
            self._index_page(number, page)

    def get(self, call: CallId) -> bytes | None:
        """The answer to a call; None if the call is new, or its answer was dropped."""
        return self._answers.get(call)

    def find(self, call: CallId) -> bytes | None:
        """The answer to a call; None if the call is new. Raises Refused if it was dropped."""
        answer = self._answers.get(call)
        if answer is None and 0 < call.number <= self._over.get(call.caller, self._horizon):
            raise Refused(
                "this call was retried so late that its result is no longer stored; it was not "
                "executed again"
            )
        return answer

    def has_run(self, call: CallId) -> bool:
        """Whether the answer to a call is stored, or was; False if that is not known."""
        return call in self._answers or 0 < call.number <= self._over.get(call.caller, 0)

    def add(self, answers: list[tuple[CallId, bytes]]) -> tuple[int, ResultPage, list[int]]:
        """Add answers; returns the number and content of a new page, and the pages to delete."""
        number = self._pages[-1].number + 1 if self._pages else 1
        many = len(self._answers) + len(answers) - self._most
        large = self._bytes + sum(len(answer) for _, answer in answers) - self._most_bytes
        over: dict[str, int] = {}
        deleted = []
        while self._pages and (many > 0 or large > 0 or len(self._pages) >= self._most_pages):
            oldest = self._pages.popleft()
            deleted.append(oldest.number)
            many -= len(oldest.calls)
            large -= self._drop_page(oldest, over)
        page = ResultPage([(*call, answer) for call, answer in answers], over)
        self._index_page(number, page)
        excess = len(over) - self._most_callers_of_page
        if excess > 0:
            for caller in heapq.nsmallest(excess, over, key=over.__getitem__):
                self._drop_caller(caller, over)
        while len(self._over) > self._most_callers:
            self._drop_caller(next(iter(self._over)), over)
        page.horizon = self._horizon
        return number, page, deleted

    def _drop_caller(self, caller: str, over: dict[str, int]) -> None:
        """Drop a caller, also from the new page's `over`."""
        self._horizon = max(self._horizon, self._over.pop(caller))
        del self._written[caller]
        over.pop(caller, None)

    def _index_page(self, number: int, page: ResultPage) -> None:
        calls = []
        for caller, place, answer in page.answers:
            calls.append(CallId(caller, place))
            self._answers[calls[-1]] = answer
            self._bytes += len(answer)
        for caller, last in page.over.items():
            self._over[caller] = last
            self._over.move_to_end(caller)
            self._written[caller] = number
        self._pages.append(_PageInfo(number, calls, list(page.over)))

    def _drop_page(self, page: _PageInfo, over: dict[str, int]) -> int:
        """Drop a page, and add what must remain to `over`; returns the number of freed bytes."""
        for caller in page.callers:
            if self._written.get(caller) == page.number:
                over.setdefault(caller, self._over[caller])
        freed = 0
        for call in page.calls:
            freed += len(self._answers.pop(call))
            if call.number:
                known = over.get(call.caller, 0) or self._over.get(call.caller, self._horizon)
                over[call.caller] = max(known, call.number)
        self._bytes -= freed
        return freed
