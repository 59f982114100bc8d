"""Keys whose lease has ended, which are deleted at once, though their records remain for a while.

    CURRENT  25 lease (8)    revision (8)    a lease that has ended, and may still have keys

The entry that ends a lease with many keys only notes the revision. The attachments of the keys
(`attachments`) then show that they are deleted. Logged commands delete the records, a limited
number at a time (`MvccStore.apply_deferred`).

Rule: before a write to such a key, its old record and its attachment are deleted.
"""

import heapq
from collections.abc import Iterator
from itertools import islice

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.attachments import Attachments
from raycons.runtime.state_machines.kv.records import pack_revision, unpack_revision

_CURRENT = Table.CURRENT
_ENDED = b"\x25"
_AFTER_ENDED = b"\x26"

_NOW = 2**64  # after all revisions


class OrphanedKeys:
    """The keys of the leases that have ended."""

    def __init__(self, state: State, attachments: Attachments) -> None:
        self._state = state
        self._attachments = attachments
        self.load()

    def load(self) -> None:
        rows = self._state.scan(_CURRENT, _ENDED, _AFTER_ENDED)
        self._revisions = {
            int.from_bytes(key[len(_ENDED) :]): int(unpack_revision(row)[0]) for key, row in rows
        }
        # No key before this is left. Without it, a scan would pass all that was deleted.
        self._reached: dict[int, bytes] = {}
        self.any = bool(self._revisions)

    def begin(self, lease: int, revision: int) -> tuple[bytes, bytes]:
        """Delete the keys of a lease at `revision`; returns a range that includes them."""
        self._state.put(_CURRENT, _lease_key(lease), pack_revision(revision))
        self._revisions[lease] = revision
        self.any = True
        return self._attachments.span(lease)

    def hides(self, key: bytes, revision: int = 0) -> bool:
        """Whether a present record of `key` is deleted at `revision`; 0: now."""
        return 0 < self.deleted_at(key) <= (revision or _NOW)

    def deleted_at(self, key: bytes) -> int:
        """The revision at which a present record of `key` is deleted; 0: it is not."""
        return self._revisions.get(self._attachments.lease_and_expiry(key)[0], 0)

    def after(self, key: bytes, end: bytes, revision: int) -> Iterator[tuple[int, bytes]]:
        """The keys in a range that were deleted after `revision`, in order, with their revision."""
        return heapq.merge(
            *(
                self._of(lease, at, max(key, self._reached.get(lease, b"")), end)
                for lease, at in self._revisions.items()
                if at > revision
            ),
            key=lambda found: found[1],
        )

    def _of(self, lease: int, at: int, key: bytes, end: bytes) -> Iterator[tuple[int, bytes]]:
        return ((at, each) for each in self._attachments.keys_of_lease(lease, key, end))

    def next(self, at_most: int) -> list[bytes]:
        """The next keys to carry out, all of one lease; none: this lease has no more."""
        lease = min(self._revisions)
        keys = self._attachments.keys_of_lease(lease, self._reached.get(lease, b""))
        return [*islice(keys, at_most)]

    def advance_past(self, key: bytes) -> None:
        """The keys of that lease are deleted up to and including `key`."""
        self._reached[min(self._revisions)] = key

    def finish(self) -> None:
        """All keys of that lease are deleted."""
        lease = min(self._revisions)
        del self._revisions[lease]
        self._reached.pop(lease, None)
        self._state.delete(_CURRENT, _lease_key(lease))
        self.any = bool(self._revisions)


def _lease_key(lease: int) -> bytes:
    return _ENDED + lease.to_bytes(8)
