"""The key-value state machine: etcd v3's data model over an ordered map of bytes.

Each operation that changes something increments the revision and writes at the new one. One table
has the current record of each key. The other has the replaced records, in one page for all that a
command overwrote. A read at an old revision follows these pages back (`undo`). The layout is in
`keys` and `records`; `compaction` deletes old records.
"""

from collections.abc import Callable, Sequence
from typing import TypeGuard, cast, get_args

import msgspec

from raycons.runtime.state_machines.contract import (
    Client,
    Command,
    Live,
    Notify,
    Readiness,
    State,
    Table,
    Ticket,
    UserCode,
)
from raycons.runtime.state_machines.kv.attachments import NEVER_US
from raycons.runtime.state_machines.kv.checkpoints import TimeCheckpoints
from raycons.runtime.state_machines.kv.claim_operations import ClaimOperations
from raycons.runtime.state_machines.kv.commands import (
    Append,
    Compact,
    CompareAndSwap,
    Delete,
    Failed,
    KeyValue,
    Put,
    PutDone,
    Range,
    RangeDone,
    Sweep,
    SweepDone,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    ApplyDeferred,
    Claim,
    DeferredWrite,
    ExpireDue,
    FencedWrite,
    GrantLease,
    Increment,
    Push,
    PutAttached,
    Release,
    RenewLeases,
    RetryOrDiscardAll,
    Revoked,
    RevokeLease,
    Take,
    WriteWithTtl,
)
from raycons.runtime.state_machines.kv.decoding import MALFORMED, MAX_PER_STEP, CommandDecoder
from raycons.runtime.state_machines.kv.etcd.messages import EtcdOperation, EtcdRange
from raycons.runtime.state_machines.kv.etcd.operations import EtcdOperations
from raycons.runtime.state_machines.kv.etcd.views import EtcdReads
from raycons.runtime.state_machines.kv.expiry_clock import ExpiryClock, RecordDate
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated, ResumeClaim, TakeAnother
from raycons.runtime.state_machines.kv.formats import (
    AnyOperation,
    AnyOperations,
    AnyQueries,
    AnyResult,
)
from raycons.runtime.state_machines.kv.keys import PAIR
from raycons.runtime.state_machines.kv.leases import LeaseTable
from raycons.runtime.state_machines.kv.long_polls import LongPolls
from raycons.runtime.state_machines.kv.mvcc.compaction import Compaction
from raycons.runtime.state_machines.kv.mvcc.ranges import pairs_bytes, read_range, validate_range
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.objects import ObjectOperation
from raycons.runtime.state_machines.kv.owners import LeaseIds
from raycons.runtime.state_machines.kv.queues.messages import FireTimers, QueueOperation, ids_needed
from raycons.runtime.state_machines.kv.queues.operations import QueueOperations, items_bytes
from raycons.runtime.state_machines.kv.queues.producers import ProducerOperations
from raycons.runtime.state_machines.kv.queues.schedules import ScheduleTable
from raycons.runtime.state_machines.kv.queues.table import QueueTable
from raycons.runtime.state_machines.kv.rate_limits.messages import RateLimitOperation
from raycons.runtime.state_machines.kv.rate_limits.table import RateLimitTable
from raycons.runtime.state_machines.kv.records import HEADER_BYTES, unpack_numbers
from raycons.runtime.state_machines.kv.settings import KeyValueSettings, invalid_failure
from raycons.runtime.state_machines.kv.stats.statistics import Statistics
from raycons.runtime.state_machines.kv.transactions import apply_txn
from raycons.runtime.state_machines.kv.writes import WriteOperations
from raycons.util.nesting import bounded_decoder

# The most that one `ApplyDeferred` changes. Part of the log's format.
_MAX_APPLIED = 4096
_MAX_APPLIED_BYTES = 1024 * 1024

_QUEUE_OPERATIONS = frozenset(get_args(QueueOperation))
OBJECT_OPERATIONS = frozenset(get_args(ObjectOperation))
_SOON_US = 1_100_000  # more than the time between two calls of `due_command`
# Clients wait at most this long for the deletion of what has expired during a stop, because a full
# disk can prevent it.
MAX_RESUMING_US = 5_000_000


class KeyValueMachine:
    """Ordered keys and values with revisions; a `Machine`.

    `state` has all data, and `settings` the limits. Call `load` first if the state may not be
    empty. `may_delete` is asked before expired values of this size are deleted.
    """

    def __init__(
        self,
        state: State,
        settings: KeyValueSettings | None = None,
        may_delete: Callable[[int], bool] = lambda _: True,
    ) -> None:
        self._settings = settings = settings or KeyValueSettings()
        self._state = state
        self._may_delete = may_delete
        self._versions = versions = MvccStore(state, settings.recent_bytes, settings.bucket_bytes)
        self._compaction = Compaction(versions, state, settings)
        self._expiry_clock = ExpiryClock(state)
        self._resumed_us: int | None = None  # the end of a stop, while `is_resuming`
        self._queues = queues = QueueTable(state, self._expiry_clock)
        self._leases = leases = LeaseTable(versions, state, queues, settings)
        self._producers = producers = ProducerOperations(queues, leases.claims, settings)
        self._claiming = claims = ClaimOperations(versions, leases, leases.claims, queues, settings)
        self._writes = WriteOperations(versions, leases, claims, settings)
        self._schedule_table = schedules = ScheduleTable(state, producers)
        self._queue_operations = QueueOperations(
            versions, producers, claims, schedules, self._apply_operation
        )
        self._rate_limits = RateLimitTable(state, settings)
        self._views = views = EtcdReads(versions, state, settings)
        self._etcd = EtcdOperations(versions, views, leases, self._compaction, settings)
        self._statistics = Statistics(queues, leases, self._rate_limits)
        self._questions = LongPolls(
            versions, views, leases, claims, producers, schedules, self._statistics, settings
        )
        self._checkpoints = TimeCheckpoints()
        self._encoder = msgspec.msgpack.Encoder()
        self._reader = CommandDecoder(self._settings)
        self._decode_queries = bounded_decoder(msgspec.msgpack.Decoder(AnyQueries))
        self._held = msgspec.msgpack.Decoder(LeaseIds)

    @property
    def revision(self) -> int:
        """The revision of the last change."""
        return self._versions.revision

    @property
    def compacted(self) -> int:
        """The oldest revision that can be read."""
        return self._versions.compacted

    def load(self) -> None:
        self._versions.load()
        self._views.load()
        self._compaction.load()
        self._expiry_clock.load()
        self._queues.load()
        self._leases.load()
        self._schedule_table.load()
        self._rate_limits.load()
        self._questions.load()

    def readiness(self) -> Readiness | None:
        return None

    def user_code(self) -> UserCode | None:
        return None

    def prepare(self, command: Command) -> bool:
        return self._reader.prepare(command)

    def apply(self, command: Command, tell: Notify | None = None) -> bytes:
        """Carry out the encoded `Operations` in order; returns their encoded `Results`.

        If the operations read more than `max_queries_bytes`, or are about more than `MAX_PER_STEP`
        items of queues, the last ones are not carried out and have no result. Valid puts cannot
        fail, so their answer is sent before the work begins.
        """
        try:
            operations = self._reader.read(command)
        except MALFORMED:
            # Leave out the decoder's message: it differs between releases, and all replicas may
            # have to store the same answer.
            return self._encoder.encode((invalid_failure("these bytes are no operations"),))
        versions = self._versions
        versions.attachments.outlast_changes = command.version >= 3
        versions.command_format = command.version
        versions.command_term = command.term
        self._expiry_clock.begin_command(command)
        before = versions.revision
        # A fast path for the most frequent command, which has up to hundreds of puts.
        if self._are_valid_puts(operations):
            first = versions.revision + 1
            done = [PutDone(revision) for revision in range(first, first + len(operations))]
            answer = self._encoder.encode(done)
            if tell is not None:
                tell(answer)
            versions.put_all(operations)
        else:
            self._leases.begin_command(command.version)
            self._queues.begin_command(command.version, command.time_us)
            self._rate_limits.begin_command(command)
            answer = self._encoder.encode(self._apply_all(operations, command))
            self._queues.save()
        versions.save()
        self._questions.command_applied(before, command.time_us)
        return answer

    def _are_valid_puts(self, operations: AnyOperations) -> TypeGuard[tuple[Put, ...]]:
        max_key_bytes = self._settings.max_key_bytes
        max_value_bytes = self._settings.max_value_bytes
        for operation in operations:
            if (
                type(operation) is not Put
                or not 0 < len(operation.key) <= max_key_bytes
                or len(operation.value) > max_value_bytes
            ):
                return False
        return True

    def query(self, data: bytes) -> bytes:
        """Answer the encoded `Queries` in order; returns their encoded `Results`.

        If the pairs, and the history read to find them, exceed `max_queries_bytes`, the last
        queries have no result: send them again.
        """
        try:
            queries = self._decode_queries(data)[:MAX_PER_STEP]
        except MALFORMED as error:
            return self._questions.reply_all(data, error)
        revision = self._versions.revision
        undo = self._versions.undo
        get = self._state.get
        current = Table.CURRENT
        unfinished = self._versions.has_deferred_work  # present records may be out of date
        room_bytes = self._settings.max_queries_bytes
        results: list[AnyResult] = []
        append = results.append
        for asked in queries:
            if room_bytes < 0:
                break
            key = asked.key
            # A fast path for the most frequent query: the current value of one key.
            plain = type(asked) is Range and not unfinished
            if plain and key and asked.end is None and not (asked.revision or asked.keys_only):
                record = get(current, PAIR + key)
                if record is None:
                    append(RangeDone(revision, (), 0, False))
                    continue
                if not asked.count_only:
                    room_bytes -= len(record)
                    mod, create, version = unpack_numbers(record)
                    pair = KeyValue(key, record[HEADER_BYTES:], create, mod, version)
                    append(RangeDone(revision, (pair,), 1, False))
                    continue
            read_before = undo.read_bytes
            if isinstance(asked, EtcdRange):
                result: AnyResult = self._views.read_range(asked)
            else:
                result = self._range(asked)
            append(result)
            room_bytes -= undo.read_bytes - read_before
            room_bytes -= pairs_bytes(result)
        return self._encoder.encode(results)

    def long_poll(self, ticket: Ticket, data: bytes) -> bytes | None:
        """See Machine: questions about changes, claims and leases (`formats.Question`)."""
        return self._questions.long_poll(ticket, data)

    def delay_poll(self, ticket: Ticket) -> None:
        self._questions.delay_poll(ticket)

    def cancel_poll(self, ticket: Ticket) -> None:
        self._questions.cancel_poll(ticket)

    def poller_disconnected(self, ticket: Ticket) -> tuple[int, bytes] | None:
        """See Machine: the command ends the lease of the client."""
        return self._questions.poller_disconnected(ticket)

    def note_held_leases(self, client: Client, data: bytes) -> None:
        """See Machine: `data` are the encoded `LeaseIds` of the client."""
        try:
            leases = self._held.decode(data) if data else ()
        except MALFORMED:
            leases = ()
        self._leases.owners.update(client, leases)

    def note_leader(self, term: int) -> None:
        self._expiry_clock.note_leader(term)

    @property
    def is_resuming(self) -> bool:
        if (resumed_us := self._resumed_us) is not None:
            first_us = min(
                self._leases.next_key_expiry_us(), self._queues.next_expiry_us(resumed_us)
            )
            if first_us < resumed_us and self._leases.time_us < resumed_us + MAX_RESUMING_US:
                return True
            self._resumed_us = None
        return self._expiry_clock.may_lag

    def leader_changed(self) -> None:
        self._checkpoints.leader_changed()
        self._etcd.leader_changed()

    def keep_alive_command(self, time_us: int, reaches: Callable[[Client], bool]) -> bytes | None:
        """See Machine: a renewal of leases."""
        renewal = self._leases.keep_alive_command(time_us, reaches) or self._etcd.renewal()
        return None if renewal is None else self._encoder.encode((renewal,))

    def woken_tickets(self) -> Sequence[Ticket]:
        return self._questions.woken_tickets()

    def due_command(self, time_us: int) -> bytes | None:
        """See Machine: ends of leases, claims and keys, timers of items, compaction, sweeps."""
        self._statistics.looked_us = time_us
        if (record := self._expiry_clock.due()) is not None:
            return self._encoder.encode((record,))
        operations: tuple[AnyOperation, ...] = self._leases.due(time_us, self._may_delete)
        other = self._deferred_due() or self._rate_limits.due(time_us)
        if other is not None:
            operations += (other,)
        operations += self._compaction.due(time_us)  # all together, so that none starves
        timer_us = self._queues.next_timer_us(time_us)
        is_quiet = self._checkpoints.is_due(self._leases.time_us, time_us)
        if timer_us <= time_us or (is_quiet and timer_us < NEVER_US):
            operations += (FireTimers(),)
        elif is_quiet and not operations and self._leases.any_expires:
            operations = (RenewLeases(()),)  # it only records the time, and is as old as leases
        return self._encoder.encode(operations) if operations else None

    @property
    def has_urgent_work(self) -> bool:
        """See Machine: work that was left for later, sweeps, or a timer before the next look."""
        return (
            self._versions.has_deferred_work
            or self._compaction.is_sweeping
            or bool(self._leases.claims.abandoned)
            or self._queues.earliest_timer_us < self._leases.time_us + _SOON_US
            or self.is_resuming
        )

    def next_due_us(self, time_us: int) -> int | None:
        """See Machine: when a lease, a claim or a key ends, a lease is overdue, or a timer due."""
        leases, timer_us = self._leases, self._queues.next_timer_us(time_us)
        end_us = min(leases.next_expiry_us(time_us), leases.first_overdue_us, timer_us)
        return None if end_us >= NEVER_US else end_us

    def liveness(self) -> Live:
        """See Machine: False for records that no readable revision needs."""
        return self._compaction.liveness()

    def _apply_all(self, operations: AnyOperations, command: Command) -> list[AnyResult]:
        results: list[AnyResult] = []
        room_bytes = self._settings.max_queries_bytes
        id = command.index * MAX_PER_STEP  # so that ids are never used twice
        last_id = id + MAX_PER_STEP
        for operation in operations:
            of_queues = type(operation) in _QUEUE_OPERATIONS
            next_id = id + (ids_needed(operation) if of_queues else 1)
            if room_bytes < 0 or next_id > last_id:
                break
            result = self._apply_operation(operation, id, command.time_us)
            results.append(result)
            room_bytes -= items_bytes(result) if of_queues else pairs_bytes(result)
            id = next_id
        return results

    def _apply_operation(self, operation: AnyOperation, id: int, time_us: int) -> AnyResult:
        if type(operation) is CompareAndSwap:  # faster than `match`
            return self._writes.swap(operation)
        if type(operation) in _QUEUE_OPERATIONS:
            return self._queue_operations.apply(cast(QueueOperation, operation), id, time_us)
        match operation:
            case Put(key, value):
                return self._writes.put(key, value)
            case Claim() | Take():
                return self._claiming.claim(operation, id, time_us)
            case Release():
                return self._claiming.release(operation, time_us)
            case Append() | Increment():
                return self._writes.change(operation)
            case Delete():
                return self._writes.delete(operation)
            case Range():
                return self._range(operation)
            case Txn():
                refused = self._reader.validate(operation)
                return refused or apply_txn(self._versions, self._settings, operation)
            case Compact():
                return self._compaction.compact(operation)
            case Sweep():
                return self._compaction.sweep(operation)
            case GrantLease():
                return self._leases.grant(operation, id, time_us)
            case RenewLeases():
                return self._leases.renew(operation, time_us)
            case RevokeLease():
                return self._leases.revoke(operation, time_us)
            case ExpireDue():
                return self._leases.expire_due(time_us)
            case RecordDate():
                if is_stop := self._expiry_clock.record_date(operation):
                    self._resumed_us = time_us
                return Revoked(self._versions.revision, is_stop)
            case TakeAnother():
                return self._claiming.take_another(operation, id, time_us)
            case ResumeClaim():
                return self._claiming.resume(operation, id, time_us)
            case Push() | PushDeduplicated():
                return self._producers.push(operation, id, time_us)
            case RetryOrDiscardAll():
                return self._producers.retry_or_discard_all(operation, time_us)
            case PutAttached():
                return self._writes.attach(operation, time_us)
            case DeferredWrite(inner):
                versions = self._versions
                versions.deletes_at_once = self._settings.short_range
                versions.puts_at_once = self._settings.short_txn
                result = self._apply_operation(inner, id, time_us)
                versions.deletes_at_once = versions.puts_at_once = 0
                return result
            case ApplyDeferred(records):
                return self._apply_deferred(records, time_us)
            case WriteWithTtl():
                return self._writes.change_with_ttl(operation, time_us)
            case FencedWrite(claims, inner):
                return self._claiming.validate_held(claims) or self._apply_operation(
                    inner, id, time_us
                )
            case _ if isinstance(operation, RateLimitOperation):
                return self._rate_limits.apply(operation, time_us)
            case _ if type(operation) in OBJECT_OPERATIONS:
                return invalid_failure("this cluster was not started with a state machine")
            case _:
                return self._etcd.apply(cast(EtcdOperation, operation), id, time_us)

    def _apply_deferred(self, records: int, time_us: int) -> SweepDone | Failed:
        if records < 1:
            return invalid_failure("this changes 1 record or more")
        versions = self._versions
        if self._leases.claims.abandoned:  # first, because others may wait for the same
            return SweepDone(self._leases.end_abandoned(min(records, _MAX_APPLIED), time_us), False)
        if not versions.has_deferred_work:
            return SweepDone(0, True)
        changed = versions.apply_deferred(min(records, _MAX_APPLIED), _MAX_APPLIED_BYTES)
        return SweepDone(changed, not versions.has_deferred_work)

    def _deferred_due(self) -> ApplyDeferred | None:
        """A command for the next changes that were left for later, if the disks have room."""
        if self._leases.claims.abandoned:
            return ApplyDeferred(self._settings.carried_records)
        if not self._versions.has_deferred_work:
            return None
        size_bytes = self._versions.next_erased_bytes()
        if not size_bytes or self._may_delete(size_bytes + _MAX_APPLIED_BYTES):
            return ApplyDeferred(self._settings.carried_records)
        return ApplyDeferred(1) if self._may_delete(size_bytes) else None

    def _range(self, asked: Range) -> RangeDone | Failed:
        refused = validate_range(self._versions, asked)
        return refused or read_range(self._versions, self._settings, asked, self._versions.revision)
