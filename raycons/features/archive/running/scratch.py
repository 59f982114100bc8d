"""Holds the archived state on this host's disk while it is rebuilt, because it may be large."""

import asyncio
import shutil
import tempfile
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from raycons.config import MIB
from raycons.consensus.contract import Entry
from raycons.errors import StoreFormatMismatch
from raycons.features.archive.core.format import Snapshot
from raycons.runtime.cluster.hosts import decode_settings
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.replay import Replay
from raycons.runtime.member.storage.layout import LogBase
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.store.directory import FORMAT
from raycons.runtime.store.failures import store_error
from raycons.runtime.store.host import make_directory
from raycons.runtime.store.rocks import RocksStore

PREFIX = ".replay-"
BUFFER_BYTES = 4 * MIB  # a member's buffers would be a third of the archiver's memory


class _UnloggedStore(RocksStore):
    """A store that nobody opens again, and that therefore needs no write-ahead log."""

    write = RocksStore.write_unlogged


class Scratch:
    """A `reader.Sink` with a store in a new directory below `parent`."""

    replay: Replay  # use it only in `run`
    settings: ClusterSettings  # of the cluster that wrote the snapshot
    made_at: float  # of the snapshot, in seconds since 1970
    version: int  # the newest format of commands so far

    def __init__(self, parent: Path) -> None:
        self._parent = parent
        self._thread = ThreadPoolExecutor(1, "raycons-replay")
        self._directory: str | None = None
        self._store: RocksStore | None = None

    async def run[T](self, work: Callable[..., T], *arguments: Any) -> T:
        """Call `work` on the store's thread, so that heartbeats and downloads go on."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, *arguments)

    async def begin(self, snapshot: Snapshot) -> None:
        """See Sink. Raises StoreFormatMismatch, StoreError."""
        if snapshot.store_format != FORMAT or snapshot.commands > VERSION:
            raise StoreFormatMismatch(
                "the archive was written by a newer version of raycons, with format "
                f"{snapshot.store_format}.{snapshot.commands}; this one reads up to "
                f"{FORMAT}.{VERSION}"
            )
        self.settings = decode_settings(snapshot.settings.encode())
        self.made_at, self.version = snapshot.made_at, snapshot.commands
        await self.run(self._open, snapshot.base)

    async def add(self, pieces: Sequence[bytes]) -> None:
        await self.run(self.replay.add, pieces)

    async def apply(self, entries: Sequence[Entry]) -> None:
        """See Sink. Raises StoreFormatMismatch."""
        await self.run(self._apply, entries)

    async def close(self) -> None:
        """Delete the store."""
        await self.run(self._close)
        self._thread.shutdown(wait=False)

    def _open(self, last: LogBase) -> None:
        self._close()
        try:
            make_directory(self._parent)
            self._directory = tempfile.mkdtemp(prefix=PREFIX, dir=self._parent)
        except OSError as error:
            raise store_error(error, self._parent) from error
        self._store = _UnloggedStore(self._directory, max_buffer_bytes=BUFFER_BYTES)
        member, state_machine = self.settings.member, self.settings.state_machine
        self.replay = Replay(self._store, member, last, state_machine=state_machine)

    def _apply(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            self.replay.apply(entry)
            self.version = max(self.version, entry.version)

    def _close(self) -> None:
        if self._store is not None:
            self._store.close()
        if self._directory is not None:
            shutil.rmtree(self._directory, ignore_errors=True)
        self._store = self._directory = None


def remove_leftovers(parent: Path) -> None:
    """Delete the stores of processes that were killed; no other may work below `parent`."""
    for directory in parent.glob(f"{PREFIX}*"):
        shutil.rmtree(directory, ignore_errors=True)
