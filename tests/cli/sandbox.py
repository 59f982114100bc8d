"""Runs the real `raycons` command with its own home directory, data root and Ray."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

import pytest

from tests.environment import new_home

TIMEOUT_S = 120.0

_NO_ROUTE = re.compile(rb"\[.*\] network_util\.cc:\d+: Failed to determine local IP .*\n")


def without_route_warning(stderr: bytes) -> bytes:
    """Without what Ray prints in every program on a host that has no route to the outside."""
    return _NO_ROUTE.sub(b"", stderr)


class Runner(ABC):
    """Something that runs `raycons`."""

    @abstractmethod
    def run(
        self, *arguments: str, stdin: bytes | None = None
    ) -> subprocess.CompletedProcess[bytes]:
        """`raycons ARGUMENTS`, with its output."""

    def json(self, *arguments: str, code: int = 0) -> Any:
        """What `raycons ARGUMENTS --format json` writes to stdout, which must be JSON alone."""
        done = self.run(*arguments, "--format", "json")
        assert done.returncode == code, done.stderr.decode()
        return json.loads(done.stdout)


class Sandbox(Runner):
    """An environment in which no other Ray or cluster is to be found."""

    def __init__(self) -> None:
        self.root = new_home()
        self.environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("RAY_", "RAYCONS_", "COLUMNS"))
        }
        self.environment |= {
            "HOME": str(self.root),
            "RAYCONS_HOME": str(self.root / "data"),
            "RAY_TMPDIR": str(self.root),
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        }

    def run(
        self, *arguments: str, stdin: bytes | None = None, timeout_s: float = TIMEOUT_S
    ) -> subprocess.CompletedProcess[bytes]:
        """In a process of its own."""
        return subprocess.run(
            [sys.executable, "-m", "raycons.cli", *arguments],
            input=stdin,
            capture_output=True,
            timeout=timeout_s,
            env=self.environment,
            check=False,
        )

    def begin(self, *arguments: str, stdout: int) -> subprocess.Popen[bytes]:
        """`raycons ARGUMENTS` while it runs, on a screen that is wide enough for its tables."""
        return subprocess.Popen(
            [sys.executable, "-m", "raycons.cli", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=subprocess.PIPE,
            env=self.environment | {"TERM": "xterm", "COLUMNS": "200"},
        )

    def close(self) -> None:
        """End the Ray that was started in here, if any, and remove everything.

        At once: asked to end, Ray would wait for the members that are still in it.
        """
        if (self.root / "data" / "local-ray.json").exists():
            from raycons.runtime.cluster.ray_connection.ray_record import read_ray_record

            with pytest.MonkeyPatch.context() as patch:
                patch.setenv("RAYCONS_HOME", str(self.root / "data"))
                running = read_ray_record()
                if running is not None:
                    os.killpg(running.pid, signal.SIGKILL)
        shutil.rmtree(self.root, ignore_errors=True)
