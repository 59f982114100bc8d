"""An edited class needs a new version, and an unchanged one never does."""

import importlib.util
import itertools
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import ray

import raycons
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import kill_program, running_programs
from raycons.features.durable_actors.storage import actor_prefix
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

SOURCE = """
import dataclasses, enum, time, uuid, raycons

FEES = [1]
STARTED = time.time()

class Kind(enum.Enum):
    PLAIN = 1

def tax(): return 10

@raycons.durable(version=0, num_cpus=0)
@dataclasses.dataclass
class Fees:
    RATE = 100
    TOKEN = uuid.uuid4().hex
    kinds: set[Kind] = dataclasses.field(default_factory=lambda: {Kind.PLAIN})

    def fee(self, now=time.time()):
        assert STARTED and "a" in {"a", "b", "c"}
        return self.RATE + tax() + FEES[0]
"""
EDITS = {
    "Fees.fee was changed": ("+ tax()", "- tax()"),
    "tax was changed": ("return 10", "return 20"),
    "FEES was changed": ("[1]", "[2]"),
    "Fees.RATE was changed": ("= 100", "= 200"),
}


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("edits"))
    yield cluster_factory.start(storage="memory", replicas=1)
    cluster_factory.clear()


@pytest.fixture
def define(cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Runs a text as the main program, and returns its class with the test's own actor name."""
    numbers = itertools.count()

    def run(source: str) -> Any:
        (file := tmp_path / f"fees{next(numbers)}.py").write_text(source)
        spec: Any = importlib.util.spec_from_file_location("__main__", file)
        monkeypatch.setitem(sys.modules, "__main__", main := importlib.util.module_from_spec(spec))
        exec(compile(source, tmp_path / "fees.py", "exec", dont_inherit=True), vars(main))
        return main.Fees.options(name=tmp_path.name, cluster=cluster.name)

    return run


def fee(kind: Any) -> Any:
    return ray.get(kind.remote().fee.remote(), timeout=120)


def test_a_class_that_is_edited_without_a_new_version_is_refused(
    cluster: Cluster, define: Callable[[str], Any], tmp_path: Path
) -> None:
    def check_refused() -> None:
        for edit, change in EDITS.items():
            with pytest.raises(raycons.BadArgument, match=rf"program, {edit}\. .*\(version=1\)"):
                define(SOURCE.replace(*change)).remote()

    define(SOURCE).remote()
    check_refused()  # before the actor has started
    kind = define("# A comment.\n" + SOURCE)
    assert fee(kind) == 111
    assert ray.get(ray.remote(num_cpus=0)(lambda: bool(kind.remote())).remote())  # with a copy
    kill_program(cluster.name, tmp_path.name)
    eventually(
        lambda: tmp_path.name not in running_programs(cluster.name),
        within_s=30,
        what="it has ended",
    )
    check_refused()
    assert fee(define(SOURCE.replace("[1]", "[2]").replace("version=0", "version=1"))) == 112


def test_an_actor_of_an_earlier_release_is_compared_with_its_stored_class(
    cluster: Cluster, define: Callable[[str], Any], tmp_path: Path
) -> None:
    assert fee(define(SOURCE)) == 111
    assert cluster.kv().delete(actor_prefix(tmp_path.name) + b"code/0")
    with pytest.raises(raycons.BadArgument, match=r"program, Fees\.fee was changed\. "):
        define(SOURCE.replace("+ tax()", "- tax()")).remote()
    assert fee(define(SOURCE)) == fee(define(SOURCE)) == 111
