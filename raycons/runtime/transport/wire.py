"""Frames: the layout of messages on a byte stream, and a parser for them.

    length u32 | version u8 | kind u8 | group u32 | incarnation u64 | body (length bytes)

All numbers are little-endian. `length` covers only the body. `incarnation` is the recipient's, as
the sender knows it: a restarted member must not accept a frame for its previous incarnation,
because its disk may have lost what the sender relies on. Clients have no incarnation and use 0.
`version` is the one agreed for the connection.
"""

import struct
from collections.abc import Callable

from raycons.runtime.transport.contract import Malformed

HEADER = struct.Struct("<IBBIQ")
HEADER_BYTES = HEADER.size

# version, kind, group, incarnation, body
FrameSink = Callable[[int, int, int, int, bytes | memoryview], None]


class FrameTooLarge(Malformed):
    """A frame announces more bytes than the limit: the connection ends, and nothing is buffered."""


def encode_frame(version: int, kind: int, group: int, incarnation: int, body: bytes) -> bytes:
    """One whole frame.

    >>> encode_frame(4, 5, 1, 2, b"hi").hex(" ", 4)
    '02000000 04050100 00000200 00000000 00006869'
    """
    return HEADER.pack(len(body), version, kind, group, incarnation) + body


class FrameParser:
    """Splits a stream into frames, independently of how the stream arrived.

    Complete frames are delivered directly from the read that brought them. Only a frame that spans
    several reads is gathered, once, in a buffer that holds no more than has arrived: the length in
    a header allocates no memory.

    After an exception, its own or one from `sink`, the parser must not be used again.
    """

    __slots__ = ("_max_body_bytes", "_partial", "_sink")

    def __init__(self, sink: FrameSink, max_body_bytes: int) -> None:
        self._sink = sink
        self._max_body_bytes = max_body_bytes
        self._partial = bytearray()  # the beginning of one frame

    def feed(self, data: bytes) -> None:
        """Pass every frame that `data` completes to the sink; raises FrameTooLarge."""
        position = self._complete_partial(data) if self._partial else 0
        size = len(data)
        unpack, sink, max_body_bytes = HEADER.unpack_from, self._sink, self._max_body_bytes
        while size - position >= HEADER_BYTES:
            length, version, kind, group, incarnation = unpack(data, position)
            if length > max_body_bytes:
                raise self._oversize(length)
            start = position + HEADER_BYTES
            end = start + length
            if end > size:
                break
            position = end
            sink(version, kind, group, incarnation, data[start:end])
        if position < size:
            self._partial += memoryview(data)[position:]

    def _complete_partial(self, data: bytes) -> int:
        """Add the bytes of `data` that belong to the unfinished frame; return their number."""
        partial = self._partial
        taken = 0
        if len(partial) < HEADER_BYTES:
            taken = min(HEADER_BYTES - len(partial), len(data))
            partial += data[:taken]
            if len(partial) < HEADER_BYTES:
                return taken
        length: int
        length, version, kind, group, incarnation = HEADER.unpack_from(partial)
        if length > self._max_body_bytes:
            raise self._oversize(length)
        end = HEADER_BYTES + length
        missing = min(end - len(partial), len(data) - taken)
        partial += memoryview(data)[taken : taken + missing]
        taken += missing
        if len(partial) == end:
            self._partial = bytearray()
            self._sink(version, kind, group, incarnation, memoryview(partial)[HEADER_BYTES:])
        return taken

    def _oversize(self, length: int) -> FrameTooLarge:
        return FrameTooLarge(f"a frame of {length} bytes; the limit is {self._max_body_bytes}")
