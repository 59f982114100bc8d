"""The frames that wait for an actor call, queued separately for each stream of a channel.

The receiver handles a call in one turn of its loop, so a call has a limited size. Streams take
turns, and a few small frames, such as the renewal of a lease, never wait for the large frames of
other streams. A channel that is not multiplexed has one stream, and each call takes all its frames.
"""

from typing import NamedTuple

from raycons.config import MIB

CALL_STREAMS = 128
CALL_BYTES = 2 * MIB  # once a call has this size, it takes only small backlogs
SMALL_BYTES = 4096


class Payload(NamedTuple):
    """The frames of one call."""

    data: bytes
    frames: int
    stream_bytes: dict[int, int]


class FairQueue:
    """Keeps the order of each stream's frames."""

    def __init__(self) -> None:
        self._frames: dict[int, list[bytes]] = {}  # the stream that has waited longest is first
        self._bytes: dict[int, int] = {}

    def __bool__(self) -> bool:
        return bool(self._frames)

    def size_bytes(self, stream: int = 0) -> int:
        """The size of a stream's waiting frames."""
        return self._bytes.get(stream, 0)

    def put(self, frame: bytes, stream: int = 0) -> None:
        self._frames.setdefault(stream, []).append(frame)
        self._bytes[stream] = self._bytes.get(stream, 0) + len(frame)

    def take(self) -> Payload:
        """Remove the frames for the next call."""
        frames: list[bytes] = []
        taken: dict[int, int] = {}
        total_bytes = 0
        for stream, size_bytes in self._bytes.items():
            if total_bytes < CALL_BYTES or size_bytes <= SMALL_BYTES:
                taken[stream] = size_bytes
                total_bytes += size_bytes
                if len(taken) == CALL_STREAMS:
                    break
        for stream in taken:
            frames += self._frames.pop(stream)
            del self._bytes[stream]
        return Payload(b"".join(frames), len(frames), taken)

    def discard(self, stream: int) -> None:
        """Drop a stream's frames."""
        self._frames.pop(stream, None)
        self._bytes.pop(stream, None)

    def clear(self) -> int:
        """Drop all frames; returns their number."""
        count = sum(map(len, self._frames.values()))
        self._frames.clear()
        self._bytes.clear()
        return count
