"""Each program's units run its own code, also without its files, and beside those of others."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.sandbox import Sandbox

SHAPES = """
import enum, threading

lock = threading.Lock()  # which cannot be pickled

class Color(enum.Enum):
    RED = 1
    BLUE = 2

def look(color):
    import later
    with lock:
        return color is Color.RED, "WHO", later.who
"""
PROGRAM = """
import enum, functools, os, sys
import ray, raycons
from own import shapes

if "WHO" == "first":
    ray.init(address="auto", runtime_env={"env_vars": {"SECRET": "of the first"}})

def colors():
    os.remove(shapes.__file__)  # the workers do not need it
    yield from shapes.Color

cluster = raycons.connect("prod")
found = list(cluster.map("WHO", shapes.look, colors(), parallel=1))
assert found == [(True, "WHO", "WHO"), (False, "WHO", "WHO")], found

class Kind(enum.Enum):
    A = 1
    def who(self):
        return "WHO"

def work(fails, kind):
    assert not fails
    return kind is Kind.A, kind.who(), os.environ.get("SECRET")

# The second program gets the input that the first has stored.
batch = cluster.map("kinds", functools.partial(work, "WHO" == "first"), Kind, parallel=1)
batch.retry()
if "WHO" == "first":
    assert batch.watch().failed == 1
else:
    assert list(batch) == [(True, "WHO", None)], list(batch)
"""


@pytest.mark.long
@pytest.mark.timeout(250)
def test_programs_with_modules_and_classes_of_the_same_names(
    sandbox: Sandbox, tmp_path: Path
) -> None:
    sandbox.json("up", "--name", "prod", "--replicas", "1", "--storage", "memory")
    for who in ("first", "second"):  # the second finds the coordinator of the first
        (tmp_path / who / "own").mkdir(parents=True)
        for file, text in (("own/shapes", SHAPES), ("later", "who = 'WHO'"), ("program", PROGRAM)):
            (tmp_path / who / f"{file}.py").write_text(text.replace("WHO", who))
        done = subprocess.run(
            [sys.executable, tmp_path / who / "program.py"],
            env=sandbox.environment,
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=90,
            check=False,
        )
        assert done.returncode == 0, done.stderr
