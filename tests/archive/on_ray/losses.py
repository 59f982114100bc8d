"""Takes everything from a cluster in the tests' Ray, as the deletion of that Ray would."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

import ray

from raycons.store.host import default_root
from tests.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually


def actors_of(name: str) -> list[dict[str, str]]:
    named = ray.util.list_named_actors(all_namespaces=True)
    return [each for each in named if each["name"].startswith(f"{name}/")]


def kill_everything(factory: ClusterFactory) -> None:
    """End all actors of the cluster for good, the archiver first."""
    for each in sorted(actors_of(factory.name), key=lambda it: "archiver" not in it["name"]):
        with contextlib.suppress(ValueError):
            ray.kill(ray.get_actor(each["name"], namespace=each["namespace"]))
    eventually(lambda: not actors_of(factory.name), within_s=30, what="the actors have ended")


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
