"""The effects that a replica returns with its next drain, and the writes that they wait for.

All changes to the stored state between two drains become one numbered write. A message that reports
stored state names the write that must be on disk before the message leaves.
"""

from collections import deque
from typing import Any

import msgspec

from raycons.consensus.contract import (
    Effect,
    InstallSnapshot,
    Persist,
    PersistAccepted,
    Send,
    StreamSnapshot,
    WriteNumber,
)
from raycons.consensus.health import SyncTimes
from raycons.consensus.quorum import ReplicaId


class Write[T](msgspec.Struct, frozen=True, gc=False):
    """A write that is not durable yet."""

    number: WriteNumber
    content: T  # what the protocol needs to know when it is durable
    at: float


class Outbox[T]:
    """Orders effects, and tracks writes until they are durable."""

    __slots__ = (
        "_effects", "_hard_state_write", "_persist_at", "_sends", "durable_number",
        "hard_state_dirty", "syncs", "write_number", "writes",
    )  # fmt: skip

    def __init__(self) -> None:
        self.write_number: WriteNumber = 0  # of the newest write that was emitted
        self.durable_number: WriteNumber = 0
        self.hard_state_dirty = False
        self.writes: deque[Write[T]] = deque()
        self.syncs = SyncTimes()
        self._hard_state_write: WriteNumber = 0  # the write with the current term and vote
        self._sends: list[Effect] = []  # need no write, so they come before `_effects`
        self._effects: list[Effect] = []
        self._persist_at = 0  # where in `_effects` the next write belongs

    # --- effects ----------------------------------------------------------------------------------

    def emit(self, effect: Effect) -> None:
        """Return an effect with the next drain."""
        self._effects.append(effect)

    def send(self, to: ReplicaId, message: Any) -> None:
        """Send a message that depends on no write of this replica.

        A leader's messages are of this kind: its term is durable on the quorum that elected it.
        """
        self._sends.append(Send(to, message))

    def reply(self, to: ReplicaId, message: Any) -> None:
        """Send a message that states this replica's term or vote, once they are on disk."""
        self._effects.append(Send(to, message, self.after_hard_state()))

    def discard_snapshot_pieces(self) -> None:
        """Send no more of any snapshot."""
        assert self._persist_at == 0, "a leader installs no snapshot"
        self._effects = [it for it in self._effects if type(it) is not StreamSnapshot]

    def is_pending(self) -> bool:
        """Whether the next drain has effects, or must write the hard state."""
        return bool(self._sends or self._effects or self.hard_state_dirty)

    def drain(self) -> list[Effect]:
        """All effects since the last drain."""
        effects = self._sends + self._effects
        self._sends, self._effects, self._persist_at = [], [], 0
        return effects

    # --- writes -----------------------------------------------------------------------------------

    def mark_hard_state_dirty(self) -> None:
        """Include the hard state in the next write."""
        self.hard_state_dirty = True

    def after_hard_state(self) -> WriteNumber:
        """The write that a message about the term or vote must wait for; 0: none."""
        if self.hard_state_dirty:
            return self.write_number + 1
        return self._hard_state_write if self._hard_state_write > self.durable_number else 0

    def after_writes(self, has_unwritten: bool) -> WriteNumber:
        """The write that a message about the log must wait for; 0: none."""
        if has_unwritten or self.hard_state_dirty:
            return self.write_number + 1
        return self.write_number if self.write_number > self.durable_number else 0

    def persist(self, effect: Persist | PersistAccepted, content: T, now: float) -> None:
        """Emit the next write, ahead of all effects since the previous one.

        Entries are therefore written before they are applied or acknowledged.
        """
        self.write_number, self.hard_state_dirty = effect.number, False
        self._effects.insert(self._persist_at, effect)
        self._persist_at += 1
        self.writes.append(Write(effect.number, content, now))

    def note_new_hard_state(self) -> None:
        """The newest write has a new term or vote, so replies must wait for it."""
        self._hard_state_write = self.write_number

    def install(self, effect: InstallSnapshot, content: T, now: float) -> None:
        """Emit a snapshot as the next write, behind all effects so far."""
        self.write_number = self._hard_state_write = effect.number
        self._effects.append(effect)
        self._persist_at = len(self._effects)
        self.writes.append(Write(effect.number, content, now))

    def take_durable(self, number: WriteNumber, now: float) -> list[T]:
        """Writes up to `number` are on disk; return the content of those that were pending."""
        if number > self.durable_number:
            self.durable_number = number
        writes, finished = self.writes, []
        if writes and writes[0].number <= number:
            self.syncs.finished(writes[0].at, now)
        while writes and writes[0].number <= number:
            finished.append(writes.popleft().content)
        return finished

    # --- the disk's speed -------------------------------------------------------------------------

    def running_sync_s(self, now: float) -> float:
        """How long the current sync has taken so far; 0 without one."""
        return now - max(self.writes[0].at, self.syncs.finished_at) if self.writes else 0.0

    def sync_s(self, now: float) -> float:
        """The longest of the recent syncs, including the current one."""
        return max(self.running_sync_s(now), *self.syncs.recent_s)
