"""Functions of a program's own modules run after the program has ended, in workers of others."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.sandbox import Sandbox

HELPERS = "def double(number):\n    return number * 2\n"
JOBS = """
import threading

import helpers

lock = threading.Lock()  # so this module cannot be pickled


def work(number):
    with lock:
        return helpers.double(number)
"""
PROGRAM = """
import sys

import raycons

import jobs

cluster = raycons.connect("prod")
found = list(cluster.map(sys.argv[1], jobs.work, range(20)))
assert found == [number * 2 for number in range(20)], found
"""


@pytest.mark.timeout(200)
def test_modules_of_the_program_are_found(sandbox: Sandbox, tmp_path: Path) -> None:
    sandbox.json("up", "--name", "prod", "--replicas", "1", "--storage", "memory")
    for name in ("first", "second"):  # the second finds the coordinator of the first
        folder = tmp_path / name
        folder.mkdir()
        for file, text in (("helpers", HELPERS), ("jobs", JOBS), ("program", PROGRAM)):
            (folder / f"{file}.py").write_text(text)
        done = subprocess.run(
            [sys.executable, folder / "program.py", name],
            env=sandbox.environment,
            capture_output=True,
            text=True,
            timeout=90,
            check=False,
        )
        assert done.returncode == 0, done.stderr
