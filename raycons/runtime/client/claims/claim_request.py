"""The parameters of a claim on a name, from which `claim_session` gets its holders."""

import msgspec

from raycons.runtime.client.claims.claim_handle import ClaimHandle
from raycons.runtime.state_machines.kv.coordination import Claim


class ClaimRequest(msgspec.Struct, frozen=True):
    """The parameters of a claim; see `coordination.Claim`."""

    name: bytes
    units: int = 1
    capacity: int = 1
    at_most_s: float = 0.0

    def new_handle(self, *, waits: bool = True) -> ClaimHandle:
        """A new claim; `waits`: whether it joins the queue if others hold the name."""
        at_most_us = round(self.at_most_s * 1e6)
        claim = Claim(0, 0, self.name, self.units, self.capacity, waits, at_most_us)
        return ClaimHandle(claim, waits, self.at_most_s)
