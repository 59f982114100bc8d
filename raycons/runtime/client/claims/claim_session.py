"""A client's claim session: the lease under which it holds locks, without clock, tasks or I/O.

The client requests the lease with its first claim. When the lease ends, all locks under it are
lost, and claims that still wait join the queue again under the next lease. What was lost can be
resumed under the next lease, too, if nobody else has claimed it since: finished work still counts.

Rules of this file
- A release is repeated until the cluster answers or the lease has ended, so that no abandoned claim
  blocks the others. If the lease ends first, the client still waits for the answer to the last
  request, which tells what became of the claim.
- Callbacks may call any method here.
- A thread may have sent the first attempt of a claim or a release (`direct_claims`). Its result is
  then used like that of any other attempt.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from functools import partial
from typing import Any

from raycons import errors
from raycons.runtime.client.claims.claim_handle import (
    ClaimHandle,
    ClaimRelease,
    LeaseClaims,
    SentOperation,
    ignore,
)
from raycons.runtime.client.claims.leases import (
    RETRY_S,
    Callback,
    ClientLease,
    LeaseEnvironment,
    LeaseKeeper,
    is_transient,
)
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode
from raycons.runtime.state_machines.kv.coordination import ClaimState, GetClaimState
from raycons.runtime.state_machines.kv.format3 import ResumeClaim
from raycons.runtime.state_machines.kv.formats import Question

LEARN_S = 30.0  # how long after the end of a lease a release still waits for its answer
RELEASE, CLAIM = 0, -1  # their places in the command of a thread


class ClaimSession:
    """Claims under this client's lease."""

    def __init__(
        self, ports: LeaseEnvironment, leases: LeaseKeeper, ttl_s: float = 10.0, cluster: str = ""
    ) -> None:
        """`ttl_s`: how long a silent client keeps its locks."""
        self.cluster = cluster  # its uuid
        self._ports = ports
        self._leases = leases
        self._ttl_s = ttl_s
        self.lease_claims: LeaseClaims | None = None
        self._granting = False
        self._waiting: list[ClaimHandle] = []  # for a lease
        self._closed: errors.RayconsError | None = None  # what claims that waited were told

    # --- requests ---------------------------------------------------------------------------------

    def claim(self, holder: ClaimHandle) -> None:
        """Make a claim, under a new lease if there is none."""
        sent, holder.sent_claim = holder.sent_claim, None
        if sent is not None and (lease_claims := holder.lease_claims) is not None:
            if not lease_claims.lease.ended:
                lease_claims.holders[holder.number] = holder
                self._claim(lease_claims, holder, holder.number, sent=sent)
                return
            sent.submit(CLAIM, holder.operation(holder.claim), self._ttl_s, ignore)
        if self.lease_claims is not None:
            self._send(self.lease_claims, holder)
            return
        self._waiting.append(holder)
        if not self._granting:
            self._granting = True
            self._grant()

    def release(self, holder: ClaimHandle, then: Callback) -> None:
        """Release a claim, or stop waiting; calls `then` with whether it was held until now.

        That is OutcomeUnknown if the lease has ended since, and the cluster has not answered.
        """
        beside, holder.beside = holder.beside, ()
        self.release_all([(holder, then), *((each, ignore) for each in beside)])

    def release_all(self, releases: Sequence[tuple[ClaimHandle, Callback]]) -> None:
        """As `release` for each of these, in as few operations as possible."""
        groups: dict[tuple[LeaseClaims, Hashable], list[tuple[ClaimHandle, Callback]]] = {}
        for holder, then in releases:
            lease_claims, held = holder.lease_claims, holder.token > 0
            holder.given_up = True
            if holder in self._waiting:
                self._waiting.remove(holder)
            sent, holder.sent_release = holder.sent_release, None
            if sent is not None and lease_claims is not None:  # also if the lease has ended since
                lease_claims.holders.pop(holder.number, None)
                release = holder.release_of([holder])
                self._release(lease_claims, release, {holder.number: then}, sent=sent)
                continue
            if lease_claims is None or lease_claims.lease.ended:
                then(held and lease_claims is not None and lease_claims.lease.given_back)
                continue
            lease_claims.holders.pop(holder.number, None)
            if held:
                groups.setdefault((lease_claims, holder.release_group()), []).append((holder, then))
            else:
                self._cancel_claim(lease_claims, holder, then)
        for (lease_claims, _), group in groups.items():
            holders = [holder for holder, _ in group]
            thens = {holder.number: then for holder, then in group}
            self._release(lease_claims, holders[0].release_of(holders), thens)

    def withdraw(self, holder: ClaimHandle) -> None:
        """End a claim that a thread has sent, unless `claim` or `release` has taken it over."""
        if holder.sent_claim is not None and not holder.given_up:
            if not holder.token:
                self.claim(holder)
            self.release(holder, ignore)

    def forget(self, holder: ClaimHandle) -> None:
        """Another operation of this client has ended a granted claim."""
        if holder.lease_claims is not None and self.is_held(holder):
            self._remove(holder.lease_claims, holder)
        holder.given_up = True

    def is_held(self, holder: ClaimHandle) -> bool:
        """Whether a granted claim was neither lost nor released."""
        return (
            holder.lease_claims is not None
            and holder.lease_claims.holders.get(holder.number) is holder
        )

    def resume(self, holder: ClaimHandle, then: Callable[[bool], None]) -> None:
        """Claim again what was lost with its lease; calls `then` with whether it is held now.

        It is not if anybody else has claimed the same since, or if the group cannot tell.
        """
        if holder.lease_claims is None or not holder.lease_claims.lease.ended:
            then(False)  # it exceeded its time limit
            return
        holder.given_up = False
        holder.request = ResumeClaim(0, 0, holder.claim[0], holder.token)
        holder.waits, holder.count = False, 1  # the cluster keeps its time limit
        holder.granted = lambda result: then(isinstance(result, int) and result > 0)
        holder.token, holder.sent_claim, holder.sent_release = 0, None, None
        self.claim(holder)

    def ask(self, question: Question, then: Callback) -> None:
        """Ask about holders."""
        self._ports.ask(question, then)

    def close(self, lost: errors.ClusterLost | None = None) -> None:
        """Fail the claims that wait. The others are lost with the lease (`LeaseKeeper.close`).

        `lost`: why there is no cluster any more.
        """
        self._closed = lost or errors.Closed("the client was closed before the claim was granted")
        waiting, self._waiting = self._waiting, []
        for holder in waiting:
            holder.granted(self._closed)

    # --- the lease --------------------------------------------------------------------------------

    def _grant(self) -> None:
        def granted(result: Any) -> None:
            if _may_be_granted_later(result) and self._waiting:
                # If this attempt did create a lease, nobody renews it, so it expires.
                self._ports.call_later(RETRY_S, self._grant)
                return
            self._granting = False
            waiting, self._waiting = self._waiting, []
            if isinstance(result, ClientLease):
                self.lease_claims = lease_claims = LeaseClaims(result)
            for holder in waiting:
                if isinstance(result, ClientLease):
                    self._send(lease_claims, holder)
                else:
                    holder.granted(result)

        self._leases.grant(self._ttl_s, granted, self._lease_lost)

    def _lease_lost(self, reason: str) -> None:
        lease_claims, self.lease_claims = self.lease_claims, None
        if lease_claims is None:
            return
        holders, lease_claims.holders = [*lease_claims.holders.values()], {}
        for holder in holders:
            if holder.sent_release is not None:
                continue  # the answer to its release tells what became of it
            if holder.token:
                holder.lost(reason)
            elif self._closed is not None:
                holder.granted(self._closed)
            else:
                self.claim(holder)

    # --- claims -----------------------------------------------------------------------------------

    def _send(self, lease_claims: LeaseClaims, holder: ClaimHandle) -> None:
        """Send a claim under a lease, with a new number."""
        lease_claims.assign_number(holder)
        lease_claims.holders[holder.number] = holder
        self._claim(lease_claims, holder, holder.number)

    def _claim(
        self,
        lease_claims: LeaseClaims,
        holder: ClaimHandle,
        number: int,
        may_be_late: bool = False,
        sent: SentOperation | None = None,
    ) -> None:
        """Send a claim until the cluster answers.

        `may_be_late`: an earlier attempt was not answered, and may still arrive.
        """
        if lease_claims.lease.ended or holder.given_up:
            return
        lease_claims.unsettled.add(number)

        def claimed(result: Any) -> None:
            late = may_be_late or isinstance(result, errors.OutcomeUnknown)
            if not late:
                lease_claims.unsettled.discard(number)
            if _may_be_granted_later(result):
                again = partial(self._claim, lease_claims, holder, number, late)
                self._ports.call_later(RETRY_S, again)
            else:
                self._claim_answered(lease_claims, holder, result)

        submit = self._ports.submit if sent is None else partial(sent.submit, CLAIM)
        submit(holder.operation((lease_claims.lease.id, number)), self._ttl_s, claimed)

    def _claim_answered(self, lease_claims: LeaseClaims, holder: ClaimHandle, result: Any) -> None:
        """Handle an answer about a claim, unless its lease has expired, as after a long pause."""
        if self._leases.has_run_out(lease_claims.lease) or holder.given_up:
            return
        if isinstance(result, ClaimState):
            holder.note_reply(result)
        if isinstance(result, Failed) and result.reason is FailureCode.LEASE_ENDED:
            self._leases.mark_lost(lease_claims.lease, "its lease has ended")
        elif lease_claims.lease.in_doubt:  # this answer may be old
            self._ports.call_later(RETRY_S, lambda: self._wait(lease_claims, holder))
        elif isinstance(result, ClaimState) and result.token and not holder.token:
            self._mark_granted(lease_claims, holder, result)
            holder.granted(result.token)
        elif isinstance(result, ClaimState) and (result.waits or result.token):
            self._wait(lease_claims, holder)  # nothing changed
        elif isinstance(result, ClaimState) and holder.token:
            self._remove(lease_claims, holder)
            holder.lost(f"it was held for more than {holder.at_most_s:g} s")
        elif _may_be_granted_later(result) or (holder.token and is_transient(result)):
            self._ports.call_later(RETRY_S, lambda: self._wait(lease_claims, holder))
        elif isinstance(result, errors.Unreachable):
            self.release(holder, ignore)  # it may have a place in the queue
            holder.granted(result)
        else:
            self._remove(lease_claims, holder)
            if isinstance(result, ClaimState) and holder.waits:
                self.claim(holder)  # the lease expired before the grant arrived
            else:
                holder.granted(0 if isinstance(result, ClaimState) else result)

    def _remove(self, lease_claims: LeaseClaims, holder: ClaimHandle) -> None:
        """Remove an ended claim.

        If a request for it may still arrive, release it in the cluster, too: that request would
        make the claim again, and nothing would release it.
        """
        del lease_claims.holders[holder.number]
        if holder.number in lease_claims.unsettled:
            self._release(lease_claims, holder.cancellation(), {})

    def _mark_granted(
        self, lease_claims: LeaseClaims, first: ClaimHandle, answer: ClaimState
    ) -> None:
        """Hold a granted claim, and those beside it, which have the next numbers and tokens."""
        first.beside = first.accept(answer)
        for step, holder in enumerate((first, *first.beside)):
            holder.lease_claims, holder.number = lease_claims, first.number + step
            holder.token = answer.token + step
            lease_claims.holders[holder.number] = holder
            if holder.at_most_s:
                self._wait(lease_claims, holder)

    def _wait(self, lease_claims: LeaseClaims, holder: ClaimHandle) -> None:
        """Wait for the cluster to grant or end the claim."""
        if not (lease_claims.lease.ended or holder.given_up):
            standing = GetClaimState(lease_claims.lease.id, holder.number, holder.token)
            self._ports.ask(
                standing, lambda result: self._claim_answered(lease_claims, holder, result)
            )

    def _cancel_claim(self, lease_claims: LeaseClaims, holder: ClaimHandle, then: Callback) -> None:
        """End a claim that waits, as far as this client knows, and any that were made beside it."""
        self._release(
            lease_claims, holder.cancellation(), {holder.number: lambda ended: then(False)}
        )

    def _release(
        self,
        lease_claims: LeaseClaims,
        release: ClaimRelease,
        thens: Mapping[int, Callback],
        may_be_done: bool = False,
        sent: SentOperation | None = None,
    ) -> None:
        """End claims; calls `thens` by their numbers as `release` does.

        `may_be_done`: an earlier attempt may have ended them, so that this one finds nothing.
        """
        late = tuple(sorted(lease_claims.unsettled.intersection(release.numbers)))
        operation = release.operation(lease_claims.lease.id, lease_claims.settled(), late)

        def released(result: Any) -> None:
            in_doubt = may_be_done or isinstance(result, errors.OutcomeUnknown)
            if is_transient(result) and not lease_claims.lease.ended:
                self._ports.call_later(
                    RETRY_S, partial(self._release, lease_claims, release, thens, in_doubt)
                )
            else:
                missing = release.missing(result)
                for number, then in thens.items():
                    if number not in missing:
                        then(True)
                    elif in_doubt and lease_claims.lease.ended:
                        then(_unanswered_error())
                    else:
                        then(in_doubt)  # while the lease lasts, only its owner ends the claim

        submit = self._ports.submit if sent is None else partial(sent.submit, RELEASE)
        submit(operation, self._ttl_s + LEARN_S, released)


def _may_be_granted_later(result: Any) -> bool:
    """Whether a claim goes on waiting after `result`."""
    return is_transient(result) and not isinstance(result, errors.Unreachable)


def _unanswered_error() -> errors.OutcomeUnknown:
    return errors.OutcomeUnknown(
        "the cluster was unreachable until the lease had ended: the claim was either released or "
        "already lost"
    )
