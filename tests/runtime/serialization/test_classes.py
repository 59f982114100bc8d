"""Stored values have the classes of the program that reads them, however it is started."""

import subprocess
import sys
from pathlib import Path

import pytest

from raycons.runtime.serialization import classes
from raycons.runtime.serialization.pickles import dumps, loads

JOBS = """
import collections, dataclasses, enum, pickle, sys
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.serialization.pickles import dumps, loads
from raycons.runtime.serialization.classes import register_classes_of

class Status(enum.Enum):
    OPEN = 1

class Job:
    class State(enum.Enum):
        DONE = 1

    @dataclasses.dataclass(frozen=True)
    class Place:
        x: int

    class Failed(Exception):
        pass

Point = collections.namedtuple("Point", "x")

def local():
    class State(enum.Enum):
        DONE = 1

    def step():
        return State.DONE

    return State, step

State, step = local()

def values():
    return [Status.OPEN, Job.State.DONE, Job.Place(1), Point(2), {Job.State.DONE: 1}, State.DONE]

def store(path):
    stored = [values(), Job.Failed("a")]
    with open(path, "wb") as file:
        pickle.dump([dumps(stored), codec_named("cloudpickle").encode(stored)], file)

def check(path):
    register_classes_of(step)
    with open(path, "rb") as file:
        for data in pickle.load(file):
            check_same(*loads(data))

def check_same(found, error):
    assert found == values(), found
    assert found[0] is Status.OPEN
    assert found[1] is Job.State.DONE
    assert found[4][Job.State.DONE] == 1
    assert type(error) is Job.Failed

if __name__ == "__main__":
    {"store": store, "check": check}[sys.argv[1]](sys.argv[2])
"""

AS_SCRIPT = ("package/jobs.py",)
BY_NAME = ("-m", "package.jobs")
IMPORTED = ("-c", "import sys; from package import jobs; getattr(jobs, sys.argv[1])(sys.argv[2])")
ALONE = ("-c", "import sys; sys.path[0] = 'package'; import jobs; jobs.check(sys.argv[2])")


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("writer", [AS_SCRIPT, BY_NAME, IMPORTED], ids=["script", "-m", "imported"])
def test_values_are_equal_in_the_next_run(writer: tuple[str, ...], tmp_path: Path) -> None:
    def run(command: tuple[str, ...], place: Path, what: str) -> None:
        (place / "package").mkdir(parents=True, exist_ok=True)
        (place / "package/jobs.py").write_text(JOBS)
        arguments = [sys.executable, *command, what, str(tmp_path / "value")]
        done = subprocess.run(
            arguments, cwd=place, capture_output=True, text=True, timeout=60, check=False
        )
        assert not done.returncode, (command, done.stderr[-2000:])

    run(writer, tmp_path / "first", "store")
    for reader in AS_SCRIPT, BY_NAME, IMPORTED, ALONE:
        if writer != IMPORTED or reader != ALONE:
            run(reader, tmp_path / "moved", "check")


class Score:
    """Has the name of a class in a notebook."""


def test_a_notebooks_class_is_not_taken_for_its_namesake_in_a_module(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    own, namesake = type("Score", (), {"__module__": "__main__"}), Score
    monkeypatch.setattr(classes, "main_program_file", lambda: "")
    monkeypatch.setattr(sys.modules["__main__"], "Score", own, raising=False)
    stored = dumps(own())

    classes.register_classes_of(lambda: namesake)  # a step from this module

    assert type(loads(stored)) is own
