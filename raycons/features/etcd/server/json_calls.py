"""Calls in JSON, with the statuses and the bodies of etcd 3.4's gateway."""

import http
import re

from raycons.features.etcd.schema import RpcMethod
from raycons.features.etcd.server.calls import BaseCall, CallContext, too_large_status
from raycons.features.etcd.server.contract import Code, Status, StatusError
from raycons.features.etcd.server.exchange import HttpExchange, RequestHead, ResponseHead
from raycons.features.etcd.server.headers import response_head, timeout_s
from raycons.features.etcd.server.json_messages import (
    BadJson,
    JsonStreamSplitter,
    dumps,
    from_json,
    to_json,
)

_HTTP_STATUS = {  # 500 for the others
    Code.OK: 200,
    Code.CANCELLED: 408,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 412,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
    Code.UNAUTHENTICATED: 401,
}
_METADATA = "grpc-metadata-"
_LENGTH = re.compile("[0-9]{1,20}")


def _response(status: int) -> ResponseHead:
    return response_head(status, ("content-type", "application/json"))


class JsonCall(BaseCall):
    """A call as a POST, in either version of HTTP."""

    __slots__ = (
        "_answer",
        "_in_chunks",
        "_length",
        "_method",
        "_requests",
        "_splitter",
        "_timeout",
        "_unreadable",
    )

    def __init__(
        self,
        calls: CallContext,
        exchange: HttpExchange,
        head: RequestHead,
        timeout: bytes,
        method: RpcMethod,
    ) -> None:
        metadata = {
            name.removeprefix(_METADATA): value
            for name, value in head.fields.items()
            if name.startswith(_METADATA) or name == "authorization"
        }
        super().__init__(calls, exchange, metadata, timeout)
        self._method = method
        self._splitter = JsonStreamSplitter()
        self._requests = 0
        self._unreadable = False  # a request of a stream was bad
        self._in_chunks = method.responses_stream  # unless the request is refused as no call
        self._answer = b"{}"  # the only response, until the status is known
        self._length = head.fields.get("content-length", "")
        self._timeout = timeout

    def start(self, path: str) -> None:
        """Refuse a request that is bad already by its head, so that its body need not be sent."""
        try:
            if self._timeout and timeout_s(self._timeout) is None:
                raise StatusError(Status(Code.INVALID_ARGUMENT, "invalid grpc-timeout"))
            if not self._method.requests_stream and _LENGTH.fullmatch(self._length):
                self._check_text(int(self._length))
        except StatusError as error:
            self._in_chunks = False
            self.end(error.status)
        else:
            super().start(path)

    def feed(self, data: bytes, last: bool) -> None:
        if self._unreadable:
            self._exchange.set_buffered(0, False)
        else:
            super().feed(data, last)

    def send(self, message: bytes) -> None:
        if self.ended:
            return
        text = to_json(self._method.response, message)
        if not self._method.responses_stream:
            self._answer = text
            return
        if not self._responded:
            self._responded = True
            self._exchange.begin(_response(200))
        self._exchange.write(b'{"result":%b}\n' % text)

    def _send_status(self, status: Status) -> None:
        code, text = status
        number = _HTTP_STATUS.get(code, 500)
        if self._in_chunks:  # also an error before the first response: Patroni reads only chunks
            if not self._responded:
                self._exchange.begin(_response(number))
            if code != Code.OK:
                error = {"grpc_code": code, "http_code": number, "message": text}
                error["http_status"] = http.HTTPStatus(number).phrase
                self._exchange.write(dumps({"error": error}))
            self._exchange.finish()
        elif code == Code.OK:
            self._exchange.respond(_response(number), self._answer)
        else:
            body = dumps({"error": text, "message": text, "code": code})
            self._exchange.respond(_response(number), body)

    def _next_message(self) -> bytes | None:
        try:
            text = self._next_text()
            if text is None:
                self._check_text(len(self._buffer))
                return None
            self._check_text(len(text))
            message = from_json(self._method.request, text)
        except BadJson as error:
            if not self._requests:
                self._in_chunks = self._responded
                code = Code.UNKNOWN if self._method.requests_stream else Code.INVALID_ARGUMENT
                raise StatusError(Status(code, str(error))) from error
            # As in etcd, the requests end here, and those before still get their responses.
            self._buffer.clear()
            self._unreadable = self._input_ended = True
            return None
        self._requests += 1
        if len(message) > self._calls.limits.message_bytes:
            raise too_large_status(len(message), self._calls.limits.message_bytes)
        return message

    def _next_text(self) -> bytearray | None:
        if self._method.requests_stream:
            text = self._splitter.take(self._buffer)
            if text is None and self._buffer and self._input_ended:
                raise BadJson("unexpected EOF")
            return text
        if self._requests or not self._input_ended:
            return None
        text, self._buffer = self._buffer, bytearray()
        return text

    def _check_text(self, size_bytes: int) -> None:
        """Refuse a text that is too long for any message, which grows by a third in base64."""
        limit_bytes = self._calls.limits.message_bytes
        if size_bytes > 2 * limit_bytes + 4096:
            raise too_large_status(size_bytes, limit_bytes)
