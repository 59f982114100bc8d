"""Header blocks in HPACK (RFC 7541), decoded once for all calls that repeat them.

A block that leaves the dynamic table as it is has the same meaning until the table changes. The
decoder caches such blocks, and empties the cache at every change.

Calls with a deadline differ in `grpc-timeout`, and clients in Go would add each value to the table.
So the server asks for a table of size 0, and the decoder also caches what stands before and after
that value. The value stays encoded, because most calls end before anybody needs it. A client may
use a table of the default size all the same, as it must be able to before it has the settings.
"""

import functools
import re
from collections.abc import Iterable

from hpack import HPACKError
from hpack.hpack import encode_integer
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

from raycons.features.etcd.server.exchange import RequestHead, ResponseHead
from raycons.features.etcd.server.frames import ErrorCode, ProtocolViolation

Field = tuple[bytes, bytes]

_CALL_BYTES = 1024  # the objects of an open call, without its head
_FIELD_BYTES = 128  # the objects of a field, without its text
_CACHE_BYTES = 64 << 10
_TIMEOUT = re.compile(rb"([0-9]{1,8})([HMSmun])")
_UNITS_S = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
# RFC 9113, sections 8.2 and 8.3.
_NAME = re.compile(rb"[!-9;-@\[-~]+")
_NOT_IN_VALUES = re.compile(rb"[\0\r\n]")
_PSEUDO = {b":method", b":scheme", b":path", b":authority"}
_ONLY_HTTP1 = {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}
_GRPC = re.compile(r"application/grpc($|\+proto|;)")

_short_huffman = functools.lru_cache(maxsize=1024)(decode_huffman)


class HpackDecoder:
    """Decodes the header blocks of one connection, in their order."""

    def __init__(self, limit_bytes: int) -> None:
        self.held_bytes = 0  # by the caches
        self._limit_bytes = limit_bytes
        self._table = HeaderTable()
        self._whole: dict[bytes, tuple[RequestHead | None, bytes]] = {}
        self._around_timeout: dict[tuple[bytes, bytes], RequestHead | None] = {}
        self._timeout_name = b""  # as this client encodes it

    def decode(self, block: bytes) -> tuple[RequestHead | None, bytes]:
        """The head of a request, or None if it is malformed; and its timeout for `timeout_s`."""
        known = self._whole.get(block)
        if known is not None:
            return known
        if self._around_timeout:
            # A hit is exact: the same bytes before the name were parsed up to that name, so it
            # starts a field here too, and the bytes after its value were parsed as whole fields.
            before, _, rest = block.partition(self._timeout_name)
            if rest and (end := (rest[0] & 0x7F) + 1) <= min(len(rest), 16):
                head = self._around_timeout.get((before, rest[end:]))
                if head is not None:
                    return head, rest[:end]
        try:
            return self._parse(block)
        except (HPACKError, IndexError) as error:
            raise ProtocolViolation(
                "a header block is not valid HPACK", ErrorCode.COMPRESSION_ERROR
            ) from error

    def _parse(self, block: bytes) -> tuple[RequestHead | None, bytes]:
        table, fields = self._table, list[Field]()
        position = size = 0
        changed = False
        timeouts = list[tuple[int, int, int]]()  # where each literal starts, has its value, ends
        while position < len(block):
            start, first = position, block[position]
            if first & 0x80:
                index, position = _integer(block, position, 0x7F)
                name, value = table.get_by_index(index)
            elif first & 0xE0 == 0x20:
                table_size, position = _integer(block, position, 0x1F)
                if fields or table_size > HeaderTable.DEFAULT_SIZE or start > 3:
                    raise HPACKError("a table size that is too large, or not at the start")
                changed |= table_size != table.maxsize
                table.maxsize = table_size
                continue
            else:
                index, position = _integer(block, position, 0x3F if first & 0x40 else 0x0F)
                if index:
                    name = table.get_by_index(index)[0]
                else:
                    name, position = _string(block, position)
                value, end = _string(block, position)
                if name == b"grpc-timeout":
                    timeouts.append((start, position, end))
                position = end
                if first & 0x40 and table.maxsize:
                    table.add(name, value)
                    changed = True
            fields.append((name, value))
            size += len(name) + len(value) + 32
            if size > self._limit_bytes:
                raise ProtocolViolation("the headers are too large", ErrorCode.ENHANCE_YOUR_CALM)
        head = _request(fields)
        timeout = timeout_field(fields)
        if changed or self.held_bytes > _CACHE_BYTES:
            self._whole.clear()
            self._around_timeout.clear()
            self.held_bytes = 0
        if head is not None and not changed:
            self.held_bytes += head.held_bytes + len(block)
            if timeouts and [name for name, _ in fields].count(b"grpc-timeout") == 1:
                self._cache_around_timeout(block, head, *timeouts[0])
            else:
                self._whole[block] = head, timeout
        return head, timeout

    def _cache_around_timeout(
        self, block: bytes, head: RequestHead, start: int, value: int, end: int
    ) -> None:
        if block[start:value] != self._timeout_name:
            self._timeout_name = block[start:value]
            self._around_timeout.clear()
        self._around_timeout[block[:start], block[end:]] = head


def _integer(block: bytes, position: int, mask: int) -> tuple[int, int]:
    """The integer at a position, and the position after it. RFC 7541, section 5.1."""
    value = block[position] & mask
    if value < mask:
        return value, position + 1
    for shift in range(0, 35, 7):
        position += 1
        value += (block[position] & 0x7F) << shift
        if block[position] < 0x80:
            return value, position + 1
    raise HPACKError("an integer without end")


def _string(block: bytes, position: int) -> tuple[bytes, int]:
    """The string at a position, and the position after it. RFC 7541, section 5.2."""
    length, start = _integer(block, position, 0x7F)
    text = block[start : start + length]
    if len(text) < length:
        raise HPACKError("a string without end")
    if block[position] & 0x80:
        text = _short_huffman(text) if length <= 512 else decode_huffman(text)
    return text, start + length


def _request(fields: list[Field]) -> RequestHead | None:
    pseudo, regular = dict[bytes, bytes](), list[Field]()
    for name, value in fields:
        if _NOT_IN_VALUES.search(value):
            return None
        if name in _PSEUDO and name not in pseudo and not regular:
            pseudo[name] = value
        elif _NAME.fullmatch(name) and name not in _ONLY_HTTP1:
            regular.append((name, value))
        else:
            return None
    if not all(pseudo.get(name) for name in (b":method", b":scheme", b":path")):
        return None
    head = request_head(pseudo[b":method"], pseudo[b":path"], regular)
    grpc = head.method == "POST" and _GRPC.match(head.fields.get("content-type", ""))
    return head._replace(grpc=True) if grpc and "origin" not in head.fields else head


def request_head(method: bytes, path: bytes, fields: Iterable[Field]) -> RequestHead:
    """The head of a request that is not gRPC."""
    first, size = dict[str, str](), _CALL_BYTES + len(path)
    for name, value in fields:
        if name != b"grpc-timeout":
            first.setdefault(name.decode("latin-1"), value.decode("latin-1"))
            size += _FIELD_BYTES + len(name) + len(value)
    return RequestHead(method.decode("latin-1"), path.decode("latin-1"), first, False, size)


def timeout_field(fields: Iterable[Field]) -> bytes:
    """The field grpc-timeout as a string of HPACK, or nothing."""
    return next((_literal(value[:15]) for name, value in fields if name == b"grpc-timeout"), b"")


def timeout_s(encoded: bytes) -> float | None:
    r"""The seconds of a grpc-timeout that is a string of HPACK; None if it is malformed.

    >>> timeout_s(b"\x04250m"), timeout_s(b"\x04soon")
    (0.25, None)
    """
    try:
        match = _TIMEOUT.fullmatch(_string(encoded, 0)[0])
    except HPACKError:
        return None
    return int(match[1]) * _UNITS_S[match[2]] if match else None


def _literal(text: bytes) -> bytes:
    return bytes(encode_integer(len(text), 7)) + text


def encode(*fields: tuple[str, str]) -> bytes:
    """Fields as a block that means the same on every connection."""
    return b"".join(
        b"\0" + _literal(name.encode()) + _literal(text.encode()) for name, text in fields
    )


@functools.lru_cache(maxsize=128)
def response_head(status: int, *fields: tuple[str, str]) -> ResponseHead:
    """The head of a response.

    Its block starts by setting the table's size to 0, which satisfies every limit that a client may
    announce at any time (RFC 7541, section 4.2).
    """
    first = b"\x88" if status == 200 else encode((":status", str(status)))
    return ResponseHead(status, fields, b"\x20" + first + encode(*fields))
