"""Claims on names: the holders of locks, semaphores and elections, and the queues for them.

    CURRENT  07 lease (8) number (8)     the claim, as msgpack

Rules of this file
- Claims on a name are granted strictly in the order in which they were made: if the first in the
  queue does not fit, those behind it wait too. So readers cannot starve a writer.
- The entry that ends a claim also grants the next ones of its name.
- Claims of a lease that has ended are `abandoned`. Nobody can use them, but they keep their places
  until a command ends them.
- Each grant has its own revision, which is its fencing token.
- A name with capacity 0 belongs to a queue: a claim on it is granted together with an item, and
  waits while there is none.
"""

import struct
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from heapq import nsmallest

import msgspec

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.attachments import NEVER_US
from raycons.runtime.state_machines.kv.claim_records import ExpiredClaims, Sharing, StoredClaim
from raycons.runtime.state_machines.kv.queues.attempts import LOST, is_excused
from raycons.runtime.state_machines.kv.queues.table import QueueTable

ClaimId = tuple[int, int]  # the lease, and the claim's number in it

_CURRENT = Table.CURRENT
_CLAIM = b"\x07"
_AFTER_CLAIMS = b"\x08"
_KEY = struct.Struct(">cQQ")


@dataclass(slots=True)
class _ClaimQueue:
    """The claims on one name."""

    capacity: int
    taken: int = 0
    granted: dict[ClaimId, StoredClaim] = field(default_factory=dict)
    waiting: OrderedDict[ClaimId, StoredClaim] = field(default_factory=OrderedDict)


class ClaimTable:
    """All claims of a group."""

    def __init__(self, state: State, queues: QueueTable, next_revision: Callable[[], int]) -> None:
        self._state = state
        self._queues = queues
        self._next_revision = next_revision
        self.moved: list[ClaimId] = []  # granted or ended by this command
        self.remembers = False  # whether the command's format has `ExpiredClaims`
        self.is_fourth = False  # whether that format has the errors and ticks of items
        self.abandoned: set[int] = set()  # leases that have ended, but not all their claims
        self._expired_claims = ExpiredClaims(state)
        self._names: dict[bytes, _ClaimQueue] = {}
        self._claims: dict[ClaimId, StoredClaim] = {}
        self._limited: dict[ClaimId, int] = {}  # the end of each claim with a time limit

    def load(self) -> None:
        """Rebuild the queues from the state."""
        self._expired_claims.load()
        self._names, self._claims, self._limited = {}, {}, {}
        decode = msgspec.msgpack.Decoder(StoredClaim).decode
        for key, stored in self._state.scan(_CURRENT, _CLAIM, _AFTER_CLAIMS):
            _, lease, number = _KEY.unpack(key)
            self._claims[lease, number] = decode(stored)
        for id, held in sorted(self._claims.items(), key=lambda item: item[1].position):
            name = self._names.setdefault(held.name, _ClaimQueue(held.capacity))
            if held.token:
                self._take(id, held, name)
                if held.item:
                    self._queues.mark_taken(held.name, held.item)
            else:
                name.waiting[id] = held

    def ids(self) -> Iterable[ClaimId]:
        return self._claims.keys()

    def get(self, id: ClaimId) -> StoredClaim | None:
        return self._claims.get(id)

    def capacity(self, name: bytes) -> int | None:
        """The current capacity of the name; None if there are no claims on it."""
        claimed = self._names.get(name)
        return None if claimed is None else claimed.capacity

    def with_prefix(self, prefix: bytes) -> Iterator[tuple[ClaimId, StoredClaim]]:
        """All claims on names with this prefix, by name and then in the order of the queue."""
        for label in sorted(name for name in self._names if name.startswith(prefix)):
            yield from self.claims_on(label)

    def claims_on(self, name: bytes) -> Iterator[tuple[ClaimId, StoredClaim]]:
        """The claims on a name, in the order of the queue."""
        if claimed := self._names.get(name):
            yield from claimed.granted.items()
            yield from claimed.waiting.items()

    def abandoned_on(self, name: bytes, at_most: int) -> list[ClaimId]:
        claimed = self._names.get(name)
        ids = () if claimed is None else (*claimed.granted, *claimed.waiting)
        return nsmallest(at_most, (id for id in ids if id[0] in self.abandoned))

    def is_available(self, name: bytes, units: int) -> bool:
        """Whether a claim on `units` units would be granted at once."""
        claimed = self._names.get(name)
        return claimed is None or (
            not claimed.waiting and claimed.taken + units <= claimed.capacity
        )

    def is_awaited(self, name: bytes) -> bool:
        return name in self._names and bool(self._names[name].waiting)

    def grant_new_items(self, name: bytes, time_us: int) -> None:
        """Grant new free items of a queue to the claims that wait."""
        claimed = self._names.get(name)
        if claimed is not None:
            self._grant(claimed, time_us)

    def enqueue(self, id: ClaimId, held: StoredClaim, time_us: int) -> None:
        """Append a new claim to the queue of its name."""
        held.since_us = time_us
        self._claims[id] = held
        name = self._names.setdefault(held.name, _ClaimQueue(held.capacity))
        name.waiting[id] = held
        self._grant(name, time_us)
        if not held.token:
            self._save(id, held)

    def grant_additional(
        self, first: ClaimId, items: Iterable[int], tokens: range, time_us: int
    ) -> None:
        """Grant items that were just taken to claims like `first`, with the next numbers."""
        lease, number = first
        model = self._claims[first]
        label, position, at_most_us = model.name, model.position, model.at_most_us
        terms = model.most_deliveries, model.delays_us, model.sharing
        made = {
            (lease, number + step): StoredClaim(
                label, 1, 0, at_most_us, position + step, token, time_us, item, *terms
            )
            for step, (token, item) in enumerate(zip(tokens, items, strict=True), 1)
        }
        # What `_grant` does for one claim, because a call for each would cost too much.
        self._claims |= made
        self._names[label].granted |= made
        self._names[label].taken += len(made)
        self.moved += made
        if at_most_us:
            self._limited |= dict.fromkeys(made, time_us + at_most_us)
        if self._expired_claims:
            for held in made.values():
                self._expired_claims.invalidate(held)
        records = {_KEY.pack(_CLAIM, *id): held.encode() for id, held in made.items()}
        self._state.put_all(_CURRENT, records)

    def set_max_deliveries(self, id: ClaimId, most_deliveries: int) -> None:
        """Change after how many returns the item of a claim is dead-lettered; 0: never."""
        held = self._claims[id]
        if held.most_deliveries != most_deliveries:
            held.most_deliveries = most_deliveries
            self._save(id, held)

    def extend(self, id: ClaimId, ends_us: int) -> bool:
        """Move the end of a granted claim with a time limit; returns False unless it is later."""
        if self._limited.get(id, ends_us) >= ends_us:
            return False
        held = self._claims[id]
        held.at_most_us, self._limited[id] = ends_us - held.since_us, ends_us
        self._save(id, held)
        return True

    def share_call(self, id: ClaimId) -> None:
        """The program will work on the item of this claim in one call with others."""
        self._claims[id].sharing = Sharing.CALL
        self._save(id, self._claims[id])

    def decline(self, id: ClaimId, due_us: int = 0) -> None:
        """Undo the take of a claim's item (`QueueTable.undo_take`); the caller then ends the
        claim.
        """
        held = self._claims[id]
        if held.item:
            self._queues.undo_take(held.name, held.item, due_us)
            held.item = 0

    def resume(self, id: ClaimId, token: int, position: int, time_us: int) -> StoredClaim | None:
        """Grant again what ended with its lease, unless somebody has claimed the same since."""
        former = self._expired_claims.take(token)
        if former is None:
            return None
        name = self._names.get(former.name, _ClaimQueue(former.capacity))
        if name.capacity and name.taken + former.units > name.capacity:
            return None
        if former.item and not self._queues.undo_requeue(
            former.name, former.item, was_excused=is_excused(former, LOST)
        ):
            return None
        self._names[former.name] = name
        held = self._claims[id] = msgspec.structs.replace(former, position=position)
        self._granted(id, held, name, time_us)
        return held

    def end(
        self,
        ids: Iterable[ClaimId],
        time_us: int,
        *,
        results: Mapping[ClaimId, bytes | None] | None = None,
        error: str = "",
        lapse: bool = False,
    ) -> None:
        """End these claims, all of them before others are granted.

        With `results`, the items that they hold are done. Otherwise these return, with `error`.
        `lapse`: the claims end with their lease.
        """
        error = (LOST if lapse else error) if self.is_fourth else ""
        touched: dict[bytes, _ClaimQueue] = {}
        for id in ids:
            held = self._claims.pop(id)
            self.moved.append(id)
            self._state.delete(_CURRENT, _KEY.pack(_CLAIM, *id))
            name = touched[held.name] = self._names[held.name]
            if held.token:
                del name.granted[id]
                name.taken -= held.units
                self._limited.pop(id, None)
                if lapse and self.remembers:
                    self._expired_claims.add(held)
                if held.item and results is not None:
                    self._queues.complete(held.name, held.item, results.get(id), time_us)
                elif held.item:
                    self._queues.requeue(held, error, time_us, is_excused=is_excused(held, error))
            else:
                del name.waiting[id]
        for label, name in touched.items():
            self._grant(name, time_us)
            if not name.granted and not name.waiting:
                del self._names[label]

    def overdue(self, time_us: int) -> list[ClaimId]:
        """The claims that exceeded their time limit, in an order that is the same on all replicas.

        They are sorted, because `_limited` has a different order after a restart.
        """
        return sorted(id for id, ends_us in self._limited.items() if ends_us < time_us)

    def next_expiry_us(self) -> int:
        """The earliest replicated time after which a claim exceeds its time limit."""
        return min(self._limited.values(), default=NEVER_US)

    def _grant(self, name: _ClaimQueue, time_us: int) -> None:
        while name.waiting:
            id, held = next(iter(name.waiting.items()))
            if id[0] in self.abandoned:
                return
            if not name.capacity:
                item = self._queues.take(held.name, time_us)
                if item is None:
                    return
                held.item = item
                if held.sharing and self._queues.claimed_item(held.name, item).is_suspect:
                    held.sharing = Sharing.NOTHING
            elif name.taken + held.units > name.capacity:
                return
            del name.waiting[id]
            self._expired_claims.invalidate(held)
            self._granted(id, held, name, time_us)

    def _granted(self, id: ClaimId, held: StoredClaim, name: _ClaimQueue, time_us: int) -> None:
        held.token = self._next_revision()
        held.since_us = time_us
        self.moved.append(id)
        self._take(id, held, name)
        self._save(id, held)

    def _take(self, id: ClaimId, held: StoredClaim, name: _ClaimQueue) -> None:
        name.granted[id] = held
        name.taken += held.units
        if held.at_most_us:
            self._limited[id] = held.since_us + held.at_most_us

    def _save(self, id: ClaimId, held: StoredClaim) -> None:
        self._state.put(_CURRENT, _KEY.pack(_CLAIM, *id), held.encode())
