"""The text of a file as UTF-8, however it was compressed and encoded, in blocks of whole lines."""

import bz2
import codecs
import gzip
import io
import lzma
import re
from collections.abc import Callable, Iterable, Iterator
from typing import IO, Any, NamedTuple

import pyarrow as pa

from raycons.features.jobs.input_files.tables.options import ReadOptions

CHUNK_BYTES = 1 << 20
MAX_LINE_BYTES = 64 << 20


class _KeptOpen(io.RawIOBase):
    """pyarrow closes what it has decompressed, and the file is read once more."""

    def __init__(self, stream: IO[bytes]) -> None:
        self._stream = stream

    def readable(self) -> bool:
        return True

    def read(self, size: int = -1) -> bytes:
        return self._stream.read(size)


# By the first bytes, not by the name: a browser may have decompressed a `.csv.gz`.
_DECOMPRESSORS: dict[bytes | tuple[bytes, ...], Callable[[Any], Any]] = {
    b"\x1f\x8b": gzip.open,
    tuple(b"BZh%d%b" % (n, mark) for n in range(1, 10) for mark in (b"1AY&", b"\x17rE8")): bz2.open,
    b"\xfd7zXZ\0": lzma.open,
    b"\x28\xb5\x2f\xfd": lambda stream: pa.CompressedInputStream(_KeptOpen(stream), "zstd"),
    b"\x04\x22\x4d\x18": lambda stream: pa.CompressedInputStream(_KeptOpen(stream), "lz4"),
}
_ENCODINGS = {
    (codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE): "utf-32",
    (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE): "utf-16",
}


class Malformed(Exception):
    """A record, or a whole file, is not what its format demands; the message is the cause."""


class Block(NamedTuple):
    """Whole records, each with its line feed."""

    offset: int  # in the text
    data: bytes
    is_irregular: bool = False  # one record, which the quick parser would misread


class Text:
    """An open file of text. Only one of its iterators may be in use at a time."""

    def __init__(self, stream: IO[bytes], options: ReadOptions) -> None:
        self.options = options
        self._stream = stream
        magic = stream.read(8)
        self._decompress = next((f for m, f in _DECOMPRESSORS.items() if magic.startswith(m)), None)
        first = self._rewound().read(CHUNK_BYTES)
        self._encoding = next((e for m, e in _ENCODINGS.items() if first.startswith(m)), None)
        if options.encoding != "utf-8" and not first.startswith(codecs.BOM_UTF8):
            self._encoding = self._encoding or options.encoding
        self._ends_lines_with_cr = b"\r" in first and (
            b"\n" not in first or (not options.is_legacy and _has_cr_lines(first, self._encoding))
        )
        # Whether offsets in the text are those in the file, so that a shard can begin anywhere.
        self.is_plain = not (self._decompress or self._encoding or self._ends_lines_with_cr)
        self.start = len(codecs.BOM_UTF8) if first.startswith(codecs.BOM_UTF8) else 0
        self.head: bytes = (
            first[self.start :] if self.is_plain else next(self.chunks(self.start), b"")
        )

    def chunks(self, offset: int) -> Iterator[bytes]:
        """The text from an offset on. Chunks end at the same places, wherever they begin."""
        if self.is_plain:
            self._stream.seek(offset)
            while chunk := self._stream.read(CHUNK_BYTES - offset % CHUNK_BYTES):
                offset += len(chunk)
                yield chunk
            return
        chunks = self._as_utf8()
        for chunk in _with_line_feeds(chunks) if self._ends_lines_with_cr else chunks:
            if offset < len(chunk):
                yield chunk[offset:]
            offset = max(0, offset - len(chunk))

    def _as_utf8(self) -> Iterator[bytes]:
        source = self._rewound()
        decoder = codecs.getincrementaldecoder(self._encoding)() if self._encoding else None
        while chunk := source.read(CHUNK_BYTES):
            yield decoder.decode(chunk).encode() if decoder else chunk
        if decoder:
            decoder.decode(b"", final=True)  # raises for half a character

    def _rewound(self) -> Any:
        self._stream.seek(0)
        return self._decompress(self._stream) if self._decompress else self._stream


def _with_line_feeds(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Replace each lone CR with a line feed. A CRLF stays, even if it spans two chunks."""
    held = b""
    for chunk in chunks:
        data = held + chunk
        held = b"\r" if data.endswith(b"\r") else b""
        yield re.sub(rb"\r(?!\n)", b"\n", data.removesuffix(held))
    yield b"\n" * len(held)


def _has_cr_lines(first: bytes, encoding: str | None) -> bool:
    """Whether, outside of quotes, a lone CR ends the first line, or all lines but one."""
    head = first.decode(encoding or "latin-1", errors="replace")
    if not re.search(r"\r[^\r\n]", head):
        return False
    head = re.sub(r'"[^"]*(?:"|\Z)', "_", head).strip()
    lone = re.search(r"\r[^\r\n]", head)
    return lone is not None and ("\n" not in head[: lone.start()] or first.count(b"\n") == 1)


def line_blocks(chunks: Iterable[bytes], offset: int) -> Iterator[Block]:
    r"""The chunks, which begin at this offset, cut after line feeds. The last line gets one.

    >>> [block[:2] for block in line_blocks([b"a\nb", b"c", b"\nd"], 10)]
    [(10, b'a\n'), (12, b'bc\n'), (15, b'd\n')]
    """
    rest = bytearray()
    for chunk in chunks:
        if end := chunk.rfind(b"\n") + 1:
            data = bytes(rest) + chunk[:end]
            yield Block(offset, data)
            offset += len(data)
            rest.clear()
        rest += chunk[end:]
        if len(rest) > MAX_LINE_BYTES:
            raise Malformed(
                f"the line at byte {offset:,} is longer than {MAX_LINE_BYTES >> 20} MiB"
            )
    if rest:
        yield Block(offset, bytes(rest) + b"\n")


def decoded(record: bytes) -> str:
    """The record as a string; raises Malformed."""
    try:
        return record.decode()
    except UnicodeDecodeError as error:
        byte = record[error.start]
        raise Malformed(
            f"the byte 0x{byte:02x} is not UTF-8: pass the file's encoding, such as "
            'read_options={"encoding": "cp1252"}, and use a new output'
        ) from None
