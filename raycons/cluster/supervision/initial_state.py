"""Gives the members of a new cluster the state of a backup, before any of them serves."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from raycons.errors import ClusterError
from raycons.member.storage.layout import LogBase

if TYPE_CHECKING:
    from raycons.cluster.member_actors import MemberActors
    from raycons.transport.contract import PeerId

log = logging.getLogger(__name__)

CHUNK_BYTES = 1024 * 1024


class InitialState(NamedTuple):
    """The first state of a cluster."""

    source: Any  # the `BackupSource` actor
    base: LogBase  # the last log entry that the state includes


class BackupSource:
    """A Ray actor beside the file of a backup. It reads the state in order, once."""

    def __init__(self, file: str, name: str = "") -> None:
        """`name` is that of the new cluster, if the backup has another."""
        from raycons.backups.file import BackupReader

        self._reader = BackupReader(Path(file))
        self._name = name
        self._pieces = self._reader.pieces()
        self._left = self._reader.count()

    def next_piece(self) -> tuple[bytes, bool]:
        """The next piece for a new cluster, and whether more follow.

        It has several pieces of the file: the members sync their disks after each one.
        """
        from raycons.backups.pausing import pause_record
        from raycons.machines.restored import restored_records
        from raycons.member.storage.state_view import decode_chunk, encode_chunk

        pairs: list[tuple[int, bytes, bytes]] = []
        size_bytes = 0
        while self._left and size_bytes < CHUNK_BYTES:
            piece = next(self._pieces)
            size_bytes += len(piece)
            self._left -= 1
            records = decode_chunk(piece)
            pairs += [
                (0, *pair) for pair in restored_records((key, value) for _, key, value in records)
            ]
        original = self._reader.header.cluster
        if self._name not in ("", original):
            pairs = [
                (table, key, pause_record(key, value, original)) for table, key, value in pairs
            ]
        return encode_chunk(pairs), self._left > 0

    def position(self) -> int:
        """How many bytes of the file were read."""
        return self._reader.position


async def load_backup(fleet: MemberActors, ids: Iterable[PeerId], seed: InitialState) -> None:
    """Load the state into these members. Raises ClusterError."""
    import ray

    ids = [*ids]
    next_piece = seed.source.next_piece.options(num_returns=2)
    try:
        piece, more = next_piece.remote()  # goes to the members, not through this process
        for number in count():
            following = next_piece.remote() if await more else None  # read while this one is loaded
            await asyncio.gather(*(fleet.load(id, number, piece) for id in ids))
            if following is None:
                return
            piece, more = following
    except ray.exceptions.RayError as error:
        raise ClusterError(f"the backup could not be read to its end: {error}") from error
