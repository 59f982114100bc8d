"""The state machine of a cluster with a user's object: keys and locks as usual, and the object.

The journal gets each operation before the object does. `load` restores the last snapshot and
replays the journal, so every call runs with the version of the code that first applied it.

A member that cannot run the stored code, as under a new Python, keeps the snapshot as it is: the
object is *dormant* until an upgrade brings new code. It fails if there is a call to apply instead.

An upgrade runs on a thread, like a replay, so that the member keeps sending heartbeats. Later
entries wait for it. If it takes long, its caller fetches the outcome afterwards.

Results and snapshots may differ between members, even in size. So neither has any effect on the
rest of the state, or on which operations of a command are carried out.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from threading import get_ident
from typing import Any, cast
from zlib import crc32

import msgspec
from msgspec.structs import replace

from raycons.errors import Refused
from raycons.runtime.objects.calls import CallContext
from raycons.runtime.objects.images import Image
from raycons.runtime.objects.process.host import FINISHED, RUNNING, Host
from raycons.runtime.objects.process.isolated_queries import (
    ANSWER_BYTES,
    IsolatedQueries,
    Outcomes,
    Risky,
)
from raycons.runtime.objects.process.skips import Skips
from raycons.runtime.objects.running.instance import HOST_FAULTS, NONE, Instance, raised
from raycons.runtime.objects.running.large_results import LargeResults
from raycons.runtime.objects.running.timer_schedule import SOON_US, TimerSchedule, old_time_warning
from raycons.runtime.objects.running.timers import Timers
from raycons.runtime.objects.running.waiters import TOO_MANY, Waiters
from raycons.runtime.objects.saving.checkpoints import Checkpoints
from raycons.runtime.objects.saving.snapshots import INTERVAL_S, Snapshot
from raycons.runtime.objects.saving.threads import is_bound_to_thread
from raycons.runtime.objects.versions.dormancy import Dormant, cannot_replay, mismatch_of
from raycons.runtime.objects.versions.examination import describe_copy, examine
from raycons.runtime.objects.versions.upgrades import upgrade
from raycons.runtime.state_machines.contract import (
    Command,
    Notify,
    Readiness,
    State,
    Ticket,
    UserCode,
)
from raycons.runtime.state_machines.journal import CHANGES, JournalingMachine, Record
from raycons.runtime.state_machines.kv.commands import Range
from raycons.runtime.state_machines.kv.decoding import MALFORMED, MAX_PER_STEP
from raycons.runtime.state_machines.kv.etcd.messages import EtcdRange
from raycons.runtime.state_machines.kv.objects import (
    BY_NAME_FORMAT,
    RETRIED,
    WAITING,
    AwaitCondition,
    Call,
    CallOutcome,
    Checkpoint,
    Describe,
    Digests,
    Divergence,
    Examine,
    Fetched,
    FetchResult,
    Install,
    LastCheckpoint,
    ObjectOperation,
    ObjectQuery,
    Query,
    RunTimer,
    Status,
    TryInstall,
)
from raycons.runtime.state_machines.kv.queues.messages import FireTimers
from raycons.runtime.state_machines.kv.settings import KeyValueSettings

SLOW_S = 0.1  # calls that take longer end the turn, and the status names them
SLOW_SHOWN_S = 600.0  # for this long
OVERDUE = 4  # a follower asks for a checkpoint after this many of its own intervals

Observer = Callable[[Record, list[CallOutcome]], None]

_encode = msgspec.msgpack.Encoder().encode
_decode_snapshot = msgspec.msgpack.Decoder(Snapshot).decode
_decode_queries = msgspec.msgpack.Decoder(tuple[Range | EtcdRange | ObjectQuery, ...]).decode
_decode_wait = msgspec.msgpack.Decoder(tuple[AwaitCondition]).decode
_decode_results = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


class ObjectMachine(JournalingMachine):
    """Applies the log to this member's copy of the object; a `Machine`.

    Args:
        state: see `KeyValueMachine`, also for `settings` and `may_delete`.
        settings: the limits for keys.
        may_delete: whether the disks have room for a deletion.
        host: runs long work; by default at once, so that the machine is deterministic.
        interval_s: the shortest replicated time between two snapshots.
        observer: gets each record that the log adds, with its outcomes.
    """

    def __init__(
        self,
        state: State,
        settings: KeyValueSettings | None = None,
        may_delete: Callable[[int], bool] = lambda _: True,
        *,
        host: Host | None = None,
        interval_s: float = INTERVAL_S,
        observer: Observer | None = None,
    ) -> None:
        super().__init__(state, settings, may_delete)
        self._host = host or Host()
        self.checkpoints = Checkpoints(self._journal, self._host, interval_s)
        self.comparison, self.snapshots = self.checkpoints.comparison, self.checkpoints.schedule
        self._observer = observer
        self._large = LargeResults(self._host)
        self._skips = Skips(self._host)
        self._isolated = IsolatedQueries(self._host, self._answer_if_restored, self._refuse)
        self._waiters = Waiters(self._host)
        self._timers = TimerSchedule(self._host)
        self._time_us, self._time_at = 0, 0.0  # of the last entry, and when it was applied
        self._slow = "", 0.0, 0.0  # the slowest recent methods, their duration, and when they ended
        self._ends_turn = False
        self._notices: dict[str, str] = {}
        self._notices_sum = 0
        self._is_replaying = False  # on the host's thread, which alone may use the copy meanwhile
        self._upgrading = 0  # the id of the upgrade on that thread
        self._stored: tuple[bytes, list[Record]] | None = None  # loaded, but not restored yet
        self._failure: BaseException | None = None
        self._replayed_on: int | None = None  # the thread that has just worked on the copy
        self._needs_own_thread = False  # see `threads`
        self._reset()

    def _reset(self) -> None:
        self.instance: Instance | None = None
        self.dormant: Dormant | None = None
        self.changed = 0  # the id of the latest call or installation
        self._backlog: deque[Record] = deque()  # of the journal, to replay
        self.checkpoints.reset()

    # --- restoring --------------------------------------------------------------------------------

    def load(self) -> None:
        """See Machine. The host may take a while to restore the copy; see `is_ready`."""
        super().load()
        self._time_at = self._host.now()
        self._load_journal()
        self._is_restored()

    def _load_journal(self) -> None:
        self._stored = self._journal.load()
        self._skips.load(self._stored[1])

    @property
    def is_replaying(self) -> bool:
        """Whether a thread is restoring or upgrading the copy."""
        return self._is_replaying

    def readiness(self) -> Readiness:
        """See Machine."""
        return self.is_ready

    def user_code(self) -> UserCode:
        """See Machine."""
        return self

    def is_ready(self, index: int) -> bool:
        """Whether the copy is free for this entry, and the member has not stopped at it."""
        job = self.snapshots.job
        if self._ends_turn or not self._is_restored() or (job is not None and job.is_reading):
            self._ends_turn = False
            return False
        return not self._skips.stops_in(index * MAX_PER_STEP)

    def _is_restored(self) -> bool:
        """Whether the copy includes the whole journal. If not, have the host work on it."""
        if self._host.is_joining:
            return False
        if not self._is_replaying and self._failure is None:
            if self._replayed_on is not None:
                self._check_thread()
            if self._stored is not None:
                (snapshot, records), self._stored = self._stored, None
                if self.instance is not None:
                    self._host.note_garbage()
                self._reset()
                self._backlog += records
                self._start_replay(snapshot)
            elif self._backlog and not self._stops_at(self._backlog[0]):
                self._start_replay(b"")
        if self._failure is not None:
            raise self._failure
        if self._replayed_on is not None and not self._is_replaying:
            return self._is_restored()
        return not (self._is_replaying or self._backlog)

    def _check_thread(self) -> None:
        """Restore the copy again, on this thread, if only the other thread could use it."""
        thread, self._replayed_on = self._replayed_on, None
        if thread != get_ident() and self.instance and is_bound_to_thread(self.instance.value):
            self._needs_own_thread = True
            self._load_journal()

    def _start_replay(self, snapshot: bytes) -> None:
        self._is_replaying = True
        if self._needs_own_thread:
            self._replay(snapshot)
        else:
            self._host.start(partial(self._replay, snapshot))

    def _replay(self, data: bytes) -> None:
        try:
            if data:
                with self._host.copying():
                    self._restore(_decode_snapshot(data))
                self.snapshots.size_bytes = len(data)
            while self._backlog and not self._stops_at(self._backlog[0]):
                self._execute(self._backlog.popleft(), 0)
            self._update_notices()
        except BaseException as error:  # noqa: BLE001  `_is_restored` raises it
            self._failure = error
        self._replayed_on = get_ident()
        self._is_replaying = False

    def _restore(self, snapshot: Snapshot) -> None:
        image = snapshot.image
        if (mismatch := mismatch_of(image.bundles[0])) is None:
            self.instance, _ = Instance.restore(image, self._host)
        elif image.data_by_name:
            self.dormant = Dormant(image, mismatch)
        else:
            raise cannot_replay(mismatch, image.bundles[0])
        self.checkpoints.latest, self.changed = snapshot.checkpoint, image.id
        self.checkpoints.saved = snapshot.checkpoint if image.data_by_name else 0
        self.checkpoints.by_name |= image.data_by_name
        self.comparison.reset(snapshot.divergence)

    def _stops_at(self, record: Record) -> bool:
        return self._skips.stops_in(record.id, len(record.operations))

    def look_ahead(self, later: Iterable[ObjectOperation]) -> bool:
        """Search the committed operations that this member has not applied; see `Skips`."""
        if self._is_replaying or self._stored is not None:
            return self._skips.look_ahead(later, 0)
        operations = [*(record.operations[0] for record in self._backlog), *later]
        return self._skips.look_ahead(operations, max(self.changed, self.checkpoints.latest))

    # --- the log ----------------------------------------------------------------------------------

    def apply(self, command: Command, tell: Notify | None = None) -> bytes:
        """See KeyValueMachine. A part of a finished snapshot joins this command's changes."""
        self._large.begin_answer()
        self._note_format(command.version)
        self._time_us, self._time_at = command.time_us, self._host.now()
        answer = super().apply(command, tell)
        if self.snapshots.job is not None and not self._is_replaying:
            self._collect()
        if self.checkpoints.has_steps and not self._is_replaying:
            self.checkpoints.store()
        return answer

    def _note_format(self, format: int) -> None:
        if format >= BY_NAME_FORMAT and not self.checkpoints.by_name:
            self.checkpoints.by_name = True
            self._update_notices()

    def _apply_record(self, record: Record) -> list[Any]:
        if self._upgrading:  # in the same entry, which is rare
            self._host.wait(lambda: not self._is_replaying)
            self._is_restored()
        if self._skips.unrecorded:
            record = self._skips.recorded_in(record)
        return super()._apply_record(record)

    def _run(self, record: Record, revision: int) -> list[CallOutcome]:
        job = self.snapshots.job
        if job is not None and job.is_reading and isinstance(record.operations[0], CHANGES):
            # A client's checkpoint can share its entry with later calls, so `is_ready` is too late.
            self._host.wait(lambda: not job.is_reading)
        began = self._host.now()
        if isinstance(record.operations[0], Install) and self._upgrades_on_thread():
            outcomes = [self._start_upgrade(record, revision)]
        else:
            outcomes = self._execute(record, revision)
        if (took_s := self._host.now() - began) > SLOW_S:
            self._ends_turn = True
            names = sorted({each.method for each in record.operations if type(each) is Call})
            _, slow_s, slow_at = self._slow
            if names and (took_s >= slow_s or began > slow_at + SLOW_SHOWN_S):
                self._slow = ", ".join(names), took_s, began + took_s
        if self._waiters.in_use and type(record.operations[0]) is Call:
            self._waiters.note_calls(cast(list[Call], record.operations), outcomes)
        elif self._waiters.in_use and type(record.operations[0]) is RunTimer:
            self._waiters.note_change()
        if self._observer is not None:
            self._observer(record, outcomes)
        return outcomes if self._upgrading else self._large.fit(outcomes)

    def _upgrades_on_thread(self) -> bool:
        if self.instance is None:
            return self.dormant is not None
        return not (self._needs_own_thread or is_bound_to_thread(self.instance.value))

    def _start_upgrade(self, record: Record, revision: int) -> CallOutcome:
        def work() -> None:
            try:
                with self._host.copying():
                    [outcome] = self._execute(record, revision)
                self._large.keep(replace(outcome, value=outcome.value or NONE))
            except BaseException as error:  # noqa: BLE001  `_is_restored` raises it
                self._failure = error
            self._replayed_on, self._upgrading = get_ident(), 0
            self._is_replaying = False

        self._is_replaying, self._upgrading = True, record.id
        self._host.start(work)
        self._host.wait(lambda: not self._is_replaying, SLOW_S)
        deferred = CallOutcome(revision + 1, record.id, record.time_us, status=Status.DEFERRED)
        return (self._is_restored() and self._large.find(record.id)) or deferred

    def _execute(self, record: Record, revision: int) -> list[CallOutcome]:
        operation, id, time_us = record.operations[0], record.id, record.time_us
        outcome = CallOutcome(revision, id, time_us)
        self._note_format(record.format)
        try:
            if isinstance(operation, Install):
                outcome = replace(outcome, revision=revision + 1)
                return [self._install(operation, outcome, record.format >= BY_NAME_FORMAT)]
            if self.dormant is not None and type(operation) in (Call, RunTimer):
                raise cannot_replay(self.dormant.mismatch, self.dormant.image.bundles[0])
            if self.instance is None and self.dormant is None:
                return [replace(outcome, status=Status.NO_METHOD)] * len(record.operations)
            if type(operation) is Call and self.instance is not None:
                calls = cast(list[Call], record.operations)
                outcomes = self.instance.call_all(
                    calls,
                    id,
                    time_us,
                    revision,
                    self._notices_sum,
                    self._skips.ids,
                    has_timers=record.format >= BY_NAME_FORMAT,
                )
                self.changed = id + len(calls) - 1
                return outcomes
            if type(operation) is RunTimer and self.instance is not None:
                self._timers.run(self.instance, id, time_us, is_dropped=id in self._skips.ids)
                self.changed = id
                return [replace(outcome, revision=revision + 1)]
        except HOST_FAULTS as error:
            self._host.note_fault(error)
            raise
        match operation:
            case Checkpoint(after) if after in (self.checkpoints.latest, -1):
                if type(operation) is LastCheckpoint and not self._is_replaying:
                    self._timers.hold()
                self._take_checkpoint(id, time_us)
            case Digests():
                self.comparison.published(operation)
            case Divergence():
                self.comparison.record(operation)
            case Fetched(ids):
                self._large.release(ids)
        self._update_notices()
        return [outcome]

    def _install(self, install: Install, outcome: CallOutcome, by_name: bool) -> CallOutcome:
        old, progress = self.instance or (self.dormant and self.dormant.image), self._host.progress
        is_trial = type(install) is TryInstall
        is_replay = self._is_replaying and not self._upgrading
        if is_trial and (self.dormant is None or is_replay):
            return outcome
        if outcome.id in self._skips.ids:
            self.changed = self.changed if is_trial else outcome.id
            return replace(outcome, status=Status.REFUSED, text="the new version was dropped")
        if old is not None and install.info.version <= old.info.version:
            return outcome
        if old is None and (mismatch := mismatch_of(install.code)) is not None:
            raise cannot_replay(mismatch, install.code)
        self._host.note_method("__init__" if old is None else "__upgrade__")
        self._host.allow(self._host.whole_object_s(len(old.data) if type(old) is Image else 0))
        progress[RUNNING] = outcome.id
        if old is None:
            new: Instance | None = Instance.create(install, self._host, by_name=by_name)
        else:
            seed = old.context.seed if isinstance(old, Instance) else old.seed
            context = CallContext(outcome.id, outcome.time_us, seed)
            new, (status, value, text) = upgrade(old, install, context, self._host, by_name=by_name)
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
                self.snapshots.note_upgrade()
            self._timers.failure = ""
            self.comparison.reset(Divergence(install.info.version))
            self._update_notices()
        if self.instance is not None:
            self.instance.context.id, self.instance.context.time_us = outcome.id, outcome.time_us
        return outcome

    # --- snapshots and comparisons ----------------------------------------------------------------

    def _take_checkpoint(self, id: int, time_us: int) -> None:
        """A member that is replaying, or still busy with the last snapshot, leaves this one out."""
        self.checkpoints.latest, instance = id, self.instance
        if instance is None:
            return
        results, instance.results = instance.results, {}
        if not self._is_replaying:
            self._collect()
            if not self.checkpoints.is_busy:
                self.checkpoints.start(instance, time_us, results)

    def _collect(self) -> None:
        if self.checkpoints.collect(self.instance, self.changed):
            self._update_notices()

    @property
    def has_steps(self) -> bool:
        """Whether to call `step` again soon."""
        return self.checkpoints.has_steps or self._isolated.in_use

    def step(self) -> bool:
        """Do a little of the work that needs no entry; returns whether the state has changed."""
        is_restored = self._is_restored()
        if self._isolated.in_use:
            self._isolated.step(is_restored)
        if not is_restored:
            return False
        self._large.expire()
        self._collect()
        return self.checkpoints.store()

    def due_command(self, time_us: int) -> bytes | None:
        """See Machine: also timers, findings, digests and checkpoints."""
        other = super().due_command(time_us)
        own: list[Any] = []
        if (timers := self._current_timers()) is not None:
            own += [RunTimer()] * self._timers.count_due(timers, time_us)
            if not (own or other) and self._checkpoints.is_due(self._time_us, time_us):
                own.append(FireTimers())  # it records the time, which the next leader needs
        if (report := self._due(time_us, 1)) is not None:
            own.append(report)
        if not own:
            return other
        return _encode([*_decode_results(other), *own] if other else own)

    def _current_timers(self) -> Timers | None:
        """Those of the copy, if it has any, and no thread is using them."""
        instance = self.instance
        if instance is None or not instance.timers or self._is_replaying or self._backlog:
            return None
        return instance.timers

    @property
    def has_timers(self) -> bool:
        """See UserCode."""
        return self._current_timers() is not None

    def next_due_us(self, time_us: int) -> int | None:
        """See Machine: also when a timer is due."""
        other, timers = super().next_due_us(time_us), self._current_timers()
        own = None if timers is None or self._timers.is_held else timers.next_us
        return min(filter(None, (other, own)), default=None)

    def follower_operation(self, time_us: int) -> ObjectOperation | None:
        """What any member may send to the leader; ask about once a second.

        A checkpoint from a follower shows a leader that has stopped at a call that it is alone.
        """
        return self._due(time_us, OVERDUE)

    def _due(self, time_us: int, lateness: int) -> ObjectOperation | None:
        if not self._is_restored() or self.instance is None:
            return None
        self._collect()
        if (finding := self.comparison.unreported()) is not None:
            return finding
        if lateness == 1 and (digests := self.comparison.due()) is not None:
            return digests
        checkpoints = self.checkpoints
        if checkpoints.by_name and (fetched := self._large.due()) is not None:
            return fetched
        if checkpoints.is_busy:
            return None
        if self.changed > checkpoints.latest:
            entries = (self.changed - checkpoints.latest) // MAX_PER_STEP
            is_due = self.snapshots.is_due(time_us, lateness, entries)
            return Checkpoint(checkpoints.latest, self.changed) if is_due else None
        if checkpoints.queried and self.snapshots.is_due(time_us):  # this needs no entry
            checkpoints.start(self.instance, time_us, None)
        return None

    @property
    def has_urgent_work(self) -> bool:
        """See Machine: also digests that the other members wait for, or a timer that is near."""
        timers = self._current_timers()
        is_near = timers is not None and (timers.next_us or 0) < self._time_us + SOON_US
        return is_near or super().has_urgent_work or self.comparison.due() is not None

    def _update_notices(self) -> None:
        if self.instance is None:
            return
        info = self.instance.info
        self._notices = self.checkpoints.notices(info.name)
        # An upgrade may drop classes, so it has callers ask for the description, too.
        news = (self._notices, info.version) if self.checkpoints.by_name else self._notices
        self._notices_sum = crc32(_encode(news)) if news else 0

    # --- waiting ----------------------------------------------------------------------------------

    def long_poll(self, ticket: Ticket, data: bytes) -> bytes | None:
        """See Machine: also `AwaitCondition`."""
        try:
            [asked] = _decode_wait(data)
        except MALFORMED:
            return super().long_poll(ticket, data)
        outcome = self._blank(Status.RETURNED)
        if ticket in self._waiters:  # it was woken
            self._waiters.remove(ticket)
        elif not asked.method:
            self._waiters.cancel(asked.id)
        elif self._waiters.add(ticket, asked):
            return None
        else:
            outcome = replace(outcome, status=Status.REFUSED, text=TOO_MANY)
        return _encode([outcome])

    def cancel_poll(self, ticket: Ticket) -> None:
        """See Machine."""
        self._waiters.remove(ticket)
        super().cancel_poll(ticket)

    def poller_disconnected(self, ticket: Ticket) -> tuple[int, bytes] | None:
        """See Machine."""
        self._waiters.remove(ticket)
        return super().poller_disconnected(ticket)

    def check_waiters(self, now: float) -> float:
        """See UserCode."""
        if not self._waiters.in_use:
            return math.inf
        if not self._is_restored() or self.instance is None:
            return now + SLOW_S
        return self._waiters.check(self.instance, now)

    def woken_tickets(self) -> Sequence[Ticket]:
        """See Machine."""
        return [*super().woken_tickets(), *self._waiters.take_woken()]

    # --- queries ----------------------------------------------------------------------------------

    def query(self, data: bytes) -> bytes:
        """See KeyValueMachine. An empty answer means that the request is for `query_later`."""
        try:
            queries = _decode_queries(data)[:MAX_PER_STEP]
        except MALFORMED:
            queries = ()
        if {*map(type, queries)} <= {Range, EtcdRange}:
            return super().query(data)
        if any(map(self._isolated.is_risky, queries)) and self._is_restored():
            return b""
        return self._answer_all(queries, {})

    def query_later(self, data: bytes, reply: Notify) -> None:
        """Run the risky queries of a request in a child; a later `step` calls `reply`."""
        queries = _decode_queries(data)[:MAX_PER_STEP]
        risky = {at: each for at, each in enumerate(queries) if type(each) in (Query, Examine)}

        def finish(outcomes: Outcomes) -> None:
            end = min(risky.keys() - outcomes.keys(), default=len(queries))
            reply(self._answer_all(queries[:end], outcomes))

        self._isolated.add(cast(dict[int, Risky], risky), finish)

    def _answer_all(
        self, queries: Sequence[Range | EtcdRange | ObjectQuery], known: Outcomes
    ) -> bytes:
        results: list[Any] = []
        room_bytes, is_restored = ANSWER_BYTES, self._is_restored()
        for position, asked in enumerate(queries):
            if room_bytes < 0:
                break
            if isinstance(asked, Range | EtcdRange):
                results += _decode_results(super().query(_encode([asked])))
                room_bytes -= len(results[-1])
            else:
                answer = self._answer if is_restored else self._busy
                results.append(known.get(position) or answer(asked))
                room_bytes -= len(results[-1].value) + len(results[-1].text)
        return _encode(results)

    def _answer_if_restored(self, asked: Risky) -> CallOutcome:
        return self._answer(asked) if self._is_restored() else self._busy(asked)

    def _answer(self, asked: ObjectQuery) -> CallOutcome:
        instance = self.instance
        if type(asked) is Query and instance is not None:
            outcome = instance.query(asked, self.revision, self._notices_sum)
            if outcome.status is not Status.NO_METHOD:
                self.checkpoints.queried.add(asked.method)
            if instance.context.has_read_time and outcome.status is Status.RETURNED:
                age_s = max(0, self._time_us - outcome.time_us) / 1e6  # 0 after a restart
                age_s += self._host.now() - self._time_at
                outcome = replace(outcome, text=old_time_warning(asked.method, age_s))
            return outcome
        if type(asked) is AwaitCondition:  # its time is up
            return replace(self._blank(Status.REFUSED), value=WAITING)
        if type(asked) is FetchResult:
            return self._large.find(asked.id) or replace(
                self._blank(Status.RESULT_LOST),
                text="the call has run, but its large result was lost when a member restarted",
            )
        copy, by_name = instance or self.dormant, self.checkpoints.by_name
        if type(asked) is Describe:
            answer = _encode(describe_copy(asked, copy, self._notices, by_name=by_name))
        elif type(asked) is Examine:
            answer = _encode(examine(asked, copy))
        else:
            return self._blank(Status.NO_METHOD)
        return CallOutcome(self.revision, self.changed, 0, answer, self._notices_sum)

    def _busy(self, asked: ObjectQuery) -> CallOutcome:
        is_retry = type(asked) is Query and asked.is_retry
        return replace(self._blank(Status.BUSY), value=RETRIED * is_retry)

    def _refuse(self, asked: Risky, reason: str) -> CallOutcome:
        what = f"the query {asked.method}" if type(asked) is Query else "pickling the object"
        status, value, text = raised(Refused(f"{what} has failed, because {reason}"), None)
        return CallOutcome(self.revision, self.changed, 0, value, self._notices_sum, status, text)

    def _blank(self, status: Status) -> CallOutcome:
        return CallOutcome(self.revision, 0, 0, status=status)

    def status(self) -> dict[str, Any]:
        """The fields of `runtime.cluster.objects.ObjectStatus`."""
        instance, stopped = self.instance, self._host.stopped
        slow, slow_s, slow_at = self._slow
        status = {
            "name": "" if instance is None else instance.info.name,
            "version": 0 if instance is None else instance.info.version,
            "restoring": self._is_replaying or self._host.is_joining,
            "last_call": self.changed,
            "divergence": self._notices.get("divergence", ""),
            "snapshot_problem": self._notices.get("snapshot", ""),
            "lost_fields": self._notices.get("lost", ""),
            "dormant": "" if self.dormant is None else str(self.dormant.mismatch),
            "waiters": len(self._waiters),
            "timers": 0 if instance is None else len(instance.timers),
            "timer_failure": self._timers.failure,
            **self.checkpoints.status(),
        }
        if slow and self._host.now() < slow_at + SLOW_SHOWN_S:
            status |= {"slow_methods": slow, "slow_s": slow_s}
        if stopped is not None:
            status |= {"stopped_at": stopped.id, "stopped_in": stopped.method}
            status |= {"stopped_because": stopped.reason}
            status |= {"finished_call": self._host.progress[FINISHED]}
        return status
