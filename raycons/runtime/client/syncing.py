"""Waits until a cluster's archive has everything that was committed before.

The client asks for an index that includes all of it, as a linearizable read does, and then waits at
a member until the archiver has reported that index. Both members belong to the same disks: a client
never connects to a cluster that was continued from the archive after the client was made.
"""

import asyncio
import contextlib
import logging
import math

from raycons.errors import ArchiveError, Unavailable, Unreachable
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import AwaitArchived, ReadLog

log = logging.getLogger(__name__)

ASK_S = 5.0  # between two attempts, because a request or its answer may be lost
PAUSE_S = 0.1
CAUSE_S = 1.0  # to learn why the time ran out


async def archived(client: AsyncClient, timeout_s: float | None = None) -> None:
    """As `sync`, after an answer to `client`; costs nothing in a cluster without an archive."""
    if client.has_archive:
        await sync(client, timeout_s)


async def sync(client: AsyncClient, timeout_s: float | None = None) -> None:
    """Return once the archive, if there is one, has all that is committed now.

    Raises ArchiveError after `timeout_s` (None: once the archive is so far behind that writes stop,
    too); ClusterLost if another cluster has continued from the archive.
    """
    deadline = math.inf if timeout_s is None else boottime() + timeout_s
    index: int | None = None
    cause, is_logged = "", False
    while (left_s := min(ASK_S, deadline - boottime())) > 0:
        try:
            if index is None:
                said = await client.inspect(archive=ReadLog(), timeout_s=left_s)
                if not client.has_archive:
                    return
                index = said["applied"]
            elif "archived" in await client.inspect(archive=AwaitArchived(index), timeout_s=left_s):
                return
            else:
                await asyncio.sleep(PAUSE_S)  # a new member, which does not know the archive yet
        except Unreachable:
            raise
        except Unavailable as error:
            cause = str(error) if index is None else ""
            if timeout_s is None and index is not None:
                trouble, is_too_late = await _trouble(client)
                if is_too_late:
                    raise _late_error("before the cluster stopped writing", trouble) from None
                if not is_logged:
                    log.warning("raycons is waiting for the cluster's archive: %s", trouble)
                    is_logged = True
    raise _late_error(f"within {timeout_s:g} s", cause or (await _trouble(client))[0])


async def _trouble(client: AsyncClient) -> tuple[str, bool]:
    """Why the archive is behind, and whether that is further than the cluster allows."""
    with contextlib.suppress(Unavailable):
        said = await client.inspect(timeout_s=CAUSE_S)
        link = said.get("archive")
        is_too_late = bool(link and said["archive_lag_s"] > link["max_lag_s"])
        return said.get("archive_trouble") or "it is slow", is_too_late
    return "no member is responding", False


def _late_error(when: str, cause: str) -> ArchiveError:
    return ArchiveError.timed_out(
        f"the archive did not confirm the latest writes {when}: {cause}; they are on the members' "
        "disks, and will be archived when possible"
    )
