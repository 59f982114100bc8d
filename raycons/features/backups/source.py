"""The Ray actor that reads a backup for the members of a new cluster."""

import time
from pathlib import Path
from typing import Any

import msgspec

from raycons.features import autostart
from raycons.features.backups.file import BackupReader
from raycons.features.jobs.maps.storage.keys import MADE
from raycons.runtime.member.storage.state_view import decode_chunk, encode_chunk
from raycons.runtime.state_machines.kv.keys import PAIR, REVISIONS
from raycons.runtime.state_machines.kv.queues import schedules
from raycons.runtime.state_machines.kv.records import HEADER_BYTES
from raycons.runtime.state_machines.restored import Pair, restored_records, with_revisions

PIECE_BYTES = 1024 * 1024
_BATCHES = PAIR + MADE
_PROGRAMS = PAIR + autostart.ROOT.encode()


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


def pause_record(key: bytes, record: bytes, original: str) -> bytes:
    """A record of the state, for a copy of the cluster with the name `original`.

    It pauses what would start by itself. Stored functions and fields hold handles of the original,
    which may still run, and its batches and schedules have effects outside. The records change
    before any member has them, so nothing runs in between, wherever the restore is interrupted.
    """
    if key.startswith(_BATCHES):
        return record[:HEADER_BYTES] + _paused_batch(record[HEADER_BYTES:], original)
    if key.startswith(_PROGRAMS):
        return record.removesuffix(autostart.PAUSED) + autostart.PAUSED
    return schedules.pause_record(key, record)


def _paused_batch(spec: bytes, original: str) -> bytes:
    try:  # not as a `BatchSpec`, which would drop the fields of a later release
        fields = msgspec.msgpack.decode(spec, type=dict[str, Any])
    except msgspec.DecodeError:
        return spec  # no coordinator can read it either
    fields["paused"] = (
        f"it was restored from a backup of cluster {original!r}: "
        "call `map` again to continue it here"
    )
    return msgspec.msgpack.encode(fields)
