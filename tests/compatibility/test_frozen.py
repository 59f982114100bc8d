"""The data that each release stored on Python 3.11 opens. `frozen.py` writes and checks it."""

import json
import os
import subprocess
import sys
import tarfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raycons.lab import load
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.member.storage.layout import GroupKeys, read_state_header
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.journal import Journal
from raycons.runtime.store import directory
from tests import releases
from tests.cli.sandbox import Sandbox
from tests.compatibility import frozen

SAMPLES = Path(__file__).with_name("samples")
# The orders of each class that has calls after its snapshot.
UNSAVED = {"class_crash": [1, 2, 3], "class_backup": [1, 2], "class_archive": [1]}

type Step = Callable[..., Any]


def unpack(version: str, part: str, folder: Path) -> Path:
    with tarfile.open(SAMPLES / f"{version}.tar.xz") as tar:
        tar.extractall(folder, (it for it in tar if it.name.split("/")[0] == part))
    return folder / part


@pytest.fixture
def sample(tmp_path: Path) -> Callable[[str], Path]:
    """Unpacks one part of the sample of 0.10.0, which has all parts, into `tmp_path`."""
    return lambda part: unpack("0.10.0", part, tmp_path)


@pytest.fixture
def step(sandbox: Sandbox, tmp_path: Path) -> Step:
    """Runs a function of `frozen.py` as a program; returns the JSON that it printed last."""

    def run(name: str, *arguments: str, python: Path | str = sys.executable) -> Any:
        inherited = sandbox.environment.get("PYTHONPATH", "")  # with which Ray forks its workers
        own = os.pathsep.join(filter(None, [os.fspath(releases.ROOT), inherited]))
        paths = own if python == sys.executable else os.fspath(releases.OTHER_RELEASE)
        done = subprocess.run(
            [python, "-P", frozen.__file__, name, tmp_path, *arguments],
            env=sandbox.environment | {"PYTHONPATH": paths},
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=280,
            check=False,
        )
        assert done.returncode == 0, done.stderr[-4000:]
        lines = [line for line in done.stdout.splitlines() if line.startswith(("[", "{"))]
        return json.loads(lines[-1]) if lines else None

    return run


@pytest.mark.parametrize("part", ["single", pytest.param("single_backup", marks=pytest.mark.long)])
@pytest.mark.parametrize("half", [0, 1])  # on a busy host, all of them would take too long
def test_the_data_of_every_release_opens(step: Step, tmp_path: Path, part: str, half: int) -> None:
    versions = [*releases.VERSIONS][half::2]
    for version in versions:
        unpack(version, part, tmp_path / version)
    assert step("open_each", part, *versions) == versions


@pytest.mark.parametrize(
    "part", [pytest.param("disks", marks=pytest.mark.long), "backup", "archive"]
)
def test_keys_queues_actors_and_jobs_open(sample: Step, step: Step, part: str) -> None:
    sample(part)
    step(f"open_{part}")


@pytest.mark.slow
@pytest.mark.filterwarnings("error::UserWarning")  # `load` warns of a file that it skips
def test_experiments_and_a_sweep_open(sample: Step) -> None:
    found = frozen.lab_tables(lab := sample("lab"))
    for name, columns in json.loads(sample("lab.json").read_text()).items():
        assert {it: found[name][it] for it in columns} == columns  # later versions may add some
        assert "svg" in load(lab / name)._repr_html_()


def test_a_stopped_class_moves(sample: Step, step: Step) -> None:
    sample("class")
    assert step("move", "class") == ["1 is PAID", "9 is PAID"]


def stored(path: Path) -> dict[object, object]:
    """The files of a backup or an archive, or each member's snapshot of the object."""
    if not (path / "shop" / "replica-1").exists():
        return {it: it.read_bytes() for it in (path, *path.rglob("*")) if it.is_file()}
    snapshots: dict[object, object] = {}
    for id in (1, 2, 3):
        with (
            closing(directory.open(path, "shop", id)) as opened,
            closing(opened.open_store()) as store,
        ):
            generation = read_state_header(store, GROUP).generation
            state = WriteBehindState(store, GROUP, generation, header_key=GroupKeys(GROUP).state)
            snapshots[id], _ = Journal(state).load()
    return snapshots


@pytest.mark.sampled(1)
@pytest.mark.parametrize("part", UNSAVED)
def test_a_class_with_unsaved_calls_asks_for_0_10(sample: Step, step: Step, part: str) -> None:
    before = stored(path := sample(part))
    assert "with Python 3.11 and raycons 0.10.0, and stop it" in step("move", part)["refused"]
    after = stored(path)
    assert [key for key in before if after.get(key) != before[key]] == []


@pytest.mark.long
@pytest.mark.timeout(900)
@releases.needs_other_python
@pytest.mark.parametrize("part", UNSAVED)
def test_a_refused_class_moves_to_another_python(sample: Step, step: Step, part: str) -> None:
    sample(part)
    assert "refused" in step("move", part)
    step("last_start", part, python=releases.OTHER_PYTHON)
    assert step("move", part) == [f"{id} is PAID" for id in (*UNSAVED[part], 9)]
