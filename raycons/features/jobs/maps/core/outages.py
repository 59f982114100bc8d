"""Decides how a batch waits for a service or its storage, and for how long. It has no clock."""

import math
from dataclasses import dataclass

from raycons.features.jobs.maps.core.streaks import FIRST_DELAY_S, STREAK, Replacement, WorkerId
from raycons.features.user_functions.symptoms import Symptom
from raycons.util.backoff import doubled

MAX_PROBE_S = 15.0  # between two probes
MAX_OUTAGE_S = 15 * 60.0  # after which the batch pauses
LAST_ROWS_S = 3 * 60.0  # after which its rows fail instead, if it has tried all of them
LONE_WRITER_S = 120.0  # for which a worker retries a write after that of another has succeeded
REPORT_S = 5.0  # a result that is reported sooner may have been stored before the outage


@dataclass
class Outage:
    """The time from a streak of transient errors to the next success. Only probes run in it."""

    error: str  # the first one: programs log each change of the message
    symptom: Symptom  # of the last one
    began_at: float = math.inf
    lasted_s: float = 0.0
    probe_at: float | None = None  # None: all units may run, although none has succeeded yet
    slow_s: float = 10.0  # a probe that takes longer does not fail as the other calls did
    probes: int = 0
    denials: int = 0  # consecutive probes that got a 401 or 403
    has_new_rows: bool = True

    def back_off(self, now: float) -> None:
        """The service still fails."""
        self.probe_at = now + doubled(FIRST_DELAY_S, MAX_PROBE_S, times=self.probes)
        self.probes += 1
        self.denials = self.denials + 1 if self.symptom is Symptom.DENIED else 0
        self.began_at = min(self.began_at, now)
        self.lasted_s = now - self.began_at

    @property
    def is_denied(self) -> bool:
        """Whether the probes confirm a streak of 401 or 403."""
        return self.symptom is Symptom.DENIED and self.denials >= STREAK

    @property
    def fails_last_rows(self) -> bool:
        """Whether it is time to assume that the remaining rows cause the errors."""
        return not self.has_new_rows and self.lasted_s >= LAST_ROWS_S

    @property
    def reason_to_pause(self) -> str:
        """Why the batch should stop waiting; "": it should not."""
        if self.is_denied:
            reason = "its calls are being denied. Check the credentials"
        elif self.has_new_rows and self.lasted_s >= MAX_OUTAGE_S:
            reason = f"an outage has lasted for {MAX_OUTAGE_S / 60:g} minutes"
        else:
            return ""
        remedy = "remove them" if self.symptom.is_storage else "raise GiveUp for them"
        advice = f"Run the program again to resume. If some inputs cause the error, {remedy}"
        return f"{reason}. {advice}.\n{self.error}"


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
        self._last_writer: WorkerId | None = None  # the last worker that has stored a result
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
        self._last_writer = worker
        self._proven_nodes.add(worker.node)
        for each in self._runs.values():
            if now - each.since >= REPORT_S:
                each.give_up_at = min(each.give_up_at, now + LONE_WRITER_S)

    def ended(self, run: int) -> None:
        self._runs.pop(run, None)

    def take_hopeless(self, now: float) -> dict[int, Replacement]:
        """The runs whose rows another worker should compute again, by number."""
        writer = self._last_writer
        if writer is None or any(each.worker == writer for each in self._runs.values()):
            return {}
        due = {n: self._runs.pop(n) for n, each in [*self._runs.items()] if now >= each.give_up_at}
        nodes = frozenset({writer.node})
        return {run: Replacement(each.worker, each.error, nodes) for run, each in due.items()}
