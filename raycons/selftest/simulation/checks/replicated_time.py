"""Checks that replicated time never runs ahead, so that no key, lease or session expires early.

no-time-jump   if command A precedes B in the log, their replicated times differ by at most the real
               time from the proposal of A until B is first applied

Clients send A before that interval, and get B's answer after it. Real time is measured by a clock
that runs as fast as any member's may, and makes all jumps of the leaders' clocks.
"""

from collections.abc import Sequence

from raycons.consensus.contract import NEVER, Entry, EntryId, EntryKind
from raycons.lab.simulation.world import Violation

ROUNDING_S = 1e-4


class ReplicatedTimeChecker:
    """Compares each command with the earlier one whose time was furthest behind real time."""

    def __init__(self) -> None:
        self._proposed_at: dict[EntryId, float] = {}  # of commands that no member has applied
        self._jumps_s = 0.0
        self._furthest_behind = -NEVER, 0  # by how many seconds, and its index

    def on_clock_jump(self, forward_s: float) -> None:
        self._jumps_s += forward_s

    def on_proposed(self, id: EntryId, now: float) -> None:
        """A leader accepted a command; `now` is the time of the fastest clock, without jumps."""
        self._proposed_at[id] = now + self._jumps_s

    def on_applied(self, entries: Sequence[Entry], now: float) -> None:
        for entry in entries:
            proposed_at = self._proposed_at.pop(entry.id, None)
            if proposed_at is None or entry.kind != EntryKind.COMMAND:
                continue
            time_s = entry.time_us / 1e6
            behind_s, earlier = self._furthest_behind
            excess_s = time_s + behind_s - (now + self._jumps_s)
            if excess_s > ROUNDING_S:
                raise Violation(
                    "no-time-jump",
                    f"from entry {earlier} to entry {entry.index}, replicated time advances by "
                    f"{excess_s:.4f} s more than real time",
                )
            self._furthest_behind = max(self._furthest_behind, (proposed_at - time_s, entry.index))
