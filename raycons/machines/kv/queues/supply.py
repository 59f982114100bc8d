"""Adds items to queues, and answers questions about them; `claiming` takes them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice

from raycons.machines.kv import coordination
from raycons.machines.kv.additions import PushOnce
from raycons.machines.kv.claims import Claims
from raycons.machines.kv.commands import Failed
from raycons.machines.kv.coordination import (
    Aside,
    AsideDone,
    Length,
    Lengths,
    LengthsDone,
    Push,
    Pushed,
    Settle,
    Settled,
)
from raycons.machines.kv.queues.items import LAST_PLACE, Item
from raycons.machines.kv.queues.messages import (
    LONGEST_US,
    MOST_ITEMS,
    MOST_PRIORITY,
    Advanced,
    Contents,
    ContentsDone,
    Enqueue,
    Enqueued,
    Listed,
    SettleSome,
    Stage,
    Terms,
    Track,
    Tracked,
)
from raycons.machines.kv.queues.table import Queues
from raycons.machines.kv.settings import KeyValueSettings, invalid, refused_name

_MOST_SETTLED = 256  # the most items that one `Settle` moves. Part of the log's format
_LONGEST_NAME = 2**16 - 1  # that a stored key can have, in bytes
_PLAIN = Terms()

_MOST_SHOWN = 100
_MOST_SHOWN_BYTES = 1 << 20


class Supply:
    """The operations on a group's queues that need no claim."""

    def __init__(self, queues: Queues, claims: Claims, settings: KeyValueSettings) -> None:
        self._queues = queues
        self._claims = claims
        self._settings = settings

    # --- putting ----------------------------------------------------------------------------------

    def push(self, asked: Push | PushOnce, place: int, time_us: int) -> Pushed | Failed:
        """Add an item, and grant it to the first claim that waits."""
        name, keys = asked.name, (asked.key,) if isinstance(asked, PushOnce) else ()
        refused = self.refused(Enqueue(name, (asked.value,), keys))
        if refused is not None:
            return refused
        if keys and self._queues.first_with(name, keys[0], 0, time_us) is not None:
            return Pushed(0)
        self._queues.push(name, place, Item(0, asked.value, *keys))
        self._claims.supplied(name, time_us)
        return Pushed(place)

    def enqueue(
        self, asked: Enqueue, first: int, time_us: int, ticks_us: Sequence[int] = ()
    ) -> Enqueued:
        """Add valid items, and grant them to the claims that wait; `ticks_us` has their ticks."""
        name, keys, terms, queues = asked.name, asked.keys, asked.terms, self._queues
        if terms == _PLAIN and not keys and not ticks_us:
            queues.push_plain(name, first, asked.values)
            self._claims.supplied(name, time_us)
            return Enqueued(first)
        due_us = time_us + terms.after_us if terms.after_us else 0
        expires_us = time_us + terms.expires_us if terms.expires_us else 0
        known = []
        for position, value in enumerate(asked.values):
            place, key = first + position, keys[position] if keys else b""
            earlier = queues.first_with(name, key, place, time_us) if key else None
            if earlier is not None:
                known.append((position, earlier))
                continue
            item = Item(0, value, key, terms.priority, due_us, expires_us, terms.keep_us)
            if ticks_us:
                item.tick_us = ticks_us[position]
            queues.push(name, place, item)
        self._claims.supplied(name, time_us)
        return Enqueued(first, tuple(known))

    def refused(self, asked: Enqueue | SettleSome) -> Failed | None:
        """The reason why an operation is invalid, or None."""
        settings = self._settings
        refused = refused_name(settings, asked.name)
        if refused is not None:
            return refused
        items = asked.values if isinstance(asked, Enqueue) else asked.places
        if len(items) > MOST_ITEMS:
            return too_many()
        if isinstance(asked, SettleSome):
            return _refused_places(asked.name, asked.places)
        size_bytes = max(map(len, asked.values), default=0)
        if size_bytes > settings.max_value_bytes:
            return invalid(
                f"the item has {size_bytes} bytes; at most {settings.max_value_bytes} are allowed"
            )
        if not all(0 < len(key) <= settings.max_key_bytes for key in asked.keys):
            return invalid(f"an item's key has 1 to {settings.max_key_bytes} bytes")
        if asked.keys and len(asked.keys) != len(items):
            return invalid("either each item has a key, or none")
        return _refused_terms(asked.terms)

    # --- items that nobody has --------------------------------------------------------------------

    def settle(self, asked: Settle, time_us: int) -> Settled | Failed:
        """Return the first items that were set aside, or delete them."""
        refused = _refused_places(asked.name, ())
        if refused is not None:
            return refused
        first = islice(self._queues.aside(asked.name, 0), _MOST_SETTLED)
        places = tuple(place for place, _, _ in first)
        return self.settle_some(SettleSome(asked.name, places, asked.retry), time_us)

    def settle_some(self, asked: SettleSome, time_us: int) -> Settled:
        """Return items that were set aside, or delete items that are not taken."""
        name, queues = asked.name, self._queues
        if asked.retry:
            settled = sum(queues.retry(name, place) for place in asked.places)
        else:
            settled = sum(queues.discard(name, place, time_us) for place in asked.places)
        self._claims.supplied(name, time_us)
        return Settled(settled)

    def advance(self, time_us: int) -> Advanced:
        """Handle timers that are due, and grant the items that become free."""
        names = self._queues.advance(time_us)
        for name in dict.fromkeys(names):
            self._claims.supplied(name, time_us)
        return Advanced(len(names))

    # --- questions --------------------------------------------------------------------------------

    def take_settled(self) -> Sequence[int]:
        """The places of the items that have left or were set aside since the last call."""
        settled = self._queues.settled
        if not settled:
            return ()
        self._queues.settled = []
        return settled

    def lengths(self, asked: Lengths) -> LengthsDone:
        """The lengths of queues with a prefix."""
        names = self._queues.names(asked.prefix)
        return LengthsDone(tuple(Length(name, *self._queues.sizes(name)) for name in names))

    def aside(self, asked: Aside) -> AsideDone | Failed:
        """A part of the items that were set aside."""
        found = self.contents(Contents(asked.name, asked.after, only_aside=True))
        if isinstance(found, Failed):
            return found
        items = (coordination.Item(each.place, each.deliveries, each.value) for each in found.items)
        return AsideDone(tuple(items))

    def contents(self, asked: Contents) -> ContentsDone | Failed:
        """A part of a queue's items."""
        refused = _refused_places(asked.name, (asked.after,))
        if refused is not None:
            return refused
        find = self._queues.aside if asked.only_aside else self._queues.contents
        shown = []
        room_bytes = _MOST_SHOWN_BYTES
        for place, stage, item in islice(find(asked.name, asked.after), _MOST_SHOWN):
            value, key = item.value, item.key
            shown.append(
                Listed(
                    place,
                    stage,
                    item.deliveries,
                    value,
                    key,
                    item.priority,
                    item.error,
                    item.tick_us,
                )
            )
            room_bytes -= len(value) + len(key)
            if room_bytes < 0:
                break
        return ContentsDone(tuple(shown))

    def track(self, asked: Track) -> Tracked | Failed:
        """Where an item is, or how it has ended."""
        refused = _refused_places(asked.name, (asked.place,))
        if refused is not None:
            return refused
        found = self._queues.find(asked.name, asked.place)
        if found is not None:
            return Tracked(found[0], None, found[1].error)
        end = self._queues.end(asked.name, asked.place)
        return Tracked(Stage.UNKNOWN) if end is None else Tracked(end.stage, end.result, end.error)


def too_many() -> Failed:
    """The answer to an operation with too many items."""
    return invalid(f"one operation is about {MOST_ITEMS} items of queues at most")


def _refused_places(name: bytes, places: Iterable[int]) -> Failed | None:
    if len(name) > _LONGEST_NAME or not all(0 <= place < LAST_PLACE for place in places):
        return invalid("no queue has this name, or no item this place")
    return None


def _refused_terms(terms: Terms) -> Failed | None:
    if abs(terms.priority) > MOST_PRIORITY:
        return invalid(f"a priority is between -{MOST_PRIORITY} and {MOST_PRIORITY}")
    if not all(0 <= us <= LONGEST_US for us in (terms.after_us, terms.expires_us, terms.keep_us)):
        return invalid(f"the times of an item are between 0 and {LONGEST_US} microseconds")
    return None
