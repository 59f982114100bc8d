"""The time that the fixture `raycons_cluster` adds to a test.

Run it with `pytest -qs benchmarks/fixture_time.py`.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Iterator
from itertools import pairwise

import pytest

import raycons

TESTS = 100


@pytest.fixture(scope="module")
def moments() -> Iterator[list[float]]:
    """When the run began, and when each test had written its first key."""
    found = [time.monotonic()]
    yield found
    first, *later = (after - before for before, after in pairwise(found))
    median, longest = statistics.median(later), max(later)
    print(f"\nfirst {first:.1f} s; median {median:.3f} s; longest {longest:.3f} s")  # noqa: T201


@pytest.mark.parametrize("number", range(TESTS))
def test_one_write(number: int, moments: list[float], raycons_cluster: raycons.Cluster) -> None:
    """Each test finds an empty cluster."""
    assert raycons_cluster.kv().add("visits") == 1
    moments.append(time.monotonic())
