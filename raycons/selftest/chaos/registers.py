"""The ledger and the comparison of replicas for CASPaxos clusters.

There are no transactions over two keys, so write number n of client c consists of two concurrent
puts, each with its own outcome:

    ledger/c/n = token of (c, n)       a key for this write only
    tally/c    = n                     one key for all of the client's writes

The checks of the first are those of `ledger`. The tally's version must be the number of
acknowledged puts, plus at most one for each put with an unknown outcome. Its revisions must
increase with each put.

Acceptors need not be equal, because a quorum is enough for each change. But each ballot has only
one value, and for each key that was read and is not deleted, a quorum has the newest value.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Iterable, Mapping
from typing import Any

from raycons.aio import AsyncCluster
from raycons.consensus.paxos.messages import NO_BALLOT, Ballot
from raycons.consensus.quorum import QuorumSystem
from raycons.lab.chaos.ledger import (
    UNKNOWN,
    Ledger,
    LedgerEntry,
    TallyEntry,
    entry_proofs,
    proof,
    record_outcome,
    unique_value,
)
from raycons.lab.chaos.proofs import MAX_ATTEMPTS, PAUSE_S, Proof
from raycons.runtime.cluster.status import configuration_of

CONCURRENT_READS = 256  # the number of concurrent reads
CLAIM = "replicas agree on every register"

Accepted = tuple[Ballot, bool, bytes]  # accepted ballot, whether deleted, digest of the bytes


class RegisterLedger(Ledger):
    """The clients' record of their writes and the outcomes."""

    def __init__(self, clients: int, prefix: str = "") -> None:
        super().__init__(clients, prefix)
        self.tallies: list[list[int]] = [[] for _ in range(clients)]

    async def write(self, cluster: AsyncCluster, client: int) -> bool:
        """Make the client's next write; returns whether both puts were acknowledged."""
        number = len(self.outcomes[client])
        self.outcomes[client].append(UNKNOWN)
        self.tallies[client].append(UNKNOWN)
        entry, tally = self._entry(client, number), self._tally(client)
        value = unique_value(client, number)
        done = await asyncio.gather(
            record_outcome(self.outcomes[client], lambda: cluster.kv().put(entry, value)),
            record_outcome(self.tallies[client], lambda: cluster.kv().put(tally, b"%d" % number)),
        )
        return all(done)

    def _writes(self) -> list[tuple[int, int]]:
        """The client and the number of each write."""
        return [(client, n) for client, each in enumerate(self.outcomes) for n in range(len(each))]

    async def proofs(self, cluster: AsyncCluster) -> list[Proof]:
        """Compare the clients' record with the cluster's state, key by key."""
        kv = cluster.kv()
        numbers = self._writes()
        entries = await _gather_limited([kv.get_entry(self._entry(*one)) for one in numbers])
        found = [
            LedgerEntry(*one, entry.value or b"", entry.version, entry.create_revision)
            for one, entry in zip(numbers, entries, strict=True)
            if entry is not None
        ]
        tallies = await _gather_limited(
            [kv.get_entry(self._tally(client)) for client in range(len(self.tallies))]
        )
        tallied = {
            client: TallyEntry(int(entry.value or b"-1"), entry.version)
            for client, entry in enumerate(tallies)
            if entry is not None
        }
        return [*entry_proofs(self.outcomes, found), tally_proof(self.tallies, tallied)]

    async def compare(self, cluster: AsyncCluster) -> Proof:
        return await check_replicas_agree(cluster, self.prefix)

    async def clear(self, cluster: AsyncCluster, others: Iterable[str]) -> None:
        kv = cluster.kv()
        names = [self._entry(*one) for one in self._writes()]
        names += [self._tally(client) for client in range(len(self.tallies))]
        await _gather_limited([kv.delete(name) for name in [*names, *others]])


async def _gather_limited[T](asked: list[Awaitable[T]]) -> list[T]:
    """The results of all awaitables, with limited concurrency."""
    results: list[T] = []
    for first in range(0, len(asked), CONCURRENT_READS):
        results += await asyncio.gather(*asked[first : first + CONCURRENT_READS])
    return results


def tally_proof(results: list[list[int]], tallied: Mapping[int, TallyEntry]) -> Proof:
    """Check that each tally includes every put of its client once and in order.

    Args:
        results: for each client and each of its puts, the revision, UNKNOWN or REFUSED.
        tallied: all tallies in the cluster.
    """
    findings: list[str] = []
    for client, outcomes in enumerate(results):
        revisions = [one for one in outcomes if one > 0]
        unknown = outcomes.count(UNKNOWN)
        tally = tallied.get(client, TallyEntry(-1, 0))
        if not len(revisions) <= tally.version <= len(revisions) + unknown:
            findings.append(
                f"the tally of client {client} was put {tally.version} times; {len(revisions)} "
                f"puts were acknowledged, and {unknown} are unknown"
            )
        if revisions != sorted(set(revisions)):
            findings.append(f"the revisions of client {client}'s tally do not increase")
        last = max((number for number, one in enumerate(outcomes) if one > 0), default=-1)
        # A put with an unknown outcome can take effect at any later time.
        possible = {last, *(number for number, one in enumerate(outcomes) if one == UNKNOWN)}
        if tally.number not in possible:
            findings.append(
                f"the tally of client {client} holds {tally.number}, and {last} was the last put"
            )
    total = sum(one > 0 for outcomes in results for one in outcomes)
    return proof("each client's tally includes its puts in order", findings, f"{total:,} puts")


async def check_replicas_agree(cluster: AsyncCluster, prefix: str) -> Proof:
    """Compare the registers of all members for the keys with `prefix`.

    The caller has already read each of these keys, which completes interrupted changes.
    """
    configuration = configuration_of(await cluster.client.inspect())
    members = sorted(configuration.ids)
    findings: list[str] = []
    for _ in range(MAX_ATTEMPTS):
        accepted = [await _accepted_by(cluster, member, prefix.encode()) for member in members]
        behind, findings = disagreements(
            dict(zip(members, accepted, strict=True)), configuration.quorums
        )
        if findings or not behind:
            break
        # Some changes were abandoned halfway; a read completes them or the previous value.
        await _gather_limited([cluster.kv().get(key) for key in behind])
        findings = [f"no quorum holds the newest value of {key!r}" for key in behind]
        await asyncio.sleep(PAUSE_S)
    keys = len({key for one in accepted for key in one})
    return proof(CLAIM, findings, f"{keys:,} keys on {len(members)}")


async def _accepted_by(cluster: AsyncCluster, member: int, prefix: bytes) -> dict[bytes, Accepted]:
    """A member's registers for the keys with `prefix`."""
    accepted: dict[bytes, Accepted] = {}
    behind = prefix
    while True:
        said = await cluster.client.inspect(member, behind=behind)
        page: list[Any] = said["registers"]
        for key, ballot, deleted, digest in page:
            if not key.startswith(prefix):
                return accepted
            accepted[key] = Ballot(*ballot), deleted, digest
        if not page:
            return accepted
        behind = page[-1][0]


def disagreements(
    accepted: Mapping[int, Mapping[bytes, Accepted]], quorums: QuorumSystem
) -> tuple[list[bytes], list[str]]:
    """The keys whose newest value is on no quorum, and those with two values for one ballot.

    Deleted keys are ignored, because some members may have erased them already.
    """
    by_key: dict[bytes, dict[int, Accepted]] = defaultdict(dict)
    for member, registers in accepted.items():
        for key, one in registers.items():
            by_key[key][member] = one
    behind: list[bytes] = []
    findings: list[str] = []
    for key, holdings in by_key.items():
        values = {(ballot, digest) for ballot, _, digest in holdings.values()}
        if len(values) > len({ballot for ballot, _ in values}):
            findings.append(f"replicas hold different values of {key!r} under one ballot")
        newest, deleted, _ = max(holdings.values())
        holders = [member for member, (ballot, _, _) in holdings.items() if ballot == newest]
        if newest != NO_BALLOT and not deleted and not quorums.chooses(holders):
            behind.append(key)
    return behind, findings
