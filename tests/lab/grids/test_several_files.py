"""A protocol of several files, in a process or a folder that lacks them."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from raycons.errors import BadArgument
from raycons.lab import Experiment, check
from raycons.lab.bench.suite import jobs
from raycons.lab.grids.files import GridFile, read_grid
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.variants.runner import pickle_with_class

PROTOCOL = """
from raycons.lab import Node
{top}

class {name}(Node):
    operations = ("put",)

    @staticmethod
    def delay():
        {inside}
        return {delay}

    def on_request(self, request):
        self.set_timer("answer", self.delay(), request=request)

    def on_answer(self, request):
        self.reply(request)
"""
# The ways to reach a value in another module: at the top, inside the function, and its use.
IMPORTS = {
    "module": ("import tuning", "pass", "tuning.DELAY_S"),
    "function": ("from tuning import delay_s", "pass", "delay_s()"),
    "package": ("import parts.timing", "pass", "parts.timing.delay_s()"),
    "at run time": ("", "import tuning", "tuning.DELAY_S"),
    "package at run time": ("", "from parts import timing", "timing.delay_s()"),
    "unpicklable": ("import locked", "pass", "locked.tuning.DELAY_S"),
}
AT_THE_TOP = [way for way in IMPORTS if "run time" not in way]


@pytest.fixture(autouse=True)
def _own_imports(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    yield
    forget_imports()


def forget_imports() -> None:
    sys.path[:] = [each for each in sys.path if "pytest-of" not in each]
    for name in [*sys.modules]:
        if name.partition(".")[0].rstrip("_") in ("tuning", "parts", "locked", "store", "stores"):
            del sys.modules[name]


def write_protocol(folder: Path, name: str, way: str, delay_s: float) -> None:
    top, inside, delay = IMPORTS[way]
    files = {
        "store.py": PROTOCOL.format(name=name, top=top, inside=inside, delay=delay),
        "tuning.py": f"DELAY_S = {delay_s}\ndef delay_s(): return DELAY_S",
        "locked.py": "import threading, tuning\nLOCK = threading.Lock()",
        "parts/__init__.py": "",
        "parts/timing.py": "import tuning\ndef delay_s(): return tuning.DELAY_S",
    }
    for file, text in files.items():
        (folder / file).parent.mkdir(parents=True, exist_ok=True)
        (folder / file).write_text(text)


def grid_of(folder: Path, *names: str) -> GridFile:
    (folder / "grid.toml").write_text(f'protocol = {[*names]}\nbackend = "simulated"')
    with (folder / "grid.toml").open("rb") as stream:
        return read_grid(stream)


def classes(grid: GridFile) -> list[Any]:
    return [planned.load.setup.node for planned in grid.plan.cases]  # type: ignore[attr-defined]


def delays_elsewhere(*protocols: Any) -> list[float]:
    """Ask each class for its delay, one after the other in a process without their folders."""
    pickles = [pickle_with_class(each, each) for each in protocols]
    program = f"import pickle\nfor each in {pickles}: print(pickle.loads(each).delay())"
    done = subprocess.run(
        [sys.executable, "-P", "-"],
        input=program,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert not done.returncode, done.stderr
    return [*map(float, done.stdout.split())]


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("way", IMPORTS)
def test_another_process_gets_the_modules_with_the_values_of_the_program(
    way: str, tmp_path: Path
) -> None:
    write_protocol(tmp_path, "Store", way, 0.01)
    sys.path.insert(0, str(tmp_path))
    store = import_module("store").Store
    vars(import_module("tuning"))["DELAY_S"] = 0.03
    assert delays_elsewhere(store) == [0.03]


@pytest.mark.usefixtures("ray_session")
def test_members_and_reused_workers_on_ray_get_the_modules(tmp_path: Path) -> None:
    def imported(way: str, delay_s: float) -> Any:
        forget_imports()
        write_protocol(tmp_path / way, "Store", way, delay_s)
        sys.path.insert(0, str(tmp_path / way))
        return import_module("store").Store

    assert check(imported("at run time", 0.2), seeds=2, parallel=2, liveness=False)
    with pytest.raises(NodeError, match="not -1"):
        check(imported("package at run time", -1), seeds=2, parallel=2, liveness=False)
    store = imported("package", 0.1)
    with Experiment(store, backend="ray", replicas=1) as x:
        x.run(0.5)
    assert x.operations().latency_ms.min() > 99


@pytest.mark.slow
@pytest.mark.parametrize("way", AT_THE_TOP)
def test_each_folder_of_a_grid_has_its_own_modules(way: str, tmp_path: Path) -> None:
    def digests(slow_s: float) -> list[Any]:
        forget_imports()
        write_protocol(tmp_path / "a", "Fast", way, 0.01)
        write_protocol(tmp_path / "b", "Slow", way, slow_s)
        grid = grid_of(tmp_path, "a/store.py:Fast", "b/store.py:Slow")
        assert [each.delay() for each in classes(grid)] == [0.01, slow_s]
        return [planned.settings["node_code_digest"] for planned in grid.plan.cases]

    first, again, edited = digests(0.1), digests(0.1), digests(0.25)
    assert first == again and edited[0] == first[0] and edited[1] != first[1]


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("way", ["module", "function", "package"])
def test_members_get_the_modules_of_their_own_folder(way: str, tmp_path: Path) -> None:
    write_protocol(tmp_path / "a", "Fast", "at run time", 0.01)
    write_protocol(tmp_path / "b", "Slow", way, 0.1)
    fast, slow = classes(grid_of(tmp_path, "a/store.py:Fast", "b/store.py:Slow"))
    assert fast.delay() == 0.01
    assert delays_elsewhere(fast, slow) == [0.01, 0.1]


def test_an_ambiguous_import_at_run_time_is_refused(tmp_path: Path) -> None:
    write_protocol(tmp_path / "a", "Fast", "module", 0.01)
    write_protocol(tmp_path / "b", "Slow", "at run time", 0.1)
    with pytest.raises(BadArgument, match="imports 'tuning' inside a function"):
        grid_of(tmp_path, "a/store.py:Fast", "b/store.py:Slow")


def test_an_ambiguous_module_is_not_sent_as_text(tmp_path: Path) -> None:
    write_protocol(tmp_path / "a", "Fast", "module", 0.01)
    write_protocol(tmp_path / "b", "Slow", "unpicklable", 0.1)
    _, slow = classes(grid_of(tmp_path, "a/store.py:Fast", "b/store.py:Slow"))
    with pytest.raises(BadArgument, match=r"Slow cannot be sent to Ray: .*lock"):
        pickle_with_class(slow, slow)


def test_a_job_gets_each_folder_and_package(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    here, job = tmp_path / "here", tmp_path / "job"
    write_protocol(here / "a", "Fast", "package", 0.01)
    write_protocol(tmp_path / "b", "Slow", "package", 0.1)
    (here / "stores/inner").mkdir(parents=True)
    (here / "stores/inner/numbers.py").write_text("DELAY_S = 0.5")
    top = "from .inner.numbers import DELAY_S"
    text = PROTOCOL.format(name="Packaged", top=top, inside="pass", delay="DELAY_S")
    (here / "stores/single.py").write_text(text)
    grid = grid_of(here, "a/store.py:Fast", "../b/store.py:Slow", "stores.single:Packaged")

    monkeypatch.setattr(
        jobs, "_submit", lambda _, __, env: shutil.copytree(env["working_dir"], job)
    )
    jobs.submit_grid(None, grid.text, grid.code, {})  # type: ignore[arg-type]
    forget_imports()
    shutil.rmtree(here)
    shutil.rmtree(tmp_path / "b")
    (job / "grid.toml").write_text(grid.text)
    with (job / "grid.toml").open("rb") as stream:
        assert [each.delay() for each in classes(read_grid(stream))] == [0.01, 0.1, 0.5]
