"""Collects garbage often, as `collects_garbage` expects. Parallel workers otherwise don't."""

import gc
from collections.abc import Iterator

import pytest


@pytest.fixture(autouse=True)
def own_settings() -> Iterator[None]:
    before = gc.get_threshold()
    gc.set_threshold(600, 11, 12)
    yield
    gc.set_threshold(*before)
    gc.enable()
