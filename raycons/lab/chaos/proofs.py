"""Claims about a run, and the checks that several kinds of runs share."""

import asyncio
from collections import Counter
from collections.abc import Collection, Iterable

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


def finished_once(
    receipts: Iterable[int], acknowledged: Collection[int], unknown: Collection[int]
) -> Proof:
    """Whether the acknowledged items have one receipt each, and only `unknown` ones besides.

    >>> [finished_once(receipts, {1}, {2}).detail for receipts in ([1], [1, 2])]
    ['1 items', '2 items']
    >>> for receipts in ([2], [1, 2, 2], [1, 3]):
    ...     print(finished_once(receipts, {1}, {2}).detail)
    1 were lost, item 1 first
    1 were finished twice, item 2 first
    1 were finished although their put was refused, item 3 first
    """
    claim = "each item of a queue was finished once"
    counts = Counter(receipts)
    findings = {
        "lost": {*acknowledged} - counts.keys(),
        "finished twice": {number for number, count in counts.items() if count > 1},
        "finished although their put was refused": counts.keys() - {*acknowledged, *unknown},
    }
    for what, numbers in findings.items():
        if numbers:
            return Proof(claim, False, f"{len(numbers):,} were {what}, item {min(numbers)} first")
    return Proof(claim, True, f"{len(counts):,} items")
