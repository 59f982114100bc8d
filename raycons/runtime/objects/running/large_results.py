"""Keeps the results that a command's answer does not contain, until their callers fetch them.

The key-value store instead postpones the rest of such a command. Here, members could disagree on
where the answer is full, because they pickle equal results differently.

Every member runs every call, so each of them has these results, and can take over from the leader.
If callers are slower than their calls, the results wait in temporary files. The log says which ones
have been fetched.
"""

import contextlib
import os
from collections.abc import Iterable
from typing import IO, NamedTuple

import msgspec

from raycons.config import MIB
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running.instance import SMALL_BYTES
from raycons.runtime.state_machines.kv.objects import CallOutcome, Fetched, Status

ANSWER_BYTES = 2 * MIB  # after so much in one answer, it takes only small results
KEPT_BYTES = 256 * MIB  # in memory, and in each file
REPORTED_BYTES = 32 * MIB  # of fetched results, for one entry in the log
KEPT_S = 600.0  # in a file, for a caller that may have died
RETRY_S = 10.0

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(CallOutcome).decode


class _Stored(NamedTuple):
    file: IO[bytes]
    offset: int
    size_bytes: int
    since: float


class LargeResults:
    """The latest such results, and all that a caller still waits for."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._kept: dict[int, CallOutcome] = {}  # by id, the oldest first
        self._kept_bytes = 0
        self._stored: dict[int, _Stored] = {}  # likewise
        self._files: list[IO[bytes]] = []
        self._awaited: set[int] = set()  # of the kept ones
        self._unreported: dict[int, int] = {}  # the sizes of those that were fetched here
        self._room_bytes = ANSWER_BYTES
        self._fitting: list[CallOutcome] = []  # of the running record

    def begin_answer(self) -> None:
        """The next outcomes belong to a new command."""
        self._room_bytes = ANSWER_BYTES

    def fit(self, outcome: CallOutcome) -> CallOutcome:
        """The outcome for the answer. Call it before the next call runs, to bound the memory."""
        self._room_bytes -= _size(outcome)
        self._fitting.append(outcome)
        if self._room_bytes >= 0:
            return outcome
        # Keep the earlier ones too, so that members agree on which of them they have.
        deferred, self._fitting = [*map(self.keep, self._fitting)], []
        return deferred[-1]

    def fit_all(self, outcomes: list[CallOutcome]) -> list[CallOutcome]:
        """The outcomes of a record's calls, once `fit` has seen the last."""
        self._fitting.clear()
        if self._room_bytes >= 0:
            return outcomes
        return [_deferred(each) if _size(each) > SMALL_BYTES else each for each in outcomes]

    def whole(self, outcome: CallOutcome) -> CallOutcome:
        """The outcome that `fit` has got, if it is in memory."""
        return self._kept.get(outcome.id, outcome) if outcome.status is Status.DEFERRED else outcome

    def keep(self, outcome: CallOutcome) -> CallOutcome:
        """Keep an outcome; returns the one that tells its caller to fetch it."""
        self._kept[outcome.id] = outcome
        self._awaited.add(outcome.id)
        self._kept_bytes += _size(outcome)
        while self._kept_bytes > KEPT_BYTES:
            oldest = self._kept.pop(next(iter(self._kept)))
            self._kept_bytes -= _size(oldest)
            if oldest.id in self._awaited:
                self._awaited.remove(oldest.id)
                with contextlib.suppress(OSError):  # its caller gets `ResultGone`
                    self._store(oldest)
        return _deferred(outcome)

    def find(self, id: int) -> CallOutcome | None:
        """The outcome of a call, if it is still kept."""
        outcome, stored = self._kept.get(id), self._stored.get(id)
        if stored is not None:
            outcome = _decode(os.pread(stored.file.fileno(), stored.size_bytes, stored.offset))
        if outcome is not None:
            self._awaited.discard(id)
            self._unreported[id] = _size(outcome)
        return outcome

    def due(self) -> Fetched | None:
        """The report for the log, once enough results have been fetched from this member."""
        is_due = self._unreported and sum(self._unreported.values()) >= REPORTED_BYTES
        return Fetched(tuple(self._unreported)) if is_due else None

    def release(self, ids: Iterable[int]) -> None:
        """Callers have fetched these. A file keeps them a little longer, in case of a retry."""
        until = self._host.now() - KEPT_S + RETRY_S
        for id in ids:
            self._awaited.discard(id)
            self._unreported.pop(id, None)
            if (stored := self._stored.get(id)) is not None:
                self._stored[id] = stored._replace(since=min(stored.since, until))

    def expire(self) -> None:
        """Forget the results in files that nobody will fetch, and close the empty files."""
        if self._files:
            since = self._host.now() - KEPT_S
            self._stored = {id: each for id, each in self._stored.items() if each.since > since}
            for file in {*self._files} - {each.file for each in self._stored.values()}:
                self._files.remove(file)
                file.close()

    def _store(self, outcome: CallOutcome) -> None:
        if not self._files or self._files[-1].tell() >= KEPT_BYTES:
            if (new := self._host.overflow_file((len(self._files) + 1) * KEPT_BYTES)) is None:
                return
            self._files.append(new)
        file, data = self._files[-1], _encode(outcome)
        offset = file.tell()
        if file.write(data) == len(data):
            self._stored[outcome.id] = _Stored(file, offset, len(data), self._host.now())


def _deferred(outcome: CallOutcome) -> CallOutcome:
    return CallOutcome(outcome.revision, outcome.id, outcome.time_us, status=Status.DEFERRED)


def _size(outcome: CallOutcome) -> int:
    return len(outcome.value) + len(outcome.text)
