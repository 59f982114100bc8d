"""Takes the snapshots of an object, and decides when the next one is due.

    pickle the object  -->  load the pickle  -->  compute the digests  -->  the machine stores it
    (calls wait)            (calls go on: these two steps use the restored copy)

A member does all three steps on a thread, so it keeps sending heartbeats.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from raycons.runtime.objects.digests import FieldDigests, field_digests
from raycons.runtime.objects.host import Host
from raycons.runtime.objects.instance import Image, Instance, SnapshotError
from raycons.runtime.state_machines.kv.objects import Divergence

INTERVAL_S = 1.0  # the shortest time between two snapshots
# The time between two snapshots, as a multiple of the last one's duration. It leaves a margin for
# members that are slower than the leader, and for an object that grows.
PAUSE_RATIO = 15


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """Everything that the records up to a checkpoint have led to."""

    checkpoint: int
    divergence: Divergence
    image: Image


class SnapshotJob:
    """One snapshot in the making. Only `is_reading` and `is_done` may be read before it is done."""

    def __init__(
        self, instance: Instance, checkpoint: int, divergence: Divergence, now: Callable[[], float]
    ) -> None:
        self.is_reading = True  # the object, which must not change meanwhile
        self.is_done = False
        self.checkpoint = checkpoint
        self.version = instance.info.version
        self.data = b""  # the encoded `Snapshot`; empty if there is a problem
        self.digests = FieldDigests({}, ())
        self.problem = ""
        self.pause_s = self.duration_s = 0.0
        self._instance = instance
        self._divergence = divergence
        self._now = now

    def run(self) -> None:
        """Do all the work."""
        began = self._now()
        try:
            image = self._instance.image()
            self.is_reading, self.pause_s = False, self._now() - began
            self.digests = field_digests(self._instance.check_loads(image).value)
            self.data = msgspec.msgpack.encode(Snapshot(self.checkpoint, self._divergence, image))
        except BaseException as error:  # noqa: BLE001  the journal still has every call
            self.problem = str(error) if isinstance(error, SnapshotError) else repr(error)
        self.duration_s = self._now() - began
        self.is_reading, self.is_done = False, True


class SnapshotSchedule:
    """Runs one job at a time, and keeps their share of the time small."""

    def __init__(self, host: Host, interval_s: float) -> None:
        self.job: SnapshotJob | None = None  # until `take_finished` has returned it
        self.count = 0
        self.size_bytes = 0  # of the last snapshot
        self.pause_s = self.duration_s = self.total_s = 0.0
        self.problem = ""
        self.not_compared: tuple[str, ...] = ()
        self._host = host
        self._interval_s = interval_s
        self._began_us = 0

    def is_due(self, time_us: int, lateness: int = 1) -> bool:
        """Whether enough time has passed since the last job began, or a multiple of it."""
        wait_s = lateness * max(self._interval_s, PAUSE_RATIO * self.duration_s)
        return self.job is None and time_us >= self._began_us + wait_s * 1e6

    def start(self, job: SnapshotJob, time_us: int) -> None:
        """Start a job, at this replicated time."""
        self.job, self._began_us = job, time_us
        self._host.start(job.run)

    def take_finished(self) -> SnapshotJob | None:
        """The job, once it is done."""
        job = self.job
        if job is None or not job.is_done:
            return None
        self.job, self.problem, self.not_compared = None, job.problem, job.digests.not_compared
        self.pause_s, self.duration_s = job.pause_s, job.duration_s
        self.total_s += job.duration_s
        self.size_bytes = len(job.data) or self.size_bytes
        return job
