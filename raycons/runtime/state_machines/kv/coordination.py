"""Operations on leases, claims and queues, and writes that depend on them; formats 2 and 3.

A lease is a record with a time to live. Keys can be attached to it, and claims belong to it. The
entry that ends the lease also deletes its keys and ends its claims. A claim requests `units` of a
name that has `capacity` units: a lock takes 1 of 1, a semaphore 1 of n, a reader 1 and a writer
all. Claims on one name are granted in the order in which they were made. A queue hands each of its
items to one claim.
"""

from raycons.runtime.state_machines.contract import Wire
from raycons.runtime.state_machines.kv.commands import Append, CompareAndSwap, Delete, Put, Txn

# --- operations -----------------------------------------------------------------------------------


class GrantLease(Wire, tag=9, frozen=True):
    """Grant a lease that ends after `ttl_us` of replicated time without a renewal."""

    ttl_us: int
    owner: bytes = b""  # a description of the program, for listings


class RenewLeases(Wire, tag=10, frozen=True):
    """Renew these leases."""

    leases: tuple[int, ...]


class RevokeLease(Wire, tag=11, frozen=True):
    """End the lease now, with its keys and claims.

    A leader that saw the owner die adds the number of `renewals` that it has seen. If there were
    more, the owner is alive, and the lease continues.
    """

    lease: int
    renewals: int | None = None


class ExpireDue(Wire, tag=12, frozen=True):
    """End everything that has expired: leases, keys with a time to live, and claims with a limit.

    The replicated time of the entry decides what has expired.
    """


class Claim(Wire, tag=13, frozen=True):
    """Claim `units` of `name`, which has `capacity` units; wait in its queue until they are free.

    The client numbers the claims of a lease from 1. A claim with a known or released number is
    ignored, so a late copy of this command does no harm.
    """

    lease: int
    number: int
    name: bytes
    units: int = 1
    capacity: int = 1
    waits: bool = True  # False: give up if it cannot be granted at once
    at_most_us: int = 0  # the maximum time from the grant to the end of the claim; 0: no limit


class Release(Wire, tag=14, frozen=True):
    """End a claim, whether it is granted or waits.

    `late`: a copy of the claim may still arrive, so the lease remembers the number as released
    until it is below `settled`. No copy of a claim with a number below `settled` can arrive.

    `done`: delete the item of a `Take`. Otherwise the item returns to its old place.
    """

    lease: int
    number: int
    settled: int = 0
    late: bool = True
    done: bool = False


class CancelTake(Release, tag=43, frozen=True):
    """End a `Take` whose program has stopped waiting, and so has not seen the item, if it got one.

    That item returns to its place, and this does not count as a delivery.
    """


class PutAttached(Wire, tag=15, frozen=True):
    """Set a key. It is deleted when the lease ends, or after `ttl_us`, unless it is set again."""

    put: Put
    lease: int = 0
    ttl_us: int = 0


class Increment(Wire, tag=16, frozen=True):
    """Add `amount` to the decimal number at `key`; an absent key counts as 0."""

    key: bytes
    amount: int


class FencedWrite(Wire, tag=17, frozen=True):
    """Carry out `operation` if all of these claims are granted: (lease, number) of each."""

    claims: tuple[tuple[int, int], ...]
    operation: Put | Append | Delete | CompareAndSwap | Txn | PutAttached | Increment


class WriteWithTtl(Wire, tag=50, frozen=True):
    """Change a value, if all `claims` are granted. Its key is then deleted after `ttl_us`.

    A lease or time to live that the key has already remains instead, except after a
    `CompareAndSwap`.
    """

    operation: Increment | Append | CompareAndSwap
    ttl_us: int
    claims: tuple[tuple[int, int], ...] = ()


class Push(Wire, tag=22, frozen=True):
    """Append an item to the queue `name`, and grant it to the first claim that waits."""

    name: bytes
    value: bytes


class Take(Wire, tag=23, frozen=True):
    """Claim the first free item of the queue `name`; the other fields are those of `Claim`.

    After `most_deliveries` returns, an item is dead-lettered; 0: never.
    """

    lease: int
    number: int
    name: bytes
    waits: bool = True
    at_most_us: int = 0
    most_deliveries: int = 0


class RetryOrDiscardAll(Wire, tag=24, frozen=True):
    """Return the items that were dead-lettered to their old places in the queue, or delete them.

    One entry handles a limited number of them. The answer has this number; 0: there are no more.
    """

    name: bytes
    retry: bool


class DeferredWrite(Wire, tag=30, frozen=True):
    """Carry out `operation`, but leave for later what takes long: ranges to delete, and many puts.

    Everybody sees their effect at once. The result of such a deletion is `DeleteDeferred`.
    """

    operation: Delete | Txn | FencedWrite


class ApplyDeferred(Wire, tag=31, frozen=True):
    """Carry out about `records` of the changes that earlier commands have left for later.

    The leader proposes it. Nobody sees its effect, except in the answer to `GetDeletedCount`.
    """

    records: int


# --- questions ------------------------------------------------------------------------------------


class GetChanges(Wire, tag=18, frozen=True):
    """The changes after revision `after`, of one key or a range of keys as in `Range`.

    A client that sets `parts` also accepts a `ChangesPart`. Its next question has the `up_to` and
    the `place` of that part.
    """

    key: bytes
    end: bytes | None
    after: int
    parts: bool = False
    up_to: int = 0
    place: bytes = b""


class GetClaimState(Wire, tag=19, frozen=True):
    """The state of a claim; the answer is the same as for `Claim`.

    A client that waits for a change of the state sends the `token` that it has: 0 before the grant.
    """

    lease: int
    number: int
    token: int = 0


class ListClaims(Wire, tag=21, frozen=True):
    """All claims on names with this prefix, by name and then in the order of the queue."""

    prefix: bytes
    limit: int = 0  # the maximum number of claims; 0: all


class WaitForLeaseEnd(Wire, tag=20, frozen=True):
    """A question that stays open until the lease has ended, and shows that its owner is connected.

    If the connection ends, and the owner does not ask again within `grace_us`, the leader proposes
    to end the lease.
    """

    lease: int
    grace_us: int


class GetQueueLengths(Wire, tag=25, frozen=True):
    """The lengths of the queues with this prefix."""

    prefix: bytes


class ListDeadLetters(Wire, tag=26, frozen=True):
    """The next items that the queue `name` has as dead letters, with ids above `after`."""

    name: bytes
    after: int = 0


class GetDeletedCount(Wire, tag=32, frozen=True):
    """A question that stays open until all keys of a range deletion are counted."""

    deletion: int


# --- results --------------------------------------------------------------------------------------


class LeaseGranted(Wire, tag=9, frozen=True):
    """The new lease's id, which the group never uses again."""

    lease: int


class LeasesRenewed(Wire, tag=10, frozen=True):
    """The answer to `RenewLeases` and `WaitForLeaseEnd`: which of the leases have ended."""

    ended: tuple[int, ...]


class Revoked(Wire, tag=11, frozen=True):
    """Whether the lease or claim existed; `revision` is the store's afterwards."""

    revision: int
    ended: bool


class ItemV2(Wire, frozen=True):
    """An item of a queue, in answers to commands of formats 2 and 3."""

    item_id: int  # unique for all time in the group
    deliveries: int  # how often it was returned
    value: bytes


class ItemV4(ItemV2, frozen=True):
    """An item of a queue, in answers to commands of format 4."""

    tick_us: int = 0  # the tick that has put it


class Item(ItemV4, frozen=True):
    """An item of a queue; clients read the earlier forms as this one."""

    keeps_result: bool = True
    is_suspect: bool = False  # see `queues.messages.TakeShared`


class ClaimState(Wire, tag=12, frozen=True):
    """The claim is granted, with `token`, or waits in the queue.

    Neither is the case if it has ended, or if it could not be granted at once and must not wait.
    """

    token: int  # the revision of the grant, so each grant has a higher token than the last
    waits: bool
    item: Item | None = None  # the item for a `Take`


class Incremented(Wire, tag=13, frozen=True):
    """The sum."""

    revision: int
    value: int


class Pushed(Wire, tag=16, frozen=True):
    """The new item's id."""

    item_id: int


class RetriedOrDiscarded(Wire, tag=17, frozen=True):
    """The number of items that were returned or deleted."""

    items: int


class Change(Wire, frozen=True):
    """A key that was set, or deleted."""

    key: bytes
    value: bytes | None  # None: deleted
    revision: int
    create_revision: int
    version: int


class ChangesDone(Wire, tag=14, frozen=True):
    """All changes up to `revision`, in order; `more`: there are later ones."""

    revision: int
    changes: tuple[Change, ...]
    more: bool


class ChangesPart(Wire, tag=23, frozen=True):
    """Some of the changes up to revision `up_to`; the next part begins at `place`.

    A later part may have earlier changes, or the same. The last one is a `ChangesDone`.
    """

    up_to: int
    changes: tuple[Change, ...]
    place: bytes


class ClaimRow(Wire, frozen=True):
    """A claim and its owner."""

    name: bytes
    units: int
    capacity: int
    token: int  # 0: it waits
    since_us: int  # the replicated time when it was granted, or began to wait
    owner: bytes  # the description from its lease


class ClaimsListed(Wire, tag=15, frozen=True):
    """The requested claims at replicated time `time_us`."""

    time_us: int
    claims: tuple[ClaimRow, ...]


class QueueLength(Wire, frozen=True):
    """How many items a queue has."""

    name: bytes
    free: int
    taken: int
    aside: int
    delayed: int = 0
    paused: bool = False


class QueueLengths(Wire, tag=18, frozen=True):
    """The queues that have items or are paused, by name."""

    queues: tuple[QueueLength, ...]


class DeadLetters(Wire, tag=19, frozen=True):
    """Items that were dead-lettered, by id; empty: there are no more."""

    items: tuple[Item, ...]


class DeletedCount(Wire, tag=22, frozen=True):
    """How many keys the range deletion has deleted, and whether these are all."""

    deleted: int
    finished: bool


Format2Operation = (
    GrantLease
    | RenewLeases
    | RevokeLease
    | ExpireDue
    | Claim
    | Release
    | PutAttached
    | Increment
    | FencedWrite
    | Push
    | Take
    | RetryOrDiscardAll
)
Format2Result = (
    LeaseGranted | LeasesRenewed | Revoked | ClaimState | Incremented | Pushed | RetriedOrDiscarded
)
Format2Question = (
    GetChanges | GetClaimState | ListClaims | WaitForLeaseEnd | GetQueueLengths | ListDeadLetters
)
Format2Reply = ChangesDone | ClaimState | ClaimsListed | LeasesRenewed | QueueLengths | DeadLetters
