"""Checks that a replica's disk is consistent after every batch, since power may fail after each.

    image              there is no gap between the state on the disk and the start of the log
    applied-in-order   the state applies each entry once, in order
    snapshot-is-whole  a received state consists of all pieces of one snapshot, in order, and of
                       nothing else
    stored-time        the replicated time of the state on the disk never decreases

After a power failure the store holds some prefix of the batches. So each prefix must be consistent,
and an inconsistency is found at the batch that causes it, without a crash.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from zlib import crc32

import msgspec

from raycons.consensus.contract import Effect, Entry, InstallSnapshot, StageChunk
from raycons.consensus.messages import SnapshotChunk
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.world import Violation
from raycons.runtime.member.engine import Engine
from raycons.runtime.member.storage.layout import GroupKeys, LogBase, StateHeader
from raycons.runtime.member.storage.regions import PREFIX_BYTES, SPACES, state_prefix
from raycons.runtime.store.contract import Batch, Space, Store, prefix_end

Checksum = tuple[int, int]  # the number of records, and the sum of their checksums

_decode_base = msgspec.msgpack.Decoder(LogBase).decode
_decode_header = msgspec.msgpack.Decoder(StateHeader).decode
_decode_piece = msgspec.msgpack.Decoder(list[tuple[int, bytes, bytes]]).decode


class SnapshotChunks:
    """All pieces of all snapshots, as the leaders sent them."""

    def __init__(self) -> None:
        self._sums: dict[tuple[int, int], Checksum] = {}  # of records, by snapshot and piece
        self._data: dict[tuple[int, int], int] = {}  # the checksums of the pieces
        self._ends: dict[int, int] = {}  # how many pieces a snapshot has

    def on_sent(self, chunk: SnapshotChunk) -> None:
        """A leader sends a piece, perhaps not for the first time."""
        name = chunk.snapshot, chunk.sequence
        if name not in self._data:
            self._data[name] = crc32(chunk.data)
            self._sums[name] = checksum_of(_decode_piece(chunk.data))
        if chunk.final:
            self._ends[chunk.snapshot] = chunk.sequence + 1

    def matches(self, chunk: StageChunk) -> bool:
        """Whether a follower stages the piece that the leader sent under this number."""
        return self._data.get((chunk.snapshot, chunk.sequence)) == crc32(chunk.data)

    def count(self, snapshot: int) -> int:
        """How many pieces a snapshot has; 0 until the last one was sent."""
        return self._ends.get(snapshot, 0)

    def total_checksum(self, snapshot: int) -> Checksum | None:
        """The sum of all records of a snapshot; None until its last piece was sent."""
        if snapshot not in self._ends:
            return None
        sums = [self._sums[snapshot, sequence] for sequence in range(self._ends[snapshot])]
        return sum(count for count, _ in sums), sum(checksum for _, checksum in sums)


def checksum_of(records: Iterable[tuple[int, bytes, bytes]]) -> Checksum:
    """A sum that does not depend on the order of the records.

    >>> records = [(0, b"k", b"v"), (1, b"k", b"")]
    >>> checksum_of(records) == checksum_of(reversed(records))
    True
    """
    count = checksum = 0
    for table, key, value in records:
        count += 1
        checksum += crc32(value, crc32(key, table))
    return count, checksum


class DiskChecker:
    """One replica's disk, and the state that its process holds in memory."""

    def __init__(
        self,
        id: ReplicaId,
        group: int,
        store: Store,
        pieces: SnapshotChunks,
        keeps_later: bool = False,
    ) -> None:
        """`keeps_later`: installing a snapshot keeps the log entries after it."""
        self._id = id
        self._group = group
        self._store = store
        self._keys = GroupKeys(group)
        self._pieces = pieces
        self._keeps_later = keeps_later
        self._staged: tuple[int, int] = (0, 0)  # the snapshot, and its number of staged pieces
        self._to_install: deque[Checksum] = deque()  # one `drain` may return several
        self._time_us = 0  # of the state on the disk

    # --- batches ----------------------------------------------------------------------------------

    def on_written(self, batch: Batch) -> None:
        # A header or log base is the last operation of its batch, or followed only by a hard state.
        keys = self._keys
        for _, space, key, _ in reversed(batch.operations):
            if space is not Space.META:
                return
            if key == keys.state or key == keys.log_base:
                self._check()
                return

    def _check(self) -> None:
        base, header = self._store.get(Space.META, self._keys.log_base), self._header()
        begins = _decode_base(base).index if base else 0
        if begins > header.index:
            raise Violation(
                "image",
                f"the log of replica {self._id} begins after entry {begins}, but the state on its "
                f"disk ends with {header.index}",
            )
        if header.time_us < self._time_us:
            raise Violation(
                "stored-time",
                f"replica {self._id} stores the time {header.time_us} with entry {header.index}, "
                f"but its disk had {self._time_us}",
            )
        self._time_us = header.time_us

    def _header(self) -> StateHeader:
        header = self._store.get(Space.META, self._keys.state)
        assert header is not None, "a replica's store begins with a state"
        return _decode_header(header)

    # --- entries ----------------------------------------------------------------------------------

    def on_started(self, engine: Engine) -> None:
        """The process has started: check each entry that its engine applies from now on."""
        self._staged = 0, 0
        self._to_install.clear()
        self._time_us = self._header().time_us  # a crash may have lost the later headers
        state, applier = engine._storage.state, engine._applier
        apply_entry = applier._apply_entry

        def check_and_apply(entry: Entry) -> None:
            if entry.index != state.applied[0] + 1:
                raise Violation(
                    "applied-in-order",
                    f"replica {self._id} applies {entry.id} to the state after entry "
                    f"{state.applied[0]}",
                )
            apply_entry(entry)

        setattr(applier, "_apply_entry", check_and_apply)  # noqa: B010  mypy forbids the plain one

    # --- snapshots --------------------------------------------------------------------------------

    def check_effects(self, effects: Sequence[Effect]) -> None:
        """The replica returned these effects, which are not carried out yet."""
        for effect in effects:
            if type(effect) is StageChunk:
                self._stage(effect)
            elif type(effect) is InstallSnapshot:
                self._install(effect.snapshot)

    def _install(self, snapshot: int) -> None:
        whole = self._pieces.total_checksum(snapshot)
        if whole is None or self._staged != (snapshot, self._pieces.count(snapshot)):
            raise Violation(
                "snapshot-is-whole",
                f"replica {self._id} installs snapshot {snapshot} after {self._staged[1]} pieces "
                f"of {self._staged[0]}",
            )
        self._to_install.append(whole)

    def _stage(self, chunk: StageChunk) -> None:
        continues = (chunk.snapshot, chunk.sequence) == self._staged
        if not (continues or chunk.sequence == 0) or not self._pieces.matches(chunk):
            raise Violation(
                "snapshot-is-whole",
                f"replica {self._id} puts piece {chunk.sequence} of snapshot {chunk.snapshot} "
                f"behind {self._staged[1]} pieces of {self._staged[0]}",
            )
        self._staged = chunk.snapshot, chunk.sequence + 1

    def on_installed(self) -> None:
        """A snapshot was installed: the disk must hold its records, no others, and no old log."""
        prefix = state_prefix(self._group, self._header().generation)
        held = checksum_of(
            (table, key[PREFIX_BYTES:], value)
            for table, space in enumerate(SPACES)
            for key, value in self._store.scan(space, prefix, prefix_end(prefix))
        )
        end = (
            self._keys.entry(self._header().index + 1) if self._keeps_later else self._keys.log_end
        )
        log = self._store.scan(Space.LOG, self._keys.log, end)
        if next(log, None) is not None:
            raise Violation(
                "image", f"replica {self._id} installed a snapshot, and kept entries of its old log"
            )
        wanted = self._to_install.popleft()
        if held != wanted:
            raise Violation(
                "snapshot-is-whole",
                f"replica {self._id} installed {held[0]} records, but the snapshot has {wanted[0]}",
            )
