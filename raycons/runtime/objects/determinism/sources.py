"""The date and the random numbers of a call, which all members derive from its entry's stamp.

A library may read the clock or draw a number on only one member, for a log line or a cache. That
must not shift the values that the method gets. So the clock stands still during a call, and each
function draws from a stream of its own.
"""

import os
import sys
import threading
import time
from collections.abc import Callable
from copy import deepcopy
from hashlib import shake_256
from types import FrameType, SimpleNamespace
from typing import Any, NamedTuple, Protocol

from raycons.runtime.stamps import ZONE_AT, local_zone
from raycons.runtime.state_machines.contract import DATE_BYTES

# After so many reads in one call, a function may be waiting for the clock, which then advances.
MAX_STILL_READS = 10_000

# These draw for whoever has called them.
_TRANSPARENT = "random", "secrets", "uuid", "numpy.random", __package__
# These need the real clock for their timeouts, and real entropy for their names.
_EXEMPT = frozenset({
    "asyncio", "concurrent", "logging", "multiprocessing", "queue", "ray", "raycons", "selectors",
    "socket", "ssl", "subprocess", "tempfile", "threading",
})  # fmt: skip
_PREFIXES = tuple(f"{name}." for name in _TRANSPARENT)

Caller = str  # a function's module and qualified name


class Position(Protocol):
    """The call that an object is running, or has run last."""

    id: int
    time_us: int


class StoredSources(NamedTuple):
    """The part of `Sources` that a snapshot needs besides the generators."""

    date_us: int
    monotonic_origin_s: float  # the date at which `time.monotonic` was 0
    stamp: bytes = b""


class Sources:
    """Those of one copy of the object.

    Attributes:
        seeded: the generators of `random` and numpy, if a call has seeded them. They are state.
        zone: the time zone, unless this process has it anyway.
    """

    def __init__(self, position: Position, stored: StoredSources) -> None:
        self.seeded: dict[str, Any] = {}
        self.monotonic_origin_s = stored.monotonic_origin_s
        self._borrowed: dict[str, Any] = {}  # the seeded generators of the original; see `copy`
        self._position = position
        self._offset_us = stored.date_us - position.id  # so each call is a microsecond later
        self._id = -1  # the call that the next two are about
        self._counts: dict[tuple[str, Caller], int] = {}
        self._generators: dict[tuple[str, Caller], Any] = {}
        self._use(stored.stamp)

    def _use(self, stamp: bytes) -> None:
        self._stamp, self._zone = stamp, stamp[ZONE_AT:]
        self.zone = b"" if self._zone == local_zone() else self._zone

    @property
    def date_us(self) -> int:
        """Microseconds since 1970."""
        return self._offset_us + self._position.id

    def stored(self) -> StoredSources:
        """For a snapshot."""
        return StoredSources(self.date_us, self.monotonic_origin_s, self._stamp)

    def advance(self, stamp: bytes, id: int, time_us: int) -> None:
        """Call this before the position moves to this call.

        If the leader's clock is behind the date, the date runs at half speed until the two meet.
        """
        last = self._position
        least_us = self._offset_us + last.id + 1 + max(0, time_us - last.time_us) // 2
        self._offset_us = max(int.from_bytes(stamp[:DATE_BYTES]), least_us) - id
        self._stamp = stamp
        if stamp[ZONE_AT:] != self._zone:
            self._use(stamp)

    def advance_query(self, stamp: bytes, passed_us: int) -> None:
        """Prepare a `copy` for a query, so much replicated time after the last call."""
        self.advance(stamp, self._position.id, self._position.time_us + passed_us)

    def copy(self) -> Sources:
        """For code that must not affect these sources. Its position stays where it is."""
        last = self._position
        made = Sources(SimpleNamespace(id=last.id, time_us=last.time_us), self.stored())
        made._borrowed = {**self.seeded}
        return made

    def read_us(self, caller: Caller) -> int:
        """The date, for a function that asks for it."""
        self._offset_us += self.count("clock", caller) > MAX_STILL_READS
        return self.date_us

    def note_sleep(self, seconds: float) -> None:
        self._offset_us += round(seconds * 1e6)

    def draw(self, caller: Caller, size: int) -> bytes:
        """The next random bytes of a function. Without the seed, they reveal no other ones."""
        place = f"{self._position.id} {caller} {self.count('draw', caller)}"
        return shake_256(self._stamp[DATE_BYTES:ZONE_AT] + place.encode()).digest(size)

    def generator(self, kind: str, caller: Caller, make: Callable[[bytes], Any]) -> Any:
        """What a function gets in place of a module's global generator. `make` takes a seed."""
        if kind in self._borrowed:
            self.seeded[kind] = deepcopy(self._borrowed.pop(kind))
        if kind in self.seeded:
            return self.seeded[kind]
        if self.count(kind, caller) == 1:
            self._generators[kind, caller] = make(self.draw(caller, 32))
        return self._generators[kind, caller]

    def count(self, what: str, caller: Caller) -> int:
        """How often this has been asked during this call."""
        if self._id != self._position.id:
            self._id, self._counts, self._generators = self._position.id, {}, {}
        count = self._counts[what, caller] = self._counts.get((what, caller), 0) + 1
        return count


class _Active(threading.local):
    sources: Callable[[], Sources] | None = None  # while this thread runs a method


active = _Active()


def find_caller() -> Caller | None:
    """The function that wants the date or a random number; None if it must get real ones."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        if not (module in _TRANSPARENT or module.startswith(_PREFIXES)):
            is_exempt = module.partition(".")[0] in _EXEMPT
            return None if is_exempt else f"{module}:{frame.f_code.co_qualname}"
        frame = frame.f_back
    return None


def switch_zone(zone: str | None) -> str | None:
    """Give the process this time zone; returns the argument that undoes it.

    `datetime` converts local times in C, so there is no way to do this for only one thread.
    """
    before = os.environ.pop("TZ", None)
    if zone is not None:
        os.environ["TZ"] = zone
    time.tzset()
    return before
