"""Keeps the results for which a command's answer has no room, until their callers fetch them.

The key-value store instead postpones the rest of such a command. Here, members could disagree on
where the answer is full, because they pickle equal results differently.
"""

from __future__ import annotations

from raycons.config import MIB
from raycons.runtime.state_machines.kv.objects import CallOutcome, Status

ANSWER_BYTES = 2 * MIB  # after so much in one answer, it takes only small results
SMALL_BYTES = 256
KEPT_BYTES = 256 * MIB  # as much as a client may have in flight


class LargeResults:
    """The latest such results. Every member runs every call, so each of them has these."""

    def __init__(self) -> None:
        self._kept: dict[int, CallOutcome] = {}  # by id, the oldest first
        self._kept_bytes = 0
        self._room_bytes = ANSWER_BYTES

    def begin_answer(self) -> None:
        """The next outcomes belong to a new command."""
        self._room_bytes = ANSWER_BYTES

    def fit(self, outcomes: list[CallOutcome]) -> list[CallOutcome]:
        """The outcomes for the answer."""
        self._room_bytes -= sum([len(each.value) + len(each.text) for each in outcomes])
        if self._room_bytes >= 0:
            return outcomes
        return [each if _size(each) <= SMALL_BYTES else self._keep(each) for each in outcomes]

    def find(self, id: int) -> CallOutcome | None:
        """The outcome of a call, if it is still kept."""
        return self._kept.get(id)

    def _keep(self, outcome: CallOutcome) -> CallOutcome:
        self._kept[outcome.id] = outcome
        self._kept_bytes += _size(outcome)
        while self._kept_bytes > KEPT_BYTES:
            self._kept_bytes -= _size(self._kept.pop(next(iter(self._kept))))
        return CallOutcome(outcome.revision, outcome.id, outcome.time_us, status=Status.DEFERRED)


def _size(outcome: CallOutcome) -> int:
    return len(outcome.value) + len(outcome.text)
