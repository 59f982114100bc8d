"""A client's presence: the lease under which it holds locks, without clock, tasks or I/O.

The client requests the lease with its first claim. When the lease ends, all locks under it are
lost, and claims that still wait join the queue again under the next lease. What was lost can be
resumed under the next lease, too, if nobody else has claimed it since: finished work still counts.

Rules of this file
- A release is repeated until the cluster answers or the lease has ended, so that no abandoned claim
  blocks the others. If the lease ends first, the client still waits for the answer to the last
  request, which tells what became of the claim.
- Callbacks may call any method here.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from raycons import errors
from raycons.client.leases import RETRY_S, Lease, Leases, Ports, Then, is_passing
from raycons.machines.kv.additions import Resume, TakeBeside
from raycons.machines.kv.claims import ClaimId
from raycons.machines.kv.commands import Failed, Failure
from raycons.machines.kv.coordination import (
    Claim,
    Claimed,
    Decline,
    Ended,
    Item,
    Release,
    Standing,
    Take,
)
from raycons.machines.kv.formats import Question

AnyClaim = Claim | Take | TakeBeside | Resume

LEARN_S = 30.0  # how long after the end of a lease a release still waits for its answer


class Wanted(msgspec.Struct, frozen=True):
    """The parameters of a claim; see `coordination.Claim`."""

    name: bytes
    units: int = 1
    capacity: int = 1
    waits: bool = True
    at_most_s: float = 0.0

    def operation(self, claim: ClaimId) -> AnyClaim:
        """The operation that makes the claim."""
        at_most_us = round(self.at_most_s * 1e6)
        return Claim(*claim, self.name, self.units, self.capacity, self.waits, at_most_us)


class WantedItem(Wanted, frozen=True):
    """The next item of a queue; see `coordination.Take`."""

    most_deliveries: int = 0

    def operation(self, claim: ClaimId) -> AnyClaim:
        """The operation that makes the claim."""
        at_most_us = round(self.at_most_s * 1e6)
        return Take(*claim, self.name, self.waits, at_most_us, self.most_deliveries)


class WantedBeside(WantedItem, frozen=True):
    """Another item of a queue, beside one that this client has just taken; see `TakeBeside`."""

    first: Callable[[], Holder | None] = lambda: None

    def operation(self, claim: ClaimId) -> AnyClaim:
        """The operation that makes the claim."""
        lease, number = claim
        first = self.first()
        is_same = first is not None and first.claim[0] == lease
        beside = first.number if first is not None and is_same else 0
        return TakeBeside(lease, number, self.name, beside, round(self.at_most_s * 1e6))


class WantedAgain(Wanted, frozen=True):
    """What was lost with its lease; see `additions.Resume`."""

    former: int = 0  # the lease
    token: int = 0

    def operation(self, claim: ClaimId) -> AnyClaim:
        """The operation that makes the claim."""
        return Resume(*claim, self.former, self.token)


class Holder:
    """A claim of this client, from the request to the release.

    granted    called once: with the token, with an exception, or with 0 if others hold the lock and
               the claim must not wait
    lost       called once, with the reason, if a granted claim ends without a release
    """

    __slots__ = ("given_up", "granted", "item", "lost", "number", "tenure", "token", "wanted")

    def __init__(self, wanted: Wanted, granted: Then, lost: Callable[[str], None]) -> None:
        self.wanted = wanted
        self.granted = granted
        self.lost = lost
        self.tenure: _Tenure | None = None
        self.number = 0
        self.token = 0
        self.item: Item | None = None  # the granted item of a queue
        self.given_up = False

    @property
    def claim(self) -> ClaimId:
        """The claim's id in the cluster, after it was sent."""
        assert self.tenure is not None
        return self.tenure.lease.id, self.number


class _Tenure:
    """One lease, and the claims under it."""

    def __init__(self, lease: Lease) -> None:
        self.lease = lease
        self.holders: dict[int, Holder] = {}  # by the number of their claim
        self.unsettled: set[int] = set()  # claims with requests that may still arrive
        self.last_number = 0

    def settled(self) -> int:
        """No request for a claim with a lower number can still arrive at the cluster."""
        return min(self.unsettled, default=self.last_number + 1)


class Presence:
    """Claims under this client's lease."""

    def __init__(
        self, ports: Ports, leases: Leases, ttl_s: float = 10.0, cluster: str = ""
    ) -> None:
        """`ttl_s`: how long a silent client keeps its locks."""
        self.cluster = cluster  # its uuid
        self._ports = ports
        self._leases = leases
        self._ttl_s = ttl_s
        self._tenure: _Tenure | None = None
        self._granting = False
        self._waiting: list[Holder] = []  # for a lease
        self._closed: errors.RayconsError | None = None  # what claims that waited were told

    # --- requests ---------------------------------------------------------------------------------

    def claim(self, wanted: Wanted, granted: Then, lost: Callable[[str], None]) -> Holder:
        """Claim something; `Holder` describes the callbacks."""
        holder = Holder(wanted, granted, lost)
        self._begin(holder)
        return holder

    def release(self, holder: Holder, then: Then, *, done: bool = False) -> None:
        """Release a claim, or stop waiting; calls `then` with whether it was held until now.

        That is OutcomeUnknown if the lease has ended since, and the cluster has not answered.

        `done`: delete the item that it holds, instead of returning it to its queue.
        """
        tenure, held = holder.tenure, holder.token > 0
        holder.given_up = True
        if holder in self._waiting:
            self._waiting.remove(holder)
        if tenure is None or tenure.lease.ended:
            then(held and tenure is not None and tenure.lease.given_back)
            return
        tenure.holders.pop(holder.number, None)
        self._release(
            tenure, holder.number, lambda ended: then(held and ended), _ending(holder), done
        )

    def resume(self, holder: Holder, then: Callable[[bool], None]) -> None:
        """Claim again what was lost with its lease; calls `then` with whether it is held now.

        It is not if anybody else has claimed the same since, or if the group cannot tell.
        """
        if holder.tenure is None or not holder.tenure.lease.ended:  # it exceeded its time limit
            then(False)
            return
        holder.given_up = False
        (former, _), token = holder.claim, holder.token
        holder.wanted = WantedAgain(holder.wanted.name, waits=False, former=former, token=token)
        holder.granted = lambda result: then(isinstance(result, int) and result > 0)
        holder.token = 0
        self._begin(holder)

    def ask(self, question: Question, then: Then) -> None:
        """Ask about holders."""
        self._ports.ask(question, then)

    def close(self, lost: errors.ClusterLost | None = None) -> None:
        """Fail the claims that wait. The others are lost with the lease (`Leases.close`).

        `lost`: why there is no cluster any more.
        """
        self._closed = lost or errors.Closed("the client was closed before the claim was granted")
        waiting, self._waiting = self._waiting, []
        for holder in waiting:
            holder.granted(self._closed)

    # --- the lease --------------------------------------------------------------------------------

    def _begin(self, holder: Holder) -> None:
        if self._tenure is not None:
            self._send(self._tenure, holder)
            return
        self._waiting.append(holder)
        if not self._granting:
            self._granting = True
            self._grant()

    def _grant(self) -> None:
        def granted(result: Any) -> None:
            if _may_be_granted_later(result) and self._waiting:
                # If this attempt did create a lease, nobody renews it, so it expires.
                self._ports.after(RETRY_S, self._grant)
                return
            self._granting = False
            waiting, self._waiting = self._waiting, []
            if isinstance(result, Lease):
                self._tenure = tenure = _Tenure(result)
            for holder in waiting:
                if isinstance(result, Lease):
                    self._send(tenure, holder)
                else:
                    holder.granted(result)

        self._leases.grant(self._ttl_s, granted, self._lease_lost)

    def _lease_lost(self, reason: str) -> None:
        tenure, self._tenure = self._tenure, None
        if tenure is None:
            return
        holders, tenure.holders = [*tenure.holders.values()], {}
        for holder in holders:
            if holder.token:
                holder.lost(reason)
            elif self._closed is not None:
                holder.granted(self._closed)
            else:
                self._begin(holder)

    # --- claims -----------------------------------------------------------------------------------

    def _send(self, tenure: _Tenure, holder: Holder) -> None:
        """Send a claim under a lease, with a new number."""
        tenure.last_number += 1
        holder.tenure, holder.number = tenure, tenure.last_number
        tenure.holders[holder.number] = holder
        self._claim(tenure, holder, holder.number)

    def _claim(
        self, tenure: _Tenure, holder: Holder, number: int, may_be_late: bool = False
    ) -> None:
        """Send a claim until the cluster answers.

        `may_be_late`: an earlier attempt was not answered, and may still arrive.
        """
        if tenure.lease.ended or holder.given_up:
            return
        tenure.unsettled.add(number)

        def claimed(result: Any) -> None:
            late = may_be_late or isinstance(result, errors.OutcomeUnknown)
            if not late:
                tenure.unsettled.discard(number)
            if _may_be_granted_later(result):
                again = partial(self._claim, tenure, holder, number, late)
                self._ports.after(RETRY_S, again)
            else:
                self._claim_answered(tenure, holder, result)

        claim = holder.wanted.operation((tenure.lease.id, number))
        self._ports.submit(claim, self._ttl_s, claimed)

    def _claim_answered(self, tenure: _Tenure, holder: Holder, result: Any) -> None:
        """Handle an answer about a claim, unless its lease has expired, as after a long pause."""
        if self._leases.has_run_out(tenure.lease) or holder.given_up:
            return
        if isinstance(result, Failed) and result.reason is Failure.LEASE_ENDED:
            self._leases.lose(tenure.lease, "its lease has ended")
        elif tenure.lease.in_doubt:  # this answer may be old
            self._ports.after(RETRY_S, lambda: self._wait(tenure, holder))
        elif isinstance(result, Claimed) and result.token and not holder.token:
            holder.token, holder.item = result.token, result.item
            if holder.wanted.at_most_s:
                self._wait(tenure, holder)
            holder.granted(result.token)
        elif isinstance(result, Claimed) and (result.waits or result.token):
            self._wait(tenure, holder)  # nothing changed
        elif isinstance(result, Claimed) and holder.token:
            self._remove(tenure, holder)
            holder.lost(f"it was held for more than {holder.wanted.at_most_s:g} s")
        elif _may_be_granted_later(result) or (holder.token and is_passing(result)):
            self._ports.after(RETRY_S, lambda: self._wait(tenure, holder))
        elif isinstance(result, errors.Unreachable):
            self.release(holder, lambda held: None)  # it may have a place in the queue
            holder.granted(result)
        else:
            self._remove(tenure, holder)
            if isinstance(result, Claimed) and holder.wanted.waits:
                self._begin(holder)  # the lease expired before the grant arrived
            else:
                holder.granted(0 if isinstance(result, Claimed) else result)

    def _remove(self, tenure: _Tenure, holder: Holder) -> None:
        """Remove an ended claim.

        If a request for it may still arrive, release it in the cluster, too: that request would
        make the claim again, and nothing would release it.
        """
        del tenure.holders[holder.number]
        if holder.number in tenure.unsettled:
            self._release(tenure, holder.number, lambda ended: None, _ending(holder))

    def _wait(self, tenure: _Tenure, holder: Holder) -> None:
        """Wait for the cluster to grant or end the claim."""
        if not (tenure.lease.ended or holder.given_up):
            standing = Standing(tenure.lease.id, holder.number, holder.token)
            self._ports.ask(standing, lambda result: self._claim_answered(tenure, holder, result))

    def _release(
        self,
        tenure: _Tenure,
        number: int,
        then: Then,
        kind: type[Release],
        work_done: bool = False,
        may_be_done: bool = False,
    ) -> None:
        """End a claim; calls `then` as `release` does.

        `may_be_done`: an earlier attempt may have ended it, so that this one finds nothing.
        """

        def released(result: Any) -> None:
            in_doubt = may_be_done or isinstance(result, errors.OutcomeUnknown)
            if isinstance(result, Ended) and (result.ended or not in_doubt):
                then(result.ended)
            elif isinstance(result, errors.Unsupported) and kind is Decline:
                self._release(tenure, number, then, Release, work_done, may_be_done)
            elif is_passing(result) and not tenure.lease.ended:
                again = partial(self._release, tenure, number, then, kind, work_done, in_doubt)
                self._ports.after(RETRY_S, again)
            elif in_doubt and tenure.lease.ended:
                then(_unanswered())
            else:
                then(in_doubt)  # while the lease lasts, only its owner ends the claim

        late = number in tenure.unsettled
        release = kind(tenure.lease.id, number, tenure.settled(), late, work_done)
        self._ports.submit(release, self._ttl_s + LEARN_S, released)


def _ending(holder: Holder) -> type[Release]:
    """The operation that ends a claim.

    After an outage, the cluster gets the requests of all programs that have stopped waiting, and
    grants the same item to one after the other. If that counted, it would set the item aside.
    """
    return Decline if isinstance(holder.wanted, WantedItem) and not holder.token else Release


def _may_be_granted_later(result: Any) -> bool:
    """Whether a claim goes on waiting after `result`."""
    return is_passing(result) and not isinstance(result, errors.Unreachable)


def _unanswered() -> errors.OutcomeUnknown:
    return errors.OutcomeUnknown(
        "the cluster was out of reach until the lease had ended: the claim was either released, or"
        " lost before"
    )
