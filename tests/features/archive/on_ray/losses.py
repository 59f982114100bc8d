"""Takes everything from a cluster in the tests' Ray, as the deletion of that Ray would."""

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

import ray
from ray._private import state

from raycons.runtime.store.host import default_root
from raycons.runtime.system.processes import has_ended
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually


def actors_of(name: str) -> list[dict[str, str]]:
    named = ray.util.list_named_actors(all_namespaces=True)
    return [each for each in named if each["name"].startswith(f"{name}/")]


def kill_everything(factory: ClusterFactory) -> None:
    """End all actors of the cluster for good, the archiver first."""
    ours = (it for it in state.actors().values() if it["Name"].startswith(f"{factory.name}/"))
    pids = [it["Pid"] for it in ours if it["State"] == "ALIVE"]
    for each in sorted(actors_of(factory.name), key=lambda it: "archiver" not in it["name"]):
        with contextlib.suppress(ValueError):
            ray.kill(ray.get_actor(each["name"], namespace=each["namespace"]))
    eventually(lambda: not actors_of(factory.name), within_s=30, what="the actors have ended")
    # Ray releases a name before the process has ended, which still writes to its store meanwhile.
    eventually(lambda: all(map(has_ended, pids)), within_s=30, what="their processes have ended")


def lose_everything(factory: ClusterFactory) -> None:
    kill_everything(factory)
    for root in (factory.root, default_root()):
        shutil.rmtree(root / factory.name, ignore_errors=True)


@contextlib.contextmanager
def away(archive: Path) -> Iterator[None]:
    """The archive's folder is not mounted."""
    archive.rename(archive.with_suffix(".away"))
    try:
        yield
    finally:
        archive.with_suffix(".away").rename(archive)
