"""Broken workers are replaced, and broken hosts avoided, with Ray's processes."""

import os
from collections.abc import Iterator
from typing import Any

import pytest

import raycons
from tests.features.jobs.maps.on_ray.test_workers import DEADLINE_S


@pytest.fixture(scope="module")
def cluster(
    ray_session: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[raycons.Cluster]:
    root = tmp_path_factory.mktemp("batches")
    with raycons.start("blame", replicas=1, path=root) as cluster:
        yield cluster
    raycons.stop("blame", destroy=True, path=root)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", ["task", "class", "concurrency"])
def test_a_unit_that_breaks_its_process_fails_alone(cluster: raycons.Cluster, kind: str) -> None:
    def embed(number: int) -> int:
        if number == 25:
            os.environ[f"BROKEN_{kind}"] = "1"
        if f"BROKEN_{kind}" in os.environ:
            raise RuntimeError("CUDA error: device-side assert triggered")
        return number

    class Model:
        def __call__(self, number: int) -> int:
            return embed(number)

    async def embed_later(number: int) -> int:
        return embed(number)

    function: Any = {"task": embed, "class": Model, "concurrency": embed_later}[kind]
    concurrency = 8 if kind == "concurrency" else 1
    batch = cluster.map(kind, function, range(100), parallel=1, concurrency=concurrency)
    batch.watch(timeout=DEADLINE_S)
    assert [each.input for each in batch.failed()] == [25]


def test_a_pause_names_the_most_common_error(cluster: raycons.Cluster) -> None:
    def ask(number: int) -> None:
        raise raycons.GiveUp(f"wrong API key for {number}" if number else "too long")

    with pytest.raises(raycons.JobPaused, match="most common error is GiveUp: wrong API key"):
        cluster.map("refused", ask, range(5000), max_failed=5, parallel=1).watch(timeout=DEADLINE_S)
