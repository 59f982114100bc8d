"""A reader's way through docs/tutorial.md: its programs and commands, and the kills between."""

from __future__ import annotations

import contextlib
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.cli.user_programs import kill_session
from tests.waiting import eventually

from .pages import read

PAGE = read("docs/tutorial.md")
PROGRAMS = dict(
    re.findall(r"as `(\w+\.py)`:\n\n```python\n(.*?)^```", PAGE, re.DOTALL | re.MULTILINE)
)
CONSOLES = re.findall(r"^```console\n(.*?)^```", PAGE, re.DOTALL | re.MULTILINE)


class Terminal:
    """One of the page's programs while it runs."""

    def __init__(self, process: subprocess.Popen[bytes], output: Path) -> None:
        self._process, self._output = process, output

    def lines(self, phrase: str) -> list[str]:
        *whole, _ = self._output.read_text().split("\n")
        return [line for line in whole if phrase in line]

    def wait_for(self, phrase: str, count: int = 1) -> list[str]:
        eventually(lambda: len(self.lines(phrase)) >= count, within_s=TIMEOUT_S, what=phrase)
        return self.lines(phrase)

    def interrupt(self) -> None:
        self._process.send_signal(signal.SIGINT)
        self._process.wait(TIMEOUT_S)

    def finish(self) -> None:
        assert self._process.wait(TIMEOUT_S) == 0


@contextlib.contextmanager
def python(sandbox: Sandbox, name: str, output: Path) -> Iterator[Terminal]:
    script = output.with_name(name)
    script.write_text(PROGRAMS[name])
    with output.open("wb") as stdout:
        process = subprocess.Popen(
            [sys.executable, name],
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            cwd=script.parent,
            env=sandbox.environment,
            start_new_session=True,
            # A test run in the background of a shell ignores SIGINT, and children inherit that.
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
        )
    try:
        yield Terminal(process, output)
    finally:
        kill_session(process.pid)
        process.wait()


def type_in(sandbox: Sandbox, block: str) -> None:
    for command in block.split("$ raycons ")[1:]:
        line, *shown = command.splitlines()
        done = sandbox.run(*shlex.split(line))
        assert done.returncode == 0, (line, done.stderr.decode())
        if shown:
            assert done.stdout.decode().splitlines() == shown


def test_no_program_is_left_out() -> None:
    assert list(PROGRAMS) == ["job.py", "send.py", "worker.py", "report.py"]
    assert PAGE.count("```python") == len(PROGRAMS)
    for name, source in PROGRAMS.items():
        compile(source, name, "exec")


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_tutorial_goes_as_it_says(sandbox: Sandbox, tmp_path: Path) -> None:
    up, get, down = CONSOLES
    one, two = tmp_path / "one", tmp_path / "two"

    with python(sandbox, "job.py", one) as job:
        before = job.wait_for("was computed", 10)
        job.interrupt()
    with python(sandbox, "job.py", one) as job:
        job.finish()
        after = job.lines("was computed")
    assert after[: len(before)] == before
    assert [int(line.split()[0]) for line in after] == [n * n for n in range(30)]

    type_in(sandbox, up)
    for _ in range(2):
        with python(sandbox, "send.py", one) as sender:
            sender.finish()
            assert sender.lines("waiting") == ["3 waiting"]
    with python(sandbox, "worker.py", one) as worker:
        worker.wait_for("writing to Grace")
        worker.interrupt()
    with python(sandbox, "worker.py", one) as worker:
        worker.finish()
        assert worker.lines("sent to") == ["sent to Grace", "sent to Edsger"]

    with python(sandbox, "report.py", one) as holder:
        [first] = holder.wait_for("holding it")
        with python(sandbox, "report.py", two) as waiter:
            waiter.wait_for("waiting for the lock")
            assert not waiter.lines("holding it")
            holder.interrupt()
            waiter.finish()
            [second] = waiter.lines("holding it")
    assert int(second.split()[-1]) > int(first.split()[-1])
    type_in(sandbox, get)
    type_in(sandbox, down)
