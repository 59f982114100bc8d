"""Leases, which end with the program that holds them, or when it stops renewing them.

    CURRENT  06 lease (8)                the lease, as msgpack

Rules of this file
- Only an applied entry ends a lease, and it compares replicated times. A leader may propose the end
  by its own clock, but not decide it: after a pause it would end leases that were renewed.
- The same entry deletes the lease's keys, ends its claims, and grants the next ones. If there are
  very many, nobody sees or uses them any more, and later commands do the work (`orphans`).
- An ended lease never revives: its id is never used again, and operations with it are refused.
- A silent owner is not dead while it is connected: the leader renews its lease (`sustain`).
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import nsmallest
from itertools import islice

import msgspec

from raycons.machines.contract import Client, State, Table
from raycons.machines.kv.additions import Resume, TakeBeside
from raycons.machines.kv.bonds import NEVER_US, Bonds
from raycons.machines.kv.claims import ClaimId, Claims
from raycons.machines.kv.commands import (
    Compare,
    Delete,
    Failed,
    Failure,
    Relation,
    Target,
    Txn,
)
from raycons.machines.kv.coordination import (
    Alive,
    Attach,
    Claim,
    Claimant,
    Claimants,
    Claimed,
    Decline,
    End,
    Ended,
    Grant,
    Granted,
    Item,
    Lapse,
    Release,
    Renew,
    Renewed,
    Standing,
    Take,
    Who,
)
from raycons.machines.kv.etcd.names import LeaseNames
from raycons.machines.kv.held import Held
from raycons.machines.kv.owners import Owners
from raycons.machines.kv.queues import Queues
from raycons.machines.kv.settings import KeyValueSettings, invalid, refused_name
from raycons.machines.kv.versions import Versions

_CURRENT = Table.CURRENT
_LEASE = b"\x06"
_AFTER_LEASES = b"\x07"

# Limit the work of one entry. Part of the log's format.
_MOST_LAPSED = 256  # leases, and claims
_MOST_KEYS_LAPSED = 1024

AnyClaim = Claim | Take | TakeBeside | Resume

_MAX_OWNER_BYTES = 1024
_MOST_SUSTAINED = 1000  # leases that one command renews


class Lease(msgspec.Struct, array_like=True):
    """A lease in its stored form."""

    ttl_us: int
    active_us: int  # the replicated time of its last renewal
    renewals: int
    owner: bytes
    released: tuple[int, ...]  # released claims of which a copy may still arrive

    @property
    def ends_us(self) -> int:
        """The replicated time after which the lease has expired."""
        return self.active_us + self.ttl_us

    @property
    def overdue_us(self) -> int:
        """The replicated time by which its owner should have renewed it twice."""
        return self.active_us + self.ttl_us * 2 // 3


class Leases:
    """All leases of a group, with the claims made under them."""

    def __init__(
        self, versions: Versions, state: State, queues: Queues, settings: KeyValueSettings
    ) -> None:
        self._versions = versions
        self._queues = queues
        self._bonds: Bonds = versions.bonds
        self._state = state
        self._settings = settings
        self._encode = msgspec.msgpack.Encoder().encode
        self.claims = Claims(state, queues, self._next_revision)
        self.ended: list[int] = []  # ended by this command
        self._leases: dict[int, Lease] = {}
        self.owners = Owners()
        self.names = LeaseNames(state)
        self._claimed: dict[int, set[int]] = {}  # the numbers of each lease's claims
        self._first_end_us = 0  # no lease ends before this
        self.first_overdue_us = 0  # and none is overdue before this, unless it was at the last look
        self._time_us = 0  # of the last command
        self._defers = False  # whether the command's format has `Orphans`
        self._at_once = 0  # how many keys and claims of leases the command may still end itself

    def load(self) -> None:
        """Read the leases and claims from the state."""
        decode = msgspec.msgpack.Decoder(Lease).decode
        rows = self._state.scan(_CURRENT, _LEASE, _AFTER_LEASES)
        self._leases = {int.from_bytes(key[len(_LEASE) :]): decode(row) for key, row in rows}
        self.names.load()
        self.claims.load()
        self._claimed = {}
        for lease, number in self.claims.ids():
            self._claimed.setdefault(lease, set()).add(number)
        self.claims.abandoned = self._claimed.keys() - self._leases.keys()
        self._first_end_us = self.first_overdue_us = 0

    def begin_command(self, version: int) -> None:
        """The next operations belong to a command in this format."""
        self._defers = self.claims.remembers = version >= 3
        self._at_once = self._settings.short_lease

    def end_command(self, time_us: int) -> None:
        """Clear what the command at `time_us` ended and granted."""
        self._time_us = time_us
        if self.ended or self.claims.moved:
            self.ended, self.claims.moved = [], []

    # --- leases -----------------------------------------------------------------------------------

    def __getitem__(self, id: int) -> Lease:
        return self._leases[id]

    def named(self, name: int) -> int:
        """The id of the lease that clients of etcd know by this name; 0: there is none."""
        id = self.names.lease(name)
        return id if id in self._leases else 0

    def by_end(self) -> list[int]:
        """The ids of all leases; first the one that ends first."""
        return sorted(self._leases, key=lambda id: (self._leases[id].ends_us, id))

    def grant(self, asked: Grant, id: int, time_us: int) -> Granted | Failed:
        """Grant a lease."""
        if asked.ttl_us <= 0:
            return invalid(f"a time to live is more than 0, not {asked.ttl_us} microseconds")
        if len(asked.owner) > _MAX_OWNER_BYTES:
            return invalid(f"the owner's description has more than {_MAX_OWNER_BYTES} bytes")
        lease = self._leases[id] = Lease(asked.ttl_us, time_us, 0, asked.owner, ())
        self._first_end_us = min(self._first_end_us, lease.ends_us)
        self.first_overdue_us = min(self.first_overdue_us, lease.overdue_us)
        self._save(id)
        return Granted(id)

    def renew(self, asked: Renew, time_us: int) -> Renewed:
        """Restart the time to live of these leases."""
        ended = []
        for id in asked.leases:
            lease = self._leases.get(id)
            if lease is None:
                ended.append(id)
                continue
            lease.active_us = time_us
            lease.renewals += 1
            self._save(id)
        return Renewed(tuple(ended))

    def end(self, asked: End, time_us: int) -> Ended:
        """End a lease, unless it has more renewals than `asked` has seen."""
        lease = self._leases.get(asked.lease)
        if lease is None or (asked.renewals is not None and asked.renewals != lease.renewals):
            return Ended(self._versions.revision, False)
        self._end(asked.lease, time_us)
        return Ended(self._versions.revision, True)

    def refuse_bond(self, asked: Attach) -> Failed | None:
        """The reason to refuse the attachment of a key, or None."""
        if asked.ttl_us < 0 or bool(asked.ttl_us) == bool(asked.lease):
            return invalid("a key is attached to a lease, or has a time to live above 0")
        return _ended(asked.lease) if asked.lease and asked.lease not in self._leases else None

    def alive(self, asked: Alive) -> Renewed:
        """Whether the lease has ended; this does not renew it."""
        return Renewed(() if asked.lease in self._leases else (asked.lease,))

    def death(self, lease: int) -> End | None:
        """A command that ends the lease unless its owner renews it first."""
        known = self._leases.get(lease)
        return None if known is None else End(lease, known.renewals)

    def lapse(self, time_us: int) -> Ended:
        """End expired leases and claims, and delete expired keys: a limited number at a time."""
        over = [id for id, lease in self._leases.items() if lease.ends_us < time_us]
        for id in over[:_MOST_LAPSED]:
            self._end(id, time_us)
        overdue = self.claims.overdue(time_us)[:_MOST_LAPSED]
        self._end_claims(overdue, time_us)
        keys = self._bonds.ended(time_us, _MOST_KEYS_LAPSED)
        self._delete(keys)
        return Ended(self._versions.revision, bool(over or overdue or keys))

    def sustain(self, time_us: int, reaches: Callable[[Client], bool]) -> Renew | None:
        """A renewal for owners that are connected but have been silent for long, if any.

        Their interpreter may be busy: a process that has ended, or whose host is out of reach, is
        not connected for long.
        """
        if time_us <= self.first_overdue_us:
            return None
        overdue, later_us = [], NEVER_US
        for id, lease in self._leases.items():
            if lease.overdue_us >= time_us:
                later_us = min(later_us, lease.overdue_us)
            elif self.owners.is_reached(id, reaches):
                overdue.append(id)
        # If there are any, look again soon, because the renewal may not be committed.
        self.first_overdue_us = time_us if overdue else later_us
        return Renew(tuple(overdue[:_MOST_SUSTAINED])) if overdue else None

    def due(self, time_us: int, may_delete: Callable[[int], bool]) -> tuple[Lapse | End | Txn, ...]:
        """The operations that the leader should propose at this time.

        `may_delete` is whether the disks have room to delete values of this size. If there is none
        for all keys of a `Lapse`, the leader ends leases and deletes some keys one by one. Each of
        these operations has no effect if the lease was renewed, or the key set again.
        """
        if time_us <= self.next_end_us(time_us):
            return ()
        if may_delete(_MOST_KEYS_LAPSED * self._settings.max_value_bytes):
            return (Lapse(),)
        over = [id for id, lease in self._leases.items() if lease.ends_us < time_us]
        ends = [End(id, self._leases[id].renewals) for id in over[:_MOST_LAPSED]]
        deletions: list[Txn] = []
        for key in self._bonds.ended(time_us, _MOST_KEYS_LAPSED):
            pair = self._versions.get(key)
            if pair is None:
                continue
            if not may_delete(len(pair.value or b"")):
                return (*ends, *deletions)
            unchanged = Compare(key, Target.MOD_REVISION, Relation.EQUAL, pair.mod_revision)
            deletions.append(Txn((unchanged,), (Delete(key),), ()))
        return (Lapse(),)

    def next_end_us(self, time_us: int) -> int:
        """A replicated time after `time_us` before which nothing expires."""
        if time_us > self._first_end_us:
            # The stored bound may be too early, because renewals do not update it.
            ends = (lease.ends_us for lease in self._leases.values())
            self._first_end_us = min(ends, default=NEVER_US)
        return min(self._first_end_us, self.claims.next_end_us(), self._bonds.next_end_us())

    def _end(self, id: int, time_us: int) -> None:
        del self._leases[id]
        self.names.remove(id)
        self.ended.append(id)
        self._state.delete(_CURRENT, _LEASE + id.to_bytes(8))
        self._delete_keys(id)
        claims = [(id, number) for number in sorted(self._claimed.get(id, ()))]
        if self._defers and len(claims) > self._at_once:
            self.claims.abandoned.add(id)
            self.claims.moved += claims
        else:
            self._at_once -= len(claims)
            self._end_claims(claims, time_us, lapse=True)

    def _delete_keys(self, lease: int) -> None:
        """Delete the keys of a lease at one revision; if they are many, their records later."""
        versions = self._versions
        bound = self._bonds.of_lease(lease)
        if not self._defers or versions.drafts.any:
            self._delete([*bound])
            return
        examined = ((key, versions.record(key)) for key in bound)
        keys = versions.deletable(examined, self._at_once)
        if keys is None:
            versions.delete_keys_of(lease, self._next_revision())
        else:
            self._at_once -= len(keys)
            self._delete(keys)

    def _delete(self, keys: list[bytes]) -> None:
        """Delete keys at one revision."""
        versions = self._versions
        revision = versions.revision + 1
        # A range with the key may be deleted already, although its bond remains (`erasures`).
        if sum([versions.delete(key, None, revision) for key in keys]):
            versions.revision = revision

    def end_abandoned(self, at_most: int, time_us: int) -> int:
        """End about this many claims whose lease has ended; returns the number."""
        lease = min(self.claims.abandoned)
        numbers = nsmallest(at_most, self._claimed[lease])
        self._end_claims([(lease, number) for number in numbers], time_us, lapse=True)
        return len(numbers)

    # --- claims -----------------------------------------------------------------------------------

    def claim(self, asked: Claim | Take, place: int, time_us: int) -> Claimed | Failed:
        """Make a claim; returns its state, also if it exists already."""
        present = self._present(asked)
        if present is not None:
            return present
        refused = self._refused(asked)
        if refused is not None:
            return refused
        if self._is_released(asked):
            return Claimed(0, False)
        if self.claims.abandoned and not self._is_free(asked):
            abandoned = self.claims.abandoned_on(asked.name, _MOST_LAPSED)
            self._end_claims(abandoned, time_us, lapse=True)
        if not asked.waits and not self._is_free(asked):
            return Claimed(0, False)
        if isinstance(asked, Take):
            held = Held(asked.name, 1, 0, asked.at_most_us, place)
            held.most_deliveries = asked.most_deliveries
        else:
            held = Held(asked.name, asked.units, asked.capacity, asked.at_most_us, place)
        return self._make(asked, held, time_us)

    def _is_free(self, asked: Claim | Take) -> bool:
        if isinstance(asked, Take):
            return self._queues.has_free(asked.name)
        return self.claims.free(asked.name, asked.units)

    def take_beside(self, asked: TakeBeside, place: int, time_us: int) -> Claimed | Failed:
        """Claim another item beside the one that the same program has taken just before."""
        present = self._present(asked)
        if present is not None:
            return present
        first, name = self.claims.get((asked.lease, asked.beside)), asked.name
        if first is None or not first.item or first.name != name or self._is_released(asked):
            return Claimed(0, False)
        free = self._queues.first_free(name)
        if free is None or not all(
            self._queues.is_fresh(name, each) for each in (first.item, free)
        ):
            return Claimed(0, False)
        self.claims.set_no_limit((asked.lease, asked.beside))
        return self._make(asked, Held(name, 1, 0, asked.at_most_us, place), time_us)

    def resume(self, asked: Resume, place: int, time_us: int) -> Claimed | Failed:
        """Grant again what ended with another lease; the answer is that to `claim`."""
        present = self._present(asked)
        if present is not None:
            return present
        if self._is_released(asked):
            return Claimed(0, False)
        if asked.former in self._leases:
            self._end(asked.former, time_us)
        if asked.former in self.claims.abandoned:
            ids = ((asked.former, number) for number in self._claimed[asked.former])
            self._end_claims(self.claims.granted(ids, asked.token), time_us, lapse=True)
        held = self.claims.resume((asked.lease, asked.number), asked.token, place, time_us)
        if held is None:
            return Claimed(0, False)
        self._claimed.setdefault(asked.lease, set()).add(asked.number)
        return self._claimed_as(held)

    def standing(self, asked: Standing) -> Claimed | Failed:
        """The current state of a claim."""
        if asked.lease not in self._leases:
            return _ended(asked.lease)
        held = self.claims.get((asked.lease, asked.number))
        return Claimed(0, False) if held is None else self._claimed_as(held)

    def _present(self, asked: AnyClaim) -> Claimed | Failed | None:
        """The answer if the lease has ended, or if the claim exists; None: it has to be made."""
        if asked.lease not in self._leases:
            return _ended(asked.lease)
        held = self.claims.get((asked.lease, asked.number))
        return None if held is None else self._claimed_as(held)

    def _is_released(self, asked: AnyClaim) -> bool:
        return asked.number in self._leases[asked.lease].released

    def _make(self, asked: Claim | Take | TakeBeside, held: Held, time_us: int) -> Claimed:
        self._claimed.setdefault(asked.lease, set()).add(asked.number)
        self.claims.make((asked.lease, asked.number), held, time_us)
        return self._claimed_as(held)

    def _claimed_as(self, held: Held) -> Claimed:
        """The state of a claim, with its item if it has one."""
        item = self._queues.get(held.name, held.item) if held.item else None
        if item is None:
            return Claimed(held.token, not held.token)
        return Claimed(held.token, False, Item(held.item, item.deliveries, item.value))

    def who(self, asked: Who) -> Claimants:
        """The claims on names with a prefix."""
        of_living = (
            (lease, held)
            for (lease, _), held in self.claims.beginning_with(asked.prefix)
            if lease in self._leases
        )
        claims = (
            Claimant(
                held.name,
                held.units,
                held.capacity,
                held.token,
                held.since_us,
                self._leases[lease].owner,
            )
            for lease, held in islice(of_living, asked.limit or None)
        )
        return Claimants(self._time_us, tuple(claims))

    def release(self, asked: Release, time_us: int) -> Ended:
        """End a claim; a late copy of its command does not make it again."""
        id = (asked.lease, asked.number)
        lease = self._leases.get(asked.lease)
        found = lease is not None and self.claims.get(id) is not None
        if found:
            if isinstance(asked, Decline):
                self.claims.decline(id)
            self._end_claims([id], time_us, done=asked.done)
        if asked.late and lease is not None and asked.number not in lease.released:
            released = (*lease.released, asked.number)
            lease.released = tuple(each for each in released if each >= asked.settled)
            self._save(asked.lease)
        return Ended(self._versions.revision, found)

    def refuse_unheld(self, ids: tuple[ClaimId, ...]) -> Failed | None:
        """The reason to refuse a write that depends on these claims, or None."""
        for id in ids:
            held = self.claims.get(id)
            if held is None or not held.token or id[0] not in self._leases:
                message = "the claim is not held any more; nothing was written"
                return Failed(Failure.NOT_HELD, id[1], message)
        return None

    def _end_claims(
        self, ids: list[ClaimId], time_us: int, *, done: bool = False, lapse: bool = False
    ) -> None:
        for lease, number in ids:
            numbers = self._claimed[lease]
            numbers.remove(number)
            if not numbers:
                del self._claimed[lease]
                self.claims.abandoned.discard(lease)
        self.claims.end(ids, time_us, done=done, lapse=lapse)

    def _refused(self, asked: Claim | Take) -> Failed | None:
        refused = refused_name(self._settings, asked.name)
        if refused is not None:
            return refused
        if asked.number < 1:
            return invalid(f"claims are numbered from 1, not {asked.number}")
        if isinstance(asked, Claim) and not 0 < asked.units <= asked.capacity:
            return invalid(f"{asked.units} units of {asked.capacity} cannot be claimed")
        if asked.at_most_us < 0:
            return invalid("a claim cannot be held for less than no time")
        capacity = self.claims.capacity(asked.name)
        wanted = asked.capacity if isinstance(asked, Claim) else 0
        if capacity not in (None, wanted):
            message = (
                f"{asked.name[:64]!r} has a capacity of {capacity}, not {wanted}, as long "
                "as anybody holds it or waits for it"
            )
            return Failed(Failure.CAPACITY, capacity or 0, message)
        return None

    # --- both -------------------------------------------------------------------------------------

    def _next_revision(self) -> int:
        self._versions.revision += 1
        return self._versions.revision

    def _save(self, id: int) -> None:
        self._state.put(_CURRENT, _LEASE + id.to_bytes(8), self._encode(self._leases[id]))


def _ended(lease: int) -> Failed:
    """The answer to an operation with an ended lease."""
    return Failed(Failure.LEASE_ENDED, lease, "the lease has ended; nothing was done")
