"""A server on the loopback address that answers as a test says, and remembers the requests."""

import contextlib
import http.server
import re
import ssl
import threading
from collections.abc import Callable, Iterator


class Exchange(http.server.BaseHTTPRequestHandler):
    """One request, and its answer."""

    server: MockServer
    body = b""

    @property
    def signer(self) -> tuple[str, ...]:
        """The key and the region with which a request to S3 is signed."""
        found = re.search(r"Credential=(\w+)/\d+/([\w-]+)", self.headers["Authorization"] or "")
        return found.groups() if found else ("", "")

    def reply(self, status: int = 200, body: bytes = b"", **headers: str) -> None:
        self.send_response(status)
        for name, value in ({"content_length": str(len(body)), "etag": '"1"'} | headers).items():
            self.send_header(name.replace("_", "-"), value)
        self.send_header("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
        self.end_headers()
        self.wfile.write(body * (self.command != "HEAD"))

    def refuse(self, status: int, code: str, more: str = "") -> None:
        self.reply(
            status, f"<Error><Code>{code}</Code><Message>No</Message>{more}</Error>".encode()
        )

    def hang(self) -> None:
        """Say nothing more until the client gives up."""
        self.connection.recv(1)

    def do_GET(self) -> None:
        self.body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.server.seen.append(self)
        self.server.answer(self)

    do_HEAD = do_POST = do_PUT = do_DELETE = do_GET  # noqa: N815

    def log_message(self, *_: object) -> None:
        pass


class MockServer(http.server.ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, context: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), Exchange)
        if context is not None:
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if context else 'http'}://127.0.0.1:{self.server_port}"
        self.seen: list[Exchange] = []
        self.answer: Callable[[Exchange], object] = lambda each: each.reply(body=b"content")

    def handle_error(self, *_: object) -> None:
        """Clients that give up close their connections."""


@contextlib.contextmanager
def mock_server(context: ssl.SSLContext | None = None) -> Iterator[MockServer]:
    with MockServer(context) as server:
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
