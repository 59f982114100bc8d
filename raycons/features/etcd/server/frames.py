"""The frames of HTTP/2 (RFC 9113, sections 4, 6 and 7)."""

import enum
import struct

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

# Plain numbers, because the members of an enum take several times as long to look up.
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS = range(5)
PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(5, 10)
END_STREAM = ACK = 0x01
END_HEADERS = 0x04
PADDED = 0x08
PRIORITIZED = 0x20

FRAME_BYTES = 16384  # the largest payload that every peer accepts, and that this server accepts
DEFAULT_WINDOW = 65535
MAX_31_BITS = 2**31 - 1

# The payload's length and the frame's type as `length << 8 | type`, the flags, the stream.
FRAME_HEADER = struct.Struct(">IBI")
SETTING = struct.Struct(">HI")


class Setting(enum.IntEnum):
    """The parameters of a SETTINGS frame."""

    HEADER_TABLE_SIZE = 1
    ENABLE_PUSH = 2
    MAX_CONCURRENT_STREAMS = 3
    INITIAL_WINDOW_SIZE = 4
    MAX_FRAME_SIZE = 5
    MAX_HEADER_LIST_SIZE = 6


class ErrorCode(enum.IntEnum):
    """The reasons for RST_STREAM and GOAWAY."""

    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7  # clients repeat such a call, so no handler may have seen it
    CANCEL = 8
    COMPRESSION_ERROR = 9
    ENHANCE_YOUR_CALM = 11  # gRPC's clients report it as RESOURCE_EXHAUSTED


class ProtocolViolation(Exception):
    """The client has broken a rule or a limit, and loses its connection."""

    def __init__(self, text: str, error: ErrorCode = ErrorCode.PROTOCOL_ERROR) -> None:
        super().__init__(text)
        self.error = error


def encode_frame(kind: int, flags: int, stream_id: int, payload: bytes | bytearray = b"") -> bytes:
    """One frame, as it is sent.

    >>> encode_frame(SETTINGS, ACK, 0).hex()
    '000000040100000000'
    """
    return FRAME_HEADER.pack(len(payload) << 8 | kind, flags, stream_id) + payload


def without_padding(payload: bytes) -> bytes:
    r"""The content of a frame with the flag PADDED.

    >>> without_padding(b"\x02abc\0\0")
    b'abc'
    """
    if not payload or payload[0] >= len(payload):
        raise ProtocolViolation("the padding is longer than its frame")
    return payload[1 : len(payload) - payload[0]]


def initial_window(settings: bytes, present: int) -> int:
    """Check the payload of a client's SETTINGS, and return the window of streams after it.

    No other setting concerns a server that sends small frames, never pushes and never indexes.
    """
    if len(settings) % SETTING.size:
        raise ProtocolViolation("SETTINGS ends within a setting", ErrorCode.FRAME_SIZE_ERROR)
    for setting, value in SETTING.iter_unpack(settings):
        if setting == Setting.INITIAL_WINDOW_SIZE:
            if value > MAX_31_BITS:
                raise ProtocolViolation(
                    "the initial window is too large", ErrorCode.FLOW_CONTROL_ERROR
                )
            present = value
        elif (setting == Setting.ENABLE_PUSH and value > 1) or (
            setting == Setting.MAX_FRAME_SIZE and not FRAME_BYTES <= value < 1 << 24
        ):
            raise ProtocolViolation(f"{Setting(setting).name} cannot be {value}")
    return present
