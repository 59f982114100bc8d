"""Decides how a batch waits for a service or its storage, and for how long. It has no clock."""

from __future__ import annotations

import math
from dataclasses import dataclass

from raycons.backoff import doubled
from raycons.batches.core.streaks import Replacement, WorkerId

FIRST_PROBE_S, MAX_PROBE_S = 0.25, 15.0  # before a probe; doubles
MAX_OUTAGE_S = 15 * 60.0  # after which the batch pauses
# Probes with rows that have failed before, because no others are left. Then these rows fail.
LAST_PROBES = 8
LONE_WRITER_S = 120.0  # for which a worker retries a write after that of another has succeeded
REPORT_S = 5.0  # a result that is reported sooner may have been stored before the outage

_STORAGE_ADVICE = "If a single file is unreadable, remove it from the inputs."
_SERVICE_ADVICE = (
    "If the service is up and the inputs cause the error, call cluster.job(name).retry() before "
    "the map to let them fail."
)


@dataclass
class Outage:
    """The time from a streak of transient errors to the next success."""

    began_at: float
    error: str  # the first one: programs log each change of the message
    is_storage: bool = False
    probe_at: float | None = None  # None: all units may run, although none has succeeded yet
    hold_s: float = 0.0  # a probe that takes longer does not fail as the other calls did
    probes: int = 0
    repeated_probes: int = 0
    is_too_long: bool = False
    has_replaced: bool = False  # a worker, in case the service runs inside it

    def back_off(self, now: float) -> None:
        """The service still fails."""
        self.probe_at = now + doubled(FIRST_PROBE_S, MAX_PROBE_S, times=self.probes)
        self.probes += 1
        self.is_too_long = now - self.began_at >= MAX_OUTAGE_S

    @property
    def has_probes_left(self) -> bool:
        """Whether it is too early to blame the rows."""
        return self.repeated_probes < LAST_PROBES

    @property
    def blocked_reason(self) -> str:
        """Why no units run; "": they do."""
        if self.probe_at is None:
            return ""
        return f"it will resume when the outage ends. The error is {self.error}"

    @property
    def reason_to_pause(self) -> str:
        """Why the batch should stop waiting; "": it should not."""
        if not self.is_too_long:
            return ""
        advice = _STORAGE_ADVICE if self.is_storage else _SERVICE_ADVICE
        return (
            f"an outage has lasted for {MAX_OUTAGE_S / 60:g} minutes. Run the program again to "
            f"resume. {advice}\n{self.error}"
        )


def is_service_outage(paused: str) -> bool:
    """Whether this reason for a pause is an outage that the inputs may have caused."""
    return _SERVICE_ADVICE in paused


@dataclass
class _BlockedWriter:
    worker: WorkerId
    error: str
    since: float
    give_up_at: float


class BlockedWriters:
    """The runs that keep results in memory, because they cannot write them.

    Such a run gets no more work. It is given up only if the fault seems to be that of its host:
    other workers have stored results since, or only other hosts ever have. The job does not pause,
    because that would drop the results.
    """

    def __init__(self) -> None:
        self._runs: dict[int, _BlockedWriter] = {}  # by number
        self._witness: WorkerId | None = None  # the last worker that has stored a result
        self._proven_nodes: set[str] = set()  # those of all such workers

    @property
    def blocked_reason(self) -> str:
        """Why the first of them waits; "": there is none."""
        first = next(iter(self._runs.values()), None)
        return f"it is holding its results until they can be stored: {first.error}" if first else ""

    def note(self, run: int, worker: WorkerId, error: str, now: float) -> None:
        """The last write of a run has failed with this error; "": it has not."""
        if not error:
            self.ended(run)
        elif run not in self._runs:
            wait_s = math.inf if worker.node in self._proven_nodes else MAX_OUTAGE_S
            self._runs[run] = _BlockedWriter(worker, error, now, now + wait_s)

    def stored(self, worker: WorkerId, now: float) -> None:
        """A worker has reported a stored result."""
        self._witness = worker
        self._proven_nodes.add(worker.node)
        for each in self._runs.values():
            if now - each.since >= REPORT_S:
                each.give_up_at = min(each.give_up_at, now + LONE_WRITER_S)

    def ended(self, run: int) -> None:
        """A run has ended."""
        self._runs.pop(run, None)

    def take_hopeless(self, now: float) -> dict[int, Replacement]:
        """The runs whose rows another worker should compute again, by number."""
        witness = self._witness
        if witness is None or any(each.worker == witness for each in self._runs.values()):
            return {}
        due = {n: self._runs.pop(n) for n, each in [*self._runs.items()] if now >= each.give_up_at}
        nodes = frozenset({witness.node})
        return {run: Replacement(each.worker, each.error, nodes) for run, each in due.items()}
