"""Gives each test its kind, which follows from its fixtures and from the fixtures of those.

    kind            fixture        may
    shared_ray      ray_session    use the Ray of this worker of pytest, and start processes
    own_processes   processes      start processes, and a Ray among them; so may a `long` test
    pure            neither        use threads, files and sockets; a process fails it

Each kind is a marker, so `pytest -m pure` selects one. `make test` runs those marked `quick`: the
pure tests that are not `slow`, and the scenarios that are marked by hand.
"""

from __future__ import annotations

from typing import Literal

import pytest

Kind = Literal["own_processes", "pure", "shared_ray"]
# The order in which they run. A worker that has joined its Ray stays in it, so that kind is last.
KINDS: tuple[Kind, ...] = ("own_processes", "pure", "shared_ray")


@pytest.fixture(scope="session")
def processes() -> None:
    """Allows a test to start processes."""


def kind(item: pytest.Item) -> Kind:
    fixtures = getattr(item, "fixturenames", ["processes"])  # a notebook has none, and a kernel
    if "ray_session" in fixtures:
        return "shared_ray"
    if "processes" in fixtures or "raycons_cluster" in fixtures or item.get_closest_marker("long"):
        return "own_processes"
    return "pure"


@pytest.hookimpl(tryfirst=True)  # before -m selects
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=lambda item: KINDS.index(kind(item)))
    for item in items:
        item.add_marker(kind(item))
        if kind(item) == "pure" and not item.get_closest_marker("slow"):
            item.add_marker("quick")
