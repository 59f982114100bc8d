"""Programs with parallel maps, as people run them: several, killed, changed, and in terminals."""

import contextlib
import os
import pty
import re
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import nbformat
import pytest

from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.conftest import mounted
from tests.notebooks.execution import execute
from tests.waiting import eventually

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

UNITS = 300
COUNTED = f"""
import sys, time
from pathlib import Path
import raycons

diary = Path(__file__).with_name("diary")

def work(number):
    with diary.open("a") as file:
        file.write(f"{{number}}\\n")
    time.sleep(0.02)
    return number * 2

results = [*raycons.connect("prod").map(sys.argv[1], work, range({UNITS}))]
print(sum(results))
"""
TOTAL = f"{UNITS * (UNITS - 1)}\n"


@pytest.fixture(scope="module")
def running(processes: None) -> Iterator[Sandbox]:
    sandbox = Sandbox()
    try:
        sandbox.json("up", "--name", "prod", "--replicas", "1")
        yield sandbox
    finally:
        sandbox.close()


def begin(
    sandbox: Sandbox, file: Path, text: str, *arguments: str, stderr: int = subprocess.PIPE
) -> subprocess.Popen[str]:
    if not file.exists() or file.read_text() != text:
        file.write_text(text)
    return subprocess.Popen(
        [sys.executable, file, *arguments],
        env=sandbox.environment | {"TERM": "xterm"},
        cwd=file.parent,
        stdout=subprocess.PIPE,
        stderr=stderr,
        text=True,
    )


def ended(program: subprocess.Popen[str]) -> tuple[str, str]:
    try:
        printed, said = program.communicate(timeout=TIMEOUT_S)
    finally:
        program.kill()
    assert program.returncode == 0, said
    return printed, said


def times(folder: Path) -> set[int]:
    """How often units ran."""
    return {*Counter((folder / "diary").read_text().split()).values()}


def test_two_programs_at_once_share_the_work(running: Sandbox, tmp_path: Path) -> None:
    programs = [begin(running, tmp_path / "job.py", COUNTED, "shared") for _ in range(2)]
    assert [ended(each)[0] for each in programs] == [TOTAL, TOTAL]
    assert times(tmp_path) == {1}


@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGINT])
def test_the_work_goes_on_without_its_program(running: Sandbox, tmp_path: Path, end: int) -> None:
    program = begin(running, tmp_path / "job.py", COUNTED, f"orphan {end}")
    eventually((tmp_path / "diary").exists)
    program.send_signal(end)
    assert program.communicate(timeout=TIMEOUT_S)[0] == ""
    assert running.json("job", f"orphan {end}", "--watch")["done"] == UNITS

    changed = COUNTED.replace("number * 2", "-1").replace("))]", '), if_changed="keep")]')
    printed, said = ended(begin(running, tmp_path / "job.py", changed, f"orphan {end}"))
    assert printed == TOTAL
    assert re.search(r"job.py:\d+: RuntimeWarning: the function of job .* has changed", said)
    assert times(tmp_path) == {1}


def test_a_terminal_shows_the_progress(running: Sandbox, tmp_path: Path) -> None:
    ours, theirs = pty.openpty()
    slow = COUNTED.replace("0.02", f"{0.02 * (os.cpu_count() or 1)}")
    program = begin(running, tmp_path / "job.py", slow, "shown", stderr=theirs)
    os.close(theirs)
    shown = b""
    with contextlib.suppress(OSError):  # at the end of the program
        while some := os.read(ours, 4096):
            shown += some
    os.close(ours)
    assert ended(program)[0] == TOTAL
    text = re.sub(r"\x1b\[[\d;]*m", "", shown.decode())  # without colours
    assert re.search(r"\rshown .{20} \d+ of 300, [\d.]+ per second, 0:\d\d left", text), text
    assert f"\rshown {'━' * 20} 300 of 300\x1b[K\r\n" in text


def test_a_notebook_shows_the_progress_in_the_cell_that_waits(tmp_path: Path) -> None:
    cells = (
        "import time, raycons\ncluster = raycons.start('nb', replicas=1)",
        "batch = cluster.map('naps', time.sleep, [1.5] * 2, parallel=1)",
        "assert list(batch) == [None] * 2",
        "cluster.job('naps').watch().done",
    )
    path = tmp_path / "naps.ipynb"
    nbformat.write(nbformat.v4.new_notebook(cells=[*map(nbformat.v4.new_code_cell, cells)]), path)
    shown = [
        [each.data["text/plain"] for each in cell.outputs if "data" in each]
        for cell in execute(path, tmp_path).cells
    ]
    assert shown[1:] == [[], ["naps: 2 of 2"], ["naps: 2 of 2", "2"]]


IN_A_JOB = """
import os, sys
import ray, raycons

ray.init(address="auto", runtime_env={"env_vars": {"WHO": sys.argv[1]}, "working_dir": "."})

def look(_):
    with open("note") as file:
        return os.environ["WHO"], file.read()

print(*raycons.connect("prod").map(sys.argv[1], look, [0]))
"""


def test_units_have_the_runtime_environment_of_their_program(
    running: Sandbox, tmp_path: Path
) -> None:
    for who in ("first", "second"):  # the second finds the coordinator of the first
        (tmp_path / "note").write_text(f"of the {who}")
        printed, _ = ended(begin(running, tmp_path / "job.py", IN_A_JOB, who))
        assert printed == f"('{who}', 'of the {who}')\n"


NEEDS_A_MODULE = """
import os, sys, time
import raycons
import model  # as an installed package, which is not stored with the function

go = os.path.abspath("go")

def work(number):
    while not os.path.exists(go):
        time.sleep(0.05)
    return model.triple(number)

raycons.connect("prod").map("triples", work, range(10))
"""
MODEL = "def triple(number):\n    return 3 * number\n"


def test_a_module_that_is_missing_after_a_restart_fails_no_unit(
    sandbox: Sandbox, tmp_path: Path
) -> None:
    model = tmp_path / "site-packages" / "model.py"
    model.parent.mkdir()
    model.write_text(MODEL)
    sandbox.environment["PYTHONPATH"] = str(model.parent)
    sandbox.json("up", "--name", "prod", "--replicas", "1")
    ended(begin(sandbox, tmp_path / "job.py", NEEDS_A_MODULE))
    sandbox.json("down", "--name", "prod")
    model.unlink()
    (tmp_path / "go").touch()
    sandbox.json("up", "--name", "prod")
    eventually(lambda: "No module named 'model'" in sandbox.json("job", "triples")["trouble"])
    model.write_text(MODEL)
    shown = sandbox.json("job", "triples", "--watch")
    assert (shown["done"], shown["failed"]) == (10, 0)


NEEDS_ITS_FILES = """
import os, sys, time
import ray, raycons

ray.init(address="auto", runtime_env={"working_dir": "files"})
go = os.path.abspath("go")

def work(number):
    while not os.path.exists(go):
        time.sleep(0.05)
    with open("factor") as file:
        return number * int(file.read())

batch = raycons.connect("prod").map("products", work, range(4))
if os.path.exists(go):
    print(*batch)
"""


def test_a_batch_whose_files_ray_has_lost_waits_for_the_next_map(
    sandbox: Sandbox, tmp_path: Path
) -> None:
    (tmp_path / "files").mkdir()
    (tmp_path / "files" / "factor").write_text("3")
    sandbox.json("up", "--name", "prod", "--replicas", "1")
    ended(begin(sandbox, tmp_path / "job.py", NEEDS_ITS_FILES))
    sandbox.json("down", "--name", "prod")
    (tmp_path / "go").touch()
    sandbox.json("up", "--name", "prod")
    eventually(lambda: "working_dir" in sandbox.json("job", "products")["trouble"])
    assert ended(begin(sandbox, tmp_path / "job.py", NEEDS_ITS_FILES))[0] == "0 3 6 9\n"


FILLS_THE_DISK = """
import contextlib, os, sys, time
from pathlib import Path
import raycons

disk, diary = Path(sys.argv[1]), Path("diary").absolute()
cluster = raycons.start("prod", replicas=1, path=disk / "data")

def work(number):
    while not (disk / "other").exists() and not diary.exists():
        time.sleep(0.05)
    with diary.open("a") as file:
        file.write(f"{number}\\n")
    return os.urandom(100_000)

def leave_free(size):
    space = os.statvfs(disk)
    with open(disk / "filling", "wb") as file:
        os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - size)

old = cluster.map("old", abs, range(10))
assert list(old) == [*range(10)]
batch = cluster.map("large", work, range(100))
leave_free(40 << 20)
with contextlib.suppress(raycons.errors.NoRoom):
    while True:
        cluster.queue("probe").put(1)
        time.sleep(0.1)
(disk / "filling").rename(disk / "other")
while not diary.exists() or "disks of the cluster are full" not in batch.progress().trouble:
    time.sleep(0.1)
assert batch.progress()[:2] == (0, 0)
assert old.delete()
(disk / "other").unlink()
assert [len(result) for result in batch] == [100_000] * 100
"""


def test_results_wait_for_room_on_a_full_disk(sandbox: Sandbox, tmp_path: Path) -> None:
    with mounted(tmp_path / "disk", size_mib=600) as disk:
        ended(begin(sandbox, tmp_path / "job.py", FILLS_THE_DISK, str(disk)))
    assert times(tmp_path) == {1}
