"""Callers that claim, work and release, one after the other.

A caller assumes that it holds a claim until it releases the claim or learns that it has lost it.
The caller reports each of these events to the lease checker. Most callers write while they hold a
claim, on condition that they still hold it (`FencedWrite`).
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from raycons.errors import OutcomeUnknown
from raycons.features.queues.claims import DONE, FAILED, AdditionalClaim, ItemClaim, ItemDisposition
from raycons.lab.simulation.world import Violation
from raycons.runtime.client.claims.claim_handle import ClaimHandle, ignore
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.client.claims.leases import ClientLease
from raycons.runtime.state_machines.kv.claim_records import Sharing
from raycons.runtime.state_machines.kv.claims import ClaimId
from raycons.runtime.state_machines.kv.commands import Put, Txn
from raycons.runtime.state_machines.kv.coordination import (
    FencedWrite,
    Increment,
    Incremented,
    PutAttached,
)
from raycons.runtime.state_machines.kv.queues.messages import (
    Disposition,
    FinishItems,
    QueueTransaction,
    QueueTransactionDone,
)
from raycons.selftest.simulation.coordination.queue_producer import QUEUE, QueueProducer

if TYPE_CHECKING:
    from raycons.selftest.simulation.coordination.lock_clients import LockClient

WORK_S = 0.03  # the mean time for which a claim is held
PAUSE_S = 0.05  # the mean time between two actions
SEMAPHORE, READERS = 2, 3  # capacities


class LockCaller:
    """One caller in a client's process."""

    def __init__(self, client: LockClient) -> None:
        self.served = -1.0  # when its newest successful action began
        self._client = client
        self._random = client.random
        self._history = client.history
        self._began = 0.0
        self._holder: ClaimHandle | None = None
        self._claim: ClaimId | None = None  # once it is granted
        self._name = b""  # of the claim
        self._producer = QueueProducer(client, partial(self._end, False))

    def schedule_next(self) -> None:
        """Begin the next action after a while."""
        self._client.after(self._random.expovariate(1 / PAUSE_S), self._begin)

    def _begin(self) -> None:
        client = self._client
        if client.stopping:
            return
        client.busy += 1
        self._began = client.world.now
        if key := client.watch.quiet_key():
            self._write(Put(key, client.unique_value()), lambda _: self._end(False))
            return
        if client.sharing.queues and self._random.random() < 0.4:
            self._use_queue()
            return
        kind = self._random.random()
        if kind < 0.1:
            # After a loss, the caller still ends the lease, and learns that it had ended before.
            client.leases.grant(client.sharing.ttl_s, self._on_lease_granted, ignore)
        elif kind < 0.2:
            self._write(Increment(b"n", 1), self._on_counter_added)
        else:
            self._use_lock()

    def hold_forever(self) -> None:
        """Claim a name that no other caller wants, and keep it; only for an idle caller."""
        self._name = b"kept by %d" % self._client.id
        self._client.busy += 1
        self._began = self._client.world.now
        self._holder = holder = ClaimRequest(self._name).new_handle()
        holder.granted, holder.lost = self._on_held, self._on_lost
        self._client.claim_session.claim(holder)

    def _on_held(self, token: Any) -> None:
        assert self._holder is not None
        self._claim = self._holder.claim
        self._client.lease_checker.on_acquired(self._client, self._claim, token)

    @property
    def holds(self) -> bool:
        """Whether it has a granted claim that it has not lost."""
        return self._claim is not None

    def _end(self, succeeded: bool) -> None:
        self._client.busy -= 1
        self._holder = self._claim = None
        if succeeded:
            self.served = self._began
            self._client.on_success()
        self.schedule_next()

    def _work_s(self) -> float:
        if self._random.random() < 0.05:
            return self._random.uniform(0.3, 1.5)
        return self._random.expovariate(1 / WORK_S)

    # --- claims -----------------------------------------------------------------------------------

    def _use_lock(self) -> None:
        random = self._random
        waits = random.random() > 0.15
        at_most_s = random.choice([0.0, 0.0, 0.0, 0.05, 5.0])
        kind = random.random()
        if kind < 0.2:
            wanted = ClaimRequest(b"semaphore", 1, SEMAPHORE, at_most_s)
        elif kind < 0.4:
            wanted = ClaimRequest(b"table", random.choice([1, READERS]), READERS, at_most_s)
        else:
            name = b"lock %d" % random.randrange(self._client.sharing.locks)
            wanted = ClaimRequest(name, at_most_s=at_most_s)
        self._request_claim(wanted.name, wanted.new_handle(waits=waits))

    def _use_queue(self) -> None:
        """Supply the queue, or take items."""
        random = self._random
        if random.random() < 0.5:
            self._producer.begin_action()
            return
        claim = ItemClaim.of(
            QUEUE,
            waits=random.random() < 0.7,
            at_most_s=random.choice([0.0, 0.0, 0.05]),
            most=random.choice([1, 1, 3]),
            attempts=random.choice([0, 0, 1, 2, 2]),
            delays_us=random.choice([(), (), (20_000, 300_000)]),
            sharing=random.choice([*Sharing]),
        )
        self._request_claim(QUEUE, claim)

    def _request_claim(self, name: bytes, holder: ClaimHandle) -> None:
        self._name, self._holder = name, holder
        holder.granted, holder.lost = partial(self._on_granted, holder), self._on_lost
        self._client.claim_session.claim(holder)
        # An item may never come.
        if isinstance(holder, ItemClaim) or self._random.random() < 0.2:
            patience_s = self._random.uniform(0.0, self._random.choice([0.005, 0.5]))
            self._client.after(patience_s, partial(self._cancel_claim, holder))

    def _cancel_claim(self, holder: ClaimHandle) -> None:
        if self._holder is holder and self._claim is None:
            self._client.claim_session.release(holder, lambda held: self._end(False))
            self._holder = None

    def _on_granted(self, holder: ClaimHandle, result: Any) -> None:
        if result == 0 and not holder.waits:
            self._end(False)
            return
        if not isinstance(result, int) or not result:
            raise Violation("client-answers", f"{holder.request} ended with {result!r}")
        self._claim = holder.claim
        self._client.lease_checker.on_acquired(self._client, self._claim, result)
        self._client.world.log_event(
            "holds", f"client {self._client.id}", holder.request, self._claim
        )
        if isinstance(holder, ItemClaim):
            holder.end = FAILED
            if holder.beside:
                self._finish_extra_items(holder)
            elif self._random.random() < 0.3:
                self._take_extra_item(holder)
        let_go = partial(self._release, holder)
        put = Put(b"g" + self._name, self._client.unique_value())
        write = partial(self._write, FencedWrite((self._claim,), put))
        kind = self._random.random()
        if kind < 0.4:
            write(lambda _: self._client.after(self._work_s(), let_go))
        elif kind < 0.8:
            # It does not check whether it still holds the claim: if not, the write is refused.
            self._client.after(self._work_s(), lambda: write(lambda _: let_go()))
        else:
            self._client.after(self._work_s(), let_go)

    def _finish_extra_items(self, first: ClaimHandle) -> None:
        """Finish the items that came with this one, all in one operation."""
        others, first.beside = first.beside, ()
        lease_checker, done = self._client.lease_checker, self._random.random() < 0.7
        for other in others:
            lease_checker.on_acquired(self._client, other.claim, other.token)
            lease_checker.on_release_sent(other.claim)
            other.end = DONE if done else FAILED
        releases = [
            (other, partial(self._on_released, other, other.claim, done)) for other in others
        ]
        self._client.claim_session.release_all(releases)

    def _take_extra_item(self, first: ItemClaim) -> None:
        claim_session = self._client.claim_session

        def granted(token: Any) -> None:
            if isinstance(token, int) and token:
                other.end = FAILED
                claim_session.release(other, ignore)

        other = AdditionalClaim(QUEUE, first)
        other.granted = granted
        claim_session.claim(other)

    def _on_lost(self, reason: str) -> None:
        assert self._claim is not None
        self._client.world.log_event("lost", f"client {self._client.id}", self._claim, reason)
        self._client.lease_checker.on_lost(self._claim)
        if self._holder is not None and self._random.random() < 0.5:
            self._claim = None
            self._client.claim_session.resume(self._holder, partial(self._on_resumed, self._holder))
        else:
            self._end(False)

    def _on_resumed(self, holder: ClaimHandle, held: bool) -> None:
        """Finish the work, if nobody else has begun it since the claim was lost."""
        if held:
            self._claim = holder.claim
            self._client.lease_checker.on_acquired(self._client, self._claim, holder.token)
            self._release(holder)
        else:
            self._end(False)

    def _release(self, holder: ClaimHandle) -> None:
        claim = self._claim
        if self._holder is not holder or claim is None:
            return  # it was lost in the meantime

        done = isinstance(holder, ItemClaim) and self._random.random() < 0.7
        self._holder = None
        self._client.lease_checker.on_release_sent(claim)
        if isinstance(holder, ItemClaim) and self._random.random() < 0.5:
            if done:
                holder.result = b"a result"
            elif self._random.random() < 0.3:
                holder.end = ItemDisposition(Disposition.DECLINED, after_us=100_000)
            else:
                holder.end = ItemDisposition(
                    Disposition.FAILED, "an error", self._random.random() < 0.2
                )
        if done and self._random.random() < 0.2:
            self._finish_with_a_key(holder)
            return

        def released(held: Any) -> None:
            self._on_released(holder, claim, done, held)
            self._end(held is True)

        if isinstance(holder, ItemClaim) and done:
            holder.end = DONE
        self._client.claim_session.release(holder, released)

    def _on_released(self, holder: ClaimHandle, claim: ClaimId, done: bool, held: Any) -> None:
        if not isinstance(held, OutcomeUnknown):
            self._client.lease_checker.on_released(claim, held)
            if held and done and isinstance(holder, ItemClaim):
                self._client.lease_checker.on_finished(claim, holder.item.item_id)

    def _finish_with_a_key(self, holder: ClaimHandle) -> None:
        """Finish an item in a transaction; if that is not known to have happened, return it."""
        client, claim = self._client, holder.claim
        holder.lost = lambda reason: None

        def answered(result: Any) -> None:
            if isinstance(result, QueueTransactionDone):
                client.claim_session.forget(holder)
                self._on_released(holder, claim, True, True)
            else:
                client.claim_session.release(holder, lambda held: None)
            self._end(False)

        txn = Txn((), (Put(b"with items", client.unique_value()),), ())
        together = QueueTransaction(
            txn, (FinishItems(claim[0], (claim[1],), Disposition.DONE),), ()
        )
        client.submit(together, answered)

    # --- leases and counters ----------------------------------------------------------------------

    def _on_lease_granted(self, result: Any) -> None:
        if not isinstance(result, ClientLease):
            self._end(False)
            return
        put = Put(b"gone with it", self._client.unique_value())
        self._write(PutAttached(put, result.id), partial(self._on_attached, result))

    def _on_attached(self, lease: ClientLease, _: Any) -> None:
        self._client.after(
            self._work_s(), lambda: self._client.leases.revoke(lease, lambda _: self._end(False))
        )

    def _on_counter_added(self, result: Any) -> None:
        if isinstance(result, Incremented):
            self._client.lease_checker.on_counter_added(result.value)
        self._end(False)

    # --- writes -----------------------------------------------------------------------------------

    def _write(self, operation: Put | FencedWrite | PutAttached | Increment, then: Any) -> None:
        """Write, and then continue, whatever the result is."""
        floor = self._history.floor

        def written(result: Any) -> None:
            if isinstance(result, Exception):
                self._history.on_failure(operation, result)
            elif not isinstance(operation, Increment):
                self._history.on_success(operation, result, floor)
            then(result)

        self._client.submit(operation, written)
