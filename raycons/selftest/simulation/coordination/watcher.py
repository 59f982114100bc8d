"""A caller that watches: it reads changes at its own pace, stops in between, and resumes.

watches     every change is reported once, in the order of revisions, with all changes of one
            revision together; only compacted changes are missing, and the watch says so
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from raycons.features.kv.watch_feed import WatchFeed
from raycons.lab.simulation.world import Violation
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode, Range, RangeDone
from raycons.runtime.state_machines.kv.coordination import (
    Change,
    ChangesDone,
    ChangesPart,
    GetChanges,
)
from raycons.selftest.simulation.coordination.model import CoordinationOracle

if TYPE_CHECKING:
    from raycons.selftest.simulation.coordination.lock_clients import LockClient

RETRY_S = 0.1  # as in `kv.watch`
QUIET_S = 2.0  # see `Watcher.quiet_key`
ALL_KEYS: tuple[bytes, bytes | None] = (b"", b"")
KEY_RANGES = [(b"k", b"l"), (b"k0", None), (b"g", b"h"), ALL_KEYS, ALL_KEYS, ALL_KEYS]


class Watcher:
    """One watch, which outlives the process: after a restart it continues after its revision."""

    def __init__(self, client: LockClient) -> None:
        self.served = -1.0  # the time of the newest request with a complete answer
        self._client = client
        oracle = client.history.oracle
        assert isinstance(oracle, CoordinationOracle)
        self._oracle = oracle
        self._key, self._end = client.random.choice(KEY_RANGES)
        self._revision: int | None = None  # None: the current state must be read first
        self._taken: list[Change] = []  # the changes after `_revision`
        self._was_compacted = False  # at its last answer
        self._asked_at = 0.0

    def quiet_key(self) -> bytes | None:
        """A key to write, if the watch has had nothing to report for a while.

        Only a change shows whether a watch makes progress, and the workload may make none.
        """
        if self._revision is None or self._client.world.now < self._asked_at + QUIET_S:
            return None
        if self._oracle.changes(self._feed.next_request, self._oracle.revision):
            return None
        return self._key or b"k"

    def begin(self) -> None:
        """Continue after the last change that was taken."""
        if self._revision is None:
            self._client.read(Range(b"k"), self._on_initial_read)
        else:
            self._feed = WatchFeed(self._key, self._end, self._revision)
            self._taken = []
            self._request_changes()

    def _on_initial_read(self, result: Any) -> None:
        if isinstance(result, RangeDone):
            self._revision = result.revision
            self.begin()
        else:
            self._client.after(RETRY_S, self.begin)

    def _request_changes(self) -> None:
        if not self._feed.next_request.place:  # else it asks for the next part of an answer
            self._asked_at, self._newest = self._client.world.now, self._oracle.revision
        self._client.ports.ask(self._feed.next_request, self._on_changes)

    def _on_changes(self, result: Any) -> None:
        if isinstance(result, ChangesPart):
            self._feed.add_reply(result)
            self._request_changes()
        elif isinstance(result, ChangesDone):
            self._client.world.log_event(
                "told", f"client {self._client.id}", self._feed.next_request, result
            )
            self._feed.add_reply(result)
            self._consume()
            self._was_compacted = False
            if result.revision >= self._newest:
                self.served = self._asked_at
                self._client.on_success()
        elif isinstance(result, Failed) and result.reason is FailureCode.COMPACTED:
            after = self._feed.next_request.after
            if after >= self._oracle.compacted:
                raise Violation("watches", f"revision {after} is not compacted: {result}")
            self._oracle.counts["watches compacted"] += 1
            # With the smallest parts, and no changes in memory, an answer needs a round trip for
            # every few records of the history. Compaction may then always come first.
            if self._was_compacted:
                self.served = self._client.world.now
                self._client.on_success()
            self._revision, self._was_compacted = None, True
            self.begin()
        else:
            self._client.after(RETRY_S, self._request_changes)

    def _consume(self) -> None:
        random = self._client.random
        stops = random.random() < (0.3 if len(self._feed) > 1 else 0.05)
        while self._feed:
            change, _ = self._feed.take()
            self._taken.append(change)
            if stops and random.random() < 0.3:
                break
        self._check()
        slow = random.random() < 0.2
        pause_s = random.uniform(0.2, 2.0) if slow else random.expovariate(200.0)
        self._client.after(pause_s, self.begin if stops else self._request_changes)

    def _check(self) -> None:
        """Compare the reported changes with those in the model."""
        before, now = self._revision, self._feed.revision
        assert before is not None
        taken = self._taken
        up_to = max(now, taken[-1].revision if taken else now)
        expected = self._oracle.changes(GetChanges(self._key, self._end, before), up_to)
        whole = [change for change in expected if change.revision <= now]
        if now < before or taken != expected[: len(taken)] or len(taken) < len(whole):
            raise Violation(
                "watches",
                f"a watch from revision {before} to {now} reported {taken}, but the changes were "
                f"{expected}",
            )
        self._revision, self._taken = now, taken[len(whole) :]
