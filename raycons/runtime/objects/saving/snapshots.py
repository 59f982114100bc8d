"""Takes the snapshots of an object, and decides when the next one is due.

    pickle the object  -->  load the pickle  -->  compare, and compute digests  -->  store it

A member does the first three steps in a forked process, so calls wait only for the fork. If that
process dies, the snapshot has failed. If it hangs, or cannot start or read the object, the member
uses a thread from then on. Calls then wait for the first step, but heartbeats continue.

A member that lacks the memory or the disk space for a snapshot keeps its journal, and tries again
later, even if the object has not changed.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

import msgspec

from raycons.runtime.objects.digests import TIMERS, FieldDigests, digest_of, field_digests
from raycons.runtime.objects.images import Dump, Image, SnapshotError, lost_fields
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.objects.saving.threads import is_bound_to_process, is_bound_to_thread
from raycons.runtime.state_machines.journal import in_pieces
from raycons.runtime.state_machines.kv.objects import Divergence, StoppingDivergence
from raycons.runtime.system.forks import Child, End, needs_parent

log = logging.getLogger(__name__)

INTERVAL_S = 1.0  # the shortest time between two snapshots
# A fork costs tens of milliseconds even for a tiny object, mostly in page faults afterwards. Under
# load, one every few seconds would take a tenth of the throughput.
BUSY_INTERVAL_S = 15.0
BUSY_ENTRIES = 200  # since the last snapshot
# The time between two snapshots, as a multiple of the work for the last one. It leaves a margin for
# members that are slower than the leader, and for an object that grows.
PAUSE_RATIO = 15
CRASH_S = 1.0  # a snapshot whose process has died counts as at least so much work
FIRST_BACKOFF_S, MAX_BACKOFF_S = 15.0, 300.0  # after a lack of memory or disk space
MAX_DEATHS = 2  # of a member in a snapshot on its own thread, before it takes no more


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """Everything that the records up to a checkpoint have led to."""

    checkpoint: int
    divergence: Divergence | StoppingDivergence
    image: Image
    digests: dict[str, int] = {}  # of the fields, so that a restored member can still compare them


class Findings(msgspec.Struct):
    """What a snapshot shows about the object."""

    digests: FieldDigests = FieldDigests({}, ())
    lost: tuple[str, ...] = ()  # the fields that a restore would not bring back
    problem: str = ""
    needs_thread: str = ""  # why a child cannot take it; if so, the other fields mean nothing


@dataclass(eq=False)
class SnapshotJob:
    """One snapshot in the making. Only `is_reading` may be read before `is_done` returns True."""

    _instance: Instance
    checkpoint: int
    _divergence: Divergence
    _host: Host
    by_name: bool
    for_adoption: bool

    def __post_init__(self) -> None:
        self.is_reading = False  # the object, which must not change meanwhile
        self.version = self._instance.info.version
        self.pieces: list[bytes] = []  # of the encoded `Snapshot`; none if there is a problem
        self.findings = Findings()
        self.pause_s = self.duration_s = self.work_s = 0.0
        self.peak_bytes = 0  # of the child
        self.lacks_memory = False
        self._began = self._host.now()
        self._is_done = False
        self._child: Child | None = None
        self._read: tuple[Image, Dump] | None = None

    def fork(self, *, is_alone: bool) -> bool:
        """Begin in a child; False if there can be none."""
        self._child = self._host.fork(partial(self._in_child, is_alone=is_alone))
        self.pause_s = self._host.now() - self._began
        return self._child is not None

    def start_thread(self) -> None:
        """Begin in this process."""
        self.is_reading = True
        if is_bound_to_thread(self._instance.value):
            with self._host.snapshot_guard():
                self._pickle()
        self._host.start(self._on_thread)

    def fail(self, problem: str) -> None:
        self.findings, self._is_done = Findings(problem=problem), True

    def cancel(self) -> None:
        """Nobody needs the result."""
        if self._child is not None:
            self._child.kill()

    def is_done(self) -> bool:
        if (child := self._child) is not None and child.end is not None:
            self._child, self._is_done = None, True
            self.duration_s = self._host.now() - self._began
            self.work_s, self.peak_bytes = self.pause_s + child.cpu_s, child.peak_bytes
            if child.end is End.DONE:
                self.findings = msgspec.msgpack.decode(child.messages.popleft(), type=Findings)
                self.pieces = [*child.messages]
            elif child.end is End.HUNG:
                self.findings = Findings(needs_thread="the forked process hung")
            else:
                self.work_s = max(self.work_s, CRASH_S)
                self.lacks_memory = child.end is End.OUT_OF_MEMORY
                self.fail(f"the process that pickled it {child.cause}")
        return self._is_done

    def _in_child(self, *, is_alone: bool) -> Iterator[bytes]:
        self._host.take_turn(is_alone=is_alone)
        findings, data = self.findings, b""
        if not (is_mapped := is_bound_to_process(self._instance.value)):
            self._pickle()
        if is_mapped or (self._read is not None and self._read[1].is_mapped):
            findings.needs_thread = "the object holds mapped memory"
        else:
            data = self._check()
            findings.needs_thread = findings.problem * needs_parent(findings.problem)
        yield msgspec.msgpack.encode(findings)
        yield from in_pieces(data)

    def _on_thread(self) -> None:
        with self._host.snapshot_guard():
            if self.is_reading:
                self._pickle()
            self.pieces = [*in_pieces(self._check())]
        self._host.note_garbage()
        self.work_s = self.duration_s = self._host.now() - self._began
        self._is_done = True

    def _pickle(self) -> None:
        with self._noting_problem():
            self._read = self._instance.image(by_name=self.by_name, for_adoption=self.for_adoption)
        self.is_reading, self.pause_s = False, self._host.now() - self._began

    def _check(self) -> bytes:
        """Load the pickle, and compare the copy; returns the encoded snapshot, if there is one."""
        read, self._read = self._read, None
        if read is None:
            return b""
        (image, dumped), findings = read, self.findings
        with self._noting_problem():
            restored, contents = self._instance.check_loads(image)
            with restored.table.running(only_reads=True):
                findings.lost = lost_fields(dumped, contents)
                findings.digests = field_digests(restored.value)
                fields = findings.digests.fields
                if timers := restored.timers.stored():
                    fields[TIMERS] = digest_of(timers)
            if not findings.lost:
                stored = fields if restored.is_deterministic else {}
                return msgspec.msgpack.encode(
                    Snapshot(self.checkpoint, self._divergence, image, stored)
                )
        return b""

    @contextmanager
    def _noting_problem(self) -> Iterator[None]:
        try:
            yield
        except self._host.interrupts:
            raise
        except BaseException as error:  # noqa: BLE001  the journal still has every call
            self.findings.problem = str(error) if isinstance(error, SnapshotError) else repr(error)


class SnapshotSchedule:
    """Runs one job at a time, and keeps their share of the time small."""

    def __init__(self, host: Host, interval_s: float) -> None:
        self.job: SnapshotJob | None = None  # until `take_finished` has returned it
        self.count = 0
        self.size_bytes = self.peak_bytes = 0  # of the last snapshot
        self.pause_s = self.duration_s = self.total_s = 0.0
        self.problem = ""
        self.not_compared: tuple[str, ...] = ()
        self.lost: tuple[str, ...] = ()
        self.needs_thread = ""  # why it does not fork, although the host can
        self.backoff_s = 0.0  # if the last one has lacked memory or disk space
        self._is_alone = False  # whether one has ever lacked memory
        self._host = host
        self._interval_s = interval_s
        self._work_s = 0.0
        self._began_us = 0

    def is_due(self, time_us: int, lateness: int = 1, entries: int = 0) -> bool:
        """Whether enough time has passed since the last job began, or a multiple of it.

        `entries` is how many the log has gained meanwhile.
        """
        usual_s = max(self._interval_s, PAUSE_RATIO * self._work_s)
        wait_s = lateness * usual_s
        if entries >= BUSY_ENTRIES and self._host.can_fork and not self.needs_thread:
            wait_s += max(0.0, BUSY_INTERVAL_S - usual_s)
        return self.job is None and time_us >= self._began_us + max(wait_s, self.backoff_s) * 1e6

    def back_off(self, problem: str, before_s: float = 0.0) -> None:
        """The host has no room for a snapshot now. `before_s` was the last backoff."""
        self.problem = problem
        self.backoff_s = min(2 * before_s or FIRST_BACKOFF_S, MAX_BACKOFF_S)

    def start(self, job: SnapshotJob, time_us: int) -> None:
        """Start a job, at this replicated time."""
        self.job, self._began_us = job, time_us
        if self._host.can_fork and not self.needs_thread:
            if job.fork(is_alone=self._is_alone):
                return
            self._use_thread("the member could not fork")
        if self._host.snapshot_deaths >= MAX_DEATHS:
            job.fail("pickling it has killed this member twice")
        else:
            job.start_thread()

    def cancel(self) -> None:
        """The member has another copy."""
        if self.job is not None:
            self.job.cancel()
        self.job = None

    def note_upgrade(self) -> None:
        """Forget what was wrong with the old version."""
        self.problem, self.lost, self.needs_thread, self.backoff_s = "", (), "", 0.0
        self._host.snapshot_deaths = 0

    def take_finished(self) -> SnapshotJob | None:
        """The job, once it is done."""
        job = self.job
        if job is None or not job.is_done():
            return None
        self.job, found = None, job.findings
        before_s, self.backoff_s = self.backoff_s, 0.0
        if job.lacks_memory:
            log.warning("event=snapshot-lacks-memory peak_bytes=%d", job.peak_bytes)
            self.back_off(found.problem, before_s)
            self._is_alone = True
        if found.needs_thread:
            self._use_thread(found.needs_thread)
            return job
        self.problem, self.lost = found.problem, found.lost
        self.not_compared = found.digests.not_compared
        self.pause_s, self.duration_s, self._work_s = job.pause_s, job.duration_s, job.work_s
        self.total_s += job.duration_s
        self.size_bytes = sum(map(len, job.pieces)) or self.size_bytes
        self.peak_bytes = job.peak_bytes
        return job

    def _use_thread(self, reason: str) -> None:
        log.warning("event=snapshots-on-thread reason=%r", reason)
        self.needs_thread = reason
