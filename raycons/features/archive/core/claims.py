"""Who owns an archive: the run with the highest claim.

A new run claims the next number, then lists. A run writes an object, then checks that the next
claim is absent; only then is the object archived. So either the old run sees the claim, or the new
run sees the object: phase 1 of Paxos, with the bucket as the only acceptor.

Claims are never deleted, so fencing does not depend on anything that is. Heartbeats are only a
courtesy: they keep a second cluster from superseding one that lives.
"""

import contextlib
import math
from collections.abc import Callable
from typing import NamedTuple

import msgspec

from raycons.errors import ArchiveError, ArchiveHeld
from raycons.features.archive.core import format
from raycons.features.archive.core.contract import Bucket, Runtime
from raycons.features.archive.core.format import Claim, Heartbeat

HEARTBEAT_S = 12.0  # a run writes something at least this often
SILENCE_S = 25.0  # a run that has written nothing for this time counts as dead
LOOK_S = 1.0  # between two looks at a run that may live
OUTAGE_S = 8.0  # a look that takes this much longer than the fastest has met an outage
ATTEMPTS = 4  # of a write whose answer is lost


class Superseded(ArchiveError):
    """Another run owns the archive, so this one must stop for good."""


class Claims(NamedTuple):
    """What the claims of an archive say."""

    latest: Claim | None  # None: the archive is empty
    begun: int  # the newest run of the latest claim's cluster that had data; 0: none

    @property
    def living(self) -> Claim | None:
        """The latest claim, unless its cluster was destroyed."""
        return None if self.latest is None or self.latest.destroyed else self.latest

    @property
    def next_run(self) -> int:
        """The number for a new claim."""
        return 1 if self.latest is None else self.latest.run + 1


async def read_claims(bucket: Bucket) -> Claims:
    """The present claims. Raises ArchiveError, and never takes a failure for an empty archive."""
    claimed, begun = format.newest_runs(await bucket.list(format.CLAIMS))
    if not claimed and (left := format.objects_of_runs(await bucket.list())):
        claimed, begun = format.newest_runs(await bucket.list(format.CLAIMS))  # a rival's, by now
        if not claimed:
            raise format.damaged(bucket.url, f"it has {left[-1].name}, but no claims")
    if begun > claimed:
        raise format.damaged(bucket.url, f"{format.claim_name(begun)} is missing")
    if not claimed:
        return Claims(None, 0)
    latest = await read_claim(bucket, claimed)
    return Claims(latest, begun if begun >= latest.since and not latest.destroyed else 0)


async def read_claim(bucket: Bucket, run: int) -> Claim:
    """The claim of a run that must have one. Raises ArchiveError."""
    stored = await bucket.get(format.claim_name(run))
    if stored is None:
        raise format.damaged(bucket.url, f"{format.claim_name(run)} is missing")
    return format.decode_claim(stored, bucket.url, run)


async def write_claim(bucket: Bucket, claim: Claim) -> bool:
    """Claim a run; returns False if a rival was faster. Raises ArchiveError."""
    name, content = format.claim_name(claim.run), format.encode_json(claim)
    for left in reversed(range(ATTEMPTS)):
        try:
            await bucket.create(name, content)
            # Its answer does not count: a library may repeat the request, and then meets its own
            # object. The second write tests the store, on whose refusal everything rests.
            if await bucket.get(name) != content:
                return False
            is_repeatable = await bucket.create(name, content)
        except ArchiveError:
            if not left:
                raise
            continue
        if is_repeatable:
            raise ArchiveError(
                f'{bucket.url} cannot hold an archive: it overwrote an object despite an "if '
                'absent" condition, so two clusters could both own it; use a store with '
                "conditional writes, such as S3, GCS, Azure or a recent MinIO"
            )
        break
    return True


async def check_claim(bucket: Bucket, claim: Claim) -> None:
    """Return only if no later run had claimed the archive when this call began.

    Raises Superseded if one has, and ArchiveError if the bucket does not show it.
    """
    following = await bucket.get(format.claim_name(claim.run + 1))
    if following is not None:
        raise _superseded(bucket.url, claim, following)
    # "Absent" is also what an unmounted folder says, or a bucket that somebody has emptied.
    own = await bucket.get(format.claim_name(claim.run))
    if own is None:
        raise ArchiveError(
            f"{format.claim_name(claim.run)} is missing in {bucket.url}: the archive was deleted, "
            "or its folder is no longer mounted"
        )
    if own != format.encode_json(claim):
        raise _superseded(bucket.url, claim, own)


def _superseded(url: str, claim: Claim, stored: bytes) -> Superseded:
    what = "another cluster has claimed"
    with contextlib.suppress(msgspec.MsgspecError, UnicodeError):
        other = msgspec.json.decode(stored, type=Claim)
        what = f"a program on {other.hostname} has {'destroyed' if other.destroyed else 'claimed'}"
    return Superseded(
        f"cluster {claim.cluster!r} has stopped permanently: {what} its archive {url}; writes "
        "that this cluster had not yet archived are not in it"
    )


async def wait_for_turn(
    bucket: Bucket,
    owner: Claim,
    runtime: Runtime,
    deadline: float,
    waits: Callable[[Claim], None],
) -> None:
    """Return once the run of `owner` has ended, or is silent; `waits` is called if that takes time.

    Silence is judged by objects that do not change, because the clocks of hosts differ. Raises
    ArchiveHeld at the deadline.
    """
    seen, since, changes = None, runtime.now(), -1
    fastest_s = math.inf
    while True:
        asked_at = runtime.now()
        heartbeat = await read_heartbeat(bucket, owner)
        if heartbeat.ended:
            return
        signs = heartbeat, sorted(await bucket.list(format.run_folder(owner.run)))
        took_s = runtime.now() - asked_at
        fastest_s = min(fastest_s, took_s)
        if took_s > fastest_s + OUTAGE_S:
            since = runtime.now()  # the owner could not write either, so its silence shows nothing
        if signs != seen:
            seen, since, changes = signs, runtime.now(), changes + 1
        if asked_at - since >= SILENCE_S:
            return
        if runtime.now() >= deadline:
            raise _held(bucket.url, owner, lives=changes > 0)
        waits(owner)
        await runtime.sleep(LOOK_S)


async def read_heartbeat(bucket: Bucket, claim: Claim) -> Heartbeat:
    """The last heartbeat of a run; one that says nothing if there is none, or it is damaged."""
    stored = await bucket.get(format.heartbeat_name(claim.run))
    try:
        return msgspec.json.decode(stored or b"", type=Heartbeat)
    except msgspec.MsgspecError, UnicodeError:
        return Heartbeat(0.0)


def _held(url: str, owner: Claim, *, lives: bool) -> ArchiveHeld:
    if lives:
        return ArchiveHeld.timed_out(
            f"cluster {owner.cluster!r} runs on {owner.hostname}, and owns the archive {url}: stop "
            "it there, or connect to it; `raycons restore` makes a copy without disturbing it"
        )
    return ArchiveHeld.timed_out(
        f"cluster {owner.cluster!r} on {owner.hostname} owns the archive {url}, and did not shut "
        f"down cleanly. It is considered dead after {SILENCE_S:.0f} s of silence: use a longer "
        "timeout"
    )
