"""`raycons bench submit` with a simulated dashboard, because real ones take minutes."""

import json
import logging
import shlex
import socket
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import numpy as np
import pytest

from raycons.cli import main
from raycons.lab.bench.harness.job_files import saved_files_folder, saved_results_folder
from raycons.lab.bench.suite import jobs
from raycons.lab.bench.suite.environment import PACKAGE, REVISION, revision
from raycons.lab.bench.suite.preinstalled import CONFIRMATION
from raycons.lab.bench.suite.records import Result, ResultStore, Round
from tests.lab.bench.test_records import CASE, suite

Submit = Callable[..., tuple[int, str]]

JOB = {
    "type": "SUBMISSION",
    "job_id": "02000000",
    "submission_id": "raysubmit_1",
    "entrypoint": "python -m raycons",
    "driver_info": {"id": "02000000", "node_ip_address": "10.0.0.2", "pid": "1"},
    "driver_node_id": "started-it",
}
NODES = [{"node_id": "started-it"}, {"node_id": "measured"}]  # of one machine


class Head(ThreadingHTTPServer):
    """Answers like a Ray dashboard, and hands out what lies below `logs` of the second node."""

    def __init__(self, logs: Path) -> None:
        super().__init__(("127.0.0.1", 0), Answer)
        self.logs = logs
        self.address = f"http://127.0.0.1:{self.server_port}"
        self.refusal = 0  # an HTTP status for whoever asks
        self.job: dict[str, Any] = {}
        self.submitted: dict[str, Any] = {}
        self.nodes = NODES
        self.log = "about 1 minute\n1 of 2: write-64\n"

    def answer(self, path: str, query: dict[str, str]) -> bytes:
        match path:
            case "/api/version":
                return json.dumps({"version": "4", "ray_version": "2.60.0"}).encode()
            case "/api/jobs/raysubmit_1":
                return json.dumps(JOB | self.job).encode()
            case "/api/jobs/raysubmit_1/logs":
                return json.dumps({"logs": self.log}).encode()
            case "/api/v0/nodes":
                assert query["filter_values"] == "10.0.0.2 ALIVE"
                return json.dumps({"data": {"result": {"result": self.nodes}}}).encode()
            case "/api/v0/logs":
                held = self.logs.glob(query["glob"]) if query["node_id"] == "measured" else ()
                found = [str(each.relative_to(self.logs)) for each in held]
                return json.dumps({"data": {"result": {"internal": found}}}).encode()
            case "/api/v0/logs/file":
                assert query["lines"] == "-1"  # or Ray gives the last thousand
                return (self.logs / query["filename"]).read_bytes()
            case _ if path.startswith("/api/packages/"):
                return b""  # it has been uploaded
        raise FileNotFoundError(path)


class Answer(BaseHTTPRequestHandler):
    server: Head

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        query = {name: " ".join(values) for name, values in parse_qs(url.query).items()}
        code, content = self.server.refusal or 200, b""
        if code == 200:
            try:
                content = self.server.answer(url.path, query)
            except FileNotFoundError:
                code = 404
        self._send(code, content)

    def do_POST(self) -> None:
        self.server.submitted = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self._send(200, json.dumps({"job_id": None, "submission_id": "raysubmit_1"}).encode())

    def _send(self, code: int, content: bytes) -> None:
        self.send_response(code)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def head(tmp_path: Path) -> Iterator[Head]:
    with Head(tmp_path) as head:
        threading.Thread(target=head.serve_forever, daemon=True).start()
        yield head
        head.shutdown()


@pytest.fixture
def submit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[Submit]:
    """`raycons bench submit --out OUT ARGUMENTS`: gives the exit code and what stderr says."""
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("RAY_API_SERVER_ADDRESS", "")  # which the command sets

    def submit(*arguments: str) -> tuple[int, str]:
        code = main.run(["bench", "submit", "--out", str(tmp_path / "out"), *arguments])
        return code, " ".join(capsys.readouterr().err.split())

    yield submit
    logging.disable(logging.NOTSET)


@pytest.mark.slow
def test_what_cannot_begin_says_what_to_do(submit: Submit, head: Head, tmp_path: Path) -> None:
    code, error = submit("--address", "http://127.0.0.1:1")
    assert code == 1
    assert (
        "Ray is not responding at http://127.0.0.1:1: pass the address of the head's dash" in error
    )

    head.refusal = 401
    code, error = submit("--address", head.address)
    assert code == 1
    assert "set RAY_AUTH_MODE=token and put the head node's token in RAY_AUTH_TOKEN" in error

    code, error = submit("--address", "ray://head:10001")
    assert code == 2
    assert "'ray://head:10001' is not the address of a Ray dashboard" in error

    code, error = submit("--profile", "slow")
    assert code == 2
    assert "'slow' is not one of 'smoke', 'quick', 'full'" in error

    (tmp_path / "out").mkdir()
    (tmp_path / "out" / "notes").touch()
    code, error = submit("--address", head.address)
    assert code == 2
    assert "out is not empty: choose a new directory" in error


@pytest.mark.usefixtures("processes")
def test_a_job_receives_the_revision_of_its_code(submit: Submit, head: Head) -> None:
    head.job = {"status": "FAILED"}
    code, error = submit("--address", head.address)
    assert code == 1
    assert "raysubmit_1 failed before it measured or saved anything" in error
    told = head.submitted["runtime_env"]["env_vars"]
    assert told[REVISION] == revision(PACKAGE)
    assert "RAY_JOB_STOP_SIGNAL" in told


@pytest.mark.usefixtures("processes")
def test_a_job_receives_its_grid(submit: Submit, head: Head, tmp_path: Path) -> None:
    head.job, grid = {"status": "FAILED"}, tmp_path / "grid.toml"
    grid.write_text("replicas = 1\nfault = 'kill'")
    code, error = submit("--address", head.address, "--grid", str(grid))
    assert code == 2
    assert "at least 3 replicas" in error

    grid.write_text("replicas = [3, 5]\nfault = 'kill'")
    submit("--address", head.address, "--grid", str(grid))
    words = shlex.split(head.submitted["entrypoint"])
    assert (words[2], words[-2:]) == (grid.read_text(), ["--grid", "-"])


def test_a_dashboard_that_does_not_answer_is_not_waited_for(
    submit: Submit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jobs, "ANSWER_TIMEOUT_S", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        code, error = submit("--address", f"http://127.0.0.1:{silent.getsockname()[1]}")
    assert code == 1
    assert "Read timed out" in error


@pytest.mark.slow
def test_the_figures_of_a_failed_job_are_fetched(
    submit: Submit, head: Head, tmp_path: Path
) -> None:
    there = ResultStore(head.logs / "raycons-suites" / "02000000")
    there.begin(suite("write-64", "read-64"))
    rounds = (Round(at_s=1.0, figures={"operations_per_second": 7.0, "p50_ms": 1.0}),)
    there.save(Result(case=CASE, rounds=rounds), np.arange(3.0))
    head.job = {"status": "FAILED", "message": "failed with exit code 137:\nKilled"}

    code, error = submit("--address", head.address, "--job", "raysubmit_1")
    assert code == 1
    assert "1 of 2: write-64" in error
    assert "Killed raycons: raysubmit_1 failed; " in error
    assert "out contains the partial results" in error
    here = ResultStore(tmp_path / "out")
    assert here.suite() == there.suite()
    assert list(here.results()) == list(there.results())
    assert list(here.samples("write-64")["0"]) == [0, 1, 2]
    assert "**7 operations/s**" in (tmp_path / "out" / "report.md").read_text()

    (there.path / "suite.json").write_text('{"format": 1}')
    code, error = submit("--address", head.address, "--job", "raysubmit_1")
    assert code == 2
    assert "this release cannot read the suite.json of raysubmit_1" in error
    assert "the release that submitted the Ray job" in error

    head.nodes = []
    code, error = submit("--address", head.address, "--job", "raysubmit_1")
    assert code == 1
    assert (
        "Ray is no longer running at 10.0.0.2, where the Ray job ran. Once its node responds"
        in error
    )

    code, error = submit("--address", head.address, "--job", "raysubmit_2")
    assert (code, error) == (2, f"raycons: no job 'raysubmit_2' at {head.address}")


@pytest.mark.usefixtures("processes")
def test_only_hosts_without_this_raycons_get_an_environment(submit: Submit, head: Head) -> None:
    head.job = {"status": "FAILED"}
    submit("--address", head.address)
    assert head.submitted["runtime_env"].keys() >= {"pip", "py_modules"}
    head.log = CONFIRMATION
    submit("--address", head.address)
    assert head.submitted["runtime_env"].keys() == {"env_vars"}


@pytest.mark.slow
def test_saved_files_are_fetched_without_replacing_others(
    submit: Submit, head: Head, tmp_path: Path
) -> None:
    there = head.logs / saved_files_folder("raysubmit_1") / "run.raycons"
    there.parent.mkdir(parents=True)
    for status, content, code in ("FAILED", "a", 1), ("SUCCEEDED", "a", 0), ("SUCCEEDED", "b", 2):
        head.job = {"status": status}
        there.write_text(content)
        assert submit("--address", head.address, "--job", "raysubmit_1")[0] == code
        assert (tmp_path / "out" / "run.raycons").read_text() == "a"


@pytest.mark.slow
def test_each_sweep_of_a_job_is_fetched_with_a_report(
    submit: Submit, head: Head, tmp_path: Path
) -> None:
    head.job, names = {"status": "SUCCEEDED"}, ("results", "replicas=[3, 5]")
    rounds = (Round(at_s=1.0, figures={"operations_per_second": 7.0, "p50_ms": 1.0}),)
    for name in names:
        there = ResultStore(head.logs / saved_results_folder("raysubmit_1") / name)
        there.begin(suite("write-64"))
        there.save(Result(case=CASE, rounds=rounds), np.arange(3.0))
    assert submit("--address", head.address, "--job", "raysubmit_1")[0] == 0
    for name in names:
        assert list(ResultStore(tmp_path / "out" / name).samples("write-64")["0"]) == [0, 1, 2]
        assert (tmp_path / "out" / name / "report.html").exists()


@pytest.mark.usefixtures("processes")
def test_a_job_receives_its_number_of_hosts(submit: Submit, head: Head) -> None:
    head.job = {"status": "FAILED"}
    assert "waiting for 4 hosts" in submit("--address", head.address, "--hosts", "4")[1]
    assert "--hosts=4" in head.submitted["entrypoint"]
