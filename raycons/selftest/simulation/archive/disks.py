"""A cluster as its archiver sees it: one log, one state, and one member's guard.

Consensus is left out, because other simulations cover it. The state machine is the shipped one.
"""

from collections.abc import Iterable
from typing import Any, cast

import msgspec

from raycons.config import MemberSettings
from raycons.consensus.contract import Entry, EntryKind
from raycons.lab.simulation.world import World
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import BackupChunk, LogTail
from raycons.runtime.member.replay import Replay, in_pieces
from raycons.runtime.member.serving.archiving import Archiving, Link
from raycons.runtime.member.storage.layout import LogBase
from raycons.runtime.member.storage.state_view import Record
from raycons.runtime.state_machines.contract import VERSION, Table, with_stamp
from raycons.runtime.state_machines.kv.keys import PAIR
from raycons.runtime.store.memory import MemoryStore

PIECE_BYTES = 1500


class SimulatedDisks:
    """The stores of a cluster, which the run `founder` has created."""

    def __init__(
        self, world: World, uuid: str, founder: int, base: LogBase, records: Iterable[Record]
    ) -> None:
        self.uuid = uuid
        self.founder = founder
        self.link: Link | None = None
        self.is_whole = True
        self.sent: list[tuple[int, Any]] = []  # by the guard, to its clients
        self.guard = Archiving(cast(EnginePorts, self))
        self._world = world
        self._state = Replay(MemoryStore(), MemberSettings(), base)
        self._state.add([piece for piece, _ in in_pieces(iter(records))])
        self._compacted = base.index
        self._log: list[Entry] = []

    def respond(self, client: int, message: Any) -> None:
        self.sent.append((client, message))

    def image(self) -> SimulatedDisks:
        """A copy of the volumes."""
        state = self._state
        copy = SimulatedDisks(self._world, self.uuid, self.founder, state.last, state.records())
        copy.link, copy._compacted, copy._log = self.link, self._compacted, [*self._log]
        return copy

    def boot(self) -> None:
        """The members open their stores, and elect a leader."""
        self.sent, self.guard = [], Archiving(cast(EnginePorts, self))
        if self.link is not None:
            self.guard.open(self.link, self._world.now)
        self.elect()

    def elect(self) -> None:
        """A new leader writes its first entry."""
        self._append(self._state.last.term + 1, EntryKind.NOOP, b"")

    def commit(self, command: msgspec.Struct) -> bytes:
        """Commit a command of a session; returns the answer."""
        data = with_stamp(msgspec.msgpack.encode(command), b"")
        return self._append(self._state.last.term, EntryKind.COMMAND, data)

    def compact(self) -> None:
        """Drop the whole log."""
        self._compacted, self._log = self.applied, []

    @property
    def applied(self) -> int:
        return self._state.last.index

    @property
    def revision(self) -> int:
        return self._state.machine.revision

    def keys(self) -> set[bytes]:
        """The users' keys."""
        stored = (key for _, key, _ in self._state.records((Table.CURRENT,)))
        return {key.removeprefix(PAIR) for key in stored if key.startswith(PAIR)}

    def tail(self, after: int, count: int) -> LogTail:
        """As a member answers `ReadLog`, with at most `count` entries."""
        place, previous = after - self._compacted, None
        if 0 < place <= len(self._log):
            previous = self._log[place - 1].term, self._log[place - 1].time_us
        entries = self._log[place : place + count] if place >= 0 else []
        return LogTail(self.applied, self.applied, self._compacted, previous, tuple(entries))

    def copy(self, id: int) -> list[BackupChunk]:
        """The pieces of a copy with history."""
        last = self._state.last
        return [
            BackupChunk(id, piece, not has_more, last.index, last.term, last.time_us, VERSION)
            for piece, has_more in in_pieces(self._state.records(), PIECE_BYTES)
        ]

    def _append(self, term: int, kind: int, data: bytes) -> bytes:
        time_us = max(self._state.last.time_us + 1, round(self._world.now * 1e6))
        self._log.append(Entry(self.applied + 1, term, kind, 0, VERSION, time_us, data))
        return self._state.apply(self._log[-1])
