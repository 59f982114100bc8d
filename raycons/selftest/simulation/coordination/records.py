"""The data of the model of leases and claims, with a naive model of one queue."""

from collections import defaultdict
from dataclasses import dataclass, field

from raycons.runtime.state_machines.kv.claims import ClaimId
from raycons.runtime.state_machines.kv.coordination import Claim, Item, QueueLength, Take
from raycons.runtime.state_machines.kv.queues.attempts import LOST, MAX_EXCUSED, OVERDUE
from raycons.runtime.state_machines.kv.queues.messages import ItemState, TakeMany, TakeShared


@dataclass
class ModelItem:
    """An item; its times are replicated times."""

    item_id: int
    value: bytes
    priority: int = 0
    due_us: int = 0
    expires_us: int = 0
    tick_us: int = 0
    key: bytes = b""
    keeps_result: bool = False
    deliveries: int = 0
    excused: int = 0
    stage: ItemState = ItemState.FREE

    @property
    def has_returned(self) -> bool:
        """Whether it was taken before."""
        return self.deliveries + self.excused > 0

    def as_delivered(self) -> Item:
        """The item as a claim gets it."""
        flags = self.keeps_result, self.excused >= MAX_EXCUSED
        return Item(self.item_id, self.deliveries, self.value, self.tick_us, *flags)


@dataclass
class ModelQueue:
    """One queue; its items are found by their places, and `keys` has those of known keys."""

    items: dict[int, ModelItem] = field(default_factory=dict)
    keys: dict[bytes, int] = field(default_factory=dict)
    paused: bool = False

    def items_in(self, *stages: ItemState) -> list[ModelItem]:
        return [work for work in self.items.values() if work.stage in stages]

    def first_free(self, time_us: int) -> ModelItem | None:
        """The next item; those before it that have expired leave."""
        if self.paused:
            return None
        for work in sorted(
            self.items_in(ItemState.FREE), key=lambda work: (-work.priority, work.item_id)
        ):
            if not self._expires(work, time_us):
                return work
        return None

    def take(self, time_us: int) -> Item | None:
        work = self.first_free(time_us)
        if work is None:
            return None
        work.stage = ItemState.TAKEN
        return work.as_delivered()

    def give_back(self, item_id: int, wanted: Take, time_us: int) -> ItemState:
        """Return an item to its place, now or later, or set it aside."""
        work = self.items[item_id]
        work.deliveries += 1
        delays_us = (*wanted.delays_us,) if isinstance(wanted, TakeMany) else ()
        delay_us = (0, *delays_us)[: work.deliveries + 1][-1]
        work.stage, work.due_us = (
            ItemState.DELAYED if delay_us else ItemState.FREE,
            time_us + delay_us,
        )
        if 0 < wanted.most_deliveries <= work.deliveries:
            work.stage = ItemState.DEAD_LETTER
        return work.stage

    def excuse(self, item_id: int) -> None:
        """Return an item to its place without an attempt."""
        work = self.items[item_id]
        work.stage, work.excused = ItemState.FREE, work.excused + 1

    def undo_give_back(self, item_id: int, *, was_excused: bool) -> Item | None:
        """Undo `give_back` or `excuse`; None if the item is not there."""
        work = self.items.get(item_id)
        if work is None:
            return None
        work.stage, work.excused = ItemState.TAKEN, work.excused - was_excused
        work.deliveries = max(0, work.deliveries - (not was_excused))
        return work.as_delivered()

    def retry_or_discard(self, chosen: list[ModelItem], *, retry: bool) -> int:
        """Return the dead letters among these items, or delete those that are not taken."""
        stages = (
            (ItemState.DEAD_LETTER,)
            if retry
            else (ItemState.FREE, ItemState.DELAYED, ItemState.DEAD_LETTER)
        )
        settled = [work for work in chosen if work.stage in stages]
        for work in settled:
            work.stage, work.deliveries, work.excused = ItemState.FREE, 0, 0
            if not retry:
                self._drop(work)
        return len(settled)

    def advance(self, time_us: int) -> None:
        """Free the items whose delay has ended, and delete those that have expired."""
        for work in self.items_in(ItemState.FREE, ItemState.DELAYED):
            if not self._expires(work, time_us) and work.due_us <= time_us:
                work.stage = ItemState.FREE

    def length(self, name: bytes) -> QueueLength:
        """The answer to `GetQueueLengths`."""
        stages = ItemState.FREE, ItemState.TAKEN, ItemState.DEAD_LETTER, ItemState.DELAYED
        free, taken, failed, delayed = (len(self.items_in(stage)) for stage in stages)
        return QueueLength(name, free, taken, failed, delayed, self.paused)

    def _expires(self, work: ModelItem, time_us: int) -> bool:
        if 0 < work.expires_us <= time_us:
            self._drop(work)
        return work.item_id not in self.items

    def _drop(self, work: ModelItem) -> None:
        """Delete an item that is not done, which frees its key."""
        del self.items[work.item_id]
        self.keys.pop(work.key, None)


@dataclass
class ModelLease:
    """A lease that has not ended."""

    ttl_us: int
    active_us: int
    owner: bytes
    renewals: int = 0


@dataclass
class ModelClaim:
    """A claim that has not ended."""

    id: ClaimId
    wanted: Claim | Take
    since_us: int
    token: int = 0
    item: Item | None = None
    is_in_list: bool = False  # its item was taken together with others

    def is_excused(self, error: str) -> bool:
        """Whether the return of its item with this error counts as no attempt."""
        if not isinstance(self.wanted, TakeShared) or self.item is None or self.item.is_suspect:
            return False
        if self.is_in_list:
            return error in (LOST, OVERDUE)
        return error == LOST and self.wanted.is_concurrent

    @property
    def units(self) -> int:
        """How many units it takes of its name."""
        return 1 if isinstance(self.wanted, Take) else self.wanted.units

    @property
    def capacity(self) -> int:
        """How many units its name has; 0 for a queue, which has items instead."""
        return 0 if isinstance(self.wanted, Take) else self.wanted.capacity


@dataclass
class CoordinationState:
    """The model's data besides keys and values."""

    leases: dict[int, ModelLease] = field(default_factory=dict)
    names: dict[bytes, list[ModelClaim]] = field(default_factory=dict)  # in queue order
    claims: dict[ClaimId, ModelClaim] = field(default_factory=dict)
    released: set[ClaimId] = field(default_factory=set)
    lapsed: dict[int, ModelClaim] = field(default_factory=dict)  # by token
    lines: dict[bytes, ModelQueue] = field(default_factory=lambda: defaultdict(ModelQueue))
    attachments: dict[bytes, int] = field(default_factory=dict)  # the lease of each key
