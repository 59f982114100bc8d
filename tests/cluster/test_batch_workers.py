"""What parallel maps take from the Ray cluster, and what happens if it cannot run them."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ray

import raycons
from raycons.cluster.blocking import Cluster

DEADLINE_S = 120.0


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    root = tmp_path_factory.mktemp("batches")
    with raycons.start("workers", path=root) as cluster:
        yield cluster
    raycons.stop("workers", destroy=True, path=root)


def eventually(condition: Any) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_instances_take_what_there_is_and_give_it_back(cluster: Cluster) -> None:
    class Embedder:
        def __call__(self, text: str) -> int:
            return len(text)

    def free_cpus() -> float:
        return float(ray.available_resources().get("CPU", 0))

    present = ray.cluster_resources()["CPU"]
    eventually(lambda: free_cpus() == present)
    task: Any = ray.remote(num_cpus=present)(Embedder)
    batch = cluster.map("embed", task, ["a" * n for n in range(500)], parallel=3)
    assert list(batch) == list(range(500))
    eventually(lambda: free_cpus() == present)
    batch.forget()


@pytest.mark.parametrize("is_class", [False, pytest.param(True, marks=pytest.mark.long)])
def test_no_unit_is_blamed_for_a_function_that_cannot_be_loaded(
    cluster: Cluster, tmp_path: Path, is_class: bool
) -> None:
    mended = tmp_path / "mended"

    class Model:
        def __reduce__(self) -> Any:
            def load(path: str) -> Model:
                if not os.path.exists(path):
                    os._exit(1)
                return Model()

            return load, (str(mended),)

    model = Model()

    def use(number: int) -> int:
        return number if model else 0

    class User:
        def __call__(self, number: int) -> int:
            return use(number)

    batch: Any = cluster.map("loads", User if is_class else use, range(8))
    eventually(lambda: batch.progress().trouble)
    assert "the function cannot be loaded: " in batch.progress().trouble
    assert batch.progress().failed == 0
    mended.touch()
    assert list(batch) == list(range(8))
    batch.forget()


def test_a_batch_says_what_the_ray_cluster_lacks(cluster: Cluster) -> None:
    task: Any = ray.remote(lambda number: number)
    batch = cluster.map("lacks", task.options(resources={"telescope": 1}), range(3))
    eventually(lambda: batch.progress().trouble)
    assert batch.progress().trouble == "a worker needs 1 telescope, and the Ray cluster has 0"
    assert list(cluster.map("lacks", task, range(3))) == [0, 1, 2]  # without a wait for the first
    batch.forget()
