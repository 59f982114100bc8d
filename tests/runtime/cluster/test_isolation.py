"""The environment of tests, benches and demos."""

import os
from pathlib import Path

import pytest

from raycons.runtime.cluster.ray_connection.isolation import isolated, isolated_environment

PLACES = ("RAYCONS_ARCHIVE", "RAYCONS_HOME", "RAYCONS_NEW", "RAY_ADDRESS", "RAY_REDIS_ADDRESS")
SETTINGS = ("RAYCONS_DEBUG", "RAY_AUTH_TOKEN")


def test_the_users_places_are_hidden_and_come_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in (*PLACES, *SETTINGS):
        monkeypatch.setenv(name, "of the user")
    before, of_a_child = {**os.environ}, isolated_environment(tmp_path)
    with isolated(tmp_path):
        assert {**os.environ} == of_a_child
        os.environ["RAY_NAMESPACE"] = "of the test"
    assert {name for name, value in of_a_child.items() if value == "of the user"} == {*SETTINGS}
    assert of_a_child["RAYCONS_HOME"] == str(tmp_path)
    assert {**os.environ} == before
