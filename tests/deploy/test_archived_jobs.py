"""A job is submitted, loses its Ray and its disks, and the same command finishes it on another."""

from __future__ import annotations

import contextlib
import json
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import pytest
from obstore.store import S3Store

from raycons.lab.bench.archive.minio import BUCKET, S3Server, minio_server
from raycons.lab.bench.suite.peers.processes import free_ports
from tests.cli.sandbox import Sandbox
from tests.cli.user_programs import kill_session
from tests.deploy.commands import check
from tests.waiting import eventually

SLURM = Path(__file__).parents[2] / "deploy" / "slurm.sh"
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
    assert "SLURM_JOB_ID" in os.environ or os.environ["AWS_SECRET_ACCESS_KEY"]
    return uuid.uuid4().hex  # a second call would give another result

cluster, results = raycons.start("ml", timeout=200), []
for result in cluster.map("units", unit, range({UNITS}), parallel=1):
    results.append(result)
    if len(results) == {FIRST} and not (folder / "second").exists():
        if "SLURM_JOB_ID" not in os.environ:  # that job ends in order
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


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_script_for_slurm_queues_itself_again_and_goes_on(sandbox: Sandbox) -> None:
    """SLURM's two commands are stand-ins, which only note their arguments."""
    root, log = sandbox.root, sandbox.root / "job.log"
    (root / "job.py").write_text(JOB)
    (root / "bin").mkdir()
    for name in ("srun", "scontrol"):
        (root / "bin" / name).write_text(f'#!/bin/sh\necho "$@" >> {root}/{name}\n')
        (root / "bin" / name).chmod(0o755)
    slurm = {"JOB_ID": "7", "JOB_NAME": "ml", "JOB_NUM_NODES": "3", "SUBMIT_DIR": str(root)}
    ours = sandbox.environment | {f"SLURM_{name}": value for name, value in slurm.items()}
    ours |= {"SLURM_TMPDIR": str(root), "SLURMD_NODENAME": "n1", "RAY_USAGE_STATS_ENABLED": "0"}
    ours["PATH"] = f"{root / 'bin'}:{ours['PATH']}"
    for count, goal in enumerate(("first", "all")):
        (root / f"t{count}").mkdir()  # as on another head, which cannot see that the first has died
        ours["TMPDIR"] = str(root / f"t{count}")
        ours |= {"SLURM_RESTART_COUNT": str(count), "RAY_PORT": str(free_ports(1)[0])}
        with running(["bash", str(SLURM), sys.executable, "job.py"], ours, log) as script:
            wait_for(root / goal, script, log)
            if goal == "first":
                script.send_signal(signal.SIGUSR1)
            assert (script.wait(WITHIN_S) == 0) == (goal == "all"), log.read_text()
        shutil.rmtree(root / f"ray-7-{count}")
        (root / "second").touch()
    check_that_it_went_on(root, log)
    assert "waits for its run" not in log.read_text()
    assert (root / "scontrol").read_text() == "requeue 7\n"
    assert (root / "srun").read_text().startswith("--nodes=2 --ntasks=2 --exclude=n1 ray start")


@pytest.mark.usefixtures("processes")
def test_the_script_for_slurm_is_valid_and_ray_knows_its_options() -> None:
    subprocess.run(["bash", "-n", SLURM], check=True)
    lines = re.findall(r"^ *(ray start .*)$", SLURM.read_text(), re.MULTILINE)
    assert len(lines) == 2
    for line in lines:
        check(line.replace("${RAY_PORT:-6379}", "6379"))
