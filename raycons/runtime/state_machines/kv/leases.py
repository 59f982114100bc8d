"""Leases, which end with the program that holds them, or when it stops renewing them.

    CURRENT  06 lease (8)                the lease, as msgpack

Rules of this file
- Only an applied entry ends a lease, and it compares replicated times. A leader may propose the end
  by its own clock, but not decide it: after a pause it would end leases that were renewed.
- The same entry deletes the lease's keys, ends its claims, and grants the next ones. If there are
  very many, nobody sees or uses them any more, and later commands do the work (`orphans`).
- An ended lease never revives: its id is never used again, and operations with it are refused.
- A silent owner is not dead while it is connected: the leader renews its lease
(`keep_alive_command`).
"""

from collections.abc import Callable, Iterable, Iterator
from heapq import nsmallest
from itertools import islice

import msgspec

from raycons.config import MIB
from raycons.runtime.state_machines.contract import Client, State, Table
from raycons.runtime.state_machines.kv.attachments import NEVER_US
from raycons.runtime.state_machines.kv.claims import ClaimId, ClaimTable
from raycons.runtime.state_machines.kv.commands import (
    Compare,
    Delete,
    Failed,
    FailureCode,
    Relation,
    Target,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    ExpireDue,
    GrantLease,
    LeaseGranted,
    LeasesRenewed,
    PutAttached,
    RenewLeases,
    Revoked,
    RevokeLease,
    WaitForLeaseEnd,
)
from raycons.runtime.state_machines.kv.etcd.names import LeaseNames
from raycons.runtime.state_machines.kv.mvcc.versions import AT_ONCE_BYTES, MvccStore
from raycons.runtime.state_machines.kv.owners import LeaseOwners
from raycons.runtime.state_machines.kv.queues.attempts import OVERDUE
from raycons.runtime.state_machines.kv.queues.table import QueueTable
from raycons.runtime.state_machines.kv.settings import KeyValueSettings, invalid_failure

_CURRENT = Table.CURRENT
_LEASE = b"\x06"
_AFTER_LEASES = b"\x07"

# Limit the work of one entry. Part of the log's format.
MAX_EXPIRED = 256  # leases, and claims
_MAX_KEYS_EXPIRED = 1024

EXPIRED_BYTES = 8 * MIB  # of values that the leader lets one command delete
_KEY_WEIGHT = 16  # keys count more, because the command contains each of them twice

_MAX_OWNER_BYTES = 1024
_MAX_SUSTAINED = 1000  # leases that one command renews


class StoredLease(msgspec.Struct, array_like=True):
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


class LeaseTable:
    """All leases of a group, with the claims made under them (`claim_operations`)."""

    def __init__(
        self, versions: MvccStore, state: State, queues: QueueTable, settings: KeyValueSettings
    ) -> None:
        self._versions = versions
        self.attachments = versions.attachments
        self.expiry_clock = queues.expiry_clock
        self._state = state
        self._settings = settings
        self._encode = msgspec.msgpack.Encoder().encode
        self.claims = ClaimTable(state, queues, self._next_revision)
        self.ended: list[int] = []  # ended by this command
        self._leases: dict[int, StoredLease] = {}
        self.owners = LeaseOwners()
        self.names = LeaseNames(state)
        self._claimed: dict[int, set[int]] = {}  # the numbers of each lease's claims
        self._first_end_us = 0  # no lease ends before this
        self.first_overdue_us = 0  # and none is overdue before this, unless it was at the last look
        self.time_us = 0  # of the last command
        self._defers = False  # whether the command's format has `OrphanedKeys`
        self._at_once = 0  # how many keys and claims of leases the command may still end itself

    def load(self) -> None:
        decode = msgspec.msgpack.Decoder(StoredLease).decode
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
        self.claims.is_fourth = version >= 4
        self._at_once = self._settings.short_lease

    def end_command(self, time_us: int) -> None:
        """Clear what the command at `time_us` ended and granted."""
        self.time_us = time_us
        if self.ended or self.claims.moved:
            self.ended, self.claims.moved = [], []

    # --- leases -----------------------------------------------------------------------------------

    def __getitem__(self, id: int) -> StoredLease:
        return self._leases[id]

    def __contains__(self, id: int) -> bool:
        return id in self._leases

    def id_by_name(self, name: int) -> int:
        """The id of the lease that clients of etcd know by this name; 0: there is none."""
        id = self.names.id_of(name)
        return id if id in self._leases else 0

    def __iter__(self) -> Iterator[int]:
        """The ids of all leases, in rising order."""
        return iter(self._leases)

    def grant(self, asked: GrantLease, id: int, time_us: int) -> LeaseGranted | Failed:
        if asked.ttl_us <= 0:
            return invalid_failure(
                f"a time to live is more than 0, not {asked.ttl_us} microseconds"
            )
        if len(asked.owner) > _MAX_OWNER_BYTES:
            return invalid_failure(
                f"the owner's description has more than {_MAX_OWNER_BYTES} bytes"
            )
        lease = self._leases[id] = StoredLease(asked.ttl_us, time_us, 0, asked.owner, ())
        self._first_end_us = min(self._first_end_us, lease.ends_us)
        self.first_overdue_us = min(self.first_overdue_us, lease.overdue_us)
        self._save(id)
        return LeaseGranted(id)

    def renew(self, asked: RenewLeases, time_us: int) -> LeasesRenewed:
        ended = []
        for id in asked.leases:
            lease = self._leases.get(id)
            if lease is None:
                ended.append(id)
                continue
            lease.active_us = time_us
            lease.renewals += 1
            self._save(id)
        return LeasesRenewed(tuple(ended))

    def revoke(self, asked: RevokeLease, time_us: int) -> Revoked:
        """End a lease, unless it has more renewals than `asked` has seen."""
        lease = self._leases.get(asked.lease)
        if lease is None or (asked.renewals is not None and asked.renewals != lease.renewals):
            return Revoked(self._versions.revision, False)
        self._end(asked.lease, time_us)
        return Revoked(self._versions.revision, True)

    def validate_attachment(self, asked: PutAttached) -> Failed | None:
        """The reason to refuse the attachment of a key, or None."""
        if asked.ttl_us < 0 or bool(asked.ttl_us) == bool(asked.lease):
            return invalid_failure("a key is attached to a lease, or has a time to live above 0")
        if asked.lease and asked.lease not in self._leases:
            return lease_ended_failure(asked.lease)
        return None

    def check_alive(self, asked: WaitForLeaseEnd) -> LeasesRenewed:
        """Whether the lease has ended; this does not renew it."""
        return LeasesRenewed(() if asked.lease in self._leases else (asked.lease,))

    def revocation_command(self, lease: int) -> RevokeLease | None:
        """A command that ends the lease unless its owner renews it first."""
        known = self._leases.get(lease)
        return None if known is None else RevokeLease(lease, known.renewals)

    def expire_due(self, time_us: int) -> Revoked:
        """End expired leases and claims, and delete expired keys: a limited number at a time."""
        over = [id for id, lease in self._leases.items() if lease.ends_us < time_us]
        for id in over[:MAX_EXPIRED]:
            self._end(id, time_us)
        overdue = self.claims.overdue(time_us)[:MAX_EXPIRED]
        self.forget_claims(overdue)
        self.claims.end(overdue, time_us, error=OVERDUE)
        keys = self._expired_keys(time_us)
        self._delete(keys)
        return Revoked(self._versions.revision, bool(over or overdue or keys))

    def keep_alive_command(
        self, time_us: int, reaches: Callable[[Client], bool]
    ) -> RenewLeases | None:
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
        return RenewLeases(tuple(overdue[:_MAX_SUSTAINED])) if overdue else None

    def due(
        self, time_us: int, may_delete: Callable[[int], bool]
    ) -> tuple[ExpireDue | RevokeLease | Txn, ...]:
        """The operations that the leader should propose at this time.

        `may_delete` is whether the disks have room to delete values of this size. If there is none
        for all keys of an `ExpireDue`, or if they are too large for one turn, the leader ends
        leases and deletes some keys one by one. Each of these operations has no effect if the lease
        was renewed, or the key set again.
        """
        if time_us <= self.next_expiry_us(time_us):
            return ()
        has_room = may_delete(_MAX_KEYS_EXPIRED * self._settings.max_value_bytes)
        operations: list[RevokeLease | Txn] = []
        size_bytes = 0
        for end, deleted_bytes in self._expired_leases(time_us):
            if size_bytes >= EXPIRED_BYTES:
                return tuple(operations)
            operations.append(end)
            size_bytes += deleted_bytes
        for key in self._expired_keys(time_us):
            pair = self._versions.get(key)
            if pair is None:
                continue
            deleted_bytes = len(pair.value or b"")
            if size_bytes >= EXPIRED_BYTES or not (has_room or may_delete(deleted_bytes)):
                return tuple(operations)
            unchanged = Compare(key, Target.MOD_REVISION, Relation.EQUAL, pair.mod_revision)
            operations.append(Txn((unchanged,), (Delete(key),), ()))
            size_bytes += deleted_bytes + _KEY_WEIGHT * len(key)
        return (ExpireDue(),)

    def _expired_keys(self, time_us: int) -> list[bytes]:
        return self.attachments.expired_keys(self.expiry_clock.read_us(time_us), _MAX_KEYS_EXPIRED)

    def _expired_leases(self, time_us: int) -> Iterator[tuple[RevokeLease, int]]:
        """The end of each lease of an `ExpireDue`, with an estimate of the bytes that it reads."""
        over = [id for id, lease in self._leases.items() if lease.ends_us < time_us]
        keys_left = self._settings.short_lease
        for id in over[:MAX_EXPIRED]:
            size_bytes = 0
            for key in islice(self.attachments.keys_of_lease(id), keys_left):
                keys_left -= 1
                size_bytes += len(self._versions.record(key) or b"")
                if size_bytes > AT_ONCE_BYTES:
                    break  # later commands delete the records of this lease
            yield RevokeLease(id, self._leases[id].renewals), size_bytes

    def next_expiry_us(self, time_us: int) -> int:
        """A replicated time after `time_us` before which nothing expires."""
        if time_us > self._first_end_us:
            # The stored bound may be too early, because renewals do not update it.
            ends = (lease.ends_us for lease in self._leases.values())
            self._first_end_us = min(ends, default=NEVER_US)
        return min(self._first_end_us, self.claims.next_expiry_us(), self.next_key_expiry_us())

    def next_key_expiry_us(self) -> int:
        """The earliest replicated time after which a key's time to live has ended."""
        return self.expiry_clock.replicated_us(self.attachments.next_expiry_us())

    @property
    def any_expires(self) -> bool:
        """Whether there is a lease, or a key with a time to live."""
        return bool(self._leases) or self.attachments.next_expiry_us() < NEVER_US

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
            self.end_with_lease(claims, time_us)

    def _delete_keys(self, lease: int) -> None:
        """Delete the keys of a lease at one revision; if they are many, their records later."""
        versions = self._versions
        bound = self.attachments.keys_of_lease(lease)
        if not self._defers or versions.deferred_puts.any:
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
        # A range with the key may be deleted already, although its attachment remains
        # (`range_deletions`).
        if sum([versions.delete(key, None, revision) for key in keys]):
            versions.revision = revision

    def end_abandoned(self, at_most: int, time_us: int) -> int:
        """End about this many claims whose lease has ended; returns the number."""
        lease = min(self.claims.abandoned)
        numbers = nsmallest(at_most, self._claimed[lease])
        self.end_with_lease([(lease, number) for number in numbers], time_us)
        return len(numbers)

    # --- claims -----------------------------------------------------------------------------------

    def unused_numbers(self, lease: int, start: int, most: int) -> int:
        """How many numbers in a row from `start` on have no claim and no release; up to `most`."""
        used = {*range(start, start + most)} & self._claimed.get(lease, set())
        used.update(each for each in self._leases[lease].released if each >= start)
        return min(most, min(used, default=start + most) - start)

    def note_claims(self, lease: int, numbers: Iterable[int]) -> None:
        self._claimed.setdefault(lease, set()).update(numbers)

    def note_released(self, id: int, numbers: Iterable[int], settled: int) -> None:
        """Copies of these claims may still arrive, but none with a number below `settled`."""
        lease = self._leases.get(id)
        new = [] if lease is None else [each for each in numbers if each not in lease.released]
        if lease is not None and new:
            lease.released = tuple(each for each in (*lease.released, *new) if each >= settled)
            self._save(id)

    def end_for_resume(self, former: int, token: int, time_us: int) -> None:
        """End a lease, if it has not ended, and at once its claim with this token."""
        if former in self._leases:
            self._end(former, time_us)
        if former in self.claims.abandoned:
            ids = ((former, number) for number in self._claimed[former])
            granted = [id for id in ids if (held := self.claims.get(id)) and held.token == token]
            self.end_with_lease(granted, time_us)

    def end_with_lease(self, ids: list[ClaimId], time_us: int) -> None:
        self.forget_claims(ids)
        self.claims.end(ids, time_us, lapse=True)

    def forget_claims(self, ids: list[ClaimId]) -> None:
        """The caller is about to end these claims."""
        for lease, number in ids:
            numbers = self._claimed[lease]
            numbers.remove(number)
            if not numbers:
                del self._claimed[lease]
                self.claims.abandoned.discard(lease)

    # --- both -------------------------------------------------------------------------------------

    def _next_revision(self) -> int:
        self._versions.revision += 1
        return self._versions.revision

    def _save(self, id: int) -> None:
        self._state.put(_CURRENT, _LEASE + id.to_bytes(8), self._encode(self._leases[id]))


def lease_ended_failure(lease: int) -> Failed:
    """The answer to an operation with an ended lease."""
    return Failed(FailureCode.LEASE_ENDED, lease, "the lease has ended; nothing was done")
