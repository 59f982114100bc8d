"""Finds out what listens at an address, before Ray tries to join it.

If Ray cannot join, it tries for up to 90 seconds, and then gives no reason, or ends the process. So
this module first sends the head a small request over a plain socket: the question for its cluster's
id, as gRPC encodes it in HTTP/2. The answer distinguishes a head from a dashboard, and shows
whether the head accepts the token.

    here  preface, SETTINGS, HEADERS (path, token), DATA (an empty message)
    head  SETTINGS, HEADERS and trailers with a grpc-status: 0, or 16 if the token is missing
"""

import enum
import os
import re
import socket
import struct
import time

from raycons.runtime.cluster.ray_connection.ray_record import read_ray_record
from raycons.runtime.ray_internals.host import started_address
from raycons.runtime.ray_internals.process import head_address, ray_connection_id
from raycons.runtime.transport.contract import Address
from raycons.runtime.transport.tls import ray_tls_contexts
from raycons.util.tasks import wait_until

HEAD_S = 0.6  # for a head that runs; its host accepts the connection, however busy it is
CONNECT_S = 2.0  # a head that has not accepted a connection by then does not exist
REPLY_TIMEOUT_S = 10.0  # a busy head may need some seconds; Ray itself waits longer
SHUTDOWN_S = 5.0  # a head that outlives a node for this long is not shutting down
POLL_S = 0.1

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_QUESTION = b"/ray.rpc.NodeInfoGcsService/GetClusterId"
_DATA, _HEADERS, _SETTINGS = 0, 1, 4  # kinds of frames
_END_STREAM, _END_HEADERS = 1, 4  # their flags
_POST, _HTTP, _HTTPS = b"\x83", b"\x86", b"\x87"  # headers from HPACK's static table

# gRPC sends the trailers as plain text, without HPACK's compression.
_STATUS = re.compile(rb"grpc-status[\x01\x02](\d{1,2})")


class ProbeResult(enum.Enum):
    """What answered, and how."""

    HEAD = "a head of Ray, which accepts the caller"
    REFUSAL = "a service of Ray, which requires another token"
    SERVICE = "another service that speaks gRPC, such as Ray Client's"
    WEB = "a web server, such as Ray's dashboard"
    OTHER = "something else, or no answer in time"


_BY_STATUS = {12: ProbeResult.SERVICE, 16: ProbeResult.REFUSAL}  # UNIMPLEMENTED, UNAUTHENTICATED


def accepts_connections(host: str, port: int, within_s: float = CONNECT_S) -> bool:
    """Whether anything listens at a port."""
    try:
        socket.create_connection((host, port), within_s).close()
    except OSError:
        return False
    return True


def joined_head() -> str:
    """The address of the head of the Ray that this process has joined; "" if it is not known."""
    import ray

    if (head := head_address()) is not None:
        return head  # the public way would start Ray if another thread has just left it
    has_node = ray.is_initialized() and ray_connection_id()
    return str(ray.get_runtime_context().gcs_address) if has_node else ""


def unreachable_head() -> str | None:
    """The head of the Ray that this process would join, if nothing accepts a connection there."""
    chosen = os.environ.get("RAY_ADDRESS", "").strip()
    if chosen in ("", "auto"):
        record = read_ray_record()
        heads = [record.address if record else None, started_address()]
    else:
        heads = [chosen if chosen != "local" and "://" not in chosen else None]
    known = [head for head in heads if head]
    return None if any(map(is_alive, known)) else next(iter(known), None)


def split_address(address: str) -> tuple[str, int]:
    """Host and port; port 0 if it is missing or not a number.

    >>> split_address("[::1]:6379"), split_address("head")
    (('::1', 6379), ('head', 0))
    """
    host, separator, port = address.rpartition(":")
    if not separator or port.endswith("]"):
        return address.strip("[]"), 0
    return host.strip("[]"), int(port) if port.isascii() and port.isdigit() else 0


def is_alive(head: str) -> bool:
    """Whether anything accepts a connection at the address of a head."""
    return accepts_connections(*split_address(head), HEAD_S)


def wait_for_exit(head: str) -> None:
    """Wait until a head that may be shutting down has exited, for at most `SHUTDOWN_S`."""
    wait_until(lambda: not is_alive(head), SHUTDOWN_S, POLL_S)


def is_responsive(head: str, within_s: float) -> bool:
    """Whether a head answers in time; one that is paused only accepts the connection."""
    try:
        return probe(*split_address(head), within_s=within_s) is not ProbeResult.OTHER
    except OSError:
        return False


def probe(
    host: str, port: int, token: str | None = None, within_s: float = REPLY_TIMEOUT_S
) -> ProbeResult:
    """Find out what listens at a port, and whether it accepts `token`; None: whether it needs none.

    Raises OSError if nothing accepts the connection.
    """
    context = ray_tls_contexts().client
    with socket.create_connection((host, port), CONNECT_S) as connection:
        try:
            if context is None:
                return _read(connection, _request(host, port, token, _HTTP), within_s)
            context.set_alpn_protocols(["h2"])
            with context.wrap_socket(connection) as sealed:
                return _read(sealed, _request(host, port, token, _HTTPS), within_s)
        except OSError:  # the connection was accepted, and then closed
            return ProbeResult.OTHER


def _read(connection: socket.socket, request: bytes, within_s: float) -> ProbeResult:
    connection.sendall(request)
    deadline = time.monotonic() + within_s
    answer = b""
    while (left := deadline - time.monotonic()) > 0:
        connection.settimeout(left)
        part = connection.recv(4096)
        answer += part
        if answer.startswith(b"HTTP/1"):
            return ProbeResult.WEB
        if status := _STATUS.search(answer):
            # Any other status comes from a head that is not ready yet, for which Ray waits.
            return _BY_STATUS.get(int(status[1]), ProbeResult.HEAD)
        if not part:
            break
    return ProbeResult.OTHER


def _request(host: str, port: int, token: str | None, scheme: bytes) -> bytes:
    headers = _POST + scheme
    authority = str(Address(host, port)).encode()
    headers += _header(b":path", _QUESTION) + _header(b":authority", authority)
    headers += _header(b"content-type", b"application/grpc") + _header(b"te", b"trailers")
    if token is not None:
        headers += _header(b"authorization", b"Bearer " + token.encode())
    return (
        _PREFACE
        + _frame(_SETTINGS, 0, 0, b"")
        + _frame(_HEADERS, _END_HEADERS, 1, headers)
        + _frame(_DATA, _END_STREAM, 1, b"\0" * 5)  # not compressed, and zero bytes long
    )


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


def _header(name: bytes, value: bytes) -> bytes:
    """A header that is not indexed (RFC 7541, section 6.2.3)."""
    return b"\x10" + _text(name) + _text(value)


def _text(text: bytes) -> bytes:
    r"""A string after its length, which is an integer with a 7-bit prefix (RFC 7541, section 5.1).

    >>> _text(b"ab"), _text(b"." * 300)[:3]
    (b'\x02ab', b'\x7f\xad\x01')
    """
    from hpack.hpack import encode_integer

    return bytes(encode_integer(len(text), 7)) + text
