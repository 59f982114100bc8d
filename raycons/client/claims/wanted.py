"""What a client claims, and the operations that make these claims (`presence`)."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec

from raycons.machines.kv.additions import Resume, TakeBeside
from raycons.machines.kv.claims import ClaimId
from raycons.machines.kv.coordination import Claim, Take
from raycons.machines.kv.queues.messages import TakeMany

if TYPE_CHECKING:
    from raycons.client.claims.presence import Holder

AnyClaim = Claim | Take | TakeBeside | Resume


class Wanted(msgspec.Struct, frozen=True):
    """The parameters of a claim; see `coordination.Claim`."""

    name: bytes
    units: int = 1
    capacity: int = 1
    waits: bool = True
    at_most_s: float = 0.0
    most: int = 1  # how many claims it may make, under consecutive numbers

    def operation(self, claim: ClaimId) -> AnyClaim:
        """The operation that makes the claim."""
        at_most_us = round(self.at_most_s * 1e6)
        return Claim(*claim, self.name, self.units, self.capacity, self.waits, at_most_us)


class WantedItem(Wanted, frozen=True):
    """The next item of a queue; see `coordination.Take`."""

    most_deliveries: int = 0
    delays_us: tuple[int, ...] = ()

    def operation(self, claim: ClaimId) -> AnyClaim:
        """The operation that makes the claim; one that earlier releases know, if possible."""
        take = (*claim, self.name, self.waits, round(self.at_most_s * 1e6), self.most_deliveries)
        if self.most == 1 and not self.delays_us:
            return Take(*take)
        return TakeMany(*take, self.most, self.delays_us)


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
