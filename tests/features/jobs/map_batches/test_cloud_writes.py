"""What some clouds do and MinIO does not, with a small server that speaks Azure's protocol."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit

import pytest

from raycons.errors import OutputUnreachable
from raycons.features.buckets import stores, writes
from raycons.features.jobs.map_batches.core.output import Output
from raycons.features.jobs.map_batches.output import bucket, open_output


class Container(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.blobs: dict[str, bytes] = {}
        self.copies: dict[str, str] = {}  # the sources of pending ones, by target
        self.polls = 3  # until a copy is complete
        self.throttled = 0  # writes

    def delete(self, _: object, names: str | list[str]) -> None:
        for name in [names] if isinstance(names, str) else names:
            del self.blobs[name]


def name_in(url: str) -> str:
    return unquote(urlsplit(url).path).partition("/out/")[2]


class Handler(BaseHTTPRequestHandler):
    server: Container

    def do_PUT(self) -> None:
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.throttled -= 1
        if self.server.throttled < 0:
            self.server.blobs[name_in(self.path)] = content
            if source := self.headers.get("x-ms-copy-source"):
                self.server.copies[name_in(self.path)] = name_in(source)
        self.answer(202 if self.server.throttled < 0 else 429)

    def do_HEAD(self) -> None:
        server, name = self.server, name_in(self.path)
        server.polls -= name in server.copies
        if name in server.copies and not server.polls:
            server.blobs[name] = server.blobs.get(server.copies.pop(name), b"")
        self.answer(200 if name in server.blobs else 404, len(server.blobs.get(name, b"")))

    def do_GET(self) -> None:
        """Another process deletes each blob just before it is read."""
        self.server.blobs.pop(name_in(self.path), None)
        self.answer(404)

    def answer(self, status: int, size: int = 0) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(size))
        self.send_header("ETag", '"1"')
        self.send_header("Last-Modified", self.date_time_string())
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def container(monkeypatch: pytest.MonkeyPatch) -> Iterator[Container]:
    with Container() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        endpoint = f"http://127.0.0.1:{server.server_port}/test"
        settings = f"AccountName=test;AccountKey=dGVzdA==;BlobEndpoint={endpoint}"
        monkeypatch.setenv("AZURE_STORAGE_CONNECTION_STRING", settings)
        monkeypatch.setattr("obstore.delete", server.delete)  # spares the server Blob Batch
        monkeypatch.setitem(stores.RETRIES, "max_retries", 0)
        for name in ("THROTTLED_S", "COPY_POLL_S"):
            monkeypatch.setattr(writes, name, 0.001)
        yield server
        server.shutdown()


@pytest.fixture
def output(container: Container) -> Output:
    return open_output("az://data/out")


def test_the_source_of_a_copy_stays_until_the_copy_is_complete(
    container: Container, output: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bucket, "SMALL_BYTES", 1)
    output.write("a", b"rows")
    assert container.blobs == {"a": b"rows"}
    container.polls = 3
    output.store.copy("a", "b")
    assert container.blobs["b"] == b"rows"


def test_a_copy_that_fails_leaves_no_empty_file(
    container: Container, output: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writes, "MAX_COPY_S", 0.0)
    output.write("a", b"rows")
    with pytest.raises(OutputUnreachable, match="has not completed the copy"):
        output.store.copy("a", "b")
    assert container.blobs == {"a": b"rows"}


def test_a_write_to_a_contended_key_is_repeated(container: Container, output: Output) -> None:
    container.throttled = 3
    output.write("a", b"rows")
    assert container.blobs == {"a": b"rows"}
    container.throttled = 100
    with pytest.raises(OutputUnreachable, match="429"):
        output.write("b", b"rows")


def test_a_part_that_is_deleted_while_it_is_read_is_absent(output: Output) -> None:
    output.write("a.part", b"PAR1" * 10)
    assert output.piece("a.part") is None
