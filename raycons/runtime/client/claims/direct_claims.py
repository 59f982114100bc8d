"""Claims and releases whose first attempt a thread sends by itself (see `client.direct`).

A thread handles only the plain outcomes: a claim that is granted at once, and a release that is
confirmed. It notes each attempt in the claim's handle before it sends. For every other outcome, and
after an interrupt, the caller has the loop make the usual call. There `claim_session` finds the
attempt, and takes its result instead of sending the operation again.

Rules of this file
- Only `FirstAttempt.submit` and `DirectClaims._lose` run on the loop.
- The loop may end the lease at any moment: it sets `ended`, and then reads the handles. A thread
  changes a handle, and then reads `ended`. So at least one of them sees what the other has done.
- A claim with a time limit stays on the loop, which must hear of its end.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from raycons.runtime.client.claims.claim_handle import ClaimHandle, ignore
from raycons.runtime.client.claims.leases import Callback, ClientLease
from raycons.runtime.client.requests.direct_calls import DirectCommand
from raycons.runtime.member.clock import boottime
from raycons.runtime.state_machines.kv.coordination import ClaimState
from raycons.runtime.state_machines.kv.formats import Coordination

if TYPE_CHECKING:
    from asyncio import Future

    from raycons.runtime.client.claims.lease_manager import LeaseManager
    from raycons.runtime.client.shell import AsyncClient


class FirstAttempt:
    """A thread's command with a release, a claim, or both in this order."""

    __slots__ = ("_futures", "_manager", "command")

    def __init__(self, manager: LeaseManager) -> None:
        self.command: DirectCommand | None = None
        self._manager = manager
        self._futures: list[Future[Any]] = []  # of its operations, once the loop has adopted it

    def elapsed_s(self) -> float:
        return 0.0 if self.command is None else boottime() - self.command.sent_at

    def submit(self, place: int, operation: Coordination, timeout_s: float, then: Callback) -> None:
        command = self.command
        if command is not None and command.number:
            self._futures = self._futures or self._manager.adopt(command, timeout_s)
            self._manager.follow(self._futures[place], then)
        else:  # nothing was sent
            self._manager.submit(operation, timeout_s, then)
        if command is not None:
            command.session.finish(command)  # its thread may have been interrupted before


class DirectClaims:
    """What the threads of a process do by themselves with the claims of one client."""

    def __init__(self, manager: LeaseManager, client: AsyncClient) -> None:
        self.client = client
        self.claim_session = manager.claim_session
        self.loop = manager.loop
        self.has_missed_call = False  # the loop gets a call that its thread could have sent
        self._manager = manager
        self._connection = client.direct

    def claim[T](
        self, holder: ClaimHandle, hold: Callable[[], T], ending: ClaimHandle | None = None
    ) -> T | None:
        """Make a single claim; returns the result of `hold` if it is granted at once.

        `hold` must set `holder.lost`. The same command first releases `ending`.

        After None, the loop must release `ending`, and make the claim. After an exception, it must
        `withdraw` the claim instead.
        """
        lease_claims = self.claim_session.lease_claims
        if holder.at_most_s or lease_claims is None or not self._may_send(lease_claims.lease):
            return None
        attempt, lease = FirstAttempt(self._manager), lease_claims.lease
        releases = () if ending is None else self._begin_release(ending, attempt)
        if ending is not None and not releases:
            return None
        holder.sent_claim = attempt
        lease_claims.assign_number(holder)
        results = self._send(attempt, (*releases, holder.operation((lease.id, holder.number))))
        answer = results[-1] if results else None
        if not (type(answer) is ClaimState and answer.token and _is_certain(lease)):
            return None
        if ending is not None and not _end_release(ending, results[0]):
            return None
        lease_claims.unsettled.discard(holder.number)
        holder.accept(answer)
        holder.token = answer.token
        held = hold()
        lease_claims.holders[holder.number] = holder
        if lease.ended:
            self.loop.call_soon_threadsafe(self._lose, holder)
        return held

    def release(self, holder: ClaimHandle) -> bool:
        """Release a granted claim; after False or an exception, the loop must release it."""
        if holder.lease_claims is None or not self._may_send(holder.lease_claims.lease):
            return False
        attempt = FirstAttempt(self._manager)
        releases = self._begin_release(holder, attempt)
        results = self._send(attempt, releases) if releases else ()
        return bool(results) and _end_release(holder, results[0])

    def _may_send(self, lease: ClientLease) -> bool:
        if not self._connection.is_idle:
            self.has_missed_call = True
            return False
        # A claim must not overtake the release of an earlier call, which has stopped waiting.
        return not self._manager.under_way and _is_certain(lease)

    def _begin_release(
        self, holder: ClaimHandle, attempt: FirstAttempt
    ) -> tuple[Coordination, ...]:
        """The operation that releases the claim; none if only the loop can release it."""
        lease_claims = self.claim_session.lease_claims
        if (
            lease_claims is None
            or lease_claims.holders.get(holder.number) is not holder
            or holder.at_most_s
            or holder.sent_release is not None
            or holder.number in lease_claims.unsettled
        ):
            return ()
        holder.sent_release = attempt
        if lease_claims.lease.ended:  # the loop may be reporting the loss
            return ()
        release = holder.release_of((holder,))
        return (release.operation(lease_claims.lease.id, lease_claims.settled(), ()),)

    def _send(self, attempt: FirstAttempt, operations: tuple[Coordination, ...]) -> tuple[Any, ...]:
        """The results of the operations; none without a plain answer."""
        attempt.command = command = self._connection.new_command(operations)
        return () if command is None else self._connection.send(command)

    def _lose(self, holder: ClaimHandle) -> None:
        """Report the loss of a claim that came too late for the report of its lease's end."""
        if self.claim_session.is_held(holder):
            assert holder.lease_claims is not None
            del holder.lease_claims.holders[holder.number]
            holder.lost("its lease has ended")


def _is_certain(lease: ClientLease) -> bool:
    """Whether the lease lasts. The loop sets `in_doubt` before it allows more time."""
    return boottime() < lease.expires_at and not (lease.in_doubt or lease.ended)


def _end_release(holder: ClaimHandle, result: Any) -> bool:
    """Whether `result` confirms the release; the claim is forgotten then."""
    if holder.number in holder.release_of((holder,)).missing(result):
        return False
    assert holder.lease_claims is not None
    holder.given_up, holder.lost = True, ignore
    holder.lease_claims.holders.pop(holder.number, None)
    return True
