"""Runs the job of the tutorial as a reader does, but stops it at a known place."""

import contextlib
import json
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import pyarrow.parquet as pq

from tests.cli.sandbox import TIMEOUT_S
from tests.cli.user_programs import kill_session, session
from tests.waiting import eventually

from .pages import read

SLEEP = "time.sleep(2)"
# Instead of sleeping, a call notes its rows, and waits while the output has enough files.
PACE = """
import json, time
from pathlib import Path

def pace(batch, folder=Path.cwd()):
    with open(folder / "calls", "a") as calls:
        calls.write(json.dumps(list(batch["text"])) + "\\n")
    while len(list(folder.glob("words/*.parquet"))) >= int((folder / "limit").read_text()):
        time.sleep(0.05)
"""
NO_LIMIT = 1000


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```", read(page))


def is_shown(block: str, output: str) -> bool:
    """Whether the output has the lines of a page's block, in which "..." stands for anything."""
    pieces = (re.escape(piece) for piece in re.split(r"\.\.\.|\n", block))
    return re.search("(?s)" + ".*?".join(filter(None, pieces)), output) is not None


class Job:
    """A `job.py` in a folder."""

    def __init__(
        self,
        source: str,
        folder: Path,
        environment: Mapping[str, str],
        python: str = sys.executable,
    ) -> None:
        assert SLEEP in source
        self.source = PACE + source.replace(SLEEP, "pace(batch)")
        self._folder, self._environment, self._python = folder, environment, python

    def edit(self, old: str, new: str) -> None:
        assert old in self.source
        self.source = self.source.replace(old, new)

    def limit(self, files: int) -> None:
        """Let calls wait while the output has so many files."""
        (self._folder / "next").write_text(str(files))
        (self._folder / "next").replace(self._folder / "limit")

    def files(self) -> list[Path]:
        return list(self._folder.glob("words/*.parquet"))

    def texts(self) -> list[str | None]:
        """Those that are in the output."""
        return [text for file in self.files() for text in pq.read_table(file)["text"].to_pylist()]

    def computed(self) -> set[str | None]:
        """The texts for which the last run has called the function."""
        *lines, _ = (self._folder / "calls").read_text().split("\n")
        return {text for line in lines for text in json.loads(line)}

    def output(self) -> str:
        return (self._folder / "output").read_text()

    @contextlib.contextmanager
    def running(self, limit: int = NO_LIMIT) -> Iterator[subprocess.Popen[bytes]]:
        self.limit(limit)
        (self._folder / "job.py").write_text(self.source)
        (self._folder / "calls").write_text("")
        with (self._folder / "output").open("wb") as output:
            process = subprocess.Popen(
                [self._python, "-u", "job.py"],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=self._folder,
                env=self._environment,
                start_new_session=True,
                # A test run in the background of a shell ignores SIGINT, and children inherit that.
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
            )
        try:
            yield process
        finally:
            kill_session(process.pid)
            process.wait()

    def run(self, code: int = 0) -> str:
        """Run it to its end, and return what it has printed."""
        with self.running() as process:
            assert process.wait(2 * TIMEOUT_S) == code, self.output()
        return self.output()

    def stop_after(self, files: int, number: signal.Signals) -> None:
        """Run it until the output has so many files, or one more, and end it with this signal."""
        with self.running(files) as process:
            eventually(
                lambda: len(self.files()) >= files or process.poll() is not None,
                within_s=2 * TIMEOUT_S,
                what=f"{files} files",
            )
            assert process.poll() is None, self.output()
            process.send_signal(number)
            process.wait(TIMEOUT_S)
            eventually(lambda: not session(process.pid), within_s=TIMEOUT_S, what="its Ray ends")

    def found(self, line: str) -> bool:
        """Whether the run began with this line of a page, but for the place where it was killed."""
        counts = r"\d+ done, \d+ unfinished"
        return re.sub(counts, "", line.strip()) in re.sub(counts, "", self.output())
