"""`multiprocessing` in a unit or a remote step can use the script and its modules."""

import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = """
import functools, multiprocessing, pathlib, sys, typing
from concurrent.futures import ProcessPoolExecutor
from ray import cloudpickle
import helper
from raycons.features.jobs.maps.code.functions import serialize_function

class Square(typing.NamedTuple):
    value: int

def twice(function):
    @functools.wraps(function)
    def wrapper(number):
        return function(number * 2)
    return wrapper

def set_up(given):
    global offset
    offset = given

@twice
def square(number):
    return Square(number * number + offset)

class Unit:
    def __init__(self, function):
        self.function = function

    def __call__(self, method):
        with ProcessPoolExecutor(1, multiprocessing.get_context(method), set_up, [100]) as pool:
            found = list(pool.map(self.function, range(3)))
        with ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
            assert pool.submit(helper.version).result() == helper.version()
        assert {type(each) for each in found} == {Square}
        return [each.value for each in found]

pathlib.Path("function").write_bytes(serialize_function(functools.partial(Unit, square)).data)
pathlib.Path("step").write_bytes(cloudpickle.dumps(Unit(square)))
"""
WORKER = """
import pathlib
from unittest import mock
from tests.features.user_functions.ways import mapped

if __name__ == "__main__":
    data = pathlib.Path("function").read_bytes()
    with mock.patch("tests.features.jobs.maps.in_memory.serialized_function", return_value=data):
        print(mapped(abs, ["fork", "forkserver", "spawn"]))
"""
STEP_WORKER = """
import pathlib, pickle
from unittest import mock
from raycons.features.once.blocking import run_in_task
from tests.features.user_functions.ways import Office, blocking_client

if __name__ == "__main__":
    step = pickle.loads(pathlib.Path("step").read_bytes())
    with (
        blocking_client(Office()) as client,
        mock.patch("raycons.features.once.blocking.with_client", lambda _, call: call(client)),
    ):
        methods = ["fork", "forkserver", "spawn"]
        print([run_in_task("cluster", method, step, method) for method in methods])
    assert "set_up" not in globals()
"""


@pytest.mark.long
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("worker", [WORKER, STEP_WORKER], ids=["unit", "remote step"])
def test_a_pool_calls_functions_of_the_script(worker: str, tmp_path: Path) -> None:
    root = Path(__file__).parents[3]
    for text in (SCRIPT, f"import sys; sys.path.append({str(root)!r})\n{worker}"):
        # The file is edited after the script has stored it.
        (tmp_path / "helper.py").write_text(f"def version(): return {text is SCRIPT}")
        (tmp_path / "main.py").write_text(text)
        ended = subprocess.run(
            [sys.executable, "main.py"],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
            timeout=100,
        )
        assert ended.returncode == 0, ended.stderr
    assert ended.stdout == f"{[[100, 104, 116]] * 3}\n"
