"""The programs that hold locks, semaphores, read-write locks and elections, or wait for them."""

from typing import NamedTuple

from raycons.runtime.client.claims.lease_manager import owner_of
from raycons.runtime.client.names import decode_name
from raycons.runtime.state_machines.kv.coordination import ClaimRow as Told
from raycons.runtime.state_machines.kv.coordination import ClaimsListed


class Claimant(NamedTuple):
    """A program that holds or is waiting for a lock of any kind."""

    kind: str  # "lock", "semaphore", "rwlock" or "election"
    name: str
    token: int  # the fencing token; 0: the program waits
    seconds: float  # how long the program has held the lock, or waited for it
    host: str
    pid: int
    program: str
    units: int  # out of `capacity`: a lock takes 1 of 1
    capacity: int

    @property
    def holds(self) -> bool:
        """True if the program holds the lock, and False if it is waiting."""
        return self.token > 0


def decode_claimants(answer: ClaimsListed) -> tuple[Claimant, ...]:
    """The cluster's answer in readable form."""
    return tuple(_claimant(each, answer.time_us) for each in answer.claims)


def _claimant(claim: Told, time_us: int) -> Claimant:
    kind, _, name = decode_name(claim.name).partition("/")
    owner = owner_of(claim.owner)
    seconds = max(0, time_us - claim.since_us) / 1e6
    return Claimant(
        kind,
        name,
        claim.token,
        seconds,
        owner.host,
        owner.pid,
        owner.program,
        claim.units,
        claim.capacity,
    )
