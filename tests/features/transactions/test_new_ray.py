"""What the resolver and running programs do when all hosts of a Ray cluster end at once."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from subprocess import PIPE

import pytest

from tests.cli.sandbox import Sandbox
from tests.features.transactions.bank import START, Bank
from tests.runtime.cluster.test_nodes import JOIN, processes_of, run, run_until_killed
from tests.waiting import eventually

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

BEGIN = """
import asyncio, threading
from raycons.consensus.commitment.coordinator import Decide
from raycons.features.transactions.commit import TwoPhaseCommit

original, deciding = TwoPhaseCommit._execute, []

async def stay(self, request):
    if not isinstance(request, Decide):
        return await original(self, request)
    deciding.append(self)
    if len(deciding) == 2:  # the first stays undecided
        await original(self, request)
        (home / "filled").touch()
    await asyncio.sleep(600)

def transfer(account):
    with raycons.transaction("prod", left=left, right=right) as t:
        for connection, change in ((t.left, -1), (t.right, +1)):
            connection.execute("UPDATE accounts SET n = n + %s WHERE id = %s", (change, account))

cluster = raycons.start("prod")
kv_of(cluster).put("a", b"1")
recorder.close()
(home / "pids").write_text(" ".join(str(each.pid) for each in cluster.status().replicas))
transfer(2)
TwoPhaseCommit._execute = stay
for account in (0, 1):
    threading.Thread(target=transfer, args=(account,), daemon=True).start()
    eventually(lambda: len(deciding) > account, 30, "the databases are prepared")
time.sleep(600)
"""
END = """
import psycopg

def prepared():
    found = []
    for server in (left, right):
        with psycopg.connect(server) as connection:
            found += connection.execute("SELECT gid FROM pg_prepared_xacts").fetchall()
    return found

assert len(prepared()) == 4
cluster = raycons.start("prod")
eventually(lambda: not prepared(), 30, "the resolver has finished all")
assert kv_of(cluster).get("a") == b"1"
"""


def test_a_new_ray_finishes_what_the_last_one_left(tmp_path: Path, bank: Bank) -> None:
    left, right = (server.dsn for server in bank.servers)
    servers = f"\nleft, right = {left!r}, {right!r}\n"
    run_until_killed(tmp_path, JOIN + servers + BEGIN)
    run(tmp_path, JOIN + servers + END)
    has = [bank.ask(side, "SELECT n FROM accounts WHERE id < 3 ORDER BY id") for side in (0, 1)]
    assert has[0] == [(START,), (START - 1,), (START - 1,)]
    assert has[1] == [(START,), (START + 1,), (START + 1,)]


PROGRAM = """
import sys
import ray, raycons

for number, left in enumerate(sys.stdin):
    if sys.argv[2] == "ray.init" and number < 2:
        ray.shutdown()  # as the error advises: raycons does not leave a Ray that the user joined
        ray.init(address=open(sys.argv[3]).read())
    try:
        with raycons.transaction("prod", left=left, right=sys.argv[1]) as t:
            for connection, change in ((t.left, -1), (t.right, +1)):
                connection.execute("UPDATE accounts SET n = n + %s WHERE id = 0", (change,))
        print("told: committed", flush=True)
    except raycons.RayconsError as error:
        print(f"told: {error!r}", flush=True)
"""


def occupy(port: int) -> socket.socket | None:
    """Listen at a port; None while the kernel keeps it for a process that was killed."""
    with contextlib.suppress(OSError):
        return socket.create_server(("", port))
    return None


@pytest.mark.parametrize(
    ("ports", "joins_by"), [("the same", "raycons"), ("others", "raycons"), ("others", "ray.init")]
)
def test_a_running_program_commits_after_a_restart_of_ray(
    sandbox: Sandbox, bank: Bank, tmp_path: Path, ports: str, joins_by: str
) -> None:
    """At the same ports its old handle finds the cluster, but its old Ray finds no resolver."""

    def command(*arguments: str) -> bytes:
        done = sandbox.run(*arguments, "--name", "prod", timeout_s=120)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout

    def up() -> int:
        """Start Ray and the cluster; returns the session of Ray's processes."""
        command("up", "--replicas", "1")
        ray = json.loads((sandbox.root / "data" / "local-ray.json").read_text())
        (tmp_path / "address").write_text(ray["address"])
        return int(ray["pid"])

    def transfer(left: str) -> str:
        assert program.stdin and program.stdout
        print(left, file=program.stdin, flush=True)
        return next(line for line in program.stdout if line.startswith("told: ")).strip()

    head = up()
    (member,) = json.loads(command("status", "--format", "json"))["replicas"]
    left, right = (server.dsn for server in bank.servers)
    (tmp_path / "new").symlink_to(bank.servers[0].folder)
    # Ray ends children of process 1 that leave it; the tests may be process 1.
    line = ["sh", "-c", '"$@"; exit $?', "sh", sys.executable, "-c", PROGRAM]
    environment = sandbox.environment | {"RAY_AUTH_MODE": "token"}  # as `raycons up` asks
    line += [right, joins_by, str(tmp_path / "address")]
    with (
        subprocess.Popen(line, stdin=PIPE, stdout=PIPE, env=environment, text=True) as program,
        contextlib.ExitStack() as taken,
    ):
        assert transfer(left) == "told: committed"
        for pid in processes_of(head):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        eventually(lambda: not processes_of(head), within_s=60, what="all of Ray has ended")
        if ports == "others":
            port = int(member["address"].rpartition(":")[2])
            taken.enter_context(eventually(lambda: occupy(port), within_s=90, what="it is free"))
        up()
        assert transfer(left) == "told: committed"
        assert transfer(f"{left} host={tmp_path / 'new'}") == "told: committed"
    assert bank.money() == (START - 3, START + 3)
