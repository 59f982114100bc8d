"""Calls in gRPC: each message follows a flag and its length, and the status is in the trailers."""

import functools
import struct
import urllib.parse

from raycons.features.etcd.server.calls import BaseCall, too_large_status
from raycons.features.etcd.server.contract import OK, Code, Status, StatusError
from raycons.features.etcd.server.headers import encode, response_head

_PREFIX = struct.Struct(">BI")
_RESPONSE = response_head(200, ("content-type", "application/grpc"))
_UNESCAPED = bytes(range(0x20, 0x7F)).replace(b"%", b"")
_TEXT_BYTES = 2000  # escaped, still less than the 8 KiB of trailers that every client accepts


@functools.lru_cache(maxsize=128)
def _trailers(code: Code, text: bytes = b"") -> bytes:
    fields = [("grpc-status", f"{code:d}")]
    if text:
        fields.append(("grpc-message", urllib.parse.quote_from_bytes(text, _UNESCAPED)))
    return encode(*fields)


_OK_TRAILERS = _trailers(OK.code)


class GrpcCall(BaseCall):
    """A call on a stream of HTTP/2."""

    __slots__ = ()

    def feed(self, data: bytes, last: bool) -> None:
        size = len(data) - 5
        if (
            last
            and self._handler is not None
            and self._request is None
            and not self._buffer
            and 0 <= size <= self._calls.limits.message_bytes
            and data[:5] == size.to_bytes(5)
        ):  # nearly every call: one frame with one message, which needs no buffer
            self._input_ended = self._finished = self.serving = True
            try:
                self._handler(self, data[5:])
            except Exception as error:  # noqa: BLE001
                self._raised(error)
        else:
            super().feed(data, last)

    def reply(self, message: bytes) -> None:
        if self._responded:
            super().reply(message)
        elif not self.ended:
            self._release()
            self._exchange.respond(_RESPONSE, len(message).to_bytes(5) + message, _OK_TRAILERS)

    def send(self, message: bytes) -> None:
        if self.ended:
            return
        if not self._responded:
            self._responded = True
            self._exchange.begin(_RESPONSE)
        self._exchange.write(len(message).to_bytes(5) + message)

    def _send_status(self, status: Status) -> None:
        text = status.text.strip(" ").encode(errors="replace")[:_TEXT_BYTES]
        trailers = _trailers(status.code, text)
        if self._responded:
            self._exchange.finish(trailers)
        else:  # "Trailers-Only"
            self._exchange.respond(_RESPONSE._replace(block=_RESPONSE.block + trailers), b"")

    def _next_message(self) -> bytes | None:
        buffer, limit_bytes = self._buffer, self._calls.limits.message_bytes
        if len(buffer) < 5:
            return None
        compressed, size = _PREFIX.unpack_from(buffer)
        if size > limit_bytes:
            raise too_large_status(size, limit_bytes)
        if compressed:
            raise StatusError(self._no_compression())
        if len(buffer) < 5 + size:
            return None
        message = bytes(buffer[5 : 5 + size])
        del buffer[: 5 + size]
        return message

    def _no_compression(self) -> Status:
        """The refusal of etcd, which has no decompressor either."""
        encoding = self.metadata.get("grpc-encoding", "identity")
        if encoding == "identity":
            return Status(
                Code.INTERNAL, "grpc: compressed flag set with identity or empty encoding"
            )
        text = f'grpc: Decompressor is not installed for grpc-encoding "{encoding}"'
        return Status(Code.UNIMPLEMENTED, text)
