"""The outcomes of calls that changed nothing: they only read, repeated a write, or raised.

Such a call must not run again after a later call has changed the actor. `set("off")` changes
nothing while the field is "off", but its retry would undo a later `set("on")`. So its outcome waits
in memory, and the next commit that writes stores it. Until then nothing has changed, and a retry
after a crash finds the same state. Thus a read costs no write.

Outcomes have pages and limits of their own, so they never displace the answers in `results`. If an
outcome is too large, cannot be pickled, or was dropped, only `UNKNOWN` remains. The call then runs
again, but may not change the actor.
"""

from collections import OrderedDict, deque
from collections.abc import Iterable

from raycons.features.durable_actors.results import (
    CALLER_BYTES,
    MAX_RESULTS,
    CallId,
    ResultCache,
    ResultPage,
)
from raycons.features.durable_actors.storage import WriteBatch

# An outcome is one of these, and after the first two a pickle.
RETURNED, RAISED, UNKNOWN = b"r", b"e", b""

_ENTRY_BYTES = 32  # of a call in a page, without its outcome
_LARGE_BYTES = 16 << 10  # a program that waits for each call must not pay for storing such a result


class Outcomes:
    """The outcomes of one actor's calls. One thread uses it."""

    def __init__(self, prefix: bytes, max_value_bytes: int) -> None:
        """`prefix` is that of the pages' keys."""
        # A page is one value: half for outcomes, a third for their calls, a sixth for callers.
        self.most_bytes = max_value_bytes // 2
        self.most_write_bytes = max_value_bytes * 9 // 8  # the page, and the deletion of all others
        self._most_calls = min(MAX_RESULTS, max_value_bytes // 3 // _ENTRY_BYTES)
        self._prefix = prefix
        self._stored = ResultCache(
            most_pages=max_value_bytes // 8 // (len(prefix) + 64),
            most_callers=MAX_RESULTS,
            most_callers_of_page=max_value_bytes // 6 // CALLER_BYTES,
        )
        self._inherited = ResultCache()  # as earlier processes left them; their calls are retried
        self._unstored: OrderedDict[CallId, bytes] = OrderedDict()
        self._known: deque[CallId] = deque()  # the unstored ones that were not UNKNOWN at first
        self._large: list[CallId] = []
        self._bytes = 0

    def load(self, pages: Iterable[tuple[int, ResultPage]]) -> None:
        """Load all stored pages, in order."""
        pages = list(pages)
        self._stored.load(pages)
        self._inherited.load(pages)

    @property
    def has_unstored(self) -> bool:
        """Whether the next commit that writes has outcomes to store."""
        return bool(self._unstored)

    def find(self, call: CallId) -> bytes | None:
        for place in self._unstored, self._stored, self._inherited:
            if (outcome := place.get(call)) is not None:
                return outcome
        return None

    def ran_before_start(self, call: CallId) -> bool:
        """Whether an earlier process ran this call, even if its outcome has been dropped.

        What this process drops does not count: a call can wait for its arguments while any number
        of later ones run, and is no retry then.
        """
        return self._inherited.has_run(call)

    def add(self, call: CallId, outcome: bytes) -> None:
        """Keep an outcome for the next commit that writes, at the expense of the oldest ones."""
        self._bytes += len(outcome) - len(self._unstored.get(call, b""))
        self._unstored[call] = outcome
        if outcome:
            self._known.append(call)
        if len(outcome) > _LARGE_BYTES:
            self._large.append(call)
        if len(self._unstored) > self._most_calls:
            oldest, dropped = self._unstored.popitem(last=False)
            self._bytes -= len(dropped)
            if self._known and self._known[0] == oldest:
                self._known.popleft()
        while self._bytes > self.most_bytes:
            self._forget(self._known.popleft())
        while self._large and not self._unstored.get(self._large[0]):
            del self._large[0]

    def forget_large(self) -> None:
        """Replace large outcomes by UNKNOWN, because their calls are answered and none follows."""
        while self._large:
            self._forget(self._large.pop())

    def store(self, batch: WriteBatch) -> None:
        """Add the unstored outcomes to a batch."""
        if not self._unstored:
            return
        batch.add_page(self._prefix, *self._stored.add(list(self._unstored.items())))
        self._unstored.clear()
        self._known.clear()
        self._large.clear()
        self._bytes = 0

    def _forget(self, call: CallId) -> None:
        if call in self._unstored:
            self._bytes -= len(self._unstored[call])
            self._unstored[call] = UNKNOWN
