"""Begins a run: on whole disks, on the state in the archive, or as a new cluster.

    read the claims -> resume the members, which serve nobody yet -> wait for the owner to end
        -> claim -> wait for slow hosts -> list -> do the disks include the archive's last entry?
               yes: record the run on them, and write a `from`                      resumed
               no:  set them aside, load the archive into new members, snapshot     continued
               the archive never had data, and there are no disks                   created

Every start claims a number, also on whole disks: a copy of a volume looks whole, too. The members
serve only when the run's first object is archived. Otherwise a second start from the archive would
hand out the revisions and tokens of the first again.
"""

import enum
from functools import partial
from typing import NamedTuple, Protocol

from msgspec import UNSET
from msgspec.structs import replace

from raycons.errors import ArchiveCorrupt, ArchiveError, ArchiveHeld
from raycons.features.archive.core import format
from raycons.features.archive.core.chain import Chain
from raycons.features.archive.core.claims import (
    ATTEMPTS,
    Claims,
    Superseded,
    check_claim,
    read_claim,
    read_claims,
    read_heartbeat,
    wait_for_turn,
    write_claim,
)
from raycons.features.archive.core.contract import Bucket, Full, Runtime, Source
from raycons.features.archive.core.format import Claim, Position
from raycons.features.archive.core.reader import Sink, find_chain, read_chain, read_last
from raycons.features.archive.core.writer import Sizes, Writer, continues
from raycons.runtime.member.protocol import LogTail
from raycons.runtime.member.serving.archiving import Link

NOTHING = Position(0, 0, None)
_MOVED = "raycons.ArchiveSettings({!r}, moved=True), or --archive-moved"


class Request(NamedTuple):
    """Who wants the archive."""

    cluster: str
    hostname: str
    uuid: str  # for the case that the cluster is new
    deadline: float  # for the wait for another owner
    moved: bool = False  # the user says that the archive has another address than before
    sizes: Sizes = Sizes()
    server: str = ""  # see Bucket


class Disks(NamedTuple):
    """What the hosts have of a cluster of the name."""

    uuid: str  # "": unreadable
    link: Link | None  # the newest of any member; None: it has had no archive, or none answers
    is_whole: bool  # enough members run to elect a leader


class Fallback(enum.Enum):
    """When a start may give up on disks that are not whole."""

    NEVER = "the archive has no data"
    AFTER_A_WAIT = "slow hosts may have the last entries, which the archive lacks"
    AT_ONCE = "the last run ended in order"


class Members(NamedTuple):
    """A cluster with a leader."""

    source: Source
    settings: str  # in JSON


class Hosts(Protocol):
    """The hosts of the new run."""

    async def resume(self, fallback: Fallback) -> Disks | None:
        """Start the members whose stores are here; None if there is no trace of the cluster.

        Raises MembersMissing for disks that are not whole, as far as `fallback` demands it.
        """

    async def resumed(self) -> Members:
        """The members that `resume` has started."""

    async def keep(self, claim: Claim) -> None:
        """Record on the disks of these members that they belong to the run of `claim`."""

    async def set_aside(self) -> None:
        """End the members, and move their stores out of the way."""

    def sink(self) -> Sink:
        """Takes the state for `found`."""

    async def found(self, claim: Claim, *, is_loaded: bool) -> Members:
        """Create members for the run of `claim`: with the state in the sink, or empty."""

    def is_dead(self, owner: Claim) -> bool:
        """Whether this host knows that the run of `owner` has ended, and so need not wait."""

    def waits(self, owner: Claim) -> None:
        """The start waits for the run of `owner` to end."""

    def claimed(self, claim: Claim) -> None:
        """The run has a number."""

    def reads(self, done_bytes: int, total_bytes: int) -> None:
        """How much of the archive is read."""


class Origin(enum.StrEnum):
    """Where the state of a run came from."""

    CREATED = "created"
    RESUMED = "resumed"
    CONTINUED = "continued"


class Started(NamedTuple):
    """A run that serves."""

    writer: Writer
    origin: Origin
    as_of: float = 0.0  # if it was continued: when its last entry was archived, since 1970


async def start_run(bucket: Bucket, request: Request, hosts: Hosts, runtime: Runtime) -> Started:
    """Make a cluster the owner of the archive. Raises ArchiveError, and what `hosts` raises."""
    claims = await read_claims(bucket)
    _refuse_address(bucket.url, claims.living, request)
    fallback = Fallback.NEVER
    if claims.living is not None and claims.begun:
        is_complete = (await read_heartbeat(bucket, claims.living)).complete
        fallback = Fallback.AT_ONCE if is_complete else Fallback.AFTER_A_WAIT
    # Slow hosts are awaited last, so that the wait for the owner counts for both.
    disks = await hosts.resume(Fallback.NEVER if fallback is Fallback.NEVER else Fallback.AT_ONCE)
    claim = await _acquire(bucket, request, disks, hosts, runtime)
    hosts.claimed(claim)
    writer = Writer(bucket, claim, runtime, request.sizes)
    try:
        is_whole = disks is not None and disks.is_whole
        if not is_whole and (disks is not None or fallback is Fallback.AFTER_A_WAIT):
            disks = await hosts.resume(fallback) or disks  # also hosts that have joined meanwhile
            _refuse_another(bucket.url, Claims(claim, claims.begun), request, disks)
        return await _begin(bucket, writer, disks, hosts)
    except ArchiveCorrupt:
        await writer.end()
        await check_claim(bucket, claim)  # a successor deletes objects, which is no damage
        raise
    except Exception:
        await writer.end()
        raise


async def _begin(bucket: Bucket, writer: Writer, disks: Disks | None, hosts: Hosts) -> Started:
    claim = writer.claim
    chain = await find_chain(bucket, claim)
    await check_claim(bucket, claim)  # so the chain is of earlier runs, and nothing is in vain
    if disks is not None and disks.is_whole:
        members = await hosts.resumed()
        if chain is None or not (await read_claims(bucket)).begun:
            # No run has confirmed anything. The members may be serving, and must not wait for this
            # archive unless it has their state.
            await writer.begin(*members, None, NOTHING, partial(hosts.keep, claim))
            return Started(writer, Origin.RESUMED)
        last = (await read_last(bucket, claim, chain)).last
        tail = await members.source.tail(last.index, 1)
        if _includes(disks, tail, chain, last):
            await hosts.keep(claim)
            # A log that begins after the archive's end may be of a start from the archive that was
            # interrupted, and has skipped numbers which the archive does not show yet.
            await writer.begin(*members, chain if tail.compacted <= last.index else None, last)
            return Started(writer, Origin.RESUMED)
        if disks.link is None or disks.link.url != bucket.url:
            theirs = f"the archive {disks.link.url}" if disks.link else "no archive"
            raise ArchiveError(  # so they may also have what this archive lacks
                f"the disks of cluster {claim.cluster!r} belong to {theirs}, and are missing data "
                f"that {bucket.url} has: move them away to resume from the archive"
            )
    as_of = 0.0
    if chain is not None:
        as_of = (await read_chain(bucket, claim, chain, hosts.sink(), hosts.reads)).made_at
    if disks is not None:
        await hosts.set_aside()
    await writer.begin(*await hosts.found(claim, is_loaded=chain is not None), None, NOTHING)
    return Started(writer, Origin.CREATED if chain is None else Origin.CONTINUED, as_of)


def _includes(disks: Disks, tail: LogTail, chain: Chain, last: Position) -> bool:
    """Whether the disks have everything that is archived.

    The disks of an earlier run may be longer, but with other entries. Those of the chain's run, or
    a later one, had all that came before that run; so they can only be too short, or have filled
    the rest with the entries of their own elections since.
    """
    if disks.link is None or disks.link.run < chain.newest.run:
        return False
    return continues(tail, last)


async def _acquire(
    bucket: Bucket, request: Request, disks: Disks | None, hosts: Hosts, runtime: Runtime
) -> Claim:
    """Claim the next run, once the present owner has ended."""
    while True:
        claims = await read_claims(bucket)
        _refuse_another(bucket.url, claims, request, disks)
        owner = claims.living
        if owner is not None and not hosts.is_dead(owner):
            await wait_for_turn(bucket, owner, runtime, request.deadline, hosts.waits)
        linked = disks.link.serial if disks and disks.link else 0
        # A claim repeats the identity of the one before, even if that run never had data: it may
        # begin at any moment until this claim is written.
        claim = Claim(
            version=format.VERSION,
            run=claims.next_run,
            token=f"{runtime.random():016x}",
            cluster=request.cluster,
            uuid=owner.uuid if owner else disks.uuid if disks else request.uuid,
            url=bucket.url,
            since=owner.since if owner else claims.next_run,
            hostname=request.hostname,
            made_at=runtime.date(),
            serial=max(claims.next_run, linked + 1, owner.serial + 1 if owner else 0),
            adopted=owner.adopted if owner else disks is not None,
            server=request.server or UNSET,
        )
        if await write_claim(bucket, claim):
            return claim
        if runtime.now() >= request.deadline:
            raise ArchiveHeld.timed_out(
                f"another cluster has just claimed the archive {bucket.url}"
            )


def _refuse_address(url: str, owner: Claim | None, request: Request) -> None:
    """Raise ArchiveError unless this is the present address of the requested cluster's archive."""
    name, moved = request.cluster, _MOVED.format(url)
    if owner is not None and owner.cluster != name:
        raise ArchiveError(
            f"the archive {url} belongs to cluster {owner.cluster!r}, not {name!r}: give each "
            f"cluster its own address; `raycons restore {url} --name {name}` makes a copy"
        )
    if owner is not None and owner.moved_to not in ("", url):  # the cluster may be running there
        raise ArchiveError(
            f"the archive {url} has moved to {owner.moved_to}: use that address; to move it back, "
            "first delete all objects at this one"
        )
    if owner is not None and not request.moved and (origin := _other_place(url, owner, request)):
        raise ArchiveError(
            f"the archive {url} was written at {origin}. If it has moved, and no cluster will use "
            f"the old address again, start once with {moved}. If it is a copy, `raycons restore "
            f"{url} --name NAME` makes a cluster with its own identity"
        )


def _other_place(url: str, owner: Claim, request: Request) -> str:
    """Where `owner` has written its claim; "" if that is where it is read now."""
    if owner.url != url:
        return owner.url
    if owner.server not in (UNSET, request.server):
        return f"{owner.server}, and is read at {request.server}"
    return ""


def _refuse_another(url: str, claims: Claims, request: Request, disks: Disks | None) -> None:
    """Raise ArchiveError unless archive, request and disks are of one cluster."""
    owner, name, moved = claims.living, request.cluster, _MOVED.format(url)
    _refuse_address(url, owner, request)
    if disks is None:
        if owner is not None and owner.adopted and not claims.begun:
            raise ArchiveError(  # nothing would stop that cluster, and this one would be empty
                f"cluster {name!r} on {owner.hostname} has not finished its first snapshot in "
                f"{url}: start it with the archive on its disks. If the disks are permanently "
                f"lost, `raycons down --name {name} --destroy --archive {url}` frees the address"
            )
        return
    if owner is not None and disks.uuid not in ("", owner.uuid):
        raise ArchiveError(
            f"the archive {url} belongs to a cluster {name!r} with uuid {owner.uuid}, and the "
            f"disks here to another, {disks.uuid}: use another address for these, or destroy them "
            "to resume from the archive; nothing was changed"
        )
    if disks.link is None or request.moved:
        return
    if claims.latest is not None and claims.latest.destroyed and claims.latest.uuid == disks.uuid:
        raise ArchiveError(
            f"cluster {name!r} was destroyed by a program on {claims.latest.hostname}, according "
            f"to its archive {url}: destroy it here, too; or revive these disks with {moved}"
        )
    if disks.link.url != url or disks.link.run >= claims.next_run:
        raise ArchiveError(
            f"the disks of cluster {name!r} belong to run {disks.link.run} of the archive "
            f"{disks.link.url}, which {url} does not have: is the address mistyped, or its folder "
            f"not mounted? If the old archive is permanently lost, start once with {moved}"
        )


async def rejoin_run(
    bucket: Bucket, link: Link, members: Members, runtime: Runtime, sizes: Sizes
) -> Writer | None:
    """Go on with the run of `link`, in place of a lost archiver; None if it never began."""
    claim = await read_claim(bucket, link.run)
    if claim.token != link.token:
        raise Superseded(f"another cluster has claimed the archive {bucket.url}")
    if claim.server not in (UNSET, bucket.server):
        raise ArchiveError(
            f"the archive {bucket.url} is at {claim.server}, but the settings on Ray's head now "
            f"point to {bucket.server}"
        )
    await check_claim(bucket, claim)
    chain = await find_chain(bucket, claim)
    if chain is None or chain.newest.run < claim.run:
        return None
    last = (await read_last(bucket, claim, chain)).last
    writer = Writer(bucket, claim, runtime, sizes)
    try:
        await writer.begin(*members, chain, last)
    except Exception:
        writer.abandon()
        raise
    return writer


async def mark_moved(former: Bucket, present: Claim, runtime: Runtime) -> None:
    """Add a claim at the cluster's former address, which names the present one.

    Otherwise a start there would make a second cluster with the same identity. Raises ArchiveError.
    """
    for _ in range(ATTEMPTS):
        owner = (await read_claims(former)).living
        if owner is None or owner.uuid != present.uuid or owner.moved_to:
            return
        if owner.token == present.token:  # another name of the same folder
            return
        marker = replace(owner, run=owner.run + 1, token=f"{runtime.random():016x}")
        marker = replace(marker, hostname=present.hostname, made_at=present.made_at)
        if await write_claim(former, replace(marker, moved_to=present.url)):
            return
    raise ArchiveError(f"other clusters keep claiming {former.url}")


async def destroy(bucket: Bucket, owner: Claim, hostname: str, runtime: Runtime) -> bool:
    """Follow the run of `owner` with a tombstone, and delete the data; False if it has a successor.

    The tombstone fences that run like any claim, and tells disks that were away what happened.
    """
    if not owner.destroyed:
        owner = replace(owner, run=owner.run + 1, token=f"{runtime.random():016x}", destroyed=True)
        owner = replace(owner, hostname=hostname, made_at=runtime.date())
        if not await _write_tombstone(bucket, owner):
            return False
    objects = format.objects_of_runs(await bucket.list())
    await bucket.delete([each.name for each in objects if each.run < owner.run])
    return True


async def _write_tombstone(bucket: Bucket, tombstone: Claim) -> bool:
    try:
        return await write_claim(bucket, tombstone)
    except Full:  # only a heartbeat may go before the tombstone is there
        await bucket.delete([format.heartbeat_name(tombstone.run - 1)])
        return await write_claim(bucket, tombstone)
