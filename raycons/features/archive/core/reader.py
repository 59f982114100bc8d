"""Reads the archived state: the newest snapshot, and then the entries that follow it."""

from collections.abc import Callable, Sequence
from typing import Protocol

from msgspec.structs import replace

from raycons.consensus.contract import Entry
from raycons.errors import ArchiveCorrupt, ArchiveError
from raycons.features.archive.core import format
from raycons.features.archive.core.chain import Chain, newest_chain
from raycons.features.archive.core.claims import read_claims, read_heartbeat
from raycons.features.archive.core.contract import Bucket, Listed
from raycons.features.archive.core.format import (
    Claim,
    Dated,
    Heartbeat,
    Part,
    Segment,
    Snapshot,
    Stored,
    StoredObject,
)

LISTINGS = 5  # a run that lives deletes objects while a copy is made


class Sink(Protocol):
    """Builds the state."""

    async def begin(self, snapshot: Snapshot) -> None:
        """Begin with an empty state, also after earlier calls."""

    async def add(self, pieces: Sequence[bytes]) -> None:
        """Add records of the snapshot."""

    async def apply(self, entries: Sequence[Entry]) -> None:
        """Apply the next entries."""


async def find_chain(bucket: Bucket, claim: Claim) -> Chain | None:
    """The present chain of the cluster of `claim`; None if that never had data."""
    claims = await read_claims(bucket)  # before the objects: a run begins after its first one
    if claims.living is None or claims.living.since != claim.since:
        raise ArchiveError(f"the cluster in the archive {bucket.url} was destroyed just now")
    heartbeat = await read_heartbeat(bucket, replace(claim, run=claims.begun))
    objects = format.objects_of_runs(await bucket.list())
    chain = newest_chain(objects, claim.since, claims.begun, bucket.url)
    if chain is not None:
        check_end(bucket.url, chain, claims.begun, heartbeat)
    return chain


def check_end(url: str, chain: Chain, run: int, heartbeat: Heartbeat) -> None:
    """Raise ArchiveCorrupt if an earlier heartbeat of `run` names entries that the chain lacks."""
    if chain.newest.run == run and chain.newest.last < heartbeat.archived:
        raise format.damaged(
            url,
            f"the segments after entry {chain.newest.last} are missing, as "
            f"{format.heartbeat_name(run)} shows (deleting that accepts their loss)",
        )


async def read_last(bucket: Bucket, claim: Claim, chain: Chain) -> Dated:
    """The identity of the chain's last entry, and when it was archived."""
    return await _read(bucket, claim, chain.newest.name, Dated)


async def read_chain(
    bucket: Bucket, claim: Claim, chain: Chain, sink: Sink, progress: Callable[[int, int], None]
) -> Dated:
    """Give the state to `sink`; returns as `read_last`. Raises ArchiveError.

    `progress` gets the bytes that were read, and how many there are.
    """
    snapshot = await _read(bucket, claim, chain.snapshot.name, Snapshot)
    run, index = chain.snapshot.run, chain.snapshot.last
    sizes = {each.name: each.size_bytes for each in chain.parts}
    names = [format.part_name(run, index, snapshot.copy, n) for n in range(snapshot.parts)]
    parts = [Listed(name, sizes.get(name, 0)) for name in names]
    following = [Listed(each.name, each.size_bytes) for each in chain.following]
    done, total = 0, sum(each.size_bytes for each in (*parts, *following))
    bucket.prefetch([*parts, *following])
    await sink.begin(snapshot)
    for name, size_bytes in parts:
        await sink.add((await _read(bucket, claim, name, Part)).pieces)
        progress(done := done + size_bytes, total)
    await sink.add(snapshot.pieces)
    last = Dated(name=snapshot.name, uuid=claim.uuid, last=snapshot.last, made_at=snapshot.made_at)
    for stored in chain.following:
        last = await _follow(bucket, claim, stored, last, sink)
        progress(done := done + stored.size_bytes, total)
    return last


async def _follow(bucket: Bucket, claim: Claim, stored: Stored, last: Dated, sink: Sink) -> Dated:
    if stored.kind == "from":
        return await _read(bucket, claim, stored.name, Dated)
    segment = await _read(bucket, claim, stored.name, Segment)
    entries = [entry for entry in segment.entries if entry.index > last.last.index]
    if [entry.index for entry in entries] != [*range(last.last.index + 1, stored.last + 1)]:
        raise format.damaged(
            bucket.url, f"{stored.name} does not contain the entries that its name indicates"
        )
    await sink.apply(entries)
    return segment


async def read_copy(
    bucket: Bucket, claim: Claim, sink: Sink, progress: Callable[[int, int], None]
) -> Dated | None:
    """As `read_chain`, without owning the archive; None if it has no data."""
    for left in reversed(range(LISTINGS)):
        try:
            chain = await find_chain(bucket, claim)
            return None if chain is None else await read_chain(bucket, claim, chain, sink, progress)
        except ArchiveCorrupt:
            if not left:
                raise
    raise AssertionError("unreachable")


async def _read[Content: StoredObject](
    bucket: Bucket, claim: Claim, name: str, kind: type[Content]
) -> Content:
    stored = await bucket.get(name)
    if stored is None:
        raise format.damaged(bucket.url, f"{name} is missing")
    return format.decode(stored, kind, bucket.url, name, claim.uuid)
