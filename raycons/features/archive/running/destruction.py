"""Destroys an archive, but never that of a successor."""

import platform
from collections.abc import Mapping

from raycons.errors import ArchiveError
from raycons.features.archive.core.claims import read_claims, wait_for_turn
from raycons.features.archive.core.takeover import destroy
from raycons.features.archive.running import liveness
from raycons.features.archive.running.tasks import Tasks
from raycons.features.archive.stores import reach_bucket


async def destroy_archive(
    name: str,
    url: str,
    token: str | None,
    timeout_s: float,
    offered: Mapping[str, str] | None = None,
) -> bool:
    """Leave a tombstone, and delete the data; returns False if nothing there is to be destroyed.

    With the `token` of disks that were destroyed: only if their run is the latest. In any case only
    once that run has ended, because the disks may have been a copy of its volumes. Raises
    ArchiveError.
    """
    bucket, tasks = await reach_bucket(url, offered), Tasks()
    owner = (await read_claims(bucket)).latest
    if owner is None or (token not in (None, owner.token) and not owner.destroyed):
        return False
    if owner.cluster != name:
        raise ArchiveError(f"the archive {url} belongs to cluster {owner.cluster!r}, not {name!r}")
    if not (owner.destroyed or owner.moved_to or liveness.has_died_here(owner.token)):
        await wait_for_turn(bucket, owner, tasks, tasks.now() + timeout_s, lambda _: None)
    return await destroy(bucket, owner, platform.node(), tasks)
