"""Schedules the collection of tombstones, with retries.

The member that deleted a key normally collects its tombstone soon. This can fail: the member may
end or be removed, or an acceptor may miss the order to erase. So every member also scans its own
disk, a little at a time, for old tombstones.

Only pacing is decided here; `raycons.consensus.paxos.caspaxos.collection` makes an erasure safe.
"""

from heapq import heappop, heappush
from itertools import islice
from random import Random
from typing import NamedTuple

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.caspaxos.collection import Collector, participants
from raycons.consensus.paxos.caspaxos.collection_pacing import COLLECTED_AT_ONCE
from raycons.consensus.paxos.caspaxos.messages import Key
from raycons.runtime.member.caspaxos.register_storage import RegisterStorage
from raycons.util.backoff import doubled

MAX_BACKOFF = 16  # times `after_s`, between attempts while a member is unreachable


class _PendingTombstone(NamedTuple):
    due: float
    attempts: int  # that failed


class Tombstones:
    """The tombstones that this member knows. Each turn handles only some of them."""

    def __init__(
        self,
        storage: RegisterStorage,
        collector: Collector,
        after_s: float,
        random: Random,
        now: float,
    ) -> None:
        """`after_s` is the age at which a tombstone is collected."""
        self._storage = storage
        self._collector = collector
        self._min_after_s = after_s
        self._random = random
        self._id = storage.identity.id
        self._known: dict[Key, _PendingTombstone] = {}
        self._queue: list[tuple[float, Key]] = []  # when each is or was due
        self._collecting: dict[Key, None] = {}
        self._scan_first: Key = b""  # the present scan of the disk ends at this key
        self._scan_before: Key | None = None  # where it continues; None: the next one begins
        self._look_at = now + after_s
        self.due = self._look_at

    def __len__(self) -> int:
        return len(self._known)

    @property
    def _after_s(self) -> float:
        # With shorter pauses, the members would keep interrupting each other's collections.
        return max(self._min_after_s, self._collector.duration_s)

    def add(self, key: Key, now: float) -> None:
        self._wait(key, now + self._after_s, 0)

    def _wait(self, key: Key, due: float, attempts: int) -> None:
        self._known[key] = _PendingTombstone(due, attempts)
        heappush(self._queue, (due, key))
        self.due = min(self.due, due)

    def collect(self, configuration: Configuration, now: float) -> None:
        """Start to collect the tombstones that are due, if no collection is in progress.

        Call it between turns, when everything is in the store.
        """
        members = participants(configuration, self._id)
        if self._collecting or members is None:
            self.due = now + self._after_s
            return
        if now >= self._look_at:
            self._scan_disk(now)
        holds = self._id in configuration.electors
        for _ in range(COLLECTED_AT_ONCE):
            if not self._queue or self._queue[0][0] > now:
                break
            due, key = heappop(self._queue)
            if key not in self._known or self._known[key].due != due:
                continue  # it waits for another time, and must not be collected earlier
            if holds and not self._storage.is_tombstone(key):
                del self._known[key]  # written again, or erased by another member
            else:
                self._collecting[key] = None
        if self._collecting:
            self.due = NEVER  # until this one has ended
            self._collector.begin(self._collecting, members.proposers, members.acceptors, now)
        else:
            self.due = self._next()

    def _scan_disk(self, now: float) -> None:
        """Add tombstones from this member's disk, because perhaps no other member collects them.

        A scan runs downwards, away from rising keys, and ends at what was the first tombstone when
        it began. A view of the store would keep old files for too long.
        """
        if self._scan_before is None:
            self._scan_first = next(self._storage.tombstones(b""), b"\0")
        keys = self._storage.tombstones_downwards(self._scan_first, self._scan_before)
        found = list(islice(keys, COLLECTED_AT_ONCE))
        for key in found:
            if key not in self._known:
                soon = self._is_own(key)
                self._wait(key, now + self._after_s * (1 if soon else MAX_BACKOFF), 0)
        through = len(found) < COLLECTED_AT_ONCE
        self._scan_before = None if through else found[-1]
        self._look_at = now + self._after_s * (MAX_BACKOFF if through else 1)

    def note_end(self, now: float) -> None:
        """After a collection, schedule the remaining tombstones again, with longer pauses."""
        if not self._collecting or self._collector.busy:
            return
        jitter = self._random.uniform(0.5, 1.0)  # or two collectors would collide again
        for key in self._collecting:
            attempts = self._known.pop(key).attempts
            if self._storage.is_tombstone(key):
                pause_s = doubled(self._after_s, MAX_BACKOFF * self._after_s, times=attempts)
                self._wait(key, now + pause_s * jitter, attempts + 1)
        self._collecting = {}
        self.due = self._next()

    def _next(self) -> float:
        return min(self._queue[0][0], self._look_at) if self._queue else self._look_at

    def _is_own(self, key: Key) -> bool:
        register = self._storage.get(key)
        return register is not None and register.accepted.proposer == self._id
