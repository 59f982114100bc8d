"""Limits the bytes of the values that a proposer's rounds and queries have in flight.

Acceptors answer with a register's whole value, however small the request is. So requests for large
registers take turns, by key, which keeps the order of each key's requests. Small ones never wait.
They do share connections and disks with the large ones, so the window shrinks if round trips grow.

A proposer estimates a register's size from its own member's copy, which may be missing or outdated.
So requests outside the window ask only for small values. If an acceptor has a large one, it reports
the size instead, and the request starts again in the window.
"""

from collections.abc import Callable
from random import Random

from raycons.config import MIB
from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.caspaxos.messages import Key

WINDOW_BYTES = 4 * MIB  # at most; the window can shrink to an eighth
QUEUEING_S = 0.02  # round trips may grow by half, plus this, before it shrinks
SLOWEST_BYTES_PER_S = 2 * MIB  # for timeouts


class ValueWindow:
    """The large registers in flight, and those that wait for them."""

    def __init__(self) -> None:
        self.in_use = False  # whether `advance` has anything to do
        self._waiting: dict[Key, int] = {}
        self._in_flight: dict[Key, int] = {}
        self._used_bytes = 0
        self._limit_bytes = WINDOW_BYTES
        # Since the window was last empty:
        self._min_rtt_s = NEVER
        self._shuffled = False

    @property
    def transfer_s(self) -> float:
        """How much longer to wait for a large value: a needless retry would add to the queues."""
        return self._used_bytes / SLOWEST_BYTES_PER_S

    def defer(self, key: Key, size_bytes: int) -> None:
        """Let `advance` start the requests for a large register."""
        self._waiting[key] = size_bytes
        self.in_use = True

    def shuffle(self, random: Random) -> None:
        """Reorder the waiting keys after a conflict.

        If a client has repeated its requests at another member, both have the same keys in the same
        order, and would duel for each of them.
        """
        if not self._shuffled:
            self._waiting = dict(random.sample([*self._waiting.items()], len(self._waiting)))
            self._shuffled = True

    def advance(
        self, is_busy: Callable[[Key], bool], start: Callable[[Key], bool], rtt_s: float
    ) -> None:
        """Start as many keys as fit; `start` returns whether it sent anything.

        `rtt_s` is the present round trip to a quorum; 0: unknown.
        """
        done_bytes = sum(
            [self._in_flight.pop(key) for key in [*self._in_flight] if not is_busy(key)]
        )
        self._used_bytes -= done_bytes
        self._resize(done_bytes, rtt_s)
        while self._waiting and self._used_bytes < self._limit_bytes:
            key = next(iter(self._waiting))
            size_bytes = self._waiting.pop(key)
            self._used_bytes += size_bytes  # first, because it extends the timeout
            if start(key) and is_busy(key):
                self._in_flight[key] = self._in_flight.get(key, 0) + size_bytes
            else:
                self._used_bytes -= size_bytes
        if not self._in_flight:
            self.in_use, self._min_rtt_s, self._shuffled = False, NEVER, False

    def _resize(self, done_bytes: int, rtt_s: float) -> None:
        self._min_rtt_s = min(self._min_rtt_s, rtt_s or NEVER)
        if rtt_s > 1.5 * self._min_rtt_s + QUEUEING_S:
            self._limit_bytes = max(self._limit_bytes - done_bytes, WINDOW_BYTES // 8)
        else:
            self._limit_bytes = min(self._limit_bytes + done_bytes // 4, WINDOW_BYTES)
