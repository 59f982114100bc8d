"""Stands between the clients and an HTTP server on this host, as a distant bucket would."""

import contextlib
import socket
import socketserver
import threading
import time
from collections.abc import Iterator

from raycons.lab.bench.suite.peers.processes import LOOPBACK

WRITING = (b"PUT ", b"POST ", b"DELETE ")
CHUNK_BYTES = 1 << 16


class Proxy(socketserver.ThreadingTCPServer):
    """Delays each request by `delay_s`, and counts those that write in `writes`."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, port: int, delay_s: float) -> None:
        super().__init__((LOOPBACK, 0), _Connection)
        self.target = LOOPBACK, port
        self.delay_s = delay_s
        self.writes: list[float] = []  # when each arrived, by `time.monotonic`

    @property
    def port(self) -> int:
        return self.server_address[1]


class _Connection(socketserver.BaseRequestHandler):
    """A request begins with the first data after an answer: clients of S3 wait for each."""

    server: Proxy

    def handle(self) -> None:
        self._is_answered = True
        with contextlib.suppress(OSError), socket.create_connection(self.server.target) as target:
            for each in (target, self.request):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self._answer, args=(target,), daemon=True).start()
            while data := self.request.recv(CHUNK_BYTES):
                if self._is_answered:
                    self._is_answered = False
                    if data.startswith(WRITING):
                        self.server.writes.append(time.monotonic())
                    time.sleep(self.server.delay_s)
                target.sendall(data)
            target.shutdown(socket.SHUT_RDWR)

    def _answer(self, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := target.recv(CHUNK_BYTES):
                self._is_answered = True
                self.request.sendall(data)
            self.request.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def proxy_to(port: int, delay_s: float) -> Iterator[Proxy]:
    """Run a proxy for the server at this port."""
    with Proxy(port, delay_s) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
