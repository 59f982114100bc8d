"""Adds items to queues, and answers questions about them; `claim_operations` takes them."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import islice

from raycons.runtime.state_machines.kv.claims import ClaimTable
from raycons.runtime.state_machines.kv.commands import Failed
from raycons.runtime.state_machines.kv.coordination import (
    DeadLetters,
    GetQueueLengths,
    Item,
    ListDeadLetters,
    Push,
    Pushed,
    QueueLength,
    QueueLengths,
    RetriedOrDiscarded,
    RetryOrDiscardAll,
)
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated
from raycons.runtime.state_machines.kv.queues.items import MAX_ID, StoredItem
from raycons.runtime.state_machines.kv.queues.messages import (
    MAX_ITEMS,
    MAX_PRIORITY,
    MAX_US,
    Enqueue,
    Enqueued,
    EnqueueOptions,
    GetItemState,
    ItemRow,
    ItemsListed,
    ItemState,
    ItemStatus,
    ListItems,
    RetryOrDiscard,
    SetPaused,
    TimersFired,
)
from raycons.runtime.state_machines.kv.queues.table import QueueTable
from raycons.runtime.state_machines.kv.settings import (
    KeyValueSettings,
    invalid_failure,
    validate_name,
)

_MAX_RETRIED = 256  # the most items that one `RetryOrDiscardAll` moves. Part of the log's format
_MAX_NAME = 2**16 - 1  # that a stored key can have, in bytes
_PLAIN = EnqueueOptions()

_MAX_LISTED = 100
_MAX_LISTED_BYTES = 1 << 20


@dataclass(eq=False)
class ProducerOperations:
    """The operations on a group's queues that need no claim."""

    _queues: QueueTable
    _claims: ClaimTable
    _settings: KeyValueSettings

    # --- putting ----------------------------------------------------------------------------------

    def push(self, asked: Push | PushDeduplicated, item_id: int, time_us: int) -> Pushed | Failed:
        """Add an item, and grant it to the first claim that waits."""
        name, keys = asked.name, (asked.key,) if isinstance(asked, PushDeduplicated) else ()
        refused = self.validate(Enqueue(name, (asked.value,), keys))
        if refused is not None:
            return refused
        if keys and self._queues.known_keys.add(name, keys[0], 0, time_us) is not None:
            return Pushed(0)
        self._queues.push(name, item_id, StoredItem(0, asked.value, *keys))
        self._claims.grant_new_items(name, time_us)
        return Pushed(item_id)

    def enqueue(
        self, asked: Enqueue, first: int, time_us: int, ticks_us: Sequence[int] = ()
    ) -> Enqueued:
        """Add valid items, and grant them to the claims that wait; `ticks_us` has their ticks."""
        name, keys, terms, queues = asked.name, asked.keys, asked.terms, self._queues
        if terms == _PLAIN and not keys and not ticks_us:
            queues.push_plain(name, first, asked.values)
            self._claims.grant_new_items(name, time_us)
            return Enqueued(first)
        due_us = time_us + terms.after_us if terms.after_us else 0
        expires_us = terms.expires_us and queues.expiry_clock.deadline_us(time_us, terms.expires_us)
        known = []
        for position, value in enumerate(asked.values):
            item_id, key = first + position, keys[position] if keys else b""
            earlier = queues.known_keys.add(name, key, item_id, time_us) if key else None
            if earlier is not None:
                known.append((position, earlier))
                continue
            item = StoredItem(0, value, key, terms.priority, due_us, expires_us, terms.keep_us)
            if ticks_us:
                item.tick_us = ticks_us[position]
            queues.push(name, item_id, item)
        self._claims.grant_new_items(name, time_us)
        return Enqueued(first, tuple(known))

    def validate(self, asked: Enqueue | RetryOrDiscard) -> Failed | None:
        """The reason why an operation is invalid, or None."""
        settings = self._settings
        refused = validate_name(settings, asked.name)
        if refused is not None:
            return refused
        items = asked.values if isinstance(asked, Enqueue) else asked.item_ids
        if len(items) > MAX_ITEMS:
            return too_many_failure()
        if isinstance(asked, RetryOrDiscard):
            return _validate_ids(asked.name, asked.item_ids)
        size_bytes = max(map(len, asked.values), default=0)
        if size_bytes > settings.max_value_bytes:
            return invalid_failure(
                f"the item has {size_bytes} bytes; at most {settings.max_value_bytes} are allowed"
            )
        if not all(0 < len(key) <= settings.max_key_bytes for key in asked.keys):
            return invalid_failure(f"an item's key has 1 to {settings.max_key_bytes} bytes")
        if asked.keys and len(asked.keys) != len(items):
            return invalid_failure("either each item has a key, or none")
        return _validate_options(asked.terms)

    # --- items that nobody has --------------------------------------------------------------------

    def retry_or_discard_all(
        self, asked: RetryOrDiscardAll, time_us: int
    ) -> RetriedOrDiscarded | Failed:
        """Return the first items that were dead-lettered, or delete them."""
        refused = _validate_ids(asked.name, ())
        if refused is not None:
            return refused
        first = islice(self._queues.dead_letters(asked.name, 0), _MAX_RETRIED)
        item_ids = tuple(item_id for item_id, _, _ in first)
        return self.retry_or_discard(RetryOrDiscard(asked.name, item_ids, asked.retry), time_us)

    def retry_or_discard(self, asked: RetryOrDiscard, time_us: int) -> RetriedOrDiscarded:
        """Return items that were dead-lettered, or delete items that are not taken."""
        name, queues = asked.name, self._queues
        if asked.retry:
            settled = sum(queues.retry(name, item_id) for item_id in asked.item_ids)
        else:
            settled = sum(queues.discard(name, item_id, time_us) for item_id in asked.item_ids)
        self._claims.grant_new_items(name, time_us)
        return RetriedOrDiscarded(settled)

    def set_paused(self, asked: SetPaused, time_us: int) -> bool | Failed:
        """Pause a queue, or resume it and grant its items; returns whether that is a change."""
        refused = validate_name(self._settings, asked.name)
        if refused is not None:
            return refused
        is_change = self._queues.set_paused(asked.name, asked.paused)
        self._claims.grant_new_items(asked.name, time_us)
        return is_change

    def fire_timers(self, time_us: int) -> TimersFired:
        """Handle timers that are due, and grant the items that become free."""
        names = self._queues.fire_timers(time_us)
        for name in dict.fromkeys(names):
            self._claims.grant_new_items(name, time_us)
        return TimersFired(len(names))

    # --- questions --------------------------------------------------------------------------------

    def take_finished(self) -> Sequence[int]:
        """The ids of the items that have left or were dead-lettered since the last call."""
        settled = self._queues.settled
        if not settled:
            return ()
        self._queues.settled = []
        return settled

    def lengths(self, asked: GetQueueLengths) -> QueueLengths:
        queues = self._queues
        found = (
            QueueLength(name, *queues.counts(name), paused=queues.is_paused(name))
            for name in queues.names(asked.prefix)
        )
        return QueueLengths(tuple(found))

    def dead_letters(self, asked: ListDeadLetters) -> DeadLetters | Failed:
        """A part of the items that were dead-lettered."""
        found = self.list_items(ListItems(asked.name, asked.after, only_dead_letters=True))
        if isinstance(found, Failed):
            return found
        return DeadLetters(tuple(Item(it.item_id, it.deliveries, it.value) for it in found.items))

    def list_items(self, asked: ListItems) -> ItemsListed | Failed:
        refused = _validate_ids(asked.name, (asked.after,))
        if refused is not None:
            return refused
        find = self._queues.dead_letters if asked.only_dead_letters else self._queues.list_items
        most = _MAX_LISTED if asked.with_values else MAX_ITEMS
        shown: list[ItemRow] = []
        room_bytes, last_id = _MAX_LISTED_BYTES, asked.last_id
        for item_id, stage, item in find(asked.name, asked.after):
            if 0 < last_id < item_id:
                break
            if len(shown) == most or room_bytes < 0:
                last_id = last_id or self._queues.last_id(
                    asked.name, only_dead_letters=asked.only_dead_letters
                )
                break
            value, key = item.value if asked.with_values else b"", item.key
            details = item.priority, item.error, item.tick_us
            shown.append(ItemRow(item_id, stage, item.deliveries, value, key, *details))
            room_bytes -= len(item.value) + len(key) + len(item.error)  # all of it was read
        return ItemsListed(tuple(shown), last_id or (shown[-1].item_id if shown else 0))

    def item_status(self, asked: GetItemState) -> ItemStatus | Failed:
        """Where an item is, or how it has ended."""
        refused = _validate_ids(asked.name, (asked.item_id,))
        if refused is not None:
            return refused
        found = self._queues.find(asked.name, asked.item_id)
        if found is not None:
            return ItemStatus(found[0], None, found[1].error)
        end = self._queues.outcome(asked.name, asked.item_id)
        if end is None:
            return ItemStatus(ItemState.UNKNOWN)
        return ItemStatus(end.stage, end.result, end.error)


def too_many_failure() -> Failed:
    """The answer to an operation with too many items."""
    return invalid_failure(f"one operation is about {MAX_ITEMS} items of queues at most")


def _validate_ids(name: bytes, item_ids: Iterable[int]) -> Failed | None:
    if len(name) > _MAX_NAME or not all(0 <= item_id < MAX_ID for item_id in item_ids):
        return invalid_failure("no queue has this name, or no item this place")
    return None


def _validate_options(terms: EnqueueOptions) -> Failed | None:
    if abs(terms.priority) > MAX_PRIORITY:
        return invalid_failure(f"a priority is between -{MAX_PRIORITY} and {MAX_PRIORITY}")
    if not all(0 <= us <= MAX_US for us in (terms.after_us, terms.expires_us, terms.keep_us)):
        return invalid_failure(f"the times of an item are between 0 and {MAX_US} microseconds")
    return None
