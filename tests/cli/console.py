"""Runs many `raycons` commands in one process, because joining Ray takes seconds."""

import base64
import contextlib
import io
import json
import subprocess
import sys
from threading import Timer

from tests.cli.sandbox import TIMEOUT_S, Runner, Sandbox


class Console(Runner):
    """Runs commands in the environment of a sandbox, one after the other.

    What a process does beside them, to leave Ray and to exit, only a sandbox shows.
    """

    def __init__(self, sandbox: Sandbox) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.cli.console"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=sandbox.environment,
        )

    def run(
        self, *arguments: str, stdin: bytes | None = None
    ) -> subprocess.CompletedProcess[bytes]:
        """In the one process of this console."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        request = {"arguments": arguments, "stdin": base64.b64encode(stdin or b"").decode()}
        self._process.stdin.write(json.dumps(request).encode() + b"\n")
        self._process.stdin.flush()
        patience = Timer(TIMEOUT_S, self._process.kill)
        patience.start()
        told = self._process.stdout.readline()
        patience.cancel()
        assert told, f"the console ended with this command: {arguments}"
        done = json.loads(told)
        return subprocess.CompletedProcess(
            arguments,
            done["code"],
            base64.b64decode(done["stdout"]),
            base64.b64decode(done["stderr"]),
        )

    def close(self) -> None:
        """Leave Ray, and end the process. A second time does nothing."""
        if self._process.returncode is None:
            try:
                self._process.communicate(timeout=TIMEOUT_S)
            finally:
                self._process.kill()


def serve() -> None:
    """Run what comes on standard input, until it ends."""
    from raycons.cli.main import leave_ray, run

    told = sys.stdout
    for line in sys.stdin:
        asked = json.loads(line)
        stdin = io.TextIOWrapper(io.BytesIO(base64.b64decode(asked["stdin"])))
        stdout, stderr = (
            io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True) for _ in range(2)
        )
        with contextlib.redirect_stdout(stdout), contextlib.redirect_stderr(stderr):
            usual, sys.stdin = sys.stdin, stdin
            try:
                code = run(asked["arguments"])
            finally:
                sys.stdin = usual
        outputs = {"stdout": stdout, "stderr": stderr}
        coded = {
            name: base64.b64encode(output.buffer.getvalue()).decode()  # type: ignore[attr-defined]
            for name, output in outputs.items()
        }
        print(json.dumps({"code": code, **coded}), file=told, flush=True)
    leave_ray()


if __name__ == "__main__":
    serve()
