"""What an archive shows of itself, for people. This only reads: a listing, and a few objects.

Whether the owner lives is judged here by the clocks of two hosts, which no decision may rely on.
"""

import contextlib
from collections.abc import Callable, Sequence
from typing import Literal

import msgspec

from raycons.errors import ArchiveCorrupt, ArchiveError
from raycons.features.archive.core import format
from raycons.features.archive.core.chain import newest_chain
from raycons.features.archive.core.claims import SILENCE_S, read_claims, read_heartbeat
from raycons.features.archive.core.contract import Bucket, Runtime
from raycons.features.archive.core.format import BatchSummary, Claim, Stored, Summary
from raycons.features.archive.core.reader import LISTINGS, check_end, read_last

SECOND_LOOK_S = 2.0  # a run that writes a long snapshot has no dated object to show

Owner = Literal["running", "stopped", "silent", "dead", "moved", "destroyed"]


class StoredStatus(msgspec.Struct, frozen=True, kw_only=True):
    """An archive, as anybody who can read it finds it. Times are seconds since 1970."""

    url: str
    cluster: str
    uuid: str
    run: int
    hostname: str  # of the latest claim
    # stopped: in order; silent: it has written nothing for long; dead: this host knows that
    owner: Owner
    complete: bool  # the owner has stopped with all its writes archived
    moved_to: str
    written_at: float  # of any object
    data_at: float | None  # of the last entry; None: the archive has no data, or is damaged
    size_bytes: int
    objects: int
    format: int
    trouble: str  # what keeps a cluster from continuing, as far as the names of objects show it
    # None: the archive has no summary, as those of releases before 0.3.0
    batches: tuple[BatchSummary, ...] | None
    batch_count: int | None  # `batches` may have only some
    batches_at: float | None


async def read_status(
    bucket: Bucket, runtime: Runtime, is_dead: Callable[[Claim], bool] = lambda claim: False
) -> StoredStatus:
    """The status. Raises ArchiveError, also if there is no archive."""
    for _ in range(LISTINGS):  # a run that lives deletes objects meanwhile
        status, claim, objects = await _look(bucket, runtime)
        if not status.trouble:
            break
    if status.owner in ("running", "silent") and is_dead(claim):
        return msgspec.structs.replace(status, owner="dead")
    if status.owner == "silent":
        await runtime.sleep(SECOND_LOOK_S)
        now = format.objects_of_runs(await bucket.list(format.run_folder(claim.run)))
        if now != [each for each in objects if each.run == claim.run]:
            return msgspec.structs.replace(status, owner="running", written_at=runtime.date())
    return status


async def _look(bucket: Bucket, runtime: Runtime) -> tuple[StoredStatus, Claim, list[Stored]]:
    claim, begun = await read_claims(bucket)
    if claim is None:
        raise ArchiveError(f"there is no archive at {bucket.url}")
    heartbeat = await read_heartbeat(bucket, claim)
    of_begun = await read_heartbeat(bucket, msgspec.structs.replace(claim, run=begun))
    listing = await bucket.list()
    objects = format.objects_of_runs(listing)
    data_at, summary, trouble = None, None, ""
    if not claim.destroyed:
        summary = await _newest_summary(bucket, claim, objects)
        try:
            if chain := newest_chain(objects, claim.since, begun, bucket.url):
                check_end(bucket.url, chain, begun, of_begun)
                data_at = (await read_last(bucket, claim, chain)).made_at
        except ArchiveCorrupt as error:
            trouble = str(error)
    written_at = max(claim.made_at, heartbeat.made_at, data_at or 0.0)
    owner: Owner = "running" if runtime.date() - written_at < SILENCE_S else "silent"
    if claim.destroyed or claim.moved_to or heartbeat.ended:
        owner = "destroyed" if claim.destroyed else "moved" if claim.moved_to else "stopped"
    status = StoredStatus(
        url=bucket.url,
        cluster=claim.cluster,
        uuid=claim.uuid,
        run=claim.run,
        hostname=claim.hostname,
        owner=owner,
        complete=heartbeat.ended and heartbeat.complete,
        moved_to=claim.moved_to,
        written_at=written_at,
        data_at=data_at,
        size_bytes=sum(each.size_bytes for each in listing),
        objects=len(listing),
        format=claim.version,
        trouble=trouble,
        batches=None if summary is None else summary.batches,
        batch_count=None if summary is None else summary.count,
        batches_at=None if summary is None else summary.made_at,
    )
    return status, claim, objects


async def _newest_summary(
    bucket: Bucket, claim: Claim, objects: Sequence[Stored]
) -> Summary | None:
    """It may be of an earlier run: the latest one may have failed before it served."""
    for each in reversed(objects):
        if each.kind == "summary" and each.run >= claim.since:
            with contextlib.suppress(msgspec.MsgspecError, UnicodeError):
                return msgspec.json.decode(await bucket.get(each.name) or b"", type=Summary)
    return None
