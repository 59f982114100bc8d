"""The state machine of a cluster with a user's object: keys and locks as usual, and the object.

The journal gets each operation before the object does, so `load` can rebuild the object from the
last snapshot and the journal. This file connects the member to the parts in `running`.

An upgrade runs on a thread, like a replay. Later entries wait for it. If it takes long, its caller
fetches the outcome afterwards.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any, cast

import msgspec
from msgspec.structs import replace

from raycons.runtime.objects.process.host import FINISHED, Host
from raycons.runtime.objects.running.instance import NONE, Instance
from raycons.runtime.objects.running.lifecycle import READY, Lifecycle, Phase
from raycons.runtime.objects.running.local_copy import LocalCopy
from raycons.runtime.objects.running.queries import Queries
from raycons.runtime.objects.running.timer_schedule import SOON_US
from raycons.runtime.objects.running.timers import Timers
from raycons.runtime.objects.running.waiters import TOO_MANY, Waiters
from raycons.runtime.objects.saving.snapshots import INTERVAL_S
from raycons.runtime.state_machines.contract import (
    STAMPED_FORMAT,
    Command,
    Notify,
    Readiness,
    State,
    Ticket,
    UserCode,
)
from raycons.runtime.state_machines.journal import CHANGES, JournalingMachine, Record
from raycons.runtime.state_machines.kv.decoding import MALFORMED, MAX_PER_STEP
from raycons.runtime.state_machines.kv.formats import AnyOperation
from raycons.runtime.state_machines.kv.objects import (
    AwaitCondition,
    Call,
    CallOutcome,
    Checkpoint,
    CopyPart,
    FetchResult,
    Install,
    LastCheckpoint,
    RunTimer,
    Status,
)
from raycons.runtime.state_machines.kv.queues.messages import FireTimers
from raycons.runtime.state_machines.kv.settings import KeyValueSettings

SLOW_S = 0.1  # calls that take longer end the turn, and the status names them
SLOW_SHOWN_S = 600.0  # for this long
OVERDUE = 4  # a follower asks for a checkpoint after this many of its own intervals
UNRECORDED_US = 1_000_000  # how far the time that a query has read may be ahead of the log

Observer = Callable[[Record, list[CallOutcome]], None]

_encode = msgspec.msgpack.Encoder().encode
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
        self._host = host = host or Host()
        self.copy = copy = LocalCopy(self._journal, host, interval_s)
        self.lifecycle = Lifecycle(copy, self._journal, host)
        self.queries = Queries(self, copy, self.lifecycle, self._may_answer, host)
        self.checkpoints, self.comparison = copy.checkpoints, copy.comparison
        self.snapshots = copy.checkpoints.schedule
        self._observer = observer
        self._waiters = Waiters(host, self.queries.rebuild)
        self.group_format = 0  # of the commands that the leader proposes, as far as it is known
        self._time_us = self._term = 0  # of the last entry
        self._slow = "", 0.0, 0.0  # the slowest recent methods, their duration, and when they ended
        self._ends_turn = self._is_leader = False

    @property
    def instance(self) -> Instance | None:
        return self.copy.instance

    def load(self) -> None:
        """See Machine. The host may take a while to restore the copy; see `is_ready`."""
        super().load()
        self.lifecycle.load()
        self.lifecycle.advance()

    def readiness(self) -> Readiness:
        return self.is_ready

    def user_code(self) -> UserCode:
        return self

    def note_role(self, term: int, *, is_leader: bool) -> None:
        self._is_leader = is_leader
        self.copy.timers.note_term(term)

    def distrust_queries(self) -> None:
        self.queries.isolated.distrust_all()

    @property
    def can_serve(self) -> bool:
        """False while another member would answer sooner. All of them apply an upgrade."""
        if self.lifecycle.phase is not READY:
            return self.lifecycle.phase is Phase.REPLACING
        return self._host.stopped is None and not self.checkpoints.is_comparing

    def is_ready(self, index: int) -> bool:
        """Whether the copy is free for this entry, and the member has not stopped at it."""
        job = self.snapshots.job
        if self._ends_turn or (job is not None and job.is_reading) or not self._may_answer():
            self._ends_turn = False
            return False
        return not self.copy.skips.stops_in(index * MAX_PER_STEP)

    def _may_answer(self) -> bool:
        """A new leader must first know whether its copy agrees with what the old one has logged."""
        if self.snapshots.job is None or not self._is_leader:
            return self.lifecycle.advance()
        if self.lifecycle.advance() and self.checkpoints.is_comparing:
            self._collect()
        return self.lifecycle.phase is READY and not self.checkpoints.is_comparing

    def _collect(self) -> None:
        self.copy.collect()
        if queries := self.checkpoints.take_writing_queries():
            self.queries.rebuild(queries)

    # --- the log ----------------------------------------------------------------------------------

    def apply(self, command: Command, tell: Notify | None = None) -> bytes:
        """See KeyValueMachine. A part of a finished snapshot joins this command's changes."""
        self.copy.large_results.begin_answer()
        if command.version > self.group_format:
            self.group_format = command.version
        if not self.checkpoints.by_name:
            self.copy.note_format(command.version)
        self._time_us, self._term = command.time_us, command.term
        answer = super().apply(command, tell)
        if self.snapshots.job is not None and self.lifecycle.phase is READY:
            self._collect()
        if self.checkpoints.has_steps and self.lifecycle.phase is READY:
            self.checkpoints.store()
        return answer

    def _apply_record(self, record: Record) -> list[Any]:
        if self.lifecycle.phase is not READY:  # after an upgrade in the same entry, which is rare
            self.lifecycle.wait()
        if self.copy.skips.unrecorded:
            record = self.copy.skips.recorded_in(record)
        return super()._apply_record(record)

    def _run(self, record: Record, revision: int) -> list[CallOutcome]:
        copy, job, first = self.copy, self.snapshots.job, record.operations[0]
        if job is not None and job.is_reading and isinstance(first, CHANGES):
            # A client's checkpoint can share its entry with later calls, so `is_ready` is too late.
            self._host.wait(lambda: not job.is_reading)
        began = self._host.now()
        if type(first) is not Call and self._replaces_copy(first):
            outcomes = [self._replace_copy(record, revision)]
        else:
            outcomes = copy.execute(record, revision, is_replay=False)
        if (took_s := self._host.now() - began) > SLOW_S:
            self._note_slow(record, began, took_s)
        if type(first) is LastCheckpoint:
            copy.timers.hold(self._term)
        if self._waiters.in_use and type(first) is Call:
            self._waiters.note_calls(cast(list[Call], record.operations), outcomes)
        elif self._waiters.in_use and type(first) is RunTimer:
            self._waiters.note_change()
        if self._observer is not None:
            self._observer(record, [*map(copy.large_results.whole, outcomes)])
        return outcomes

    def _replaces_copy(self, operation: AnyOperation) -> bool:
        if isinstance(operation, Install):
            return bool(self.copy.instance or self.copy.dormant)
        return type(operation) is CopyPart and operation.is_last

    def _replace_copy(self, record: Record, revision: int) -> CallOutcome:
        def work() -> None:
            [outcome] = self.copy.execute(record, revision, is_replay=False)
            results.keep(replace(outcome, value=outcome.value or NONE))

        results = self.copy.large_results
        self.lifecycle.replace(work)
        deferred = CallOutcome(revision + 1, record.id, record.time_us, status=Status.DEFERRED)
        return (self.lifecycle.wait(SLOW_S) and results.find(record.id)) or deferred

    def _note_slow(self, record: Record, began: float, took_s: float) -> None:
        self._ends_turn = True
        names = sorted({each.method for each in record.operations if type(each) is Call})
        _, slow_s, slow_at = self._slow
        if names and (took_s >= slow_s or began > slow_at + SLOW_SHOWN_S):
            self._slow = ", ".join(names), took_s, began + took_s

    # --- work between entries ---------------------------------------------------------------------

    @property
    def has_steps(self) -> bool:
        """Whether to call `step` again soon."""
        return self.checkpoints.has_steps or self.queries.isolated.in_use

    def step(self) -> bool:
        """Do a little of the work that needs no entry; returns whether the state has changed."""
        is_ready = self.lifecycle.advance()
        if self.queries.isolated.in_use:
            self.queries.isolated.step(is_ready)
        if self.lifecycle.phase is not READY:
            return False
        self.copy.large_results.expire()
        self._collect()
        return self.checkpoints.store()

    def due_command(self, time_us: int) -> bytes | None:
        """See Machine: also timers, findings, digests and checkpoints."""
        other = super().due_command(time_us)
        own: list[Any] = []
        if (timers := self._current_timers()) is not None:
            own += [RunTimer()] * self.copy.timers.count_due(timers, time_us)
            if not (own or other) and self._checkpoints.is_due(self._time_us, time_us):
                own.append(FireTimers())  # it records the time, which the next leader needs
        if (report := self._due(time_us, is_leader=True)) is not None:
            own.append(report)
        if (results := self._due_results(time_us)) is not None:
            own.insert(0, results)
        if not own:
            return other
        return _encode([*_decode_results(other), *own] if other else own)

    def _due_results(self, time_us: int) -> AnyOperation | None:
        may_log = self.lifecycle.phase is READY and self.copy.runs_calls
        return self.comparison.due_results(time_us) if may_log else None

    def _current_timers(self) -> Timers | None:
        """Those of the copy, if it has any that can run."""
        instance = self.copy.instance
        if instance is None or self.lifecycle.phase is not READY or not instance.timers:
            return None
        return instance.timers if self.copy.runs_calls else None

    @property
    def has_timers(self) -> bool:
        return self._current_timers() is not None

    def next_due_us(self, time_us: int) -> int | None:
        """See Machine: also when a timer, the digests of results, or a part of a copy are due."""
        times, timers = [super().next_due_us(time_us)], self._current_timers()
        if timers is not None and not self.copy.timers.is_held:
            times.append(timers.next_us)
        if self.lifecycle.phase is READY:
            is_adopting = self.copy.adoption.is_due
            times.append(time_us + 50_000 if is_adopting else self.comparison.results_due_us)
        return min(filter(None, times), default=None)

    def follower_operation(self, time_us: int) -> AnyOperation | None:
        """What any member may send to the leader; ask a few times a second.

        A checkpoint from a follower shows a leader that has stopped at a call that it is alone.
        """
        return self._due(time_us, is_leader=False)

    def _due(self, time_us: int, *, is_leader: bool) -> AnyOperation | None:
        copy, checkpoints = self.copy, self.checkpoints
        if self.lifecycle.advance():
            self._collect()
        if self.lifecycle.phase is not READY or (instance := copy.instance) is None:
            return None
        if (finding := self.comparison.unreported()) is not None:
            return finding
        if self.group_format >= STAMPED_FORMAT and copy.adoption.has_work(instance):
            # The leader's `due_command` waits for each part, so it proposes none twice.
            is_repeated = self._is_leader and not is_leader
            part = copy.adoption.due_part(instance, time_us, is_leader=is_leader)
            if part is not None or copy.adoption.is_due:
                return None if is_repeated else part
        if is_leader and (digests := self.comparison.due()) is not None:
            return digests
        if checkpoints.by_name and (fetched := copy.large_results.due()) is not None:
            return fetched
        if self.queries.read_us > self._time_us + UNRECORDED_US:
            return FireTimers()  # so that the next leader does not go back to an earlier time
        if checkpoints.is_busy:
            return None
        if copy.changed > checkpoints.latest or self.snapshots.backoff_s:
            entries = (copy.changed - checkpoints.latest) // MAX_PER_STEP
            is_due = self.snapshots.is_due(time_us, 1 if is_leader else OVERDUE, entries)
            return Checkpoint(checkpoints.latest, copy.changed) if is_due else None
        if checkpoints.queried and self.snapshots.is_due(time_us):  # this needs no entry
            checkpoints.start(instance, time_us, None)
        return None

    @property
    def has_urgent_work(self) -> bool:
        """See Machine: also what the other members wait for, or a timer that is near."""
        if self.lifecycle.phase is not READY:
            return super().has_urgent_work
        if self.comparison.results_due_us is not None or self.copy.adoption.is_due:
            return True
        timers = self._current_timers()
        is_near = timers is not None and (timers.next_us or 0) < self._time_us + SOON_US
        return is_near or super().has_urgent_work or self.comparison.due() is not None

    # --- waiting ----------------------------------------------------------------------------------

    def long_poll(self, ticket: Ticket, data: bytes) -> bytes | None:
        """See Machine: also `AwaitCondition`."""
        try:
            [asked] = _decode_wait(data)
        except MALFORMED:
            return super().long_poll(ticket, data)
        outcome = CallOutcome(self.revision, 0, 0)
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
        self._waiters.remove(ticket)
        super().cancel_poll(ticket)

    def poller_disconnected(self, ticket: Ticket) -> tuple[int, bytes] | None:
        self._waiters.remove(ticket)
        return super().poller_disconnected(ticket)

    def check_waiters(self, now: float) -> float:
        if not self._waiters.in_use:
            return math.inf
        if not self.lifecycle.advance() or self.copy.instance is None:
            return now + SLOW_S
        if self.comparison.is_stopped:  # their next attempt gets the error
            self._waiters.wake_all()
        return self._waiters.check(self.copy.instance, now)

    def woken_tickets(self) -> Sequence[Ticket]:
        return [*super().woken_tickets(), *self._waiters.take_woken()]

    # --- queries ----------------------------------------------------------------------------------

    def note_time(self, time_us: int) -> None:
        self.queries.time_us = time_us

    def query(self, data: bytes) -> bytes:
        """See KeyValueMachine. An empty answer means that the request is for `query_later`."""
        return self.queries.answer(data)

    def query_early(self, data: bytes) -> bytes:
        """See UserCode. A large result that seems to have been fetched could be dropped."""
        return self.queries.answer(data, unless=FetchResult) if self.can_serve else b""

    def query_later(self, data: bytes, reply: Notify) -> None:
        self.queries.answer_later(data, reply)

    def status(self) -> dict[str, Any]:
        """The fields of `runtime.cluster.objects.ObjectStatus`."""
        copy, comparison, stopped = self.copy, self.comparison, self._host.stopped
        instance, (slow, slow_s, slow_at) = copy.instance, self._slow
        is_unsettled = comparison.results_due_us is not None and not comparison.is_stopped
        is_unsettled |= copy.adoption.is_due and not comparison.differs
        is_restoring = self.lifecycle.is_working or not (copy.runs_calls or comparison.is_stopped)
        status = {
            "name": "" if instance is None else instance.info.name,
            "version": 0 if instance is None else instance.info.version,
            "restoring": is_restoring or self.lifecycle.phase is Phase.STALE,
            "last_call": copy.changed,
            "comparing": is_unsettled or comparison.unreported() is not None,
            "divergence": copy.divergence,
            "snapshot_problem": copy.notices.get("snapshot", ""),
            "lost_fields": copy.notices.get("lost", ""),
            "dormant": "" if copy.dormant is None else str(copy.dormant.mismatch),
            "waiters": len(self._waiters),
            "timers": 0 if instance is None else len(instance.timers),
            "timer_failure": copy.timers.failure,
            "timers_paused": instance is not None
            and instance.timers.paused_until_us > self._time_us,
            "isolated_queries": self.queries.isolated.deadly,
            **self.checkpoints.status(),
        }
        if slow and self._host.now() < slow_at + SLOW_SHOWN_S:
            status |= {"slow_methods": slow, "slow_s": slow_s}
        if stopped is not None:
            status |= {"stopped_at": stopped.id, "stopped_in": stopped.method}
            status |= {"stopped_because": stopped.reason}
            status |= {"finished_call": self._host.progress[FINISHED]}
        return status
