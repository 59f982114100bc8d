"""What a client knows of each of its claims, and of the claims under one lease."""

from collections.abc import Callable, Container, Hashable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import msgspec

from raycons.runtime.client.claims.leases import Callback, ClientLease
from raycons.runtime.state_machines.kv.claims import ClaimId
from raycons.runtime.state_machines.kv.coordination import ClaimState, Release, Revoked
from raycons.runtime.state_machines.kv.formats import Coordination


def ignore(result: Any) -> None:
    """A callback that does nothing."""


class SentOperation(Protocol):
    """The first attempt of a claim or a release, which a thread may have sent by itself."""

    def submit(self, place: int, operation: Coordination, timeout_s: float, then: Callback) -> None:
        """As `LeaseEnvironment.submit`; if it was sent, go on with what is at `place` instead."""

    def elapsed_s(self) -> float:
        """The seconds since it was sent."""


class ClaimRelease(msgspec.Struct, frozen=True):
    """The end of claims under one lease: here of one, and of several in a subclass."""

    numbers: tuple[int, ...]

    def operation(self, lease: int, settled: int, late: tuple[int, ...]) -> Coordination:
        """The operation; `late` are the claims that may still arrive, see `Release`."""
        return Release(lease, self.numbers[0], settled, bool(late))

    def missing(self, result: Any) -> Container[int]:
        """The numbers of the claims that the operation is not known to have ended."""
        return () if isinstance(result, Revoked) and result.ended else {*self.numbers}


@dataclass(slots=True, eq=False, repr=False)
class ClaimHandle:
    """A claim of this client, from the request to the release.

    request    the operation that makes the claim; its `lease` and `number` are filled in
    granted    called once: with the token, with an exception, or with 0 if others hold the name and
               the claim must not wait
    lost       called once, with the reason, if a granted claim ends without a release

    A subclass can be granted more than a token, and can say more in its release.
    """

    request: Coordination
    waits: bool
    at_most_s: float
    count: int = 1  # of the claims that the request may make, under consecutive numbers
    granted: Callback = ignore
    lost: Callable[[str], None] = ignore
    lease_claims: LeaseClaims | None = None
    number: int = 0
    token: int = 0
    given_up: bool = False
    owner: Any = None  # the caller that has acquired a lock: see `locks.callers`
    # The other claims of its request; released with this one, while it has them.
    beside: Sequence[Any] = ()
    # Set by a thread before it sends, and cleared when the loop takes the attempt over.
    sent_claim: SentOperation | None = None
    sent_release: SentOperation | None = None

    @property
    def claim(self) -> ClaimId:
        """The claim's id in the cluster, after it was sent."""
        assert self.lease_claims is not None
        return self.lease_claims.lease.id, self.number

    def waited_s(self) -> float:
        """How much of the caller's timeout a thread has used for the first attempt."""
        return 0.0 if self.sent_claim is None else self.sent_claim.elapsed_s()

    def operation(self, claim: ClaimId) -> Coordination:
        """The request under this id."""
        return msgspec.structs.replace(self.request, lease=claim[0], number=claim[1])

    def note_reply(self, answer: ClaimState) -> None:
        """An answer has arrived, which may be too old to rely on."""

    def accept(self, answer: ClaimState) -> Sequence[ClaimHandle]:
        """The claim is granted; returns the other claims that its request has made."""
        return ()

    def release_group(self) -> Hashable:
        """Claims for which this is equal end in one operation."""
        return self.number

    def release_of(self, holders: Sequence[Any]) -> ClaimRelease:
        """The end of granted claims of its `release_group`."""
        return ClaimRelease((self.number,))

    def cancellation(self) -> ClaimRelease:
        """The end of all claims that its request has made, or may still make."""
        return ClaimRelease((self.number,))


class LeaseClaims:
    """One lease, and the claims under it.

    Threads that send by themselves change it, too. CPython switches threads only at calls and
    loops, so no method has one between reading a field and its last change.
    """

    def __init__(self, lease: ClientLease) -> None:
        self.lease = lease
        self.holders: dict[int, ClaimHandle] = {}  # by the number of their claim
        self.unsettled: set[int] = set()  # claims with requests that may still arrive
        self.last_number = 0

    def assign_number(self, holder: ClaimHandle) -> None:
        """Give new numbers to a claim that is about to be sent."""
        self.last_number = last = self.last_number + holder.count
        holder.lease_claims, holder.number = self, last - holder.count + 1
        self.unsettled.add(holder.number)

    def settled(self) -> int:
        """No request for a claim with a lower number can still arrive at the cluster."""
        return min(self.unsettled, default=self.last_number + 1)
