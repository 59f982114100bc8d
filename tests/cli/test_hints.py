"""Command names of other tools, and keys and values that look like options."""

import contextlib
import json
import os
from typing import Any

import click
import pytest

import raycons
from raycons.cli import clusters, keyvalue, main, members, session
from raycons.errors import ClusterNotFound
from raycons.features.kv.entries import Entry
from raycons.runtime.cluster.listing import ClusterSummary


class Store:
    """A key-value handle that keeps its values here, and a cluster that gives it."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}

    def kv(self) -> Store:
        return self

    def put(self, key: str, value: bytes, *, timeout: float) -> int:
        self.values[os.fsencode(key)] = value
        return len(self.values)

    def get_entry(self, key: str, *, revision: int, timeout: float) -> Entry[bytes] | None:
        raw = os.fsencode(key)
        return Entry(raw, self.values[raw], 1, 1, 1) if raw in self.values else None

    def delete(self, key: str, *, timeout: float) -> int:
        return int(self.values.pop(os.fsencode(key), None) is not None)


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Store:
    store = Store()
    monkeypatch.setattr(keyvalue, "connected", lambda name: contextlib.nullcontext(store))
    return store


@pytest.mark.parametrize(
    ("typed", "words"),
    [
        (["get", "k"], "Use: raycons kv get"),
        (["set", "k", "v"], "Use: raycons kv put"),
        (["start"], "Use: raycons up"),
        (["stop"], "Use: raycons down"),
        (["list"], "Use: raycons clusters"),
        (["members", "list"], "Use: raycons status"),
        (["kv", "put", "temp", "-5"], "write: raycons kv put [OPTIONS] -- KEY VALUE"),
        (["kv", "range", "-5"], "write: raycons kv range [OPTIONS] -- [PREFIX]"),
    ],
)
def test_a_usage_error_names_what_was_meant(
    typed: list[str], words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(typed) == 2
    assert words in " ".join(capsys.readouterr().err.split())


def test_other_names_of_commands_work(store: Store) -> None:
    assert main.run(["kv", "set", "a", "1"]) == 0
    assert store.values == {b"a": b"1"}
    assert main.run(["kv", "del", "a"]) == 0
    assert store.values == {}


@pytest.mark.parametrize(
    ("key", "value"),
    [("temp", "-5"), ("k", ""), ("ünï", "cödé"), ("k", "\udcff"), ("\udcff", "v"), ("-", "--")],
)
def test_keys_and_values_are_stored_as_they_were_typed(
    store: Store, key: str, value: str, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    """Python gives bytes of the command line that are not UTF-8 as surrogates."""
    raw = [text.encode("utf-8", "surrogateescape") for text in (key, value)]
    assert main.run(["kv", "put", "--format", "json", "--", key, value]) == 0
    assert store.values == {raw[0]: raw[1]}
    assert json.loads(capfdbinary.readouterr().out)["revision"] == 1
    assert main.run(["kv", "get", "--", key]) == 0
    assert capfdbinary.readouterr().out == raw[1]


@pytest.fixture
def running(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The names of the clusters that run."""
    names: list[str] = []

    class Cluster:
        def __init__(self, name: str, *, timeout: float) -> None:
            if name not in names:
                raise ClusterNotFound(f"no cluster {name!r} runs")
            self.name = name

        def close(self) -> None: ...

    monkeypatch.setattr(raycons, "connect", Cluster, raising=False)
    monkeypatch.setattr(session, "configure_ray", lambda: None)
    monkeypatch.setattr(raycons, "clusters", lambda *, timeout: (), raising=False)
    monkeypatch.setattr(session, "_running_clusters", lambda: names)
    return names


def chosen(name: str | None) -> Any:
    with session.connected(name) as cluster:
        return cluster.name  # type: ignore[attr-defined]


def test_without_a_name_the_only_cluster_is_meant(running: list[str]) -> None:
    with pytest.raises(ClusterNotFound, match="'default'"):
        chosen(None)
    running.append("prod")
    assert chosen(None) == "prod"
    with pytest.raises(ClusterNotFound, match="'default'"):
        chosen("default")  # who names one means that one
    running.append("test")
    with pytest.raises(ClusterNotFound, match="'prod', 'test'; choose one with --name"):
        chosen(None)
    running.append("default")
    assert chosen(None) == "default"


def test_without_a_ray_the_clusters_of_programs_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """As when a notebook has started one, in a Ray of its own."""
    known = [
        ClusterSummary(name="nb", state="elsewhere", replicas=3),
        ClusterSummary(name="prod", state="stopped", replicas=3),
    ]
    monkeypatch.setattr("ray.is_initialized", lambda: False)
    monkeypatch.setattr("raycons.runtime.cluster.listing.local_clusters", list)
    monkeypatch.setattr("raycons.runtime.cluster.listing.summaries", lambda *_: known)
    assert session._running_clusters() == ["nb"]


def test_without_a_name_stopped_clusters_are_named_too(
    running: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """As after the README's first program, whose cluster ends with it."""
    known = [ClusterSummary(name="prod", state="stopped", replicas=3)]
    monkeypatch.setattr(raycons, "clusters", lambda *, timeout: known)
    with pytest.raises(ClusterNotFound, match=r"'prod' is stopped.*start\('prod'\) resumes it"):
        chosen(None)
    with pytest.raises(ClusterNotFound, match="no cluster 'test' runs"):
        chosen("test")
    known.append(ClusterSummary(name="test", state="stopped", replicas=3))
    with pytest.raises(ClusterNotFound, match="none of the clusters 'prod', 'test' is running"):
        chosen(None)


@pytest.mark.parametrize(
    "command", [clusters.up, clusters.down, clusters.status, clusters.clusters, members.add]
)
def test_a_command_that_waits_for_a_cluster_takes_a_timeout(command: click.Command) -> None:
    assert "timeout" in {option.name for option in command.params}


def test_the_timeout_of_a_status_reaches_the_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[float] = []

    class Cluster:
        def status(self, *, timeout: float) -> dict[str, str]:
            asked.append(timeout)
            return {}

    here = contextlib.nullcontext(Cluster())
    monkeypatch.setattr(clusters, "connected_read_only", lambda name: here)
    assert main.run(["status", "--timeout", "1.5", "--format", "json"]) == 0
    assert asked == [1.5]
