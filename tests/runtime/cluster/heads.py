"""Servers that answer like a head of Ray, or like another service."""

import contextlib
import socket
import threading
from collections.abc import Callable, Iterator

SETTINGS = b"\x00\x00\x00\x04\x00\x00\x00\x00\x00"


def status(code: int) -> bytes:
    """What gRPC sends first, and the trailers with the status."""
    trailers = b"\x88\x00\x0bgrpc-status" + bytes([len(str(code))]) + str(code).encode()
    return SETTINGS + len(trailers).to_bytes(3) + b"\x01\x05\x00\x00\x00\x01" + trailers


def head(token: str | None) -> Callable[[bytes], bytes]:
    """A head that asks for this token; None: for none, and then refuses who sends one."""

    def answer(request: bytes) -> bytes:
        sent = b"authorization" in request
        taken = not sent if token is None else f"Bearer {token}".encode() in request
        return status(0 if taken else 16)

    return answer


def dashboard(request: bytes) -> bytes:
    """A web server, which does not speak HTTP/2."""
    return b"HTTP/1.1 400 Bad Request\r\n\r\n"


@contextlib.contextmanager
def serving(answer: Callable[[bytes], bytes], host: str = "127.0.0.1") -> Iterator[int]:
    """Answer each connection at a port of this machine, which is yielded."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.create_server((host, 0), family=family) as server:

        def serve() -> None:
            while True:
                connection, _ = server.accept()
                with connection:
                    request = connection.recv(65536)
                    if not request:
                        return
                    connection.sendall(answer(request))

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        port = server.getsockname()[1]
        try:
            yield port
        finally:
            socket.create_connection((host, port)).close()
            thread.join()


def closed_port() -> int:
    """A port at which nothing listens."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])
