"""The fixture `job`."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.features.jobs.map_batches.in_memory import memory_cluster
from tests.features.jobs.map_batches.jobs import Job, bad


@pytest.fixture
def job(tmp_path: Path) -> Iterator[Job]:
    bad.clear()
    with memory_cluster() as cluster:
        yield Job(cluster, tmp_path)
