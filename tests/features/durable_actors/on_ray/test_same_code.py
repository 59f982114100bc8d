"""A file has the same steps and durable actors, whether it is run as a script or imported."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import ray

from raycons.features.api.blocking import Cluster
from tests.runtime.cluster.cluster_factory import ClusterFactory

JOBS = """
import enum, os, signal, sys, typing, ray, raycons

if typing.TYPE_CHECKING:
    from decimal import Decimal

class Outcome:
    class Kind(enum.Enum):
        GOOD = 1

@raycons.durable(num_cpus=0)
class Budget:
    class State(enum.Enum):
        OPEN = 1
        EMPTY = 2

    def __init__(self):
        self.left = 2
        self.state = Budget.State.OPEN if hasattr(Budget, "State") else self.State.OPEN
        self.kinds = {Outcome.Kind.GOOD: 1}

    def spend(self) -> Decimal:
        assert self.state is self.State.OPEN, self.state
        assert self.kinds[Outcome.Kind.GOOD] == 1
        self.left -= 1
        return self.left

    def is_open(self, state, kinds):
        return state is self.state and kinds == self.kinds

    @ray.method(num_returns=2)
    def look(self):
        return self.state, self.kinds

    def pid(self):
        return os.getpid()

def train():
    return [Outcome.Kind.GOOD]

def main(name, left):
    cluster = raycons.connect(name)
    assert cluster.once("here", train) == [Outcome.Kind.GOOD]
    once = cluster.once.options(num_cpus=0)
    assert ray.get(once.remote("there", train)) == [Outcome.Kind.GOOD]
    assert cluster.once("there", train) == [Outcome.Kind.GOOD]
    budget = Budget.options(name="budget", cluster=name).remote()
    kinds = {Outcome.Kind.GOOD: 1}
    assert ray.get(budget.look.remote()) == [Budget.State.OPEN, kinds]
    assert ray.get(budget.is_open.remote(Budget.State.OPEN, kinds=kinds))
    for rest in int(left), int(left) - 1:
        assert ray.get(budget.spend.remote()) == rest
        os.kill(ray.get(budget.pid.remote()), signal.SIGKILL)

if __name__ == "__main__":
    main(*sys.argv[1:])
"""

AS_SCRIPT = ("jobs.py",)
IMPORTED = ("-c", "import sys, jobs; jobs.main(*sys.argv[1:])")


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("same"))
    yield cluster_factory.start(storage="memory", replicas=1)
    cluster_factory.clear()


@pytest.mark.long
@pytest.mark.parametrize(
    "runs",
    [(AS_SCRIPT, IMPORTED, AS_SCRIPT), pytest.param((IMPORTED, AS_SCRIPT), marks=pytest.mark.long)],
    ids=["script", "imported"],
)
def test_a_file_is_the_same_as_script_and_as_module(
    cluster: Cluster, tmp_path: Path, runs: tuple[tuple[str, ...], ...]
) -> None:
    (tmp_path / "jobs.py").write_text(JOBS.replace('"budget"', repr(runs[0][0])))
    for name in "here", "there":
        cluster.once.delete(name)
    for number, command in enumerate(runs):
        done = subprocess.run(
            [sys.executable, *command, cluster.name, str(1 - 2 * number)],
            cwd=tmp_path,
            env=os.environ | {"RAY_ADDRESS": ray.get_runtime_context().gcs_address},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert not done.returncode, (command, done.stderr[-3000:])
