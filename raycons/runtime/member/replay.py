"""Applies entries to a state outside a running member: for an archive, or for a stopped store.

Entries need the history and the sessions of the snapshot before them. Only the result drops both,
and skips revisions and indexes, as a backup does (`state_machines.restored`).
"""

from collections.abc import Iterable, Iterator, Sequence

from raycons.config import MIB, MemberSettings
from raycons.consensus.contract import Entry, EntryKind
from raycons.consensus.paxos.multipaxos.interpreter import Interpreter
from raycons.errors import StoreFormatMismatch
from raycons.runtime.member.opening import key_value_limits
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.member.serving.applier import MACHINE, command_of
from raycons.runtime.member.storage.layout import FIRST_GENERATION, GroupKeys, LogBase
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.member.storage.state_view import Record, SnapshotEncoder, SnapshotInstaller
from raycons.runtime.state_machines.contract import VERSION, Table
from raycons.runtime.state_machines.journal import JournalingMachine
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.restored import (
    SKIPPED_INDEXES,
    restored_records,
    with_revisions,
)
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.runtime.store.contract import Store

PIECE_BYTES = MIB


class Replay:
    """A state that includes all entries up to `last`: in `store` already, or given to `add`.

    `member` has the limits of the cluster that wrote the entries; they affect their results.
    With `state_machine`, it has a user's object, whose calls are stored here, but not run.
    """

    def __init__(
        self,
        store: Store,
        member: MemberSettings,
        last: LogBase,
        generation: int = FIRST_GENERATION,
        state_machine: bool = False,
    ) -> None:
        self.last = last
        # Configurations do not affect the state, and Raft's entries pass through unchanged.
        self._interpreter = Interpreter(last.term, last.time_us)
        self._store = store
        self._staging: SnapshotInstaller | None = None
        self._state = WriteBehindState(store, GROUP, generation, header_key=GroupKeys(GROUP).state)
        limits = key_value_limits(member)
        if state_machine:
            self._machine = JournalingMachine(self._state, limits).with_sessions()
        else:
            self._machine = SessionTable(KeyValueMachine(self._state, limits), self._state)
        self._is_loaded = False

    def add(self, pieces: Sequence[bytes]) -> None:
        """Add records of the snapshot, before any entry."""
        if self._staging is None:
            self._staging = SnapshotInstaller(self._store, GROUP, self._state.generation)
        for piece in pieces:
            self._staging.add(piece)

    def apply(self, entry: Entry) -> bytes:
        """Apply the next entry; returns its answer. Raises StoreFormatMismatch."""
        entry, answer = self._interpreter.interpret(entry), b""
        if (
            entry.kind == EntryKind.COMMAND
            and entry.machine == MACHINE
            and entry.version <= VERSION
        ):
            answer = self.machine.apply(command_of(entry))
        elif entry.kind not in (EntryKind.NOOP, EntryKind.CONFIGURATION):
            raise StoreFormatMismatch(
                f"entry {entry.index} of the log has format {entry.version}, but this version "
                f"reads only up to {VERSION}: upgrade raycons"
            )
        self._state.end_entry(entry.index, entry.term, entry.time_us)
        self.last = LogBase(entry.index, max(entry.term, self.last.term), entry.time_us)
        if self._state.full_chunks:
            self._state.flush_chunk(_no_header)
        return answer

    @property
    def machine(self) -> SessionTable:
        """The state machine; no more records can be added."""
        if not self._is_loaded:
            self._machine.load()
            self._is_loaded = True
        return self._machine

    def records(self, tables: Iterable[Table] = Table) -> Iterator[Record]:
        """The records of the present state."""
        while self._state.flush_chunk(_no_header):
            pass
        view = self._state.view()
        try:
            yield from view.records(tables)
        finally:
            view.close()

    def current(self) -> Iterator[Record]:
        """The state as a backup has it."""
        pairs = with_revisions((key, value) for _, key, value in self.records((Table.CURRENT,)))
        return ((Table.CURRENT, key, value) for key, value in pairs)

    def continued(self, now: float = 0.0, age_s: float = 0.0) -> tuple[LogBase, Iterator[Record]]:
        """The first state of the next run: its last entry, and its records.

        The arguments are as for `restored.first_revision`.
        """
        base = LogBase(self.last.index + SKIPPED_INDEXES, self.last.term, self.last.time_us)
        pairs = restored_records(((key, value) for _, key, value in self.current()), now, age_s)
        return base, ((Table.CURRENT, key, value) for key, value in pairs)


def in_pieces(
    records: Iterator[Record], max_bytes: int = PIECE_BYTES
) -> Iterator[tuple[bytes, bool]]:
    """Encoded pieces, at least one; each with whether more follow."""
    pieces, has_more = SnapshotEncoder(records, max_bytes), True
    while has_more:
        while pieces.needs_more:
            pieces.read()
        has_more = not pieces.is_exhausted
        yield pieces.take(), has_more


def _no_header(index: int, term: int, time_us: int) -> bytes:
    return b""
