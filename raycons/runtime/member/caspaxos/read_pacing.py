"""Backpressure for reads of large values.

A member with a log computes an answer as soon as there is room for it (see `serving.pacing`). Here,
the values arrive a round trip later, so a read reserves room when it begins.
"""

from collections.abc import Callable, Sequence

import msgspec

from raycons.config import KIB, MIB
from raycons.consensus.contract import NEVER
from raycons.runtime.member.protocol import Read
from raycons.runtime.member.serving.pacing import AnswerPacer
from raycons.runtime.state_machines.kv.commands import Range
from raycons.runtime.transport.contract import ClientId

SMALL_ANSWER_BYTES = 64 * KIB  # reads up to this size never wait
ANSWER_BYTES = 2 * MIB  # an answer ends with the value that exceeds this
RESERVED_BYTES = 8 * MIB  # for all reads in progress


class PendingRead(msgspec.Struct, frozen=True, gc=False):
    """The part of a client's read that fits into one answer."""

    message: Read
    queries: Sequence[Range]
    size_bytes: int  # an estimate of their values
    since: float


def queries_that_fit(
    queries: Sequence[Range], size_of: Callable[[bytes], int]
) -> tuple[Sequence[Range], int]:
    """The queries that fill one answer, and their values' size; the client repeats the others."""
    size_bytes = 0
    for count, query in enumerate(queries, 1):
        size_bytes += size_of(query.key)
        if size_bytes > ANSWER_BYTES:
            return queries[:count], size_bytes
    return queries, size_bytes


class ReadPacer(AnswerPacer[PendingRead]):
    """Decides when to begin large reads."""

    _reserved_bytes = 0

    def has_room(self, client: ClientId) -> bool:
        return self._reserved_bytes < RESERVED_BYTES and super().has_room(client)

    def resume(self, now: float) -> None:
        if self._reserved_bytes < RESERVED_BYTES:
            super().resume(now)
        else:
            self.resume_at = NEVER  # until `release`

    def reserve(self, size_bytes: int) -> None:
        self._reserved_bytes += size_bytes
        self._turn_bytes += size_bytes

    def release(self, size_bytes: int) -> None:
        self._reserved_bytes -= size_bytes
        if self.waiting:
            self.resume_at = 0.0

    def waiting_since(self, client: ClientId) -> float:
        """When the next waiting read of `client` arrived; NEVER if there is none."""
        return self._queues[client][0].since if client in self._queues else NEVER
