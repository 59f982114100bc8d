"""Units run in the Ray job of their program, print to the one that waits, and can end with it."""

import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from raycons.features.jobs.maps.progress import NO_WAITER
from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.cli.test_batch_programs import eventually

pytestmark = pytest.mark.timeout(300)

FIRST = "import raycons; raycons.connect('prod').map('first', abs, [])"
COORDINATORS = """
import raycons
from raycons.features.autostart import running_programs

raycons.connect("prod")
print(len(running_programs("prod")["raycons/batches"]))
"""
# Its unit prints who it is, until the file "end" exists.
JOB = """
import os, signal, sys, time
from pathlib import Path
import ray, raycons

who, name, detached = sys.argv[1], sys.argv[2], sys.argv[3] == "detached"
folder = Path(__file__).parent

signal.signal(signal.SIGINT, signal.default_int_handler)  # also in a background job

def hook():
    os.environ["HOOKED"] = who

ray.init("auto", namespace=who, runtime_env={"worker_process_setup_hook": hook})

def unit(_):
    (folder / "pid").write_text(str(os.getpid()))
    while not (folder / "end").exists():
        print("unit of", ray.get_runtime_context().namespace, os.environ.get("HOOKED"), flush=True)
        time.sleep(0.1)
    return "ended"

with raycons.connect("prod") as cluster:
    print(*cluster.map(name, unit, [0], detached=detached))
"""


@pytest.fixture(scope="module")
def running(processes: None) -> Iterator[Sandbox]:
    """A cluster whose coordinator another program has started."""
    sandbox = Sandbox()
    try:
        sandbox.json("up", "--name", "prod", "--replicas", "1")
        assert output_of(sandbox, FIRST) == ""
        yield sandbox
    finally:
        sandbox.close()


def output_of(sandbox: Sandbox, program: str) -> str:
    command = [sys.executable, "-c", program]
    return subprocess.check_output(command, env=sandbox.environment, text=True, timeout=TIMEOUT_S)


class Program:
    """A run of `JOB`."""

    def __init__(self, sandbox: Sandbox, folder: Path, who: str, *arguments: str) -> None:
        (folder / "job.py").write_text(JOB)
        self._output = folder / f"{who}.log"
        with self._output.open("w") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-u", folder / "job.py", who, *arguments],
                env=sandbox.environment,
                stdout=output,
                stderr=subprocess.STDOUT,
            )

    def wait_for(self, text: str) -> None:
        eventually(lambda: text in self._output.read_text() or self.process.poll() is not None)
        assert text in self._output.read_text()

    def last_words(self) -> list[str]:
        """What raycons has said at its end."""
        self.process.wait(TIMEOUT_S)
        return [line for line in self._output.read_text().splitlines() if line[:8] == "raycons:"]


Begin = Callable[..., Program]


@pytest.fixture
def begin(running: Sandbox, tmp_path: Path) -> Iterator[Begin]:
    programs: list[Program] = []

    def begin(who: str, name: str, mode: str = "detached") -> Program:
        programs.append(Program(running, tmp_path, who, name, mode))
        return programs[-1]

    yield begin
    (tmp_path / "end").touch()
    for each in programs:
        each.process.kill()
        each.process.wait()


@pytest.mark.long
def test_units_run_in_the_job_of_their_program_and_print_to_the_one_that_waits(
    begin: Begin, tmp_path: Path
) -> None:
    starter = begin("starter", "two words")
    starter.wait_for("unit of starter starter")
    worker = (tmp_path / "pid").read_text()
    starter.process.terminate()  # as `ray job stop` does
    command = "raycons job 'two words' --cancel --name prod"
    assert starter.last_words() == [
        f"raycons: job 'two words' keeps running. To stop it: {command}"
    ]

    waiter = begin("waiter", "two words")
    waiter.wait_for("unit of starter starter")
    (tmp_path / "end").touch()
    waiter.wait_for("ended")
    found = "raycons: job 'two words' has 1 input: 0 done, 1 unfinished, 0 new, 0 changed"
    assert (waiter.last_words(), (tmp_path / "pid").read_text()) == ([found], worker)


@pytest.mark.long
def test_a_batch_that_is_not_detached_pauses_until_the_next_map(
    running: Sandbox, begin: Begin, tmp_path: Path
) -> None:
    program = begin("one", "tied", "attached")
    program.wait_for("unit of one one")
    worker = int((tmp_path / "pid").read_text())
    program.process.send_signal(signal.SIGINT)
    (said,) = program.last_words()
    assert "job 'tied' pauses" in said
    eventually(lambda: not psutil.pid_exists(worker))
    assert running.json("job", "tied")["trouble"] == NO_WAITER
    begin("two", "tied", "attached").wait_for("unit of two two")


@pytest.mark.long
def test_the_coordinator_of_a_job_ends_after_its_work(
    running: Sandbox, begin: Begin, tmp_path: Path
) -> None:
    begin("brief", "brief").wait_for("unit of brief")
    assert int(output_of(running, COORDINATORS)) > 1
    (tmp_path / "end").touch()
    eventually(lambda: int(output_of(running, COORDINATORS)) == 1)
