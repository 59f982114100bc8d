"""A program that started a cluster, and its Ray, is killed and at once started again."""

import os
import signal
import subprocess
import sys

import pytest

from tests.cli.sandbox import Sandbox

# Ray's workers that lost their Ray may hold their stores for a minute, so the start's timeout is
# shorter.
PROGRAM = """
import raycons

with raycons.start("mine", timeout=50) as cluster:
    kv = cluster.kv()
    print(kv.get("runs"), flush=True)
    kv.put("runs", b"1")
    print("written", flush=True)
    input()
"""


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_killed_program_has_its_data_when_it_runs_again(sandbox: Sandbox) -> None:
    for before in (b"None", b"b'1'"):
        with subprocess.Popen(
            [sys.executable, "-c", PROGRAM],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=sandbox.environment,
        ) as program:
            try:
                assert program.stdout is not None
                told = [program.stdout.readline().strip() for _ in range(2)]
            finally:
                os.kill(program.pid, signal.SIGKILL)
            assert program.stderr is not None
            said = program.stderr.read().decode()
        assert told == [before, b"written"], said
        assert "destroy" not in said
