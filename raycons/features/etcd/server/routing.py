"""Decides what a request is: a call in gRPC or JSON, a page, or nothing that is served."""

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable

from raycons.features.etcd.schema import METHODS
from raycons.features.etcd.server.calls import CallContext
from raycons.features.etcd.server.contract import HttpPage
from raycons.features.etcd.server.exchange import HttpExchange, RequestHead
from raycons.features.etcd.server.grpc_calls import GrpcCall
from raycons.features.etcd.server.headers import response_head
from raycons.features.etcd.server.json_calls import JsonCall

log = logging.getLogger(__name__)

_JSON_METHODS = {
    f"/{version}/{path}": method
    for method in METHODS.values()
    for path in method.json_paths
    for version in ("v3", "v3beta", "v3alpha")
}
_TEXT = "text/plain; charset=utf-8"
_IGNORED_BYTES = 64 << 10


def route(calls: CallContext, exchange: HttpExchange, head: RequestHead, timeout: bytes) -> None:
    """An `ExchangeOpener`, once it has its first argument."""
    if head.grpc:
        GrpcCall(calls, exchange, head.fields, timeout).start(head.path)
        return
    path, _, query = head.path.partition("?")
    method, page = _JSON_METHODS.get(path), calls.routes.pages.get(path)
    refuse = functools.partial(_ErrorResponse, calls, exchange, head)
    if "websocket" in head.fields.get("upgrade", "").lower():
        refuse(501, "raycons: WebSockets are not supported; use gRPC, or POST the JSON over HTTP")
    elif "origin" in head.fields:
        # Browsers name the origin in every POST. This server has no page that sends one, so each
        # origin is foreign, also one whose name was bound to this address (DNS rebinding).
        refuse(403, "Forbidden: the request has an Origin, as from a web page")
    elif method is not None and head.method == "POST":
        JsonCall(calls, exchange, head, timeout, method).start(method.path)
    elif page is not None and head.method == "GET":
        _PageRequest(calls, exchange, functools.partial(page, query))
    elif method is not None or page is not None:
        refuse(405, "Method Not Allowed", ("allow", "GET" if page else "POST"))
    elif f"{path}/".startswith("/v2/"):
        refuse(404, "raycons: etcd's v2 API is not supported; use a client of v3")
    else:
        refuse(404, "Not Found" if path.startswith("/v3") else "404 page not found")


class _BodyIgnored:
    """Waits for the end of a small body, so that the connection stays usable."""

    def __init__(
        self, calls: CallContext, exchange: HttpExchange, respond: Callable[[], None]
    ) -> None:
        self.serving = False
        self._limit_s = calls.limits.request_s
        self._respond: Callable[[], None] | None = respond
        self._size_bytes = 0
        self._since: float | None = None
        exchange.reader = self

    def feed(self, data: bytes, last: bool) -> None:
        self._size_bytes += len(data)
        if self._respond is not None and (last or self._size_bytes > _IGNORED_BYTES):
            respond, self._respond, self.serving = self._respond, None, True
            respond()

    def on_writable(self) -> None:
        """The response is sent in one piece."""

    def abandon(self) -> None:
        self._respond = None

    def check_timeouts(self, now: float) -> None:
        if self._since is None:
            self._since = now
        elif now - self._since > self._limit_s:
            self.feed(b"", True)


class _ErrorResponse(_BodyIgnored):
    def __init__(
        self,
        calls: CallContext,
        exchange: HttpExchange,
        request: RequestHead,
        status: int,
        text: str,
        *fields: tuple[str, str],
    ) -> None:
        head = response_head(status, ("content-type", _TEXT), *fields)
        body = b"" if request.method == "HEAD" else f"{text}\n".encode()
        super().__init__(calls, exchange, lambda: exchange.respond(head, body))


class _PageRequest(_BodyIgnored):
    def __init__(
        self, calls: CallContext, exchange: HttpExchange, make: Callable[[], Awaitable[HttpPage]]
    ) -> None:
        super().__init__(calls, exchange, self._start)
        self._exchange = exchange
        self._make = make
        self._task: asyncio.Task[None] | None = None

    def abandon(self) -> None:
        super().abandon()
        if self._task is not None:
            self._task.cancel()

    def _start(self) -> None:
        self._task = asyncio.create_task(self._serve())

    async def _serve(self) -> None:
        try:
            page = await self._make()
        except Exception:
            log.exception("A page of the gateway has failed")
            page = HttpPage(500, _TEXT, b"Internal Server Error\n")
        if self._exchange.reader is self:
            head = response_head(page.status, ("content-type", page.content_type))
            self._exchange.respond(head, page.body)
