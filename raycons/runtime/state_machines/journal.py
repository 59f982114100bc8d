"""The stored form of a user's object: its last snapshot, and a journal of the operations since.

    CURRENT  50              the id of the snapshot
    CURRENT  50 id number    a piece of the snapshot that includes the operations up to this id
    CURRENT  51 id           consecutive operations of one entry, with the id of the first

All are part of the state, so transfers, backups and archives carry them like any other record. A
large snapshot is written in steps. It counts once the first record names it, and until then the old
one does. The journal before it is deleted afterwards, also in steps.

Format 8 has neither that record nor an id in the keys of pieces, so it is written in one step.

Members store equal objects as different bytes, and at different times. So these records, and the
answers to calls, are not part of the state's digest.
"""

import struct
import sys
from array import array
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Any, cast

import msgspec

from raycons.runtime.state_machines.contract import Command, Live, State, Table
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyOperations, AnyResult
from raycons.runtime.state_machines.kv.machine import OBJECT_OPERATIONS, KeyValueMachine
from raycons.runtime.state_machines.kv.objects import (
    Call,
    CallOutcome,
    Install,
    ObjectOperation,
    RunTimer,
)
from raycons.runtime.state_machines.kv.settings import KeyValueSettings
from raycons.runtime.state_machines.sessions.records import SessionSettings, is_answer_key
from raycons.runtime.state_machines.sessions.table import SessionTable

PIECE_BYTES = 128 * 1024
RECORD_BYTES = 256  # deleting a record takes about as long as writing so much
FIRST_KEY = _HEAD = _PIECE = b"\x50"
_RECORD = b"\x51"
END_KEY = b"\x52"

CHANGES = Call, Install, RunTimer  # the operations that can change the object

_CURRENT = Table.CURRENT
_ONLY_CALLS = {Call}
_key = struct.Struct(">cQ").pack
_number = struct.Struct(">Q").pack
_encode = msgspec.msgpack.Encoder().encode


class Record(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Consecutive calls of one entry, or one other operation."""

    id: int  # of the first
    time_us: int
    operations: Sequence[ObjectOperation]
    format: int = 8  # of the entry; an upgrade is replayed under the rules of its format
    dropped: tuple[int, ...] = ()  # the ids of calls that a later entry drops
    stamp: bytes = b""  # of the entry


_decode_record = msgspec.msgpack.Decoder(Record).decode


def in_pieces(snapshot: bytes) -> Iterable[bytes]:
    """An encoded snapshot, as `Journal.begin` takes it."""
    return (snapshot[at : at + PIECE_BYTES] for at in range(0, len(snapshot), PIECE_BYTES))


class Journal:
    """Reads and writes the records of the object."""

    def __init__(self, state: State) -> None:
        self.unwritten: deque[bytes] = deque()  # the pieces of the next snapshot
        self.size_bytes = 0  # of the snapshot and the records after it, roughly
        self._state = state
        self._ids = array("Q")  # of the records, in order
        self._obsolete = 0  # how many of them the snapshot includes
        self._old_keys: list[bytes] = []  # of all other pieces
        self._new_keys: list[bytes] = []
        self._new_id = 0

    @property
    def has_work(self) -> bool:
        """Whether `step` has anything to do."""
        return bool(self.unwritten or self._obsolete)

    def load(self) -> tuple[bytes, list[Record]]:
        """The snapshot, which is empty before the first one, and the records after it."""
        pieces = dict(self._state.scan(_CURRENT, _PIECE, _RECORD))
        head = pieces.pop(_HEAD, b"")
        records = dict(self._state.scan(_CURRENT, _RECORD, END_KEY))
        self._ids = array("Q", [int.from_bytes(key[1:]) for key in records])
        self._obsolete = bisect_right(self._ids, int.from_bytes(head))
        self._old_keys, self._new_keys, self.unwritten = [*pieces], [], deque()
        snapshot = b"".join(piece for key, piece in pieces.items() if key[1:-8] == head)
        later = [*records.values()][self._obsolete :]
        self.size_bytes = len(snapshot) + sum(map(len, later))
        return snapshot, [*map(_decode_record, later)]

    def append(self, record: Record) -> None:
        self._ids.append(record.id)
        self._state.put(_CURRENT, _key(_RECORD, record.id), data := _encode(record))
        self.size_bytes += len(data)

    def begin(self, pieces: Iterable[bytes], id: int) -> None:
        """Have `step` store a snapshot in place of the old one, and of the records up to `id`."""
        self.unwritten, self._new_id = deque(pieces), id
        self.size_bytes = sum(map(len, self.unwritten))

    def step(self, max_bytes: int) -> int:
        """Do a part of that work. Returns the id of the snapshot if it counts now, or else 0."""
        stored = 0
        while self.unwritten and max_bytes > 0:
            max_bytes -= len(self.unwritten[0])
            self._put_piece(_key(_PIECE, self._new_id), self.unwritten.popleft())
            if not self.unwritten:
                self._state.put(_CURRENT, _HEAD, _number(stored := self._new_id))
                self._replace_snapshot(stored)
        self._delete_records(max_bytes // RECORD_BYTES)
        return stored

    def store_as_format_8(self, pieces: Iterable[bytes], id: int) -> None:
        """As `begin` and all its steps, while the log still has the format of 0.9.0."""
        for piece in pieces:
            self._put_piece(_PIECE, piece)
        self._replace_snapshot(id)
        self._delete_records(sys.maxsize)

    def _put_piece(self, prefix: bytes, piece: bytes) -> None:
        self._new_keys.append(key := prefix + _number(len(self._new_keys)))
        self._state.put(_CURRENT, key, piece)

    def _replace_snapshot(self, id: int) -> None:
        for key in sorted({*self._old_keys} - {*self._new_keys}):
            self._state.delete(_CURRENT, key)
        self._old_keys, self._new_keys = self._new_keys, []
        self._obsolete = bisect_right(self._ids, id)

    def _delete_records(self, at_most: int) -> None:
        if (count := min(self._obsolete, at_most)) > 0:
            ids = self._ids[:count]
            keys = [_key(_RECORD, id) for id in ids]
            self._state.clear(_CURRENT, keys, _key(_RECORD, ids[-1] + 1))
            del self._ids[:count]
            self._obsolete -= count


class JournalingMachine(KeyValueMachine):
    """The key-value machine, which also stores the operations of an object; a `Machine`.

    It runs no user code, which is enough to turn a log into a backup. Members use its subclass,
    `runtime.objects.machine.ObjectMachine`.
    """

    def __init__(
        self,
        state: State,
        settings: KeyValueSettings | None = None,
        may_delete: Callable[[int], bool] = lambda _: True,
    ) -> None:
        super().__init__(state, settings, may_delete)
        self._journal = Journal(state)
        self._stamp = b""  # of the command that is being applied

    def with_sessions(self) -> SessionTable:
        """This machine under a session table.

        The sizes of results differ between members, so they must not decide whether a call runs.
        """
        return SessionTable(self, self._state, SessionSettings(max_unacknowledged_bytes=2**62))

    def liveness(self) -> Live:
        """See Machine: False also for the records that contain pickles."""
        live = super().liveness()

        def is_live(table: Table, key: bytes, value: bytes) -> bool:
            if table == _CURRENT and (FIRST_KEY <= key < END_KEY or is_answer_key(key)):
                return False
            return live(table, key, value)

        return is_live

    def _apply_all(self, operations: AnyOperations, command: Command) -> list[AnyResult]:
        self._stamp = stamp = command.stamp
        if {*map(type, operations)} != _ONLY_CALLS:
            return super()._apply_all(operations, command)
        calls = cast(Sequence[Call], operations)
        return self._apply_record(
            Record(command.index * MAX_PER_STEP, command.time_us, calls, command.version, (), stamp)
        )

    def _apply_operation(self, operation: AnyOperation, id: int, time_us: int) -> AnyResult:
        if type(operation) not in OBJECT_OPERATIONS:
            return super()._apply_operation(operation, id, time_us)
        operations = (cast(ObjectOperation, operation),)
        record = Record(id, time_us, operations, self._versions.command_format, (), self._stamp)
        return cast(AnyResult, self._apply_record(record)[0])

    def _apply_record(self, record: Record) -> list[Any]:
        self._journal.append(record)
        before = self._versions.revision
        if isinstance(record.operations[0], CHANGES):  # session reads must include them
            self._versions.revision += len(record.operations)
        return self._run(record, before)

    def _run(self, record: Record, revision: int) -> list[CallOutcome]:
        """The outcomes of the operations, which follow `revision`."""
        return [CallOutcome(revision, record.id, record.time_us)] * len(record.operations)
