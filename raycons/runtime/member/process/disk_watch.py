"""Monitors a member's files and the free space on its disk, and frees the space of deleted data."""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from raycons.runtime.member.shell import EngineRunner
from raycons.runtime.store.directory import IDENTITY
from raycons.runtime.store.free_space import FreeSpace, SpaceLevel, SpaceReserve, run_exclusively
from raycons.runtime.store.rocks import RocksStore

log = logging.getLogger(__name__)

POLL_S = 0.25
POLL_AGAIN_S = 0.03  # while there is little: between two checks, clients must not fill the disk
FILES_POLL_S = 2.0


async def monitor_files(shell: EngineRunner, folder: Path, store: RocksStore) -> None:
    """Withdraw the member from its group once a file of its store in `folder` is gone.

    Other errors, such as a lack of file descriptors, may pass, and say nothing about the files.
    """

    def missing_file() -> Path | None:
        try:
            (folder / IDENTITY).stat()
        except FileNotFoundError, NotADirectoryError:
            return folder / IDENTITY
        return store.missing_file()

    while not (shell.stopped or shell.missing_file):
        await asyncio.sleep(FILES_POLL_S)
        try:
            missing = await asyncio.to_thread(missing_file)
        except OSError as error:
            log.warning("event=files-not-checked path=%s error=%s", folder, error)
        else:
            if missing is not None and not shell.stopped:
                shell.withdraw(str(missing))


async def monitor_disk_space(shell: EngineRunner, root: Path, store: RocksStore) -> None:
    """Report the free space on the disk of `store` to the shell, while it serves.

    Also free the space of large deletions, and of all others if there is little. Members with the
    same `root` take turns.
    """
    loop = asyncio.get_running_loop()
    reserve = await loop.run_in_executor(None, SpaceReserve, store.path)
    reclaiming: asyncio.Future[None] | None = None

    def look() -> tuple[FreeSpace, Callable[[], None] | None]:
        """What is left, and the work that would free more."""
        try:
            room = reserve.check_free_space()
        except OSError as error:
            log.warning("event=no-reserve path=%s error=%s", store.path, error)
            room = SpaceLevel.SCARCE
        freeing = room is not SpaceLevel.ENOUGH and (reclaiming is not None or store.has_garbage())
        deletable_bytes = reserve.deletable_bytes(freeing=freeing)
        left = FreeSpace(room, deletable_bytes, freeing, reserve.free_bytes, reserve.spare_bytes)
        if reclaiming is not None:
            return left, None
        if room is SpaceLevel.ENOUGH:
            return left, store.free_large_deletions if store.has_large_deletions() else None
        return left, store.reclaim if freeing else None

    while not (shell.stopped or shell.missing_file):
        try:
            if reclaiming is not None and reclaiming.done():
                ended, reclaiming = reclaiming, None
                store.trim_log()
                ended.result()
            left, work = await loop.run_in_executor(None, look)
        except OSError as error:
            log.warning("event=space-not-checked path=%s error=%s", store.path, error)
            await asyncio.sleep(POLL_S)
            continue
        shell.has_room(left)
        if work is not None:
            reclaiming = loop.run_in_executor(None, run_exclusively, root, work)
        await asyncio.sleep(
            POLL_AGAIN_S if left.room is SpaceLevel.SCARCE or left.freeing else POLL_S
        )
