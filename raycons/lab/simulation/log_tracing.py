"""Records how a simulated member's log changes. It reads no entries, which would affect the run."""

from collections.abc import Callable
from functools import partial
from typing import Any

from raycons.charts.events import Kind
from raycons.consensus.contract import Entry, Term
from raycons.consensus.paxos.multipaxos.slots import Slots
from raycons.consensus.quorum import Index
from raycons.runtime.member.monitoring.trace_recorder import TraceRecorder
from raycons.trace.logs import encode_runs

MAX_RUNS = 32  # the newest; the player has room for fewer entries than that
GAP: Term = 0

Runs = list[tuple[Index, Term]]  # the first index and the term of consecutive entries


class LogTracer:
    """Follows the log of one member, across its restarts."""

    def __init__(self, recorder: TraceRecorder) -> None:
        self._recorder = recorder
        self._version: object = None  # changes whenever the log does
        self._last: Index = 0
        self._runs: Runs = []
        self._text = ""
        self._chosen: Runs = []  # in MultiPaxos, up to
        self._decided: Index = 0  # this slot

    def on_opened(self, log: Any) -> None:
        """The member has read its log from its disk."""
        if isinstance(log, Slots):
            self._decided = min(self._decided, log.decided)
            self._chosen = [run for run in self._chosen if run[0] <= self._decided]
            log.decide = partial(self._decide, log.decide)  # type: ignore[method-assign]
        self.observe(log)

    def observe(self, log: Any) -> None:
        """Record the log, if it has changed."""
        is_paxos = isinstance(log, Slots)
        version = log.last_index, (log.open.copy() if is_paxos else log.last_term)
        if version == self._version:
            return
        self._version = version
        runs = (self._slot_runs(log) if is_paxos else log.term_starts())[-MAX_RUNS:]
        if runs != self._runs:
            self._runs, self._text = runs, encode_runs(runs)
        elif log.last_index == self._last:
            return
        self._last = log.last_index
        self._recorder.note(Kind.LOG, self._text, index=self._last)

    def _decide(self, decide: Callable[[], Entry]) -> Entry:
        entry = decide()
        self._decided = _extend(self._chosen, self._decided, entry)
        return entry

    def _slot_runs(self, log: Slots) -> Runs:
        runs, last = self._chosen[-MAX_RUNS:], self._decided
        for proposal in log.open_from(0):
            last = _extend(runs, last, proposal.entry)
        return runs if last == log.last_index else [*runs, (last + 1, GAP)]  # a snapshot


def _extend(runs: Runs, last: Index, entry: Entry) -> Index:
    """Add an entry to runs that end at `last`; returns their new end."""
    if entry.index > last + 1:
        runs.append((last + 1, GAP))
    if not runs or runs[-1][1] != entry.term:
        runs.append((entry.index, entry.term))
    return entry.index
