"""The table of moved modules and names leads from each path of a release to today's code."""

import abc
import hashlib
import inspect
import pickle
import pickletools
import re
import subprocess
import sys
from pathlib import Path
from pkgutil import resolve_name

import cloudpickle
import pytest

import raycons
from raycons.compatibility.classes import Relocated, released_name
from raycons.compatibility.importing import present_path
from raycons.compatibility.moved import MOVED, PICKLED
from raycons.runtime.user_code.fingerprint import fingerprint
from tests import releases

INTERFACE = Path(__file__).with_name("interface.txt")
INNER_NAMES = 1551, "c61e3b1c6c6d88f1"  # as of 0.2.0, and for good

FORMS_OF_IMPORT = """
import raycons

assert raycons.programs.maps.Map is raycons.Map
import raycons.client.queues.rules
from raycons.client import kv
from raycons.client.blocking import Kv
from raycons.cluster.blocking import *

assert raycons.client.queues.rules.Schedule is raycons.Schedule
assert kv.AsyncKv is raycons.aio.AsyncKv and Kv is raycons.Kv and Cluster is raycons.Cluster
"""

OF_A_PACKAGE = """
import pickle
import raycons.simulation.checks.oracle as former
import raycons.lab.simulation.checks.oracle as present
from raycons.report import figure

assert former is present and present.__name__ == "raycons.lab.simulation.checks.oracle"
assert pickle.loads(b"craycons.report.figure\\nFigure\\n.") is figure.Figure
try:
    import raycons.report.nothing
except ModuleNotFoundError:
    pass
else:
    raise AssertionError("a module that never existed was imported")
"""

WITH_ANOTHER_HOOK = """
import sys

class AsksTheOthers:
    def find_spec(self, name, path, target=None):
        others = (finder for finder in sys.meta_path if finder is not self)
        return next(filter(None, (it.find_spec(name, path, target) for it in others)), None)

sys.meta_path.insert(0, AsksTheOthers())
"""

IN_THREADS = """
from concurrent.futures import ThreadPoolExecutor
import raycons

def load(_):
    from raycons.client.blocking_queues import Queue
    return Queue

with ThreadPoolExecutor(4) as threads:
    assert {*threads.map(load, range(4))} == {raycons.Queue}
"""


def test_each_former_path_gives_the_present_object() -> None:
    for former in MOVED:
        if not former.endswith("__main__"):
            present = resolve_name(f"raycons.{present_path(former)}")
            assert resolve_name(f"raycons.{former}") is present, former


@pytest.mark.usefixtures("processes")
def test_each_module_of_c3eabea_is_present_or_in_the_table(tmp_path: Path) -> None:
    """The inner modules of later releases are not promised."""
    package = releases.check_out("c3eabead", tmp_path / "release") / "raycons"
    missing = []
    for file in package.rglob("*.py"):
        former = ".".join(file.relative_to(package).with_suffix("").parts)
        present = present_path(former.removesuffix(".__init__")).split(".")
        path = releases.ROOT.joinpath("raycons", *present)
        if not (path.with_suffix(".py").exists() or (path / "__init__.py").exists()):
            missing.append(former)
    assert not missing


def test_the_table_keeps_its_names_and_gets_no_more_inner_ones() -> None:
    """A module or package that moves gets a line. A name in it only does if it was offered."""
    offered = set(re.findall(r"raycons\.([\w.]+:\w+)", INTERFACE.read_text())) | set(PICKLED)
    inner = sorted(former for former in MOVED if ":" in former and former not in offered)
    digest = hashlib.sha256(" ".join(inner).encode()).hexdigest()[:16]
    assert (len(inner), digest) == INNER_NAMES, "see docs/reference/api-stability.md"


def test_no_present_module_is_hidden_by_a_former_one() -> None:
    paths = (releases.ROOT.joinpath("raycons", *former.split(".")) for former in MOVED)
    files = (file for path in paths for file in (Path(f"{path}.py"), path / "__init__.py"))
    assert not [file for file in files if file.exists()]


def test_pickles_name_the_released_paths() -> None:
    for former in PICKLED:
        module, _, name = former.partition(":")
        thing = resolve_name(f"raycons.{present_path(former)}")
        for dumps in (pickle.dumps, cloudpickle.dumps):
            pickled = dumps(thing, 2)
            names = [text for _, text, _ in pickletools.genops(pickled) if isinstance(text, str)]
            if isinstance(thing, Relocated):
                assert names == ["pkgutil resolve_name", f"raycons.{former}"]
            else:
                assert names == [f"raycons.{module} {name}"]
            assert pickle.loads(pickled) is thing


class UsersKv(raycons.Kv[bytes]):
    pass


def test_a_subclass_of_a_relocated_class_is_pickled_as_itself() -> None:
    class Local(UsersKv):
        pass

    assert pickle.loads(pickle.dumps(UsersKv)) is UsersKv
    assert pickle.loads(cloudpickle.dumps(Local)) is Local


@pytest.mark.slow
@pytest.mark.parametrize("name", ["raycons", *(f"raycons.{m}" for m in raycons._LATE_MODULES)])
def test_inspect_finds_the_source_of_each_public_class(name: str) -> None:
    """If this fails for a class in PICKLED, give it the metaclass `Relocated`."""
    module = resolve_name(name)
    for export in {*module.__all__, *getattr(module, "_MODULE_OF", ())}:
        if inspect.isclass(kind := getattr(module, export)):
            assert re.search(rf"^class {kind.__name__}\b", inspect.getsource(kind), re.MULTILINE)


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    "prelude",
    ["", WITH_ANOTHER_HOOK, "import raycons" + WITH_ANOTHER_HOOK],
    ids=["alone", "after another hook", "before another hook"],
)
def test_every_form_of_import_works_in_a_new_process(prelude: str) -> None:
    subprocess.run([sys.executable, "-c", prelude + FORMS_OF_IMPORT], check=True, timeout=120)


@pytest.mark.usefixtures("processes")
def test_threads_import_a_former_module_at_the_same_time() -> None:
    subprocess.run([sys.executable, "-c", IN_THREADS], check=True, timeout=120)


@pytest.mark.usefixtures("processes")
def test_a_moved_package_takes_its_modules_along() -> None:
    subprocess.run([sys.executable, "-c", OF_A_PACKAGE], check=True, timeout=120)


@pytest.mark.usefixtures("processes")
def test_a_former_module_runs_as_a_program() -> None:
    former, present = (
        subprocess.check_output([sys.executable, "-m", module, "raft", "0.1", "1"], timeout=120)
        for module in ("raycons.simulation.determinism", "raycons.lab.simulation.determinism")
    )
    assert former == present != b""


def test_a_renamed_class_keeps_its_name_in_code_versions() -> None:
    assert [*map(released_name, (raycons.Job, raycons.FileJob, int))] == [
        "Batch",
        "FileBatch",
        "int",
    ]
    former = type("Batch", (), {"__module__": raycons.Job.__module__})
    assert fingerprint([raycons.Job]) == fingerprint([former])


def test_a_subclass_of_a_moved_class_may_be_abstract() -> None:
    class Store(raycons.Kv, abc.ABC):
        pass

    assert issubclass(pickle.loads(cloudpickle.dumps(Store)), raycons.Kv)
