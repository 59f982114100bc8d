"""Every test in this folder runs members without Ray."""

import pytest

from .local_cluster import leave_ray_out


@pytest.fixture(autouse=True)
def without_ray(monkeypatch: pytest.MonkeyPatch) -> None:
    leave_ray_out(monkeypatch)
