"""A job is submitted, loses its Ray and its disks, and the same command finishes it on another."""

import contextlib
import json
import shutil
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import pytest
from obstore.store import S3Store

from raycons.lab.bench.archive.minio import BUCKET, S3Server, minio_server
from raycons.lab.bench.suite.peers.processes import free_ports
from tests.cli.sandbox import Sandbox
from tests.cli.user_programs import kill_session
from tests.waiting import eventually

WITHIN_S = 300.0
UNITS, FIRST = 30, 20

JOB = f"""
import json, os, time, uuid
from pathlib import Path
import raycons

folder = Path(os.environ["HOME"])

def unit(number):
    while number >= {FIRST} and not (folder / "second").exists():
        time.sleep(0.1)
    assert os.environ["AWS_SECRET_ACCESS_KEY"]
    return uuid.uuid4().hex  # a second call would give another result

cluster, results = raycons.start("ml", timeout=200), []
for result in cluster.map("units", unit, range({UNITS}), parallel=1):
    results.append(result)
    if len(results) == {FIRST} and not (folder / "second").exists():
        cluster.sync()
        (folder / "first").write_text(json.dumps(results))
(folder / "all").write_text(json.dumps(results))
"""


@contextlib.contextmanager
def running(
    command: Sequence[str], environment: Mapping[str, str], log: Path
) -> Iterator[subprocess.Popen[bytes]]:
    """A command that is killed at the end, with all that it has started."""
    with log.open("wb") as output:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=environment,
            cwd=log.parent,
            start_new_session=True,
        )
    try:
        yield process
    finally:
        kill_session(process.pid)
        process.wait()


def wait_for(file: Path, process: subprocess.Popen[bytes], log: Path) -> None:
    eventually(
        lambda: (file.exists() and file.read_text()) or process.poll() is not None,
        within_s=WITHIN_S,
        what=file.name,
    )
    assert file.exists(), log.read_text()


def objects(server: S3Server) -> list[bytes]:
    """All that is in the bucket."""
    options = {"client_options": {"allow_http": True}, "region": "us-east-1"}
    keys = {"access_key_id": server.key, "secret_access_key": server.secret}
    store = S3Store(BUCKET, endpoint=server.endpoint, **options, **keys)
    found = [bytes(store.get(each["path"]).bytes()) for each in store.list().collect()]
    assert any(b"AWS_REGION" in each for each in found)  # so the search would find a secret
    return found


def check_that_it_went_on(root: Path, log: Path) -> None:
    first, results = (json.loads((root / name).read_text()) for name in ("first", "all"))
    assert (len(results), results[:FIRST]) == (UNITS, first)
    assert "continued from the archive" in log.read_text()


@pytest.mark.long
@pytest.mark.timeout(900)
def test_ray_job_submit_with_a_bucket(sandbox: Sandbox) -> None:
    root, disks, log = sandbox.root, sandbox.root / "d", sandbox.root / "job.log"
    (root / "job.py").write_text(JOB)
    ours = {name: it for name, it in sandbox.environment.items() if not name.startswith("AWS_")}
    ours |= {"RAY_TMPDIR": str(disks), "RAYCONS_HOME": str(disks / "data")}
    ours |= {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": "0123456789abcdef" * 2}
    with minio_server() as server:
        variables = {"env_vars": {"RAYCONS_ARCHIVE": server.new_url(), **server.environment}}
        for goal in ("first", "all"):
            port, dashboard, agent = free_ports(3)
            head = ["ray", "start", "--head", "--block", f"--port={port}", "--num-cpus=1"]
            head += [f"--dashboard-port={dashboard}", f"--dashboard-agent-listen-port={agent}"]
            submit = ["ray", "job", "submit", "--address", f"http://127.0.0.1:{dashboard}"]
            submit += ["--runtime-env-json", json.dumps(variables)]
            with running([*head, "--disable-usage-stats"], ours, root / "ray.log") as ray:
                wait_for(disks / "ray" / "ray_current_cluster", ray, root / "ray.log")
                with running([*submit, "--", "python", str(root / "job.py")], ours, log) as job:
                    wait_for(root / goal, job, log)
                    assert goal == "first" or job.wait(WITHIN_S) == 0, log.read_text()
            shutil.rmtree(disks)
            assert not any(server.secret.encode() in each for each in objects(server))
            (root / "second").touch()
    check_that_it_went_on(root, log)
