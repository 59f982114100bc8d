"""Claims about a run, and the check that all replicas have the same state."""

import asyncio

import msgspec

from raycons.aio import AsyncCluster
from raycons.errors import NoSuchMember

MAX_ATTEMPTS = 50
PAUSE_S = 0.2
STATEFUL_ROLES = ("all", "replica")  # the duties of members with a state


class Proof(msgspec.Struct, frozen=True):
    """A claim about the run, and whether it holds."""

    claim: str
    holds: bool
    detail: str


async def check_replicas_equal(cluster: AsyncCluster) -> Proof:
    """Whether all replicas have the same state, compared at the same index."""
    claim = "all replicas are equal"
    digests: list[tuple[int, str]] = []
    for _ in range(MAX_ATTEMPTS):
        members = [one.id for one in (await cluster.status()).members if one.duty in STATEFUL_ROLES]
        try:
            digests = await asyncio.gather(*(cluster.digest(member) for member in members))
        except NoSuchMember:  # it was replaced
            await asyncio.sleep(PAUSE_S)
            continue
        indexes = {index for index, _ in digests}
        if len(indexes) == 1:
            states = {digest for _, digest in digests}
            which = ", ".join(
                f"replica {member}: {digest[:16]}"
                for member, (_, digest) in zip(members, digests, strict=True)
            )
            detail = f"digest {digests[0][1][:16]} on {len(members)}" if len(states) == 1 else which
            return Proof(claim, len(states) == 1, f"{detail}, at index {indexes.pop():,}")
        await asyncio.sleep(PAUSE_S)
    return Proof(claim, False, f"never at the same index in {MAX_ATTEMPTS} attempts: {digests}")
