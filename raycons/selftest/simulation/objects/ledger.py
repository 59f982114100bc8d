"""The simulated user's program. `model.load_ledger` runs this file once for each version."""

import time
import uuid
from collections import defaultdict
from typing import Any
from zlib import crc32

from raycons.runtime.objects.calls import current_call, query
from raycons.runtime.objects.conditions import when
from raycons.selftest.simulation.objects import hazards

VERSION = 0
draws = 0


class Ledger:
    """It has what a careless snapshot loses: shared parts, a cycle, a class attribute, a global."""

    calls = 0

    def __init__(self) -> None:
        self.balances = [0, 0, 0]
        self.links: list[Any] = [self, self.balances]
        self.notes: set[int] = set()
        self.checksum = 0  # of all calls, in their order
        self.credits = 0
        self.date_us = 0
        self.visits: dict[int, int] = defaultdict(int)

    def deposit(self, token: str, account: int, amount: int) -> list[int]:
        """Its effect depends on the version, and it changes the object before it raises."""
        self._record(token)
        if amount < 0:
            raise ValueError(token)
        self.links[1][account] += amount + VERSION
        return self.balances

    def draw(self, token: str, count: int, _: int) -> tuple[int, float, int]:
        """Use time and chance, and let the object grow or shrink."""
        global draws
        call, last_us, self.date_us = current_call(), self.date_us, time.time_ns() // 1000
        draws += 1
        self.notes = {call.random.getrandbits(30) for _ in range(20 * count)}
        self._record(token, call.time, self.date_us, uuid.uuid4(), draws)
        hazards.check_dates(last_us, self.date_us)
        return call.index, call.time, sum(self.notes)

    def remind(self, token: str, slot: int, tenths: int) -> None:
        """Set, replace or cancel the timer of a slot."""
        self._record(token)
        if tenths < 0:
            current_call().cancel_timer(self._ring, slot)
        else:
            current_call().set_timer(self._ring, tenths / 10, slot)

    def _ring(self, slot: int) -> None:
        self._record(slot, current_call().time, current_call().random.random())
        self.credits += 1 + slot

    @when(lambda self: self.credits)
    def spend(self, token: str, *_: int) -> int:
        """Wait for a credit."""
        self._record(token)
        self.credits -= 1
        return self.credits

    def crash(self, token: str, *_: int) -> None:
        """Kill the member, unless its host has been fixed."""
        hazards.enter(token)
        self._record(token)

    def _record(self, *parts: object) -> None:
        type(self).calls += 1
        self.checksum = crc32(repr(parts).encode(), self.checksum)

    @query
    def visited(self, account: int) -> int:
        """Like many a query, it adds a key that is missing."""
        return self.visits[account]

    @query
    def summary(self) -> tuple[int, ...]:
        """The whole state."""
        is_linked = self.links[0] is self
        return (
            VERSION,
            self.calls,
            self.checksum,
            is_linked,
            sum(self.notes),
            *self.balances,
            self.credits,
            len(self.visits),
        )

    def __upgrade__(self, old_version: int) -> None:
        self.checksum ^= old_version + current_call().index
        if VERSION % 3 == 2:
            raise ValueError("this upgrade fails halfway")
