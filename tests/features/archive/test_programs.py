"""Programs with a Ray of their own, whose disks are deleted after them; the guide's among them."""

import asyncio
import re
import shlex
import shutil
import signal
import subprocess
import sys

import pytest

from raycons.features.archive.copying import write_backup
from raycons.features.backups.file import read_header
from tests.cli.sandbox import Sandbox
from tests.docs.pages import read
from tests.features.archive.minio import MinIO

GUIDE = read("docs/guides/archive.md")
PYTHON = re.compile(r"^```python\n(.*?)^```", re.DOTALL | re.MULTILINE)
COMMAND = re.compile(r"^raycons (.*?)(?: {3,}.*)?$", re.MULTILINE)
WRITE_AND_WAIT = """
import time, raycons
kv = raycons.start("ml", replicas=1).kv()
print(kv.add("runs", 1), flush=True)
for _ in range(1200):  # a signal just before a sleep is handled only after it
    time.sleep(0.1)
"""


def edited(program: str, old: str, new: str) -> str:
    """The guide's program with another function, which keeps the results of the first."""
    return program.replace(old, new).replace("parallel=2", 'parallel=2, if_changed="keep"')


def lose_disks(sandbox: Sandbox) -> None:
    shutil.rmtree(sandbox.root / "data")


def run(sandbox: Sandbox, program: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", program]
    done = subprocess.run(
        command, env=sandbox.environment, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stderr
    return done


def test_a_program_that_sigterm_ends_with_its_ray_loses_nothing(
    sandbox: Sandbox, minio: MinIO, monkeypatch: pytest.MonkeyPatch
) -> None:
    url, backup = minio.use(monkeypatch), sandbox.root / "backup"
    with subprocess.Popen(
        [sys.executable, "-c", WRITE_AND_WAIT],
        env=sandbox.environment | minio.environment | {"RAYCONS_ARCHIVE": url},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as program:
        try:
            printed = program.stdout.readline()
            program.send_signal(signal.SIGTERM)  # before the next segment is due
            said = program.communicate(timeout=60)[1]
        finally:
            program.kill()
    assert printed == "1\n" and "was created" in said and "lacks" not in said, said
    asyncio.run(write_backup(url, backup, "copy", lambda done, total: None))
    assert read_header(backup).revision == 1


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_first_program_of_the_guide_goes_on_after_ctrl_c_without_its_disks(
    sandbox: Sandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(sandbox.root)
    job = PYTHON.findall(GUIDE)[0]
    with subprocess.Popen(
        [sys.executable, "-u", "-c", job],
        env=sandbox.environment,
        stdout=subprocess.PIPE,
        text=True,
    ) as program:
        try:
            assert [program.stdout.readline() for _ in range(3)] == ["0\n", "1\n", "4\n"]
            program.send_signal(signal.SIGINT)
            program.communicate(timeout=120)
        finally:
            program.kill()
    lose_disks(sandbox)
    again = run(sandbox, edited(job, "time.sleep(1)", "assert n >= 3"))
    assert "continued from the archive" in again.stderr
    assert again.stdout.split() == [str(n * n) for n in range(100)]


@pytest.mark.long
@pytest.mark.timeout(600)  # it starts Ray four times
def test_the_programs_and_commands_of_the_guide(
    sandbox: Sandbox, minio: MinIO, monkeypatch: pytest.MonkeyPatch
) -> None:
    sandbox.environment |= minio.environment
    url = minio.use(monkeypatch)
    guide = re.sub(r"s3://bucket/ml|ml\.archive", url, GUIDE).replace(
        "s3://other/ml", f"{url}-moved"
    )
    program = "\n".join(PYTHON.findall(guide)).replace("time.sleep(1)", "pass")
    first = run(sandbox, program)
    lose_disks(sandbox)
    again = run(sandbox, edited(program, "n * n", "1 / 0"))  # no unit runs again
    assert "continued from the archive" in again.stderr
    assert (
        first.stdout.split()[:100] == again.stdout.split()[:100] == [str(n * n) for n in range(100)]
    )
    lose_disks(sandbox)
    for line in COMMAND.findall(guide):
        done = sandbox.run(*shlex.split(line), *(["--yes"] if "--destroy" in line else []))
        assert done.returncode == 0, (line, done.stderr.decode())
        if line.startswith("up"):
            for said in (done, sandbox.run("status", "--name=ml")):
                assert re.search(rb"archive s3://\S+: run \d, [\d.]+ s behind", said.stdout)
        if "--archive-moved" in line:  # the next start need not wait, and has the last write
            assert sandbox.run("kv", "put", "last", "1", "--name=ml").returncode == 0
            assert sandbox.run("down", "--name=ml").returncode == 0
            shutil.rmtree(sandbox.root / "data" / "ml")
            said = sandbox.run("up", "--name=ml", f"--archive={url}-moved").stderr
            assert b"continued from the archive" in said and b"wait" not in said
            assert sandbox.run("kv", "get", "last", "--name=ml").stdout.strip() == b"1"
        if line.startswith("restore"):
            assert b"checkpoint-7" in sandbox.run("kv", "get", "models/best", "--name=copy").stdout
    assert "was created" in run(sandbox, program).stderr
