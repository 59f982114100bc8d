"""Writes that can all be verified afterwards, and their audit.

Write number n of client c is one transaction with two puts:

    ledger/c/n = token of (c, n)       a key for this write only
    tally/c    = n                     one key for all of the client's writes

The store counts the puts on a key (its version) and records the revision of each. So the audit
finds:

    a lost write             an acknowledged ledger key is missing, or has another revision than its
                             acknowledgement
    a write applied twice    a ledger key has version 2, and the tally's version exceeds the number
                             of the client's ledger keys
    a partial write          the tally's version is lower than this number
    a refused write          a key exists, but the client was told that the write had no effect
    writes out of order      a client's later write, sent after the acknowledgement of an earlier
                             one, has the lower revision

A write with an unknown outcome may exist or not, but at most once.
"""

import hashlib
import re
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from raycons.aio import AsyncCluster
from raycons.errors import NotApplied, OutcomeUnknown
from raycons.lab.chaos.proofs import Proof, check_replicas_equal

LEDGER = "ledger/"
TALLY = "tally/"
_KEY = re.compile(r"ledger/(\d+)/(\d+)")

# The outcome of a write; for an acknowledged one it is the revision, which is positive.
UNKNOWN = 0
REFUSED = -1

MAX_EXAMPLES = 3  # the number of findings in a failed proof


class LedgerEntry(NamedTuple):
    """A ledger key in the store."""

    client: int
    number: int
    value: bytes
    version: int
    create_revision: int


class TallyEntry(NamedTuple):
    """A tally key in the store."""

    number: int
    version: int


def unique_value(client: int, number: int) -> bytes:
    """The unique 64 bytes of a client's write."""
    return hashlib.blake2b(b"%d/%d" % (client, number), digest_size=32).hexdigest().encode()


class Ledger:
    """The clients' record of their writes and the outcomes.

    Args:
        clients: their number.
        prefix: the prefix of all keys, different for each ledger in a cluster.
    """

    def __init__(self, clients: int, prefix: str = "") -> None:
        self.outcomes: list[list[int]] = [[] for _ in range(clients)]
        self.prefix = prefix

    async def write(self, cluster: AsyncCluster, client: int) -> bool:
        """Make the client's next write; returns whether it was acknowledged."""
        outcomes = self.outcomes[client]
        number = len(outcomes)
        outcomes.append(UNKNOWN)  # until there is an answer; this remains after a cancellation
        pairs = (
            (self._entry(client, number), unique_value(client, number)),
            (self._tally(client), b"%d" % number),
        )
        return await record_outcome(outcomes, lambda: self._commit(cluster, pairs))

    def _entry(self, client: int, number: int) -> str:
        return f"{self.prefix}{LEDGER}{client:03d}/{number:08d}"

    def _tally(self, client: int) -> str:
        return f"{self.prefix}{TALLY}{client:03d}"

    async def _commit(self, cluster: AsyncCluster, pairs: Sequence[tuple[str, bytes]]) -> int:
        """Set the keys in one transaction; returns its revision."""
        kv = cluster.kv()
        return (await kv.txn().then(*(kv.op.put(*pair) for pair in pairs)).commit()).revision

    async def proofs(self, cluster: AsyncCluster) -> list[Proof]:
        """Compare the clients' record with the cluster's state."""
        found = [entry async for entry in entries(cluster, self.prefix)]
        return audit(self.outcomes, found, await tallies(cluster, self.prefix))

    async def compare(self, cluster: AsyncCluster) -> Proof:
        return await check_replicas_equal(cluster)

    async def clear(self, cluster: AsyncCluster, others: Iterable[str]) -> None:
        """Delete all written keys, and the `others`, which have the same prefix."""
        await cluster.kv().delete_range(prefix=self.prefix)

    def count(self) -> tuple[int, int, int]:
        """The numbers of acknowledged, unknown and refused writes."""
        kinds = Counter(min(one, 1) for outcomes in self.outcomes for one in outcomes)
        return kinds[1], kinds[UNKNOWN], kinds[REFUSED]


async def record_outcome(outcomes: list[int], write: Callable[[], Awaitable[int]]) -> bool:
    """Make the last of these writes, and record its outcome; returns whether it succeeded."""
    try:
        outcomes[-1] = await write()
    except NotApplied:
        outcomes[-1] = REFUSED
    except OutcomeUnknown:
        pass
    return outcomes[-1] > 0


async def entries(cluster: AsyncCluster, prefix: str = "") -> AsyncIterator[LedgerEntry]:
    """All ledger keys, from linearizable reads at one revision."""
    async for entry in cluster.kv().scan(prefix + LEDGER):
        match = _KEY.fullmatch(entry.name.removeprefix(prefix))
        if match is not None:
            yield LedgerEntry(
                int(match[1]),
                int(match[2]),
                entry.value or b"",
                entry.version,
                entry.create_revision,
            )


async def tallies(cluster: AsyncCluster, prefix: str = "") -> dict[int, TallyEntry]:
    """The tallies of all clients."""
    found = await cluster.kv().range(prefix=prefix + TALLY)
    return {
        int(entry.name.removeprefix(prefix + TALLY)): TallyEntry(
            int(entry.value or b"-1"), entry.version
        )
        for entry in found
    }


def audit(
    outcomes: list[list[int]], found: Iterable[LedgerEntry], tallied: Mapping[int, TallyEntry]
) -> list[Proof]:
    """Compare the clients' record with the store.

    Args:
        outcomes: for each client and each of its writes, the revision, UNKNOWN or REFUSED.
        found: all ledger keys in the store.
        tallied: all tallies in the store.
    """
    seen = _find_ledger_errors(outcomes, found)
    disordered: list[str] = []
    for client, entries in enumerate(seen.there):
        for before, entry in pairwise(entries):
            if entry.create_revision <= before.create_revision:
                disordered.append(
                    f"write {entry.number} of client {client} is at revision "
                    f"{entry.create_revision}, the one before it at {before.create_revision}"
                )
        there = len(entries)
        newest = entries[-1].number if entries else -1
        tally = tallied.get(client, TallyEntry(-1, 0))
        if tally.version > there:
            seen.twice.append(
                f"client {client} has {there} writes, and its tally was put {tally.version} times"
            )
        elif tally.version < there or (tally.number != newest and not disordered):
            seen.lost.append(
                f"client {client} has {there} writes up to {newest}, and its tally was put "
                f"{tally.version} times, last to {tally.number}"
            )
    order = proof("each client's writes are in order", disordered, "revisions rise")
    return [*_entry_proofs(outcomes, seen), order]


def entry_proofs(outcomes: list[list[int]], found: Iterable[LedgerEntry]) -> list[Proof]:
    """The proofs that need only the ledger keys; the arguments are as for `audit`."""
    return _entry_proofs(outcomes, _find_ledger_errors(outcomes, found))


class _LedgerFindings(NamedTuple):
    """The errors in ledger keys, and the existing keys of each client in their order."""

    lost: list[str]
    twice: list[str]
    foreign: list[str]
    there: list[list[LedgerEntry]]


def _find_ledger_errors(outcomes: list[list[int]], found: Iterable[LedgerEntry]) -> _LedgerFindings:
    present: dict[tuple[int, int], LedgerEntry] = {(one.client, one.number): one for one in found}
    seen = _LedgerFindings([], [], [], [[] for _ in outcomes])
    for client, results in enumerate(outcomes):
        for number, outcome in enumerate(results):
            name = f"write {number} of client {client}"
            entry = present.pop((client, number), None)
            if entry is None:
                if outcome > 0:
                    seen.lost.append(f"{name}, acknowledged at revision {outcome}, is missing")
                continue
            seen.there[client].append(entry)
            if outcome == REFUSED:
                seen.foreign.append(f"{name} is there, though it was refused")
            if outcome > 0 and entry.create_revision != outcome:
                seen.lost.append(
                    f"{name}, acknowledged at revision {outcome}, is at {entry.create_revision}"
                )
            if entry.value != unique_value(client, number):
                seen.lost.append(f"{name} holds a different value")
            if entry.version != 1:
                seen.twice.append(f"{name} was applied {entry.version} times")
    seen.foreign.extend(
        f"write {number} of client {client} was never made" for client, number in present
    )
    return seen


def _entry_proofs(outcomes: list[list[int]], seen: _LedgerFindings) -> list[Proof]:
    acknowledged = sum(one > 0 for results in outcomes for one in results)
    return [
        proof("every acknowledged write is present", seen.lost, f"{acknowledged:,} writes"),
        proof("nothing was applied twice", seen.twice, "every key has version 1"),
        proof("nothing refused or foreign is present", seen.foreign, "none"),
    ]


def proof(claim: str, findings: list[str], good: str) -> Proof:
    """A claim that holds if there are no `findings`; its detail is then `good`."""
    if not findings:
        return Proof(claim, True, good)
    rest = f"; and {len(findings) - MAX_EXAMPLES:,} more" if len(findings) > MAX_EXAMPLES else ""
    return Proof(claim, False, "; ".join(findings[:MAX_EXAMPLES]) + rest)
