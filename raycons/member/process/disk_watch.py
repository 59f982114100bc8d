"""Monitors the free space on a member's disk, and frees the space of deleted data."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from raycons.member.shell import Shell
from raycons.store.rocks import RocksStore
from raycons.store.room import Left, Reserve, Room, one_at_a_time

log = logging.getLogger(__name__)

LOOK_S = 0.25
LOOK_AGAIN_S = 0.03  # while there is little: between two checks, clients must not fill the disk


async def watch_room(shell: Shell, root: Path, store: RocksStore) -> None:
    """Report the free space on the disk of `store` to the shell, while it serves.

    Also free the space of large deletions, and of all others if there is little. Members with the
    same `root` take turns.
    """
    loop = asyncio.get_running_loop()
    reserve = await loop.run_in_executor(None, Reserve, store.path)
    reclaiming: asyncio.Future[None] | None = None

    def look() -> tuple[Left, Callable[[], None] | None]:
        """What is left, and the work that would free more."""
        try:
            room = reserve.look()
        except OSError as error:
            log.warning("event=no-reserve path=%s error=%s", store.path, error)
            room = Room.SCARCE
        freeing = room is not Room.ENOUGH and (reclaiming is not None or store.has_garbage())
        left = Left(room, reserve.deletable_bytes(freeing=freeing), freeing)
        if reclaiming is not None:
            return left, None
        if room is Room.ENOUGH:
            return left, store.free_large_deletions if store.has_large_deletions() else None
        return left, store.reclaim if freeing else None

    while not shell.stopped:
        if reclaiming is not None and reclaiming.done():
            reclaiming = None
            store.trim_log()
        left, work = await loop.run_in_executor(None, look)
        shell.has_room(left)
        if work is not None:
            reclaiming = loop.run_in_executor(None, one_at_a_time, root, work)
        await asyncio.sleep(LOOK_AGAIN_S if left.room is Room.SCARCE or left.freeing else LOOK_S)
