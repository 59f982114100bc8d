"""Two maps overlap if one is the input of the other."""

import asyncio
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import ray

import raycons
import raycons.aio
from raycons.features.api.blocking import Cluster
from tests.features.jobs.maps.on_ray.test_workers import DEADLINE_S


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    root = tmp_path_factory.mktemp("stages")
    with raycons.start("stages", replicas=1, path=root) as cluster:
        yield cluster
    raycons.stop("stages", destroy=True, path=root)


def stages(folder: Path) -> tuple[Callable[[int], int], Callable[[int], int]]:
    """Two functions; the last unit of the first one waits for the second stage."""

    def parse(number: int) -> int:
        while number == 2 and not (folder / "embedded").exists():
            time.sleep(0.02)
        return number + 1

    def embed(number: int) -> int:
        (folder / "embedded").touch()
        return -number

    return ray.remote(num_cpus=0)(parse), ray.remote(num_cpus=0)(embed)  # type: ignore[return-value]


def test_the_second_stage_begins_before_the_first_has_ended(
    cluster: Cluster, tmp_path: Path
) -> None:
    parse, embed = stages(tmp_path)
    parsed = cluster.map("parse", parse, range(3), parallel=3, timeout=DEADLINE_S)
    assert list(cluster.map("index", embed, parsed, parallel=1)) == [-1, -2, -3]


def test_stages_overlap_with_asyncio_too(cluster: Cluster, tmp_path: Path) -> None:
    async def both() -> list[int]:
        parse, embed = stages(tmp_path)
        async with await raycons.aio.connect("stages") as handle:
            parsed = await handle.map("parse 2", parse, range(3), parallel=3, timeout=DEADLINE_S)
            return [each async for each in await handle.map("index 2", embed, parsed, parallel=1)]

    assert asyncio.run(both()) == [-1, -2, -3]
