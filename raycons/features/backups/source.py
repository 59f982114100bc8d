"""The Ray actor that reads a backup for the members of a new cluster."""

import time
from pathlib import Path

from raycons.features.backups.file import BackupReader
from raycons.features.backups.pausing import pause_record
from raycons.runtime.member.storage.state_view import decode_chunk, encode_chunk
from raycons.runtime.state_machines.kv.keys import REVISIONS
from raycons.runtime.state_machines.restored import Pair, restored_records, with_revisions

PIECE_BYTES = 1024 * 1024


class BackupSource:
    """A Ray actor beside the file of a backup. It reads the state in order, once."""

    def __init__(self, file: str, name: str = "") -> None:
        """`name` is that of the new cluster, if the backup has another."""
        self._reader = BackupReader(Path(file))
        self._name = name
        self._pieces = self._reader.chunks()
        self._left = self._reader.count()
        self._has_revision = False

    def next_piece(self) -> tuple[bytes, bool]:
        """The next piece for a new cluster, and whether more follow.

        It has several pieces of the file: the members sync their disks after each one.
        """
        stored: list[Pair] = []
        size_bytes = 0
        while self._left and size_bytes < PIECE_BYTES:
            piece = next(self._pieces)
            size_bytes += len(piece)
            self._left -= 1
            stored += [(key, value) for _, key, value in decode_chunk(piece)]
        header, now = self._reader.header, time.time()
        self._has_revision |= any(key == REVISIONS for key, _ in stored)
        if not (self._left or self._has_revision):
            stored = [*with_revisions(stored)]
        pairs = [(0, *pair) for pair in restored_records(stored, now, now - header.made_at)]
        original = header.cluster
        if self._name not in ("", original):
            pairs = [
                (table, key, pause_record(key, value, original)) for table, key, value in pairs
            ]
        return encode_chunk(pairs), self._left > 0

    def position(self) -> int:
        """How many bytes of the file were read."""
        return self._reader.position
