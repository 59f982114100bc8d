"""A naive model of leases and claims, which extends the model of the key-value store.

It checks every answer of the state machines. After each entry that concerns a lease or a claim, it
also checks which clients hold each name, and which wait for it. The lease checker checks whether a
lease may end, because it knows the state of the lease's owner.

    one holder       the granted units never exceed the capacity of their name
    tokens rise      each grant of a name has a higher token than the one before it
    queues           claims are granted in the order in which they were made, and none is made twice
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable
from operator import itemgetter
from typing import Any

import msgspec

from raycons.lab.simulation.world import Violation
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.claims import ClaimId
from raycons.runtime.state_machines.kv.commands import (
    Compact,
    Failed,
    FailureCode,
    KeyValue,
    Put,
)
from raycons.runtime.state_machines.kv.coordination import (
    CancelTake,
    Change,
    Claim,
    ClaimRow,
    ClaimsListed,
    ClaimState,
    ExpireDue,
    FencedWrite,
    GetChanges,
    GetQueueLengths,
    GrantLease,
    Increment,
    Incremented,
    LeaseGranted,
    LeasesRenewed,
    ListClaims,
    PutAttached,
    QueueLength,
    QueueLengths,
    Release,
    RenewLeases,
    Revoked,
    RevokeLease,
    Take,
)
from raycons.runtime.state_machines.kv.format3 import ResumeClaim
from raycons.runtime.state_machines.kv.formats import Replies
from raycons.runtime.state_machines.kv.mvcc.recent import in_watch_range
from raycons.runtime.state_machines.kv.queues.attempts import LOST, OVERDUE
from raycons.runtime.state_machines.kv.queues.messages import ItemState
from raycons.selftest.simulation.checks.oracle import Oracle, decode_operations
from raycons.selftest.simulation.coordination.lease_checker import LeaseChecker
from raycons.selftest.simulation.coordination.records import (
    CoordinationState,
    ModelClaim,
    ModelLease,
)

IDS_PER_COMMAND = 4096  # see `kv.machine`
TEXT_IGNORED = FailureCode.LEASE_ENDED, FailureCode.NOT_HELD  # their text is not compared
ALL_CLAIMS_QUERY = msgspec.msgpack.encode((ListClaims(b""), GetQueueLengths(b"")))

decode_replies = msgspec.msgpack.Decoder(Replies).decode


class CoordinationOracle(Oracle):
    """The model of the store with leases, claims and the changes that watches report."""

    def __init__(self, max_value_bytes: int, lease_checker: LeaseChecker) -> None:
        super().__init__(max_value_bytes)
        self.last = 0  # the index of the last executed command
        self.compacted = 0
        self.granted: dict[ClaimId, int] = {}  # the tokens of all grants so far
        self.counts: Counter[str] = Counter()
        self._lease_checker = lease_checker
        self._now = CoordinationState()
        self._tokens: dict[bytes, int] = {}  # the highest token of each name
        self._changes: list[tuple[int, bytes, KeyValue | None]] = []
        self._next_id = 0
        self._touched = False  # whether the last command changed leases or claims

    # --- commands ---------------------------------------------------------------------------------

    def on_applied(self, command: Command, answer: bytes) -> None:
        self.last = command.index
        self._next_id = command.index * IDS_PER_COMMAND
        self._touched = False
        for operation in decode_operations(command.data):
            if isinstance(operation, Compact) and operation.revision <= self.revision:
                self.compacted = max(self.compacted, operation.revision)
        super().on_applied(command, answer)

    def compare(self, query: Callable[[bytes], bytes]) -> None:
        """Compare the holders and waiters of a replica that has just applied the last command.

        Raises Violation if they differ from the model's.
        """
        if not self._touched:
            return
        told, lengths = decode_replies(query(ALL_CLAIMS_QUERY))
        assert isinstance(told, ClaimsListed)
        taken: Counter[bytes] = Counter()
        for each in told.claims:
            taken[each.name] += each.units if each.token else 0
            if taken[each.name] > each.capacity > 0:
                raise Violation(
                    "one-holder", f"{each.name!r} has {each.capacity} units; held: {told.claims}"
                )
        expected = ClaimsListed(self._time_us, tuple(self._claimants()))
        if told != expected:
            raise Violation("queues", f"the claims are {told}, not {expected}")
        lines = [line.length(name) for name, line in sorted(self._now.lines.items())]
        in_use = QueueLengths(
            tuple(each for each in lines if each != QueueLength(each.name, 0, 0, 0))
        )
        if lengths != in_use:
            raise Violation("queues", f"the lengths are {lengths}, not {in_use}")

    def _claimants(self) -> list[ClaimRow]:
        return [
            ClaimRow(
                name,
                claim.units,
                claim.capacity,
                claim.token,
                claim.since_us,
                self._now.leases[claim.id[0]].owner,
            )
            for name, queue in sorted(self._now.names.items())
            for claim in queue
        ]

    def with_expected_count(self, got: Any, expected: Any) -> Any:
        """See Oracle; the model has no texts for refusals."""
        return super().with_expected_count(_without_error_text(got), expected)

    def _execute(self, operation: Any) -> Any:
        id = self._next_id
        self._next_id += 1
        result = self._execute_coordination(operation, id)
        if result is None:
            return super()._execute(operation)
        self._touched = True
        return result

    def _execute_coordination(self, operation: Any, id: int) -> Any:
        now, time_us = self._now, self._time_us
        match operation:
            case GrantLease(ttl_us, owner):
                now.leases[id] = ModelLease(ttl_us, time_us, owner)
                self._lease_checker.on_granted(id, owner)
                return LeaseGranted(id)
            case RenewLeases(ids):
                for lease in ids:
                    if lease in now.leases:
                        now.leases[lease].active_us = time_us
                        now.leases[lease].renewals += 1
                return LeasesRenewed(tuple(lease for lease in ids if lease not in now.leases))
            case RevokeLease(lease, renewals):
                return self._end(lease, renewals)
            case ExpireDue():
                return self._expire_leases()
            case Claim() | Take():
                return self._claim(operation)
            case ResumeClaim():
                return self._resume(operation)
            case Release(lease, number):
                found = (lease, number) in now.claims
                self.counts["releases without a claim"] += not found
                if found and isinstance(operation, CancelTake):
                    self._decline(now.claims[lease, number])
                self._remove_claims(
                    [(lease, number)] if found else [], released=True, done=operation.done
                )
                now.released.add((lease, number))
                return Revoked(self.revision, found)
            case PutAttached(put, lease) if lease:
                if lease not in now.leases:
                    return Failed(FailureCode.LEASE_ENDED, lease, "")
                done = super()._execute(put)
                now.attachments[put.key] = lease
                return done
            case Increment(key, amount):
                pair = self._present.get(key)
                total = amount + int((pair and pair.value) or b"0")
                super()._execute(Put(key, b"%d" % total))
                return Incremented(self.revision, total)
            case FencedWrite(claims, guarded):
                for claim in claims:
                    if claim not in now.claims or not now.claims[claim].token:
                        self.counts["writes fenced"] += 1
                        return Failed(FailureCode.NOT_HELD, claim[1], "")
                return super()._execute(guarded)
            case _:
                return None

    # --- leases -----------------------------------------------------------------------------------

    def _end(self, id: int, renewals: int | None) -> Revoked:
        lease = self._now.leases.get(id)
        if lease is None or renewals not in (None, lease.renewals):
            self.counts["ends refused"] += 1
            return Revoked(self.revision, False)
        if renewals is None:
            self._lease_checker.on_revoked(
                id, ran_out=lease.active_us + lease.ttl_us < self._time_us
            )
        else:
            self.counts["owners dead"] += 1
            self._lease_checker.owner_died(id)
        self._end_lease(id)
        return Revoked(self.revision, True)

    def _end_lease(self, id: int) -> None:
        now = self._now
        self._delete_keys(sorted(key for key, lease in now.attachments.items() if lease == id))
        ended = [now.claims[claim] for claim in sorted(now.claims) if claim[0] == id]
        now.lapsed |= {claim.token: claim for claim in ended if claim.token}
        self._remove_claims([claim.id for claim in ended], error=LOST)
        del now.leases[id]

    def _expire_leases(self) -> Revoked:
        now, time_us = self._now, self._time_us
        over = [id for id, each in now.leases.items() if each.active_us + each.ttl_us < time_us]
        for id in over:
            self.counts["leases run out"] += 1
            self._lease_checker.on_expired(id)
            self._end_lease(id)
        overdue = sorted(
            id
            for id, claim in now.claims.items()
            if claim.token
            and claim.wanted.at_most_us
            and claim.since_us + claim.wanted.at_most_us < time_us
        )
        self.counts["claims overdue"] += len(overdue)
        self._remove_claims(overdue, error=OVERDUE)
        expired = self._expire_keys()
        return Revoked(self.revision, bool(over or overdue or expired))

    # --- claims -----------------------------------------------------------------------------------

    def _claim(self, wanted: Claim | Take) -> ClaimState | Failed:
        now, id = self._now, (wanted.lease, wanted.number)
        if wanted.lease not in now.leases:
            return Failed(FailureCode.LEASE_ENDED, wanted.lease, "")
        present = now.claims.get(id)
        if id in now.released:
            self.counts["claims after their release"] += 1
        if present is None:
            queue = now.names.get(wanted.name, [])
            if id in now.released:
                return ClaimState(0, False)
            if isinstance(wanted, Take):
                free = wanted.waits or now.lines[wanted.name].first_free(self._time_us) is not None
            else:
                free = wanted.units + sum(each.units for each in queue) <= wanted.capacity
            if not (wanted.waits or free):
                return ClaimState(0, False)
            present = now.claims[id] = ModelClaim(id, wanted, self._time_us)
            now.names.setdefault(wanted.name, []).append(present)
            self._grant(wanted.name)
        self.counts["claims that wait"] += not present.token
        return ClaimState(present.token, not present.token, present.item)

    def _resume(self, wanted: ResumeClaim) -> ClaimState | Failed:
        now, id = self._now, (wanted.lease, wanted.number)
        if wanted.lease not in now.leases:
            return Failed(FailureCode.LEASE_ENDED, wanted.lease, "")
        if id in now.claims:
            present = now.claims[id]
            return ClaimState(present.token, False, present.item)
        if id in now.released:
            return ClaimState(0, False)
        if wanted.former in now.leases:
            self._end(wanted.former, None)
        former = now.lapsed.pop(wanted.token, None)
        if former is None:
            return ClaimState(0, False)
        name = former.wanted.name
        queue = now.names.setdefault(name, [])
        granted = [claim for claim in queue if claim.token]
        item = former.item and now.lines[name].undo_give_back(
            former.item.item_id, was_excused=former.is_excused(LOST)
        )
        full = sum(claim.units for claim in granted) + former.units > former.capacity > 0
        if full or (former.item and not item):
            if not queue:
                del now.names[name]
            return ClaimState(0, False)
        self.revision += 1
        resumed = ModelClaim(
            id, former.wanted, self._time_us, self.revision, item, former.is_in_list
        )
        queue.insert(len(granted), resumed)
        now.claims[id] = resumed
        self._tokens[name] = self.granted[id] = self.revision
        self.counts["claims resumed"] += 1
        return ClaimState(resumed.token, False, item)

    def _remove_claims(
        self, ids: list[ClaimId], released: bool = False, done: bool = False, error: str = ""
    ) -> None:
        """Remove all of these claims before any waiter gets what they held."""
        removed = [self._now.claims.pop(id) for id in ids]
        for claim in removed:
            self._now.names[claim.wanted.name].remove(claim)
        for claim in removed:
            if claim.token and released:
                self._lease_checker.on_claim_released(claim.id)
            elif claim.token:
                self._lease_checker.on_claim_revoked(claim.id)
            self._end_item(claim, error, done=done)
        for name in dict.fromkeys(claim.wanted.name for claim in removed):
            self._grant(name)
            if not self._now.names[name]:
                del self._now.names[name]

    def _decline(self, claim: ModelClaim, after_us: int = 0) -> None:
        if claim.item is not None:
            work = self._now.lines[claim.wanted.name].items[claim.item.item_id]
            work.stage = ItemState.DELAYED if after_us else ItemState.FREE
            work.due_us = self._time_us + after_us
            self.counts["items postponed"] += after_us > 0
            claim.item = None

    def _end_item(self, claim: ModelClaim, error: str, *, done: bool) -> None:
        if claim.item is None:
            return
        assert isinstance(claim.wanted, Take)
        line = self._now.lines[claim.wanted.name]
        if done:
            del line.items[claim.item.item_id]
            self.counts["items done"] += 1
        elif claim.is_excused(error):
            line.excuse(claim.item.item_id)
            self.counts["items excused"] += 1
        else:
            stage = line.give_back(claim.item.item_id, claim.wanted, self._time_us)
            self.counts["items returned"] += 1
            self.counts["items set aside"] += stage is ItemState.DEAD_LETTER

    def _grant(self, name: bytes) -> None:
        taken = 0
        for claim in self._now.names.get(name, []):
            taken += claim.units
            if taken > claim.capacity > 0:
                return
            if claim.token:
                continue
            if not claim.capacity:
                claim.item = self._now.lines[name].take(self._time_us)
                if claim.item is None:
                    return
            self.revision += 1
            if self.revision <= self._tokens.get(name, 0):
                raise Violation(
                    "tokens-rise",
                    f"{name!r} is granted with {self.revision} after {self._tokens[name]}",
                )
            claim.token = self._tokens[name] = self.granted[claim.id] = self.revision
            claim.since_us = self._time_us
            item_id = claim.item and claim.item.item_id
            for token, lapsed in [*self._now.lapsed.items()]:
                if lapsed.wanted.name == name and (lapsed.item and lapsed.item.item_id) == item_id:
                    del self._now.lapsed[token]
            self.counts["grants"] += 1

    # --- changes ----------------------------------------------------------------------------------

    def _set(self, key: bytes, pair: KeyValue | None) -> None:
        super()._set(key, pair)
        self._now.attachments.pop(key, None)
        self._changes.append((self.revision, key, pair))

    def changes(self, asked: GetChanges, up_to: int) -> list[Change]:
        """The changes that a watch must report after `asked.after`, up to a revision."""
        revision = itemgetter(0)
        first = bisect_right(self._changes, asked.after, key=revision)
        last = bisect_right(self._changes, up_to, key=revision)
        found = sorted(self._changes[first:last], key=itemgetter(0, 1))
        return [
            Change(key, None, revision, 0, 0)
            if pair is None
            else Change(key, pair.value, revision, pair.create_revision, pair.version)
            for revision, key, pair in found
            if in_watch_range(key, asked)
        ]


def _without_error_text(result: Any) -> Any:
    """The result, without the text if it is a refusal that concerns a lease or a claim."""
    if isinstance(result, Failed) and result.reason in TEXT_IGNORED:
        return Failed(result.reason, result.bound, "")
    return result
