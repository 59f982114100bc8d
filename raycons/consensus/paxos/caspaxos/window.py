"""Limits the bytes of the values that a proposer's rounds and queries have in flight.

Acceptors answer with a register's whole value, however small the request is. So requests for large
registers take turns, by key, which keeps the order of each key's requests. Small ones never wait.
"""

from __future__ import annotations

from collections.abc import Callable

from raycons.config import KIB, MIB
from raycons.consensus.paxos.caspaxos.messages import Key

SMALL_BYTES = 16 * KIB
WINDOW_BYTES = 4 * MIB


class ValueWindow:
    """The large registers in flight, and those that wait for them."""

    def __init__(self, size_of: Callable[[Key], int]) -> None:
        """`size_of` estimates the size of a register's value."""
        self.in_use = False  # whether `advance` has anything to do
        self._size_of = size_of
        self._waiting: dict[Key, int] = {}
        self._in_flight: dict[Key, int] = {}

    def defers(self, key: Key) -> bool:
        """Whether the register is large; if so, `advance` starts its requests."""
        size_bytes = self._size_of(key)
        if size_bytes <= SMALL_BYTES:
            return False
        self._waiting[key] = size_bytes
        self.in_use = True
        return True

    def advance(self, is_busy: Callable[[Key], bool], start: Callable[[Key], bool]) -> None:
        """Start as many keys as fit; `start` returns whether it sent anything."""
        self._in_flight = {key: size for key, size in self._in_flight.items() if is_busy(key)}
        room_bytes = WINDOW_BYTES - sum(self._in_flight.values())
        while self._waiting and room_bytes > 0:
            key = next(iter(self._waiting))
            size_bytes = self._waiting.pop(key)
            if start(key) and is_busy(key):
                self._in_flight[key] = self._in_flight.get(key, 0) + size_bytes
                room_bytes -= size_bytes
        self.in_use = bool(self._in_flight)
