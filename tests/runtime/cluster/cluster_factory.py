"""Starts clusters on a real Ray, each for one test."""

import contextlib
import itertools
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import raycons
from raycons.features.api.blocking import Cluster
from raycons.runtime.cluster.status import ClusterStatus

_numbers = itertools.count(1)


class ClusterFactory:
    """Starts clusters below one directory, and clears them away."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.name = f"test-{os.getpid()}-{next(_numbers)}"
        self._handles: list[Cluster] = []

    def start(self, **settings: Any) -> Cluster:
        """Start, or start again, this test's cluster."""
        cluster = raycons.start(self.name, path=self.root, **settings)
        self._handles.append(cluster)
        return cluster

    def store(self, id: int) -> Path:
        """Where a replica's store lies."""
        return self.root / self.name / f"replica-{id}"

    def clear(self) -> None:
        """End the cluster and remove its data."""
        for handle in self._handles:
            handle.close()
        with contextlib.suppress(raycons.ClusterNotFound):
            raycons.stop(self.name, destroy=True, path=self.root)
        assert not list(self.root.glob(f"{self.name}/replica-*"))


def serving_voters(status: ClusterStatus) -> list[int]:
    """The voters that serve, in order; the leader must be one of them."""
    return [
        replica.id
        for replica in status.replicas
        if replica.state == "serving" and replica.listed == "voter"
    ]


def is_healthy(cluster: Cluster, voters: int = 3) -> Callable[[], bool]:
    """A condition: a member serves clients, and so many serving voters and no more are listed."""

    def condition() -> bool:
        status = cluster.status()
        return bool(status.server) and len(serving_voters(status)) == voters == len(status.voters)

    return condition
