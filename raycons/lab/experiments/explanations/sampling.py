"""Collects the records of processes on Ray. Under heavy load, it keeps only a sample."""

from collections.abc import Iterable, Sequence
from heapq import nlargest

from raycons.lab.experiments.calls import Call, Period
from raycons.lab.experiments.explanations.recorder import Chunk, Recording

MAX_BYTES = 32 * 2**20  # about a million records; sampling begins beyond this size
SLOWEST, TYPICAL = 10, 5  # the operations to keep of those that ended between two calls of `thin`
BUSY_S = 0.25  # a process that takes longer to fill a chunk is not under heavy load
LATE_S = 5.0  # the chunks of a busy member arrive within this time


class Sampler:
    """Keeps every chunk that overlaps a chosen operation, so that its whole path is known."""

    def __init__(self) -> None:
        self._recording = Recording()
        self._size_bytes = 0
        self._undecided: list[tuple[int, Chunk]] = []  # on the clients' clock
        self._next_call = 0
        self._chosen: list[Period] = []

    def add(self, process: int, chunks: Iterable[Chunk], offset_s: float = 0.0) -> None:
        """Add the next chunks of a process, whose clock is behind by `offset_s`."""
        for start_s, end_s, records in chunks:
            self._undecided.append((process, Chunk(start_s + offset_s, end_s + offset_s, records)))
        self._recording.offsets_s[process] = offset_s

    def thin(self, calls: Sequence[Call], now: float) -> None:
        """Decide on the chunks that no operation in progress can need."""
        first = last = self._next_call
        while last < len(calls) and calls[last].end_s is not None:
            last += 1
        self._next_call = last
        horizon_s = calls[last].start_s if last < len(calls) else now
        ended = [(call.start_s, call.end_s or now) for call in calls[first:last]]
        self._chosen = [period for period in self._chosen if period[1] > horizon_s - LATE_S]
        self._chosen += nlargest(SLOWEST, ended, key=lambda period: period[1] - period[0])
        self._chosen += ended[:: 1 + len(ended) // TYPICAL]
        chunks, self._undecided = self._undecided, []
        waiting: set[int] = set()  # the chunks of a process keep their order
        for process, chunk in chunks:
            if chunk.end_s >= horizon_s or process in waiting:
                waiting.add(process)
                self._undecided.append((process, chunk))
            elif self._keeps(chunk):
                self._size_bytes += len(chunk.records)
                self._recording.chunks.setdefault(process, []).append(chunk.records)
            else:
                self._recording.gaps.append((chunk.start_s, chunk.end_s))

    def _keeps(self, chunk: Chunk) -> bool:
        if self._size_bytes < MAX_BYTES or chunk.end_s - chunk.start_s > BUSY_S:
            return True
        return any(start <= chunk.end_s and chunk.start_s <= end for start, end in self._chosen)

    def recording(self) -> Recording:
        """A copy of everything that is kept so far."""
        kept = self._recording
        chunks = {it: [*kept.chunks.get(it, ())] for it in kept.offsets_s}
        for process, chunk in self._undecided:
            chunks[process].append(chunk.records)
        return Recording(chunks, dict(kept.offsets_s), [*kept.gaps])
