"""Destroys an archive, but never that of a successor."""

from __future__ import annotations

import asyncio
import platform

from raycons.archive.core.claims import read_claims, wait_for_turn
from raycons.archive.core.takeover import destroy
from raycons.archive.running import liveness
from raycons.archive.running.tasks import Tasks
from raycons.archive.stores import open_bucket
from raycons.errors import ArchiveError


async def destroy_archive(name: str, url: str, token: str | None, timeout_s: float) -> bool:
    """Leave a tombstone, and delete the data; returns False if nothing there is to be destroyed.

    With the `token` of disks that were destroyed: only if their run is the latest. Without: once
    the owner has ended. Raises ArchiveError.
    """
    bucket, tasks = await asyncio.to_thread(open_bucket, url), Tasks()
    owner = (await read_claims(bucket)).latest
    if owner is None or (token not in (None, owner.token) and not owner.destroyed):
        return False
    if owner.cluster != name:
        raise ArchiveError(f"the archive {url} belongs to cluster {owner.cluster!r}, not {name!r}")
    if token is None and not owner.destroyed and not liveness.has_died_here(owner.token):
        await wait_for_turn(bucket, owner, tasks, tasks.now() + timeout_s, lambda _: None)
    return await destroy(bucket, owner, platform.node(), tasks)
