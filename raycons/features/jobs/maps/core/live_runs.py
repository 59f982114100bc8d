"""What a scheduler has heard of its runs under way, without clock and I/O.

A worker enforces `at_most` itself, unless a call in C holds the interpreter's lock. So with a time
limit, a worker stores a status from time to time, and begins no call long after the last one. A
silence of more than `at_most` then means that a call has taken so long.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from raycons.features.jobs.maps.core.bitmaps import PAGE, bitmap_of, from_bytes, to_bytes
from raycons.features.jobs.maps.core.durations import Durations
from raycons.features.jobs.maps.core.planner import MAX_RUN_S, Run
from raycons.features.jobs.maps.core.runs import RunStart, RunStatus, SilentRun, heartbeat_s

LATE_S = 0.3  # for a status on its way
SHORTEST_SILENCE_S = 2.5  # a busy host can cause a shorter one
# By then a worker has given back the units that have not begun, and has said so, if it can.
UNHEARD_S = MAX_RUN_S + 1.0
MAX_UNHEARD = 1000  # runs, so that they fit one value


@dataclass
class _LiveRun:
    run: Run
    added_at: float
    revision: int = 0  # of the status
    status: RunStatus | None = None
    heard_at: float = 0.0  # when the status came
    silent_at: float | None = None  # unless another status comes
    is_silent: bool = False


class LiveRuns:
    """The runs that were handed out, with their last statuses."""

    def __init__(self) -> None:
        self._runs: dict[int, _LiveRun] = {}  # by number

    def __contains__(self, number: int) -> bool:
        return number in self._runs

    def add(self, run: Run, now: float = 0.0) -> None:
        self._runs[run.number] = _LiveRun(run, now)

    def remove(self, run: Run) -> bool:
        """This run has ended; returns whether it had a status."""
        return self._runs.pop(run.number).status is not None

    def knows(self, run: Run) -> bool:
        """Whether a status of this run has come."""
        return run.number in self._runs and self._runs[run.number].status is not None

    def run(self, number: int) -> Run:
        return self._runs[number].run

    def status(self, number: int) -> RunStatus:
        """The last status of a run; an empty one if none has come."""
        return (self._runs[number].status if number in self._runs else None) or RunStatus(0)

    def take_status(
        self, number: int, revision: int, status: RunStatus, now: float, at_most_s: float
    ) -> Run | None:
        """Note a status; returns its run. None: the run has ended, or the status is no news."""
        live = self._runs.get(number)
        if live is None or revision <= live.revision:
            return None
        live.revision, live.status, live.is_silent = revision, status, False
        live.heard_at = now
        is_timed = at_most_s and (status.calls or status.has_waiting)
        silence_s = max(at_most_s + heartbeat_s(at_most_s) + LATE_S, SHORTEST_SILENCE_S)
        live.silent_at = now + silence_s if is_timed else None
        return live.run

    @property
    def silent_at(self) -> float | None:
        """When the next run has been silent for too long; None: no run is timed."""
        return min((each.silent_at for each in self._runs.values() if each.silent_at), default=None)

    def take_silent(self, now: float) -> list[Run]:
        """The runs that have been silent for too long, each once."""
        silent = [each for each in self._runs.values() if each.silent_at and each.silent_at <= now]
        for live in silent:
            live.silent_at, live.is_silent = None, True
        return [live.run for live in silent]

    def extend_deadline(self, run: Run, now: float) -> None:
        """The cluster may be the reason for this run's silence, so it gets more time."""
        if self.was_silent(run):
            live = self._runs[run.number]
            live.silent_at, live.is_silent = now + SHORTEST_SILENCE_S, False

    def was_silent(self, run: Run) -> bool:
        """Whether `take_silent` has returned this run, and no status has come since."""
        return run.number in self._runs and self._runs[run.number].is_silent

    def unheard(
        self, starts: Mapping[int, RunStart], now: float, epoch_s: float
    ) -> list[SilentRun]:
        """The runs that have begun, and whose status is missing or may name the wrong calls."""
        found = []
        for number, start in starts.items():
            if (live := self._runs.get(number)) is None:
                continue
            run, status = live.run, live.status or RunStatus(0, has_waiting=True)
            age_s = now - max(start.at, live.heard_at)
            if status.has_waiting and age_s >= UNHEARD_S:
                gone = from_bytes(status.given_back) | bitmap_of(
                    [*status.raised, *status.postponed]
                )
                units, since = to_bytes(run.units & ~gone), epoch_s - age_s
                found.append(
                    SilentRun(str(number), run.page, units, {**run.tries}, since, *start[1:])
                )
        return found[:MAX_UNHEARD]

    def with_durations(self, ended: Durations) -> Durations:
        """The durations of ended runs, and of these: a run with a straggler may never end."""
        together = Durations({**ended.counts})
        for live in self._runs.values():
            if live.status is not None:
                together.merge(live.status.durations)
        return together

    def busy_s(self, now: float, epoch_s: float) -> float | None:
        """For how long the oldest call has run, or a run without a status; None: there is none."""
        ages = [now - each.added_at for each in self._runs.values() if each.status is None]
        statuses = [each.status for each in self._runs.values() if each.status]
        ages += [epoch_s - status.calls[0].began_at for status in statuses if status.calls]
        return max(ages, default=None)

    @property
    def limiter(self) -> str:
        """The one for whose permits all known calls wait; "": some call does not wait."""
        statuses = [each.status for each in self._runs.values() if each.status]
        return min((status.limiter for status in statuses if status.calls), default="")

    def straggler(self, epoch_s: float, least_age_s: float) -> tuple[int, float] | None:
        """The unit that has run longest at this time, and its age; None: none is so old."""
        statuses = [each.status for each in self._runs.values() if each.status]
        ages = [
            (epoch_s - began_at, status.page * PAGE + offsets[0])
            for status in statuses
            for offsets, began_at in status.calls[:1]
        ]
        age_s, unit = max(ages, default=(0.0, 0))
        return (unit, age_s) if age_s >= least_age_s else None
