"""A job with an archive goes on in a new Ray, also through Ray Client, under `uv run`, and if
Kubernetes checks Ray's tokens.
"""

import contextlib
import json
import os
import shutil
import ssl
import subprocess
import sys
import sysconfig
import threading
from collections.abc import Iterator, Mapping, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons.lab.bench.suite.peers.processes import free_ports
from raycons.runtime.cluster.ray_connection.heads import accepts_connections
from tests.cli.sandbox import Sandbox
from tests.deploy.test_archived_jobs import running, wait_for
from tests.features.etcd.certificates import Authority
from tests.waiting import eventually

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

WITHIN_S = 500.0
ROWS = 50

# A second call of a function would give another result.
JOB = """
import json, sys, uuid
from pathlib import Path
import raycons

def unit(number):
    return uuid.uuid4().hex

def label(batch):
    return {"n": batch["n"], "label": [uuid.uuid4().hex for _ in batch["n"]]}

cluster = raycons.start("ml", archive=sys.argv[1], timeout=300)
results = list(cluster.map("units", unit, range(int(sys.argv[2])), key=str))
cluster.map_batches("labels", label, "rows.parquet", output="labels").watch()
assert cluster.status(timeout=200).archive is not None
Path("results.json").write_text(json.dumps(results))
"""


@pytest.fixture
def project(sandbox: Sandbox) -> Path:
    folder = sandbox.root / "project"
    folder.mkdir()
    (folder / "job.py").write_text(JOB)
    pq.write_table(pa.table({"n": range(ROWS)}), folder / "rows.parquet")
    return folder


class Runs:
    """Runs of the job, each with more units, and with the checks that it has gone on."""

    def __init__(self, project: Path) -> None:
        self._project = project
        self._results: list[str] = []
        self._labels: list[str] = []

    def run(self, python: Sequence[str], environment: Mapping[str, str]) -> None:
        project, units = self._project, len(self._results) + 5
        done = subprocess.run(
            [*python, "job.py", str(project.parent / "archive"), str(units)],
            cwd=project,
            env=environment,
            capture_output=True,
            text=True,
            timeout=WITHIN_S,
            check=False,
        )
        sys.stderr.write(done.stderr)
        assert done.returncode == 0
        assert ("continued from the archive" if self._results else "was created") in done.stderr
        results = json.loads((project / "results.json").read_text())
        labels = pq.read_table(project / "labels").sort_by("n")["label"].to_pylist()
        assert (len(results), results[:-5]) == (units, self._results)
        assert (len(labels), labels[: len(self._labels)]) == (ROWS, self._labels)
        self._results, self._labels = results, labels


def test_through_ray_client(sandbox: Sandbox, project: Path) -> None:
    runs, disks, log = Runs(project), sandbox.root / "d", sandbox.root / "ray.log"
    ours = sandbox.environment | {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": "t" * 64}
    ours["RAY_USAGE_STATS_ENABLED"] = "0"
    on_head = ours | {"RAY_TMPDIR": str(disks), "RAYCONS_HOME": str(disks / "data")}
    for _ in range(2):
        (port,) = free_ports(1)
        head = ["ray", "start", "--head", "--block", "--port=0", "--num-cpus=1"]
        head += ["--include-dashboard=false", f"--ray-client-server-port={port}"]
        with running(head, on_head, log) as ray:
            wait_for(disks / "ray" / "ray_current_cluster", ray, log)
            eventually(lambda: accepts_connections("127.0.0.1", port))  # noqa: B023
            runs.run([sys.executable], ours | {"RAY_ADDRESS": f"ray://127.0.0.1:{port}"})
        shutil.rmtree(disks)


class Reviews(BaseHTTPRequestHandler):
    """Stands in for Kubernetes' API server, which knows only the pod's token."""

    def do_POST(self) -> None:
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["spec"]
        known = asked.get("token") == "of-the-pod"
        status = {"authenticated": known, "user": {"username": "pod"}, "allowed": "user" in asked}
        body = json.dumps({"status": status}).encode()
        self.send_response(201)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextlib.contextmanager
def kubernetes(authority: Authority) -> Iterator[dict[str, str]]:
    """The variables of a pod with `enableK8sTokenAuth`, while its API server runs."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("api"))
    with ThreadingHTTPServer(("127.0.0.1", 0), Reviews) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield {
                "KUBERNETES_SERVICE_HOST": "127.0.0.1",
                "KUBERNETES_SERVICE_PORT": str(server.server_port),
                "RAY_AUTH_MODE": "token",
                "RAY_ENABLE_K8S_TOKEN_AUTH": "true",
                "RAY_CLUSTER_NAME": "ml",
                "RAY_CLUSTER_NAMESPACE": "default",
            }
        finally:
            server.shutdown()


@pytest.mark.skipif(os.geteuid() != 0, reason="a mount needs root")
def test_with_the_token_of_a_pod(sandbox: Sandbox, project: Path) -> None:
    root, authority = sandbox.root, Authority(sandbox.root)
    for owner in ("ray.io", "kubernetes.io"):
        (account := root / "run" / "secrets" / owner / "serviceaccount").mkdir(parents=True)
        (account / "token").write_text("of-the-pod")
        shutil.copy(authority.certificate, account / "ca.crt")
    pod = ["unshare", "--mount", "sh", "-ec", f'mount --bind {root}/run /var/run; exec "$@"', "-"]
    head = ["ray", "start", "--head", "--block", "--port=0", "--num-cpus=1"]
    with kubernetes(authority) as variables:
        ours = sandbox.environment | variables | {"RAY_USAGE_STATS_ENABLED": "0"}
        with running([*pod, *head, "--include-dashboard=false"], ours, root / "ray.log") as ray:
            wait_for(address := root / "ray" / "ray_current_cluster", ray, root / "ray.log")
            Runs(project).run([*pod, sys.executable], ours | {"RAY_ADDRESS": address.read_text()})
    assert not (root / ".ray" / "auth_token").exists()


def test_under_uv_run(sandbox: Sandbox, project: Path) -> None:
    """Ray then uploads the project, and runs each worker in a copy with a new environment."""
    (project / "pyproject.toml").write_text('[project]\nname = "job"\nversion = "1"\n')
    (project / ".gitignore").write_text(".venv\n")
    packages = str(Path(__file__).parents[2]), sysconfig.get_path("purelib")  # so uv fetches none
    ours = sandbox.environment | {"PYTHONPATH": os.pathsep.join(packages), "UV_OFFLINE": "1"}
    ours["RAY_USAGE_STATS_ENABLED"] = "0"
    runs = Runs(project)
    for _ in range(2):
        runs.run(["uv", "run", "--python", sys.executable], ours)
        shutil.rmtree(sandbox.root / "data")
    assert [*sandbox.root.glob("ray/session_latest/runtime_resources/working_dir_files")]
