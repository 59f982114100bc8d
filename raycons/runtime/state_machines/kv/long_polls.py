"""Answers questions about changes, claims and leases.

`reply_all` answers from the current state. `long_poll` lets a question wait under a ticket until
there is news. Ranges are answered elsewhere (`ranges`).
"""

from collections.abc import Sequence
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from raycons.runtime.state_machines.contract import Ticket
from raycons.runtime.state_machines.kv.claim_operations import ClaimOperations
from raycons.runtime.state_machines.kv.commands import Failed
from raycons.runtime.state_machines.kv.coordination import (
    ChangesDone,
    ChangesPart,
    ClaimState,
    DeadLetters,
    DeletedCount,
    GetChanges,
    GetClaimState,
    GetDeletedCount,
    GetQueueLengths,
    Item,
    ListClaims,
    ListDeadLetters,
    WaitForLeaseEnd,
)
from raycons.runtime.state_machines.kv.etcd.messages import (
    GetEvents,
    ProgressRequested,
    RequestProgress,
)
from raycons.runtime.state_machines.kv.etcd.views import EtcdReads
from raycons.runtime.state_machines.kv.formats import Question, Reply
from raycons.runtime.state_machines.kv.leases import LeaseTable
from raycons.runtime.state_machines.kv.mvcc.changes import (
    read_changes,
    read_pinned,
    validate_changes,
)
from raycons.runtime.state_machines.kv.mvcc.pinned import PinnedChanges
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.queues.messages import (
    GetItemState,
    ItemsListed,
    ItemStatus,
    ListItems,
    ListSchedules,
    SchedulesListed,
)
from raycons.runtime.state_machines.kv.queues.producers import ProducerOperations
from raycons.runtime.state_machines.kv.queues.schedules import ScheduleTable
from raycons.runtime.state_machines.kv.settings import KeyValueSettings, invalid_failure
from raycons.runtime.state_machines.kv.stats.statistics import Statistics
from raycons.runtime.state_machines.kv.waiters import Waiters, ends_wait
from raycons.util.nesting import bounded_decoder

_encode = msgspec.msgpack.Encoder().encode
_decode = bounded_decoder(msgspec.msgpack.Decoder(tuple[Question, ...]))


@dataclass(eq=False)
class LongPolls:
    """The questions at one replica; this state is not replicated."""

    _versions: MvccStore
    _views: EtcdReads
    _leases: LeaseTable
    _claiming: ClaimOperations
    _producers: ProducerOperations
    _schedule_table: ScheduleTable
    _statistics: Statistics
    _settings: KeyValueSettings

    def __post_init__(self) -> None:
        self._waiting = Waiters()
        self._delayed: dict[Ticket, int] = {}  # the oldest revision when each question arrived
        self._pinned = PinnedChanges(self._versions)
        self._compacted = 0  # when the last command ended
        # A question that was withdrawn at this revision, and had no answer until then.
        self._quiet: Question | None = None

    def load(self) -> None:
        """Wake all questions, because the state was replaced."""
        self._quiet = None
        self._waiting.wake_all()

    def command_applied(self, before: int, time_us: int) -> None:
        """Wake the questions that a command may have answered; it followed revision `before`."""
        recent, leases, waiting = self._versions.recent, self._leases, self._waiting
        deletions = self._versions.deletions
        settled, rescheduled = self._producers.take_finished(), self._schedule_table.take_changed()
        self._quiet = None
        if waiting or self._delayed:  # `recent` keeps more changes while it is asked for them
            waiting.begin_command(before)
            waiting.wake_keys([key for _, key, _ in recent.after(before)])
            for key, end in recent.deferred_ranges_after(before):
                waiting.wake_range(key, end)
            waiting.wake(GetDeletedCount, deletions.finished)
            waiting.wake(GetClaimState, leases.claims.moved)
            waiting.wake(WaitForLeaseEnd, leases.ended)
            waiting.wake(GetItemState, settled)
            if rescheduled:
                waiting.wake(ListSchedules, [None])  # each is about all schedules
            if self._versions.compacted != self._compacted:
                waiting.wake_followers()  # they can no longer ask for what followed their revision
        self._compacted = self._versions.compacted
        recent.trim()
        if deletions.finished:
            deletions.finished = []
        leases.end_command(time_us)

    # --- immediate answers ------------------------------------------------------------------------

    def reply_all(self, data: bytes, error: Exception) -> bytes:
        """The encoded replies to encoded questions; `error` is the reason why they are not ranges.

        If the replies exceed the size limit, the last questions have none: send them again.
        """
        try:
            questions = _decode(data)
        except msgspec.DecodeError:
            return _encode((invalid_failure(f"these bytes are no ranges: {error}"),))
        replies: list[Reply] = []
        room_bytes = self._settings.max_queries_bytes
        for asked in questions:
            if room_bytes < 0:
                break
            reply = self._reply(asked, room_bytes)
            replies.append(reply)
            room_bytes -= _values_bytes(reply)
        return _encode(replies)

    def _reply(self, asked: Question, room_bytes: int) -> Reply:
        match asked:
            case GetEvents():
                found = self._changes(asked, room_bytes)
                return found if isinstance(found, Failed) else self._views.events(found)
            case RequestProgress():
                return ProgressRequested()
            case GetChanges():
                return self._changes(asked, room_bytes)
            case GetClaimState():
                return self._claiming.claim_state(asked)
            case ListClaims():
                return self._claiming.list_claims(asked)
            case WaitForLeaseEnd():
                return self._leases.check_alive(asked)
            case GetQueueLengths():
                return self._producers.lengths(asked)
            case ListDeadLetters():
                return self._producers.dead_letters(asked)
            case ListItems():
                return self._producers.list_items(asked)
            case GetItemState():
                return self._producers.item_status(asked)
            case ListSchedules():
                return self._schedule_table.listing(asked.only)
            case GetDeletedCount():
                return self._deleted_count(asked)
            case _:
                return self._statistics.reply(asked)

    def _changes(
        self, asked: GetChanges, room_bytes: int, oldest: int | None = None
    ) -> ChangesDone | ChangesPart | Failed:
        """Changes after `oldest` are returned despite a compaction, if they are still in memory."""
        versions = self._versions
        if asked == self._quiet:
            return ChangesDone(versions.revision, (), False)
        if isinstance(asked, GetEvents) and asked.follows:
            oldest = 0
        if oldest is None or asked.place or not versions.recent.has(asked):
            oldest = versions.compacted
        refused = validate_changes(asked, versions.revision, oldest)
        return refused or read_changes(versions, asked, room_bytes, self._settings.part_work)

    def _deleted_count(self, asked: GetDeletedCount) -> DeletedCount | Failed:
        deleted = self._versions.deletions.deleted_count(asked.deletion)
        if deleted is None:
            return invalid_failure(f"there is no erasure {asked.deletion}, or it was long ago")
        return DeletedCount(*deleted)

    # --- later answers ----------------------------------------------------------------------------

    def long_poll(self, ticket: Ticket, data: bytes) -> bytes | None:
        waited = self._waiting.get(ticket)
        quiet_until = self._waiting.taken.get(ticket, self._waiting.quiet_until)
        oldest, pin = self._delayed.pop(ticket, None), self._pinned.release(ticket)
        is_hurried = ticket in self._waiting.hurried
        self._waiting.remove(ticket)
        try:
            (asked,) = _decode(data)
        except msgspec.DecodeError, ValueError:
            return _encode((invalid_failure("these bytes are no question"),))
        if isinstance(asked, RequestProgress):
            self._waiting.wake_poller(asked.poller)
        since = asked
        if isinstance(asked, GetChanges) and asked == waited and asked.after < quiet_until:
            # Earlier changes are not about it. By now they may be compacted.
            since = replace(asked, after=quiet_until)
        room_bytes = self._settings.max_queries_bytes
        if type(since) is GetChanges:
            # A watch that asked in time must not fail because this member answers late.
            reply: Reply = self._changes(since, room_bytes, 0 if asked == waited else oldest)
            if pin is not None and asked == waited and type(reply) is Failed:
                reply = read_pinned(pin, since, room_bytes) or reply
        else:
            reply = self._reply(since, room_bytes)
        if is_hurried or ends_wait(reply, asked):
            return _encode((reply,))
        self._waiting.add(ticket, asked)
        return None

    def delay_poll(self, ticket: Ticket) -> None:
        asked = self._waiting.get(ticket)
        if asked is None:
            self._delayed[ticket] = self._versions.compacted
        elif type(asked) is GetChanges:
            after = max(asked.after, self._waiting.taken[ticket])
            if self._versions.recent.has(replace(asked, after=after)):
                self._pinned.pin(ticket, after)

    def cancel_poll(self, ticket: Ticket) -> None:
        self._delayed.pop(ticket, None)
        self._pinned.release(ticket)
        if ticket not in self._waiting.woken and ticket not in self._waiting.taken:
            self._quiet = self._waiting.get(ticket)
        self._waiting.remove(ticket)

    def poller_disconnected(self, ticket: Ticket) -> tuple[int, bytes] | None:
        """See Machine: if the client asked `WaitForLeaseEnd`, the command ends its lease."""
        asked = self._waiting.get(ticket)
        self._waiting.remove(ticket)
        self._pinned.release(ticket)
        if not isinstance(asked, WaitForLeaseEnd):
            return None
        if asked.lease in self._leases.owners:  # it has already moved to another connection
            return None
        end = self._leases.revocation_command(asked.lease)
        return None if end is None else (asked.grace_us, _encode((end,)))

    def woken_tickets(self) -> Sequence[Ticket]:
        return self._waiting.take_woken()


def _values_bytes(reply: Reply) -> int:
    """The size of a reply's keys and values in an answer."""
    match reply:
        case ChangesDone(_, changes) | ChangesPart(_, changes):
            return sum(len(each.key) + len(each.value or b"") for each in changes)
        case ClaimState(_, _, Item(_, _, value)):
            return len(value)
        case ItemStatus(_, result) | SchedulesListed(_, result):
            return len(result or b"")
        case DeadLetters(items) | ItemsListed(items):
            return sum(len(each.value) for each in items)
        case _:
            return 0
