"""The errors if Ray does not report which actors run. Ray itself is simulated here."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any
from unittest.mock import Mock

import pytest
import ray

from raycons import errors
from raycons.features.api.handle import connect_cluster
from raycons.features.api.lifecycle import stop_cluster
from raycons.runtime.cluster import connection, hosts, member_actors
from raycons.runtime.cluster.connection import ClusterLocator, find_live_members, has_supervisor
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.ray_support.lookup import actor_named, actor_names, member_resolver

CLUSTER_SPEC = ClusterSpec(name="prod", uuid="u", secret=b"s", settings=ClusterSettings())
REPLACED = ray.exceptions.RayError(
    "RPC error: WrongClusterID: Perhaps the client is accessing GCS after it has restarted."
)


@pytest.fixture(params=[REPLACED, ConnectionError("gone")], ids=["replaced", "gone"])
def refused(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """A Ray that refuses every question."""

    def refuse(*_: Any, **__: Any) -> None:
        raise request.param

    monkeypatch.setattr(ray, "is_initialized", lambda: True)
    monkeypatch.setattr(ray, "get_actor", refuse)
    monkeypatch.setattr(ray.util, "list_named_actors", refuse)
    # It would end this very process, where the control plane was replaced.
    monkeypatch.setattr(ray, "nodes", lambda: pytest.fail("asked for the nodes all the same"))


def told(error: errors.Unavailable) -> bool:
    words = ("ray.shutdown()", "ray.init()", "restart Ray", "raycons.start")
    return all(word in str(error) for word in words)


def test_a_refusal_names_the_remedy(refused: None) -> None:
    with pytest.raises(errors.Unavailable) as by_name:
        actor_named("prod/supervisor")
    with pytest.raises(errors.Unavailable) as by_all:
        actor_names()
    assert told(by_name.value)
    assert told(by_all.value)


@pytest.mark.parametrize(
    "question",
    [
        lambda: find_live_members(CLUSTER_SPEC),
        lambda: has_supervisor("prod"),
        lambda: MemberActors(CLUSTER_SPEC).refresh(),
        lambda: connect_cluster("prod"),
        lambda: stop_cluster("prod", destroy=True, path=None),
        lambda: hosts.inspect_hosts("prod", ClusterSettings()),
    ],
    ids=["find", "supervisor", "refresh", "connect", "stop", "hosts"],
)
def test_every_lookup_raises_an_error_of_raycons(
    refused: None, question: Callable[[], Awaitable[Any]]
) -> None:
    async def ask() -> None:
        await question()

    with pytest.raises(errors.Unavailable) as refusal:
        asyncio.run(ask())
    assert told(refusal.value)


def test_a_line_to_an_actor_tries_again(refused: None) -> None:
    assert member_resolver("prod")(1) is None


def test_a_stop_that_cannot_find_the_members_ends_nobody(
    refused: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Handles of actors that are known can be had all the same, and what they name be killed."""
    monkeypatch.setattr(ray, "get_actor", lambda *_, **__: pytest.fail("found the supervisor"))
    with pytest.raises(errors.Unavailable):
        asyncio.run(stop_cluster("prod", destroy=True, path=None))


def test_a_missing_actor_is_no_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    def missing(*_: Any, **__: Any) -> None:
        raise ValueError("Failed to look up actor with name")

    monkeypatch.setattr(ray, "is_initialized", lambda: True)
    monkeypatch.setattr(ray, "get_actor", missing)
    assert actor_named("prod/replica-1") is None


def test_no_ray_is_started_by_asking(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ray, "is_initialized", lambda: False)
    monkeypatch.setattr(ray, "get_actor", lambda *_, **__: pytest.fail("asked all the same"))
    monkeypatch.setattr(ray.util, "list_named_actors", lambda **__: pytest.fail("asked"))
    for question in (lambda: actor_named("prod/supervisor"), actor_names):
        with pytest.raises(errors.Unavailable, match="no longer connected to Ray"):
            question()


@pytest.mark.parametrize("started_here", [True, False])
def test_members_in_a_ray_that_goes_on_may_come_back(
    monkeypatch: pytest.MonkeyPatch, started_here: bool
) -> None:
    monkeypatch.setattr(connection, "started_ray_here", lambda: started_here)
    reach = ClusterLocator(CLUSTER_SPEC)
    monkeypatch.setattr(ray, "is_initialized", lambda: False)  # this process has left
    with pytest.raises(errors.Unavailable) as raised:
        asyncio.run(reach.find_addresses())
    assert isinstance(raised.value, errors.Unreachable) == started_here


def test_actors_that_were_found_while_leaving_ray_are_forgotten_in_the_next_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    actors = MemberActors(CLUSTER_SPEC)
    monkeypatch.setattr(member_actors, "ray_connection_id", lambda: b"")
    actors.add({1: Mock()})
    monkeypatch.setattr(member_actors, "ray_connection_id", lambda: b"the next one")
    actors.forget_old_ray()
    assert actors.ids == []


def test_a_lookup_that_ends_in_the_next_ray_keeps_no_old_actors(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    actors = MemberActors(CLUSTER_SPEC)
    actors.add({1: Mock()})
    monkeypatch.setattr(member_actors, "ray_connection_id", lambda: b"the next one")
    actors.add({2: Mock()})
    assert actors.ids == [2]
