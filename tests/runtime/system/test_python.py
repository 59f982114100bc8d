"""The programs that raycons starts ignore a user's `types.py`, but find the user's modules."""

import asyncio
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import raycons
from raycons.runtime.member.process import store_checks
from raycons.runtime.store import directory
from raycons.runtime.system.python import PYTHON, with_path
from tests.cli.sandbox import TIMEOUT_S, Sandbox

SPAWNING = """
import multiprocessing, os, sys
from concurrent.futures import ProcessPoolExecutor
from raycons.runtime.system.python import safe_spawning

sys.path.append(os.getcwd())
import own

before = dict(os.environ)
with safe_spawning():
    pool = ProcessPoolExecutor(1, multiprocessing.get_context(sys.argv[1]))
    result = pool.submit(own.answer)
assert (result.result(), os.environ) == (42, before)
"""
TASK = """
import os, ray

def look():
    import own

    return own.answer(), "PYTHONSAFEPATH" in os.environ

ray.init("auto")
assert ray.get(ray.remote(look).remote()) == (42, False)
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (folder := tmp_path / "project").mkdir()
    (folder / "types.py").write_text("Row = dict[str, int]\n")
    (folder / "own.py").write_text("def answer(): return 42\n")
    return folder


@pytest.mark.slow
def test_every_python_is_started_without_the_current_folder() -> None:
    package = Path(raycons.__file__).parent
    starts = re.compile(r'sys\.executable,|get_context\("(spawn|forkserver)"\)')
    texts = {str(file.relative_to(package)): file.read_text() for file in package.rglob("*.py")}
    unsafe = [name for name, text in texts.items() if starts.search(text)]
    assert [name for name in unsafe if not re.search(r'safe_spawning\(\)|"-P"', texts[name])] == []


@pytest.mark.usefixtures("processes")
def test_a_child_finds_the_modules_of_its_parent(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.syspath_prepend(project)
        environment = with_path(os.environ)
    program = "import own, types; types.FunctionType"
    subprocess.run([*PYTHON, "-c", program], cwd=project, env=environment, check=True)


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("method", ["spawn", "forkserver"])
def test_so_does_a_child_of_multiprocessing(project: Path, method: str) -> None:
    subprocess.run([*PYTHON, "-c", SPAWNING, method], cwd=project, check=True, timeout=TIMEOUT_S)


@pytest.mark.usefixtures("processes")
def test_a_store_is_read_although_ray_has_put_the_folder_first(
    project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory.create(tmp_path, cluster_name="prod", cluster_id="id", replica=1)
    held = directory.open(tmp_path, "prod", 1)
    store = held.open_store()
    monkeypatch.syspath_prepend(project)
    task = store_checks._Task(str(held.path), held.identity, store.position)
    found = asyncio.run(store_checks._run_child(task))
    store.close()
    held.close()
    assert found.check == "done", found.detail


@pytest.mark.timeout(600)
def test_up_starts_all_of_ray_there(sandbox: Sandbox, project: Path) -> None:
    def run(*words: str | Path) -> None:
        subprocess.run(words, cwd=project, env=environment, check=True, timeout=2 * TIMEOUT_S)

    # With the Ray Client server, and without a token for the task's program.
    environment = sandbox.environment | {"ALL_RAY_SERVICES": "1", "RAY_AUTH_MODE": "disabled"}
    command = Path(sys.executable).with_name("raycons")
    run(command, "up", "--replicas", "1")
    run(command, "status", "--verify")
    run(*PYTHON, "-c", TASK)
