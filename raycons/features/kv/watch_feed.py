"""The changes of one watch, without clock, tasks or I/O.

    question() --> the leader's answer --> told() --> take(), one change at a time

Rules of this file
- Every change is returned once, in the order of revisions.
- `revision` advances only when all changes up to it were taken, so a feed that begins after it
  misses nothing, wherever this one stopped.
- Ask the next question only when every change was taken, so that the feed holds one answer at most.
- A member that no longer has the changes in memory answers in parts, of which the last may have the
  first change, so they are returned once all are there. If they take too much memory, the feed
  leaves the later revisions for a new question.
"""

from collections import deque
from collections.abc import Iterable

from raycons.runtime.state_machines.kv.coordination import (
    Change,
    ChangesDone,
    ChangesPart,
    GetChanges,
)

MAX_BUFFERED_BYTES = 64 * 1024 * 1024  # of parts, unless one revision has more
_CHANGE_BYTES = 200  # the memory of a change, without its key and value


class WatchFeed:
    """The changes of a range of keys after a revision."""

    __slots__ = (
        "_changes",
        "_end",
        "_gathered",
        "_gathered_bytes",
        "_key",
        "_place",
        "_told_up_to",
        "_up_to",
        "revision",
    )

    def __init__(self, key: bytes, end: bytes | None, after: int) -> None:
        """`key` and `end` as in a `Range`."""
        self.revision = after  # all changes up to it were taken
        self._key = key
        self._end = end
        self._told_up_to = after
        self._changes: deque[Change] = deque()
        self._drop_parts()

    def _drop_parts(self) -> None:
        self._gathered: dict[tuple[int, bytes], Change] = {}  # by revision and key
        self._gathered_bytes = 0
        self._up_to = 0  # the parts are about the changes up to this revision
        self._place = b""  # where the next part begins

    def __len__(self) -> int:
        """The number of changes that were received and not taken."""
        return len(self._changes)

    @property
    def next_request(self) -> GetChanges:
        return GetChanges(self._key, self._end, self._told_up_to, True, self._up_to, self._place)

    def add_reply(self, answer: ChangesDone | ChangesPart) -> None:
        if isinstance(answer, ChangesPart):
            self._buffer_part(answer)
            return
        if self._place:
            self._gathered.update(_by_revision_and_key(answer.changes))
            self._changes.extend(self._gathered[place] for place in sorted(self._gathered))
            self._drop_parts()
        else:
            self._changes.extend(answer.changes)
        self._told_up_to = answer.revision
        if not self._changes:
            self.revision = answer.revision

    def _buffer_part(self, part: ChangesPart) -> None:
        self._up_to, self._place = part.up_to, part.place
        self._gathered.update(_by_revision_and_key(part.changes))
        self._gathered_bytes += sum(map(_change_bytes, part.changes))
        if self._gathered_bytes <= MAX_BUFFERED_BYTES:
            return
        revisions = sorted({revision for revision, _ in self._gathered})
        while self._gathered_bytes > MAX_BUFFERED_BYTES and len(revisions) > 1:
            del revisions[(len(revisions) + 1) // 2 :]
            self._up_to = revisions[-1]
            kept = [each for each in self._gathered.values() if each.revision <= self._up_to]
            self._gathered = _by_revision_and_key(kept)
            self._gathered_bytes = sum(map(_change_bytes, kept))

    def take(self) -> tuple[Change, bool]:
        """The next change, and whether it is the last of its revision.

        Raises IndexError if none is left.
        """
        change = self._changes.popleft()
        last = not self._changes or self._changes[0].revision != change.revision
        if last:
            self.revision = change.revision if self._changes else self._told_up_to
        return change, last

    def clear(self) -> None:
        """Discard the changes that were not taken; the next question requests them again."""
        self._changes.clear()
        self._drop_parts()
        self._told_up_to = self.revision


def _by_revision_and_key(changes: Iterable[Change]) -> dict[tuple[int, bytes], Change]:
    return {(change.revision, change.key): change for change in changes}


def _change_bytes(change: Change) -> int:
    return len(change.key) + len(change.value or b"") + _CHANGE_BYTES
