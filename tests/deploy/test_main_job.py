"""`examples/ask.py` as a submitted job: it loses its Ray and its disks, and comes back mended."""

import contextlib
import os
import re
import shutil
import socket
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from raycons.lab.bench.suite.peers.processes import free_ports
from tests.cli.sandbox import Sandbox
from tests.deploy.test_archived_jobs import WITHIN_S, running
from tests.waiting import eventually

EXAMPLES = Path(__file__).parents[2] / "examples"
RATE = 10
PAUSE_S = 0.3  # that a busy host may put between a permit and its request's time

# A number is a status that the server sends before the answer. The late ones hang until the loss.
EARLY = ["busy 429", *(f"early-{letter}" for letter in "abcdefghijkl")]
LATE = ["late busy 429", "late broken 500", *(f"late-{letter}" for letter in "abcdefghijkl")]
PROMPTS = ["broken 500", *EARLY, *LATE]

# Another program, which waits until a condition holds for the batch, and the archive has that.
OBSERVER = """
import sys, time, raycons
cluster, deadline = raycons.connect("examples"), time.monotonic() + 250
while not (found := cluster.jobs()) or not eval(sys.argv[1], {"now": found[0].progress()}):
    assert time.monotonic() < deadline, [each.progress() for each in found]
    time.sleep(0.2)
cluster.sync()
"""


class Api(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.loss = threading.Event()
        self.sent_at: list[float] = []
        self.asked: Counter[str] = Counter()
        self.answered: list[str] = []


class Request(BaseHTTPRequestHandler):
    server: Api

    def do_POST(self) -> None:
        api, prompt = self.server, self.rfile.read(int(self.headers["Content-Length"])).decode()
        api.sent_at.append(float(self.headers["Sent-At"]))
        if prompt in LATE and not api.loss.is_set():
            api.loss.wait(WITHIN_S)
            return
        api.asked[prompt] += 1
        status = int(prompt[-3:]) if prompt[-1].isdigit() and api.asked[prompt] == 1 else 200
        if status == 200:
            api.answered.append(prompt)
        self.send_response(status)
        self.send_header("Retry-After", "0.1")
        self.end_headers()
        self.wfile.write(prompt.upper().encode())

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def api() -> Iterator[Api]:
    with Api() as api:
        threading.Thread(target=api.serve_forever, args=(0.05,), daemon=True).start()
        yield api
        api.loss.set()
        api.shutdown()


class Job:
    """The example with its folder. It reads the prompts from a pipe, so the test sets its pace."""

    def __init__(self, sandbox: Sandbox, api: Api) -> None:
        self._root, self._api = sandbox.root, api
        self._disks, self._pipe = self._root / "d", self._root / "prompts"
        self.log = self._root / "job.log"
        self._environment = sandbox.environment | {
            "RAY_TMPDIR": str(self._disks),
            "RAYCONS_HOME": str(self._disks / "data"),
            "RAYCONS_ARCHIVE": str(self._root / "archive"),
            "RAY_AUTH_MODE": "token",
            "RAY_AUTH_TOKEN": "0123456789abcdef" * 2,
        }
        os.mkfifo(self._pipe)

    @contextlib.contextmanager
    def submitted(self, helper: str) -> Iterator[subprocess.Popen[bytes]]:
        """The job with this `models.py`, in a new Ray that is lost at the end, with its disks."""
        folder, (port, dashboard, agent) = self._root / "job", free_ports(3)
        folder.mkdir()
        program = (EXAMPLES / "ask.py").read_text()
        (folder / "ask.py").write_text(program.replace("key=str", 'key=str, if_changed="keep"'))
        # The server's own clock would also show how long a busy host has kept it waiting.
        stamp = 'data=prompt, headers={"Sent-At": str(__import__("time").monotonic())}'
        (folder / "models.py").write_text(helper.replace("data=prompt", stamp))
        head = ["ray", "start", "--head", "--block", f"--port={port}", "--num-cpus=1"]
        head += [f"--dashboard-port={dashboard}", f"--dashboard-agent-listen-port={agent}"]
        head += ["--disable-usage-stats", "--object-store-memory=80000000"]
        submit = ["ray", "job", "submit", "--address", f"http://127.0.0.1:{dashboard}"]
        submit += ["--working-dir", str(folder), "--", "python", "ask.py"]
        submit += [f"http://127.0.0.1:{self._api.server_port}", str(self._pipe), str(RATE)]
        with running(head, self._environment, self._root / "ray.log") as ray:
            eventually(lambda: ray.poll() is not None or _listens(agent), within_s=WITHIN_S)
            assert ray.poll() is None, (self._root / "ray.log").read_text()
            with running(submit, self._environment, self.log) as job:
                yield job
        shutil.rmtree(self._disks)
        shutil.rmtree(folder)

    @contextlib.contextmanager
    def before_map(self, job: subprocess.Popen[bytes]) -> Iterator[None]:
        """In this block, the job has started its cluster, and waits for its prompts."""

        def opened() -> int | None:
            assert job.poll() is None, self.log.read_text()
            with contextlib.suppress(OSError):  # nobody reads yet
                return os.open(self._pipe, os.O_WRONLY | os.O_NONBLOCK)
            return None

        with open(eventually(opened, within_s=WITHIN_S), "w") as pipe:
            yield
            pipe.write("\n".join(PROMPTS))

    def wait_until(self, condition: str) -> None:
        command = [sys.executable, "-c", OBSERVER, condition]
        done = subprocess.run(
            command,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=WITHIN_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr + self.log.read_text()


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.long
@pytest.mark.timeout(900)
def test_each_prompt_gets_one_answer_within_the_rate_limit(sandbox: Sandbox, api: Api) -> None:
    job, mended = Job(sandbox, api), (EXAMPLES / "models.py").read_text()
    with job.submitted(mended.replace("status < 500", "status < 600")) as first:  # gives up on 500
        with job.before_map(first):
            pass
        job.wait_until(f"now.done == {len(EARLY)} and now.failed")
    api.loss.set()

    with job.submitted(mended) as second:
        with job.before_map(second):
            job.wait_until("'call map again' in now.trouble")
            assert sorted(api.answered) == sorted(EARLY)
        assert second.wait(WITHIN_S) == 0, job.log.read_text()

    printed = re.findall(
        r"^((?:early|late|busy|broken).*): (.*)$", job.log.read_text(), re.MULTILINE
    )
    assert printed == [(prompt, prompt.upper()) for prompt in PROMPTS]
    assert sorted(api.answered) == sorted(PROMPTS)
    times = sorted(api.sent_at)
    assert min(last - first for first, last in zip(times, times[RATE:], strict=False)) > 1 - PAUSE_S
