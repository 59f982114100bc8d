"""Keeps the studies that pytest runs from the user's Ray and data."""

from collections.abc import Iterator

import pytest

from raycons.lab.bench.harness.arena import private_ray
from raycons.runtime.cluster.ray_connection.isolation import isolated


@pytest.fixture(scope="module")
def own_ray(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """A new Ray, and a temporary data root."""
    with isolated(tmp_path_factory.mktemp("home")), private_ray():
        yield
