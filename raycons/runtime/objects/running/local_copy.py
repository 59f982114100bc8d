"""One member's copy of the object, as a function of its snapshot and the records after it.

Every call runs with the version of the code, and under the rules of the format, that first applied
it. A member that cannot run the stored code, as under a new Python, keeps the snapshot as it is:
the object is *dormant* until an upgrade brings new code. It fails if there is a call to apply.

Results and snapshots may differ between members, even in size. So neither has any effect on the
rest of the state, or on which operations of a command are carried out.
"""

from collections.abc import Callable
from typing import cast
from zlib import crc32

import msgspec
from msgspec.structs import replace

from raycons.errors import Refused
from raycons.runtime.objects.images import Image
from raycons.runtime.objects.process.host import FINISHED, RUNNING, Host
from raycons.runtime.objects.process.skips import Skips
from raycons.runtime.objects.running.instance import HOST_FAULTS, Ending, Fit, Instance, raised
from raycons.runtime.objects.running.large_results import LargeResults
from raycons.runtime.objects.running.timer_schedule import TimerSchedule
from raycons.runtime.objects.saving.adoption import UNCONFIRMED, Adoption
from raycons.runtime.objects.saving.checkpoints import Checkpoints
from raycons.runtime.objects.saving.comparison import describe
from raycons.runtime.objects.saving.snapshots import Snapshot
from raycons.runtime.objects.versions.dormancy import Dormant, cannot_replay, mismatch_of
from raycons.runtime.objects.versions.upgrades import upgrade
from raycons.runtime.state_machines.journal import Journal, Record
from raycons.runtime.state_machines.kv.objects import (
    BY_NAME_FORMAT,
    Call,
    CallOutcome,
    Checkpoint,
    CopyPart,
    Digests,
    Divergence,
    Fetched,
    Install,
    Results,
    RunTimer,
    Skip,
    Status,
    StoppingDivergence,
    TryInstall,
)

_encode = msgspec.msgpack.Encoder().encode
_decode_snapshot = msgspec.msgpack.Decoder(Snapshot).decode


class LocalCopy:
    """Carries out the records of the journal. `Lifecycle` decides which thread may use it.

    Attributes:
        changed: the id of the latest operation that may have changed the object.
        notices: what callers should be warned about, by topic; `notices_sum` is their checksum.
        on_call: gets each record whose calls or timer run, also in a replay.
    """

    def __init__(self, journal: Journal, host: Host, interval_s: float) -> None:
        self.checkpoints = Checkpoints(journal, host, interval_s)
        self.comparison = self.checkpoints.comparison
        self.adoption = Adoption(self.checkpoints, host)
        self.skips, self.timers = Skips(host), TimerSchedule(host)
        self.large_results = LargeResults(host)
        self.instance: Instance | None = None
        self.dormant: Dormant | None = None
        self.changed = self.notices_sum = 0
        self.notices: dict[str, str] = {}
        self.on_call: Callable[[Record], None] | None = None
        self._host = host

    def reset(self) -> None:
        """Drop the copy."""
        if self.instance is not None:
            self._host.note_garbage()
        self.instance, self.dormant, self.changed = None, None, 0
        self.checkpoints.reset()
        self.adoption.reset()

    def restore(self, data: bytes) -> None:
        """Begin with the stored snapshot."""
        snapshot, checkpoints = self._load(data), self.checkpoints
        image = snapshot.image
        checkpoints.latest, self.changed = snapshot.checkpoint, image.id
        checkpoints.saved = snapshot.checkpoint if image.data_by_name else 0
        checkpoints.by_name |= image.data_by_name
        checkpoints.schedule.size_bytes = len(data)
        self.comparison.reset(snapshot.divergence)
        self.comparison.restored(snapshot.checkpoint, snapshot.digests)

    def _load(self, data: bytes) -> Snapshot:
        snapshot = _decode_snapshot(data)
        image = snapshot.image
        if (mismatch := mismatch_of(image.bundles[0])) is None:
            with self._host.copying():
                self.instance, _ = Instance.restore(image, self._host)
        elif image.data_by_name:
            self.dormant = Dormant(image, mismatch)
        else:
            raise cannot_replay(mismatch, image.bundles[0])
        return snapshot

    @property
    def runs_calls(self) -> bool:
        """Whether calls and timers run. All members agree on this at each entry."""
        return not (self.adoption.is_due or self.comparison.is_stopped)

    def refusal(self) -> Ending:
        """The ending of a call or a query, once the copies are known to differ."""
        return raised(Refused(f"nothing was done, because {self.divergence}"), None)

    @property
    def divergence(self) -> str:
        """In what the copies differ; "" if they agree."""
        info = None if self.instance is None else self.instance.info
        return "" if info is None else describe(self.comparison.found, info.name)

    def execute(self, record: Record, revision: int, *, is_replay: bool) -> list[CallOutcome]:
        """The outcomes of the operations, which follow `revision`."""
        operation = record.operations[0]
        if record.format >= BY_NAME_FORMAT and not self.checkpoints.by_name:
            self.note_format(record.format)
        try:
            if type(operation) is Call and self.instance is not None and self.runs_calls:
                fit = _without_result if is_replay else self.large_results.fit
                return self._call(self.instance, record, revision, fit)
            outcome = CallOutcome(revision, record.id, record.time_us)
            if isinstance(operation, Install):
                outcome = replace(outcome, revision=revision + 1)
                return [self._install(operation, record, outcome, is_replay=is_replay)]
            if self.instance is None and self.dormant is None:
                return [replace(outcome, status=Status.NO_METHOD)] * len(record.operations)
            if type(operation) in (Call, RunTimer):
                return self._run_timer_or_refuse(record, outcome)
        except HOST_FAULTS as error:
            self._host.note_fault(error)
            raise
        match operation:
            case Checkpoint(after) if after in (self.checkpoints.latest, -1):
                self._take_checkpoint(record, is_forced=after < 0, is_replay=is_replay)
            case Digests():
                self.comparison.published(operation)
            case Results():
                self.comparison.results_published(operation)
            case Divergence() if self.comparison.record(operation):
                self.adoption.begin()
                self.changed = record.id
            case CopyPart():
                self._take_part(operation, record.id)
            case Fetched(ids):
                self.large_results.release(ids)
            case Skip(id) if id > 0 and self.instance is not None:
                self.instance.timers.note_skip(record.time_us)
        self.update_notices()
        return [outcome]

    def note_format(self, format: int) -> None:
        """The log has an entry of this format."""
        if format >= BY_NAME_FORMAT and not self.checkpoints.by_name:
            self.checkpoints.by_name = True
            self.update_notices()

    # --- calls ------------------------------------------------------------------------------------

    def _call(
        self, instance: Instance, record: Record, revision: int, fit: Fit
    ) -> list[CallOutcome]:
        if self.on_call is not None:
            self.on_call(record)
        outcomes = instance.call_all(
            cast(list[Call], record.operations),
            record.id,
            record.time_us,
            record.stamp,
            revision,
            self.notices_sum,
            self.skips.ids,
            fit=fit,
            has_timers=record.format >= BY_NAME_FORMAT,
        )
        outcomes = self.large_results.fit_all(outcomes)
        self.changed = record.id + len(outcomes) - 1
        if instance.is_deterministic:
            self.comparison.ran(self.changed, record.time_us, instance.results)
            instance.results = {}
        if self.comparison.differs:  # the log does not say so yet, so other members have run them
            text = f"the call has run, but its result is missing, because {self.divergence}"
            return [replace(it, value=b"", status=Status.RESULT_LOST, text=text) for it in outcomes]
        return outcomes

    def _run_timer_or_refuse(self, record: Record, outcome: CallOutcome) -> list[CallOutcome]:
        count = len(record.operations)
        if not self.runs_calls:
            status, value, text = Status.BUSY, b"", ""
            if self.comparison.is_stopped:
                status, value, text = self.refusal()
            outcome = replace(outcome, value=value, status=status, text=text)
        elif self.dormant is not None:
            raise cannot_replay(self.dormant.mismatch, self.dormant.image.bundles[0])
        elif self.instance is not None:
            if self.on_call is not None:
                self.on_call(record)
            self.timers.run(self.instance, record, is_dropped=record.id in self.skips.ids)
        self.changed = record.id + count - 1
        head = outcome.revision + 1, record.id
        return [replace(outcome, revision=head[0] + at, id=head[1] + at) for at in range(count)]

    # --- versions ---------------------------------------------------------------------------------

    def _install(
        self, install: Install, record: Record, outcome: CallOutcome, *, is_replay: bool
    ) -> CallOutcome:
        old, progress = self.instance or (self.dormant and self.dormant.image), self._host.progress
        is_trial = type(install) is TryInstall
        if is_trial and (self.dormant is None or is_replay):
            return outcome
        if outcome.id in self.skips.ids:
            self.changed = self.changed if is_trial else outcome.id
            return replace(outcome, status=Status.REFUSED, text="the new version was dropped")
        if old is not None and install.info.version <= old.info.version:
            return outcome
        if old is None and (mismatch := mismatch_of(install.code)) is not None:
            raise cannot_replay(mismatch, install.code)
        if self.adoption.is_due and self.instance is not None:
            self.adoption.note_upgrade()
            return replace(outcome, status=Status.BUSY)
        self._host.note_method("__init__" if old is None else "__upgrade__")
        self._host.allow(self._host.whole_object_s(len(old.data) if type(old) is Image else 0))
        progress[RUNNING] = outcome.id
        if old is None:
            new: Instance | None = Instance.create(install, record, self._host)
        else:
            with self._host.copying():
                new, (status, value, text) = upgrade(old, install, record, self._host)
            if new is not None and self.adoption.is_unconfirmed:
                text = f"{UNCONFIRMED}\n{text}".strip()
            outcome = replace(outcome, status=status, value=value, text=text)
            self._host.note_garbage()
        progress[RUNNING], progress[FINISHED] = 0, max(progress[FINISHED], outcome.id)
        self._host.allow(0)
        if is_trial:
            return outcome
        self.changed = outcome.id
        if new is not None:
            self.instance, self.dormant = new, None
            if not is_replay:
                self.checkpoints.schedule.note_upgrade()
            self.timers.failure = ""
            self.adoption.reset()
            finding = StoppingDivergence if new.is_deterministic else Divergence
            self.comparison.reset(finding(install.info.version))
            self.update_notices()
        elif self.instance is not None:
            self.instance.move_to(record.id, record.time_us, record.stamp)
        return outcome

    # --- snapshots and comparisons ----------------------------------------------------------------

    def _take_checkpoint(self, record: Record, *, is_forced: bool, is_replay: bool) -> None:
        """A member that is replaying, backing off, or busy with a snapshot, leaves this one out."""
        self.checkpoints.latest, instance = record.id, self.instance
        if instance is None:
            return
        results, instance.results = instance.results, {}
        self.comparison.note_checkpoint(record.id)
        if not (is_replay or self.adoption.is_due):  # a snapshot does not say that one is due
            self.collect()
            schedule = self.checkpoints.schedule
            backs_off = schedule.backoff_s and not (is_forced or schedule.is_due(record.time_us))
            if not (self.checkpoints.is_busy or backs_off):
                self.checkpoints.start(instance, record.time_us, results)

    def collect(self) -> None:
        """Take over the result of a snapshot that has finished."""
        if self.checkpoints.collect(self.instance, self.changed):
            self.update_notices()

    def _take_part(self, part: CopyPart, id: int) -> None:
        if part.number == 0 and not self.comparison.recorded.stops:
            self.adoption.begin()  # the copies are from before format 10
        if (data := self.adoption.take(part)) is None:
            return
        if data:
            self._load(data)
            self._host.note_garbage()
            self.checkpoints.schedule.cancel()
            self.comparison.adopted(id)
        self.changed = id

    def update_notices(self) -> None:
        """Call this when they may have changed."""
        if self.instance is None:
            return
        info = self.instance.info
        self.notices = self.checkpoints.notices(info.name)
        # An upgrade may drop classes, so it has callers ask for the description, too.
        news = (self.notices, info.version) if self.checkpoints.by_name else self.notices
        self.notices_sum = crc32(_encode(news)) if news else 0


def _without_result(outcome: CallOutcome) -> CallOutcome:
    return replace(outcome, value=b"", text="")
