"""A coordinator and its workers run one version of raycons."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import raycons
from raycons.features.jobs.maps.running.versions import version_check
from raycons.runtime.cluster.ray_connection.shipping import lacks_raycons
from tests import releases
from tests.cli.sandbox import TIMEOUT_S, Sandbox

PROGRAM = """
import sys
import ray
import raycons
from raycons.features.jobs.maps.running.coordinator import _coordinator

name, concurrency, *path_of_workers = sys.argv[1:]

@ray.remote(runtime_env={"env_vars": {"PYTHONPATH": path for path in path_of_workers}})
def version(_):
    import raycons
    return raycons.__version__

cluster = raycons.connect("default")
print(*cluster.map(name, version, [0], concurrency=int(concurrency), timeout=100))
print(ray.get(_coordinator("default").version.remote(), timeout=60))
if name != "before":
    ray.kill(_coordinator("default"))  # the next one has no copy of raycons yet
"""


@pytest.mark.parametrize(
    ("found", "accepts_newer", "is_refused"),
    [
        ("0.1.0", False, True),
        ("0.1.0", True, True),
        ("10.0.0", False, True),
        ("10.0.0", True, False),
    ],
)
def test_a_process_with_another_version_counts_as_one_without_raycons(
    found: str, accepts_newer: bool, is_refused: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    check = version_check(accepts_newer=accepts_newer)
    check()
    monkeypatch.setattr(raycons, "__version__", found)
    if is_refused:
        with pytest.raises(ImportError, match=f"which has {found}") as caught:
            check()
        assert lacks_raycons(caught.value)
    else:
        check()


def run(sandbox: Sandbox, release: Path, *arguments: str) -> list[str]:
    """The versions of worker and coordinator. Workers also import from the program's folder."""
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *arguments],
        cwd=sandbox.root,
        env=sandbox.environment | {"PYTHONPATH": str(release)},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S * 3,
        check=False,
    )
    assert done.returncode == 0 and "ImportError" not in done.stderr, done.stderr
    return done.stdout.split()


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_newer_program_replaces_coordinator_and_workers_on_a_host_with_an_older_version(
    sandbox: Sandbox,
) -> None:
    old = sandbox.root / "old"
    shutil.copytree(releases.ROOT / "raycons", old / "raycons")
    (old / "raycons" / "version.py").write_text('__version__ = "0.10"\n')  # sorts before 0.10.0
    releases.up_with(sandbox, old)
    new = raycons.__version__

    assert run(sandbox, old, "before", "1") == ["0.10", "0.10"]
    assert run(sandbox, releases.ROOT, "on an old host", "1") == [new, new]

    releases.install_present_code(sandbox)  # only the workers are old now, as if on another host
    assert run(sandbox, releases.ROOT, "old tasks", "1", str(old)) == [new, new]
    assert run(sandbox, releases.ROOT, "old actors", "2", str(old)) == [new, new]
