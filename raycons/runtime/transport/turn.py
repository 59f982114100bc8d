"""Batches the work of one turn of the event loop: one `turn_over` for all messages that arrived
together, and one write for all answers.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Protocol


class Flushable(Protocol):
    """Has gathered bytes for one write."""

    def flush(self) -> None:
        """Write the gathered bytes."""


# If this many turns, each started by one read, happen in this time, the next reads probably come
# together.
MANY = 4
BATCH_WINDOW_S = 0.0005  # uvloop's clock has whole milliseconds, so this means: in the same one


class TurnBatcher:
    """Ends each turn: first the handler's `turn_over`, then all writes gathered in the turn.

    One callback does both, so that messages sent in `turn_over` leave in the same write, without
    another iteration of the loop.

    A turn ends with the read that started it, unless reads come in quick succession. Then it ends
    after the reads of all ready sockets, so that one batch covers several connections. The
    additional iteration of the loop pays off as soon as another read joins, so turns continue like
    this for as long as that happens.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, turn_over: Callable[[], None]) -> None:
        self._call_soon = loop.call_soon
        self._clock = loop.time
        self._turn_over = turn_over
        self._ends = deque([-1.0] * MANY, MANY)  # of the last turns that delivered something
        self._crowded = False  # the next turn waits for the reads of all sockets
        self._scheduled = False
        self._arrived = False
        self._reads = 0  # reads of this turn that delivered something
        self._unflushed: list[Flushable] = []

    def arrived(self) -> None:
        """A message was delivered; `read_finished` follows."""
        self._arrived = True

    def read_finished(self) -> None:
        """One read is complete: end the turn, now or after the reads of the other sockets."""
        if not self._arrived:
            return
        self._reads += 1
        if self._scheduled:
            return
        self._scheduled = True
        if self._crowded:
            self._call_soon(self._end)
        else:
            self._end()

    def flush_later(self, writer: Flushable) -> None:
        """`writer` has gathered its first bytes of this turn."""
        self._unflushed.append(writer)
        if not self._scheduled:
            self._scheduled = True
            self._call_soon(self._end)

    def flush(self) -> None:
        """Write what was gathered so far, because the rest of the turn takes time."""
        if self._unflushed:
            unflushed, self._unflushed = self._unflushed, []
            for writer in unflushed:
                writer.flush()

    def _end(self) -> None:
        try:
            if self._arrived:
                self._arrived = False
                now = self._clock()
                self._crowded = self._reads > 1 or now - self._ends[0] <= BATCH_WINDOW_S
                self._ends.append(now)
                self._reads = 0
                self._turn_over()
        finally:
            self._scheduled = False
            if self._unflushed:
                self.flush()


class ClientTurnBatcher(TurnBatcher):
    """Batches only writes, because a client ends its own turns."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop, lambda: None)

    def arrived(self) -> None:
        """A message was delivered, which leaves no work here."""
