"""Without a private name of Ray, raycons works, or names the versions that it was tested with."""

import subprocess
import sys
from pathlib import Path

import pytest
import ray

from raycons.runtime.ray_internals.guards import NEWEST_RAY, OLDEST_RAY
from tests.cli.sandbox import Sandbox
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tools.private_names import violations

ROOT = Path(__file__).parents[3]

WITHOUT_CONVENIENCES = """
import ray, raycons
from tests.runtime.ray_internals.hiding import FUNCTIONS, hidden, is_optional, names_in

guarded = [each for each in FUNCTIONS if not each.__name__.startswith("_")]
needed = {name for each in guarded if not is_optional(each) for name in names_in(each)}
hiding = hidden({name for each in guarded for name in names_in(each)} - needed)
hiding.__enter__()  # until the exit handlers have run
del ray._private.ray_constants.LOGGER_LEVEL

@raycons.durable
class Echo:
    def say(self, text):
        return text

cluster = raycons.start("default", replicas=1, storage="memory")
print(*cluster.map("abs", abs, [-1]), ray.get(Echo.options(name="e").remote().say.remote(2)))
"""


def output_of(*arguments: str, env: dict[str, str] | None = None) -> list[str]:
    done = subprocess.run(
        [sys.executable, *arguments],
        capture_output=True, text=True, cwd=ROOT, env=env, timeout=240, check=False,
    )  # fmt: skip
    assert done.returncode == 0 and "Traceback" not in done.stderr, done.stdout[-200:] + done.stderr
    return done.stdout.splitlines()


@pytest.mark.long
def test_each_name_is_hidden_in_turn(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = cluster_factory.start(replicas=1, storage="memory")
    monkeypatch.setenv("RAY_ADDRESS", ray.get_runtime_context().gcs_address)
    outcomes = output_of("-m", "tests.runtime.ray_internals.each_name", cluster.name)
    assert {"print_to_stdstream works", "_actor_id refused", "worker_id refused"} <= {*outcomes}


def test_a_program_starts_ray_without_any_optional_name(sandbox: Sandbox) -> None:
    assert "1 2" in output_of("-c", WITHOUT_CONVENIENCES, env=sandbox.environment)


def test_the_error_names_the_lower_bound_and_the_pin() -> None:
    assert f'"ray>={OLDEST_RAY}"' in (ROOT / "pyproject.toml").read_text()
    assert f"\nray=={NEWEST_RAY}." in (ROOT / "constraints.txt").read_text()


@pytest.mark.parametrize(
    "source",
    [
        "actor._actor_id",
        "actor._new = 1",
        'getattr(task, "_max_calls", 0)',
        "kind.__ray_metadata__",
        "sys.modules['ray._private.worker']",
        "context.worker.core_worker",
    ],
)
def test_the_linter_reports_private_names(source: str) -> None:
    allowed = "self._own = other._own, actor.__ray_ready__"
    (found,) = violations({"a.py": source, "b.py": allowed})
    assert found.startswith("a.py:1: ")
