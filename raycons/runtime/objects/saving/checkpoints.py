"""What a member does at a checkpoint: it takes a snapshot, compares it, and stores it."""

from typing import Any

from raycons.config import MIB
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.objects.saving.comparison import Comparison, describe
from raycons.runtime.objects.saving.snapshots import SnapshotJob, SnapshotSchedule
from raycons.runtime.state_machines.journal import Journal
from raycons.runtime.state_machines.kv.objects import Digests
from raycons.util.formatting import format_bytes


class Checkpoints:
    """One member's snapshots, from their start until the journal has them."""

    def __init__(self, journal: Journal, host: Host, interval_s: float) -> None:
        self.comparison = Comparison()
        self.schedule = SnapshotSchedule(host, interval_s)
        self.by_name = False  # whether the log has reached format 9
        self._journal, self._host = journal, host
        self._step_at = 0.0
        self.reset()

    def reset(self) -> None:
        """The member has another copy."""
        self.latest = 0  # the id of the latest checkpoint
        self.saved = 0  # that of the stored snapshot, if other code can load it
        self.queried: set[str] = set()  # the queries that have run since the last snapshot
        self._results: dict[str, int] | None = None  # None: the job only examines queries
        self.offered: list[bytes] | None = None  # the pieces of a snapshot for `adoption`
        self._queries: set[str] = set()
        self._writing: set[str] = set()  # one of these has changed the object
        self._unstored: SnapshotJob | None = None
        self._began_us = 0
        self.schedule.cancel()
        self.comparison.restart()

    @property
    def is_busy(self) -> bool:
        """Whether a snapshot is being taken, or written."""
        return bool(self.schedule.job or self._journal.unwritten)

    @property
    def is_comparing(self) -> bool:
        """Whether the log has digests that stop the object if this member's next ones differ."""
        job, comparison = self.schedule.job, self.comparison
        if job is None or job.for_adoption or self._results is None:
            return False
        return job.checkpoint == comparison.published_at and comparison.recorded.stops

    @property
    def has_steps(self) -> bool:
        """Whether `store` has anything to do."""
        return self._unstored is not None or self._journal.has_work

    def start(self, instance: Instance, time_us: int, results: dict[str, int] | None) -> None:
        """Begin a snapshot at the latest checkpoint. `results` are the digests of the methods."""
        self._results, self._queries, self.queried = results, self.queried, set()
        self.begin(instance, time_us)

    def take_writing_queries(self) -> set[str]:
        """The queries since the last checkpoint, if they have changed the object."""
        writing, self._writing = self._writing, set()
        return writing

    def begin(self, instance: Instance, time_us: int, *, for_adoption: bool = False) -> None:
        """Begin a job. One that is `for_adoption` fills `offered`."""
        recorded, self._began_us = self.comparison.recorded, time_us
        job = SnapshotJob(instance, self.latest, recorded, self._host, self.by_name, for_adoption)
        self.schedule.start(job, time_us)

    def collect(self, instance: Instance | None, changed: int) -> bool:
        """Take over the result of a finished job; returns whether there was one.

        `changed` is the id of the last call.
        """
        job, comparison = self.schedule.take_finished(), self.comparison
        if job is None:
            return False
        if job.for_adoption:
            fits = sum(map(len, job.pieces)) <= self._host.freeing_room_bytes
            self.offered = None if job.findings.needs_thread else job.pieces * fits
            return True
        if job.findings.needs_thread:
            if instance is not None and changed <= job.checkpoint == self.latest:
                self.begin(instance, self._began_us)  # an idle cluster has no next checkpoint
            return False
        own, fields = comparison.own, job.findings.digests.fields
        if job.version != comparison.found.version:
            self.schedule.problem, self.schedule.lost = "", ()
        elif self._results is not None:
            comparison.computed(Digests(job.checkpoint, fields, self._results))
        elif own is not None and own.checkpoint == job.checkpoint:
            self._writing = self._queries if comparison.has_changed(fields) else set()
        else:  # a restart has lost the digests at the checkpoint
            comparison.computed(Digests(job.checkpoint, fields, {}))
        if self._results is not None and job.pieces and self._has_room():
            self._unstored = job
        return True

    def _has_room(self) -> bool:
        """A snapshot may use the spare room only if it is small, or halves what is stored."""
        host, size_bytes = self._host, self.schedule.size_bytes
        is_freeing = size_bytes <= max(MIB, self._journal.size_bytes // 2)
        if size_bytes <= (host.freeing_room_bytes if is_freeing else host.room_bytes):
            return True
        self.schedule.back_off(f"the disk has no room for its {format_bytes(size_bytes)}")
        return False

    def store(self) -> bool:
        """Write the next part of a snapshot to the state, if it is time; returns whether it has."""
        journal = self._journal
        if not self.has_steps or self._host.now() < self._step_at:
            return False
        if self._unstored is not None and not journal.unwritten:
            job, self._unstored = self._unstored, None
            if job.by_name:
                journal.begin(job.pieces, job.checkpoint)
            else:
                journal.store_as_format_8(job.pieces, job.checkpoint)
                self.schedule.count += 1
        if stored := journal.step(self._host.step_bytes):
            self.saved = stored
            self.schedule.count += 1
        self._step_at = self._host.now() + self._host.step_s
        return True

    def notices(self, name: str) -> dict[str, str]:
        """What callers of the class `name` should be warned about, by topic."""
        problem, lost = self.schedule.problem, ", ".join(self.schedule.lost)
        found, remedy = self.comparison.found, "fix the object with a call, or in __upgrade__"
        if self.schedule.backoff_s:
            remedy = "give the members more room, or shrink the object"
        notices = {
            "divergence": "" if found.stops else describe(found, name),
            "snapshot": problem
            and f"there is no new snapshot of {name}, because {problem}. Every call is kept, so "
            f"restarts take longer and longer: {remedy}",
            "lost": lost
            and f"there is no new snapshot of {name}, because pickling loses or changes {lost}. "
            "Every call is kept, so restarts take longer and longer: save it in __reduce__, or "
            "define __getstate__ if it is only a cache",
        }
        return {topic: text for topic, text in notices.items() if text}

    def status(self) -> dict[str, Any]:
        """Its fields of `runtime.cluster.objects.ObjectStatus`."""
        schedule = self.schedule
        return {
            "compared_through": self.comparison.compared,
            "not_compared": schedule.not_compared,
            "snapshots": schedule.count,
            "saving": self.is_busy or self._unstored is not None,
            "snapshot_bytes": schedule.size_bytes,
            "snapshot_s": schedule.duration_s,
            "snapshot_pause_s": schedule.pause_s,
            "snapshot_peak_bytes": schedule.peak_bytes,
            "snapshots_total_s": schedule.total_s,
            "snapshots_on_thread": schedule.needs_thread,
            "saved_through": self.saved,
        }
