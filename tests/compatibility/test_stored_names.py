"""Pickles find the classes and functions that have moved, and nothing else keeps an old path."""

import importlib
import pickle
import pickletools
import subprocess
import sys
from abc import ABCMeta
from pathlib import Path
from pkgutil import resolve_name

import cloudpickle
import pytest

import raycons
from raycons.stored_names import MOVED

# The table has no line for a module that is only imported, so any missing name will do.
FUNCTION_WITH_A_SUBMODULE = """
import pickle, sys, types
import cloudpickle, raycons

sys.modules["raycons.gone"] = types.ModuleType("raycons.gone")
pickled = cloudpickle.dumps(lambda: raycons.connect().gone())
del sys.modules["raycons.gone"]
assert b"raycons.gone" in pickled
pickle.loads(pickled)
"""

MODULE_WITH_LATE_NAMES = """
import inspect, pickle
from raycons import stored_names

stored_names.MOVED["trace:Former"] = "errors:Closed"
stored_names._MODULES.add("raycons.trace")
assert pickle.loads(b"craycons.trace\\nFormer\\n.") is pickle.loads(b"craycons\\nClosed\\n.")
import raycons.trace

assert callable(raycons.trace.simulate) and inspect.getsource(raycons.trace)
"""

FOLDER_WITH_OLD_BYTECODE = """
import os, pickle
import raycons

os.makedirs("client/queues/__pycache__")
raycons.__path__.append(os.getcwd())
assert pickle.loads(b"craycons.client.queues\\nSetAside\\n.") is raycons.FailedItem
"""


@pytest.mark.slow
def test_each_earlier_path_loads_and_is_written_as_the_present_one() -> None:
    for earlier, present in MOVED.items():
        thing = pickle.loads(f"craycons.{earlier}\n.".replace(":", "\n").encode())
        assert thing is resolve_name(f"raycons.{present}"), earlier
        if not present.startswith("stored_names") and "type_hints" not in present:  # not in 0.10.0
            for dumps in (pickle.dumps, cloudpickle.dumps):
                _, (_, written, _), *_ = pickletools.genops(dumps(thing, 2))
                assert written == f"raycons.{present.replace(':', ' ')}"


def test_a_subclass_with_the_former_metaclass_loads() -> None:
    stored = cloudpickle.dumps(ABCMeta("Stop", (raycons.JobPaused,), {"__module__": "gone"}), 0)
    former = stored.replace(b"cabc\nABCMeta", b"craycons.compatibility.classes\nRelocated")
    assert former != stored
    assert issubclass(pickle.loads(former), raycons.JobPaused)


@pytest.mark.parametrize("path", ["raycons.misspelled", "raycons.client.misspelled"])
def test_other_modules_are_missing(path: str) -> None:
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module(path)


def test_other_names_are_missing() -> None:
    for module in ("raycons.errors", "raycons.client.blocking"):
        assert not hasattr(importlib.import_module(module), "Misspelled")


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    "program",
    [FUNCTION_WITH_A_SUBMODULE, MODULE_WITH_LATE_NAMES, FOLDER_WITH_OLD_BYTECODE],
    ids=["function with a submodule", "module with late names", "folder with old bytecode"],
)
def test_a_pickle_loads_in_a_new_process(program: str, tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True, timeout=120)
