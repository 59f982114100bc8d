"""The dashboard as users start it, with a Ray of its own."""

import pytest

from tests.cli.sandbox import Sandbox
from tests.dashboard.served import Served

pytestmark = pytest.mark.long


def test_it_says_that_the_cluster_is_stopped_and_finds_it_in_the_next_ray(sandbox: Sandbox) -> None:
    up = "up", "--name", "prod", "--replicas", "1"
    sandbox.json(*up)
    sandbox.json("kv", "put", "a", "1")
    with Served("dashboard", environment=sandbox.environment) as served:
        assert served.data("keys.json")["keys"]
        sandbox.json("down", "--name", "prod")
        served.wait_for("stopped")
        page = served.ask("keys")[1]
        assert "The cluster is stopped" in page and "key?name=a" in page
        assert "`raycons up --name prod`" in page
        sandbox.json(*up)
        served.wait_for("serving")
        sandbox.json("kv", "put", "b", "2")
        served.data("keys.json", lambda data: len(data["keys"]) == 2)


def test_the_demo_fills_the_views_and_leaves_no_data(sandbox: Sandbox) -> None:
    with Served("demo", "--dashboard", environment=sandbox.environment) as served:
        wanted = {"embed", "mail", "thumbnails"}
        served.data(
            "overview.json", lambda data: {p["subject"] for p in data["problems"]} == wanted
        )
        for view in ("batches", "queues", "schedules", "limits", "actors", "keys"):
            served.data(f"{view}.json", lambda data, view=view: data[view])
        assert served.data("consensus.json")["fault_injection"]
    assert sandbox.json("clusters") == []


def test_the_bench_runs_at_its_smallest(sandbox: Sandbox) -> None:
    report = sandbox.json(
        "bench", "dashboard", "--units", "10", "--seconds", "0.2", "--rounds", "1"
    )
    assert (report["items"], report["queues"], report["standard_error"]) == (5, 1, None)
    assert report["failed"] == 1 and "failed unit" in report["views_ms"]
