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

from collections.abc import Callable, Container, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from raycons import errors
from raycons.client.claims.leases import RETRY_S, Lease, Leases, Ports, Then, is_passing
from raycons.client.claims.wanted import Wanted, WantedAgain, WantedItem
from raycons.machines.kv.claims import ClaimId
from raycons.machines.kv.commands import Failed, Failure
from raycons.machines.kv.coordination import (
    Claimed,
    Decline,
    Ended,
    Item,
    Release,
    Standing,
)
from raycons.machines.kv.formats import Question
from raycons.machines.kv.queues.messages import ClaimedMany, Ending, Finish, Finished, Reject

LEARN_S = 30.0  # how long after the end of a lease a release still waits for its answer


class Holder:
    """A claim of this client, from the request to the release.

    granted    called once: with the token, with an exception, or with 0 if others hold the lock and
               the claim must not wait
    lost       called once, with the reason, if a granted claim ends without a release
    """

    __slots__ = (
        "beside",
        "error",
        "given_up",
        "granted",
        "item",
        "lost",
        "number",
        "offer",
        "rejected",
        "result",
        "tenure",
        "token",
        "unseen",
        "wanted",
    )

    def __init__(self, wanted: Wanted, granted: Then, lost: Callable[[str], None]) -> None:
        self.wanted = wanted
        self.granted = granted
        self.lost = lost
        self.tenure: _Tenure | None = None
        self.number = 0
        self.token = 0
        self.item: Item | None = None  # the granted item of a queue
        self.given_up = False
        self.offer: ClaimedMany | None = None  # an answer with more items, until it is relied on
        self.beside: Sequence[
            Holder
        ] = ()  # their claims; released with this one, while it has them
        # What the release says about the item:
        self.result: bytes | None = None
        self.error = ""
        self.unseen = False  # the program has not seen it, so this was no delivery
        self.rejected = False  # another attempt would fail, too: set it aside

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


class _Parting(NamedTuple):
    """The end of some claims under one lease; see `Finish`."""

    numbers: tuple[int, ...]
    ending: Ending
    results: tuple[bytes | None, ...] = ()
    error: str = ""
    rejected: bool = False

    def operation(self, tenure: _Tenure) -> Finish | Release:
        """The operation; one that earlier releases know, if possible."""
        lease, settled = tenure.lease.id, tenure.settled()
        late = tuple(sorted(tenure.unsettled.intersection(self.numbers)))
        if len(self.numbers) > 1 or self.results or self.error or self.rejected:
            finish = Reject if self.rejected else Finish
            return finish(lease, self.numbers, self.ending, self.results, self.error, settled, late)
        kind = Decline if self.ending is Ending.DECLINED else Release
        return kind(lease, self.numbers[0], settled, bool(late), self.ending is Ending.DONE)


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
        beside, holder.beside = holder.beside, ()
        for each in beside:
            each.unseen = True
        self.release_all([(holder, then), *((each, _ignore) for each in beside)], done=done)

    def release_all(self, releases: Sequence[tuple[Holder, Then]], *, done: bool = False) -> None:
        """As `release` for each of these; items that end alike do so in one operation."""
        alike: dict[tuple[_Tenure, Ending, str, bool], list[tuple[Holder, Then]]] = {}
        for holder, then in releases:
            tenure, held = holder.tenure, holder.token > 0
            holder.given_up = True
            if holder in self._waiting:
                self._waiting.remove(holder)
            if tenure is None or tenure.lease.ended:
                then(held and tenure is not None and tenure.lease.given_back)
                continue
            tenure.holders.pop(holder.number, None)
            if held:
                ending = Ending.DONE if done else _ending(holder)
                how = tenure, ending, holder.error, holder.rejected
                alike.setdefault(how, []).append((holder, then))
            else:
                self._withdraw(tenure, holder, then)
        for (tenure, ending, error, rejected), some in alike.items():
            thens = {holder.number: then for holder, then in some}
            results = tuple([holder.result for holder, _ in some])
            has_any = ending is Ending.DONE and results.count(None) < len(results)
            parting = _Parting(tuple(thens), ending, results if has_any else (), error, rejected)
            self._release(tenure, parting, thens)

    def forget(self, holder: Holder) -> None:
        """Another operation of this client has ended a granted claim."""
        if holder.tenure is not None and self.is_held(holder):
            self._remove(holder.tenure, holder)
        holder.given_up = True

    def is_held(self, holder: Holder) -> bool:
        """Whether a granted claim was neither lost nor released."""
        return holder.tenure is not None and holder.tenure.holders.get(holder.number) is holder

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
        holder.tenure, holder.number, holder.offer = tenure, tenure.last_number + 1, None
        tenure.last_number += holder.wanted.most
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
        if isinstance(result, ClaimedMany):
            holder.offer = result
        if isinstance(result, Failed) and result.reason is Failure.LEASE_ENDED:
            self._leases.lose(tenure.lease, "its lease has ended")
        elif tenure.lease.in_doubt:  # this answer may be old
            self._ports.after(RETRY_S, lambda: self._wait(tenure, holder))
        elif isinstance(result, Claimed) and result.token and not holder.token:
            holder.token, holder.item = result.token, result.item
            if holder.wanted.at_most_s:
                self._wait(tenure, holder)
            self._accept_offer(tenure, holder)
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
            self._release(tenure, _Parting((holder.number,), _ending(holder)), {})

    def _accept_offer(self, tenure: _Tenure, first: Holder) -> None:
        """Hold the claims that were granted beside `first`."""
        offer, first.offer = first.offer, None
        if offer is None or offer.token != first.token:
            return  # the first has exceeded its time limit since, and so have these
        first.beside = [Holder(first.wanted, _ignore, _ignore) for _ in offer.beside]
        for step, (holder, item) in enumerate(zip(first.beside, offer.beside, strict=True), 1):
            holder.tenure, holder.number = tenure, first.number + step
            holder.token, holder.item = first.token + step, item
            tenure.holders[holder.number] = holder
            if holder.wanted.at_most_s:
                self._wait(tenure, holder)

    def _wait(self, tenure: _Tenure, holder: Holder) -> None:
        """Wait for the cluster to grant or end the claim."""
        if not (tenure.lease.ended or holder.given_up):
            standing = Standing(tenure.lease.id, holder.number, holder.token)
            self._ports.ask(standing, lambda result: self._claim_answered(tenure, holder, result))

    def _withdraw(self, tenure: _Tenure, holder: Holder, then: Then) -> None:
        """End a claim that waits, as far as this client knows, and any that were made beside it."""
        numbers = tuple(range(holder.number, holder.number + holder.wanted.most))
        thens = {holder.number: lambda ended: then(False)}
        self._release(tenure, _Parting(numbers, _ending(holder)), thens)

    def _release(
        self,
        tenure: _Tenure,
        parting: _Parting,
        thens: Mapping[int, Then],
        may_be_done: bool = False,
    ) -> None:
        """End claims; calls `thens` by their numbers as `release` does.

        `may_be_done`: an earlier attempt may have ended them, so that this one finds nothing.
        """
        operation = parting.operation(tenure)

        def released(result: Any) -> None:
            in_doubt = may_be_done or isinstance(result, errors.OutcomeUnknown)
            if isinstance(result, errors.Unsupported) and parting.rejected:
                self._release(tenure, parting._replace(rejected=False), thens, may_be_done)
            elif isinstance(result, errors.Unsupported) and type(operation) is not Release:
                # Earlier releases end one claim at a time, and the first cannot decline it.
                ending = Ending.FAILED if type(operation) is Decline else parting.ending
                for number in parting.numbers:
                    own = {number: thens[number]} if number in thens else {}
                    self._release(tenure, _Parting((number,), ending), own, may_be_done)
            elif is_passing(result) and not tenure.lease.ended:
                self._ports.after(RETRY_S, partial(self._release, tenure, parting, thens, in_doubt))
            else:
                missing = _missing(parting, result)
                for number, then in thens.items():
                    if number not in missing:
                        then(True)
                    elif in_doubt and tenure.lease.ended:
                        then(_unanswered())
                    else:
                        then(in_doubt)  # while the lease lasts, only its owner ends the claim

        self._ports.submit(operation, self._ttl_s + LEARN_S, released)


def _ending(holder: Holder) -> Ending:
    """How a claim ends whose work is not done.

    After an outage, the cluster gets the requests of all programs that have stopped waiting, and
    grants the same item to one after the other. If that counted, it would set the item aside.
    """
    is_unseen = holder.unseen or (isinstance(holder.wanted, WantedItem) and not holder.token)
    return Ending.DECLINED if is_unseen else Ending.FAILED


def _missing(parting: _Parting, result: Any) -> Container[int]:
    """The numbers of the claims that an attempt is not known to have ended."""
    if isinstance(result, Finished):
        return {*result.missing}
    return () if isinstance(result, Ended) and result.ended else {*parting.numbers}


def _ignore(result: Any) -> None:
    pass


def _may_be_granted_later(result: Any) -> bool:
    """Whether a claim goes on waiting after `result`."""
    return is_passing(result) and not isinstance(result, errors.Unreachable)


def _unanswered() -> errors.OutcomeUnknown:
    return errors.OutcomeUnknown(
        "the cluster was out of reach until the lease had ended: the claim was either released, or"
        " lost before"
    )
