"""`raycons bench archive`, and its proxy."""

import http.client
import http.server
import json
import threading
import time
from types import SimpleNamespace

import pytest

from raycons.cli.bench.servers import PARTS as OFFERED
from raycons.lab.bench.archive.measuring import PARTS
from raycons.lab.bench.archive.proxy import proxy_to
from tests.cli.sandbox import Sandbox


class Echo(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    do_GET = do_PUT  # noqa: N815


@pytest.mark.slow
def test_the_proxy_delays_each_request_once_and_counts_those_that_write(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    delays: list[float] = []
    clock = SimpleNamespace(sleep=delays.append, monotonic=time.monotonic)
    monkeypatch.setattr("raycons.lab.bench.archive.proxy.time", clock)
    with http.server.HTTPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        with proxy_to(server.server_port, 7.0) as proxy:
            connection = http.client.HTTPConnection("127.0.0.1", proxy.port, timeout=30)
            for method, body in (("PUT", b"PUT " * 100_000), ("GET", b""), ("PUT", b"a")):
                connection.request(method, "/", body)
                assert connection.getresponse().read() == body
            connection.close()
    assert (delays.count(7.0), len(proxy.writes)) == (3, 2)


def test_the_command_offers_each_part() -> None:
    assert (*PARTS,) == OFFERED


@pytest.mark.long
@pytest.mark.timeout(900)
def test_every_figure_is_measured(sandbox: Sandbox) -> None:
    sizes = ("--rounds=1", "--seconds=1", "--units=100", "--size-mib=2")
    done = sandbox.run("bench", "archive", *sizes, "--format=json", timeout_s=850)
    assert done.returncode == 0, done.stderr.decode()
    assert [*json.loads(done.stdout)] == [
        *("write_ratio", "writes_per_second", "map_ratio", "lag_p50_s", "lag_p99_s"),
        *("write_requests_per_second", "idle_write_requests_per_10_s", "new_start_s"),
        *("small_continue_s", "size_mib", "large_continue_s", "archiver_peak_mib"),
        *("of_which_object_store_mib", "repeated_s"),
    ]
