"""Which hosts may hold replicas, and how repair and moves respect that; without Ray."""

import asyncio
from pathlib import Path
from typing import Any

import click
import pytest
import yaml
from ray.autoscaler._private.util import prepare_config

from raycons.cli.clusters import up
from raycons.errors import BadArgument, MembersMissing
from raycons.runtime.cluster import hosts
from raycons.runtime.cluster.eligibility import (
    DRAINING,
    GROUP,
    MARKET,
    SCALED,
    SPOT,
    Autoscaler,
    Node,
    autoscaler_of,
    exclusions,
    selector_of,
)
from raycons.runtime.cluster.hosts import HostReport, decode_settings, encode_settings, usable
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.settings import (
    ClusterSettings,
    settings_for_restore,
    settings_for_resume,
)
from raycons.runtime.cluster.supervision.creation import create_cluster
from raycons.runtime.cluster.supervision.repair import next_evacuation_step, plan_repair
from tests.runtime.cluster.test_repair import configuration

ROOT = Path(__file__).parents[3]

HEAD = Node("head", {}, is_head=True)
FIXED = Node("fixed", {GROUP: "worker", "disk": "ssd"})
BURST = Node("burst", {GROUP: "burst"})
CHEAP = Node("cheap", {GROUP: "worker", MARKET: "spot", "disk": "ssd"})
NODES = (HEAD, FIXED, BURST, CHEAP)


def test_by_default_spot_draining_and_autoscaled_hosts_are_excluded() -> None:
    assert exclusions(NODES, None) == {"cheap": SPOT}
    found = exclusions(NODES, None, ["fixed"], Autoscaler(["worker"]))
    assert found == {"fixed": DRAINING, "burst": SCALED, "cheap": SPOT}
    assert exclusions(NODES, None, (), Autoscaler()).keys() == {"fixed", "burst", "cheap"}


def test_a_head_on_a_spot_host_serves_only_if_no_other_host_may() -> None:
    head = Node("head", {MARKET: "spot"}, is_head=True)
    assert exclusions([head, CHEAP], None) == {"cheap": SPOT}
    assert exclusions([head, FIXED], None) == {"head": SPOT}


@pytest.mark.parametrize(
    ("asked", "allowed"),
    [
        ({}, {"head", "fixed", "cheap"}),
        ({"disk": "ssd"}, {"fixed", "cheap"}),
        ({"disk": "ssd", MARKET: "!spot"}, {"fixed"}),
        ({GROUP: "!in(worker, burst)"}, {"head"}),
        ({"disk": "hdd"}, set()),
    ],
)
def test_labels_replace_the_default_but_never_admit_a_draining_host(
    asked: dict[str, str], allowed: set[str]
) -> None:
    found = exclusions(NODES, selector_of(asked), ["burst"], Autoscaler())
    assert {node.id for node in NODES} - found.keys() == allowed


@pytest.mark.parametrize("bad", [3, "disk=ssd", ["disk"], {"disk": True}, {"": "ssd"}])
def test_other_arguments_are_refused(bad: object) -> None:
    with pytest.raises(BadArgument, match=r"hosts=.*expected labels"):
        selector_of(bad)


@pytest.mark.parametrize(
    ("options", "hosts"),
    [
        ([], None),
        (["default"], "default"),
        (["any"], {}),
        (["a=1", "b=in(2,3)"], {"a": "1", "b": "in(2,3)"}),
    ],
)
def test_the_option_of_up(options: list[str], hosts: object) -> None:
    assert up.make_context("up", [f"--hosts={each}" for each in options]).params["hosts"] == hosts


@pytest.mark.parametrize("bad", [["3"], ["a=1,b=2"], ["a=1", "a=2"], ["any", "a=1"]])
def test_other_options_are_refused(bad: list[str]) -> None:
    with pytest.raises(click.BadParameter, match="expected LABEL=VALUE"):
        up.make_context("up", [f"--hosts={each}" for each in bad])


def test_the_files_for_rays_launcher_have_three_hosts_for_replicas() -> None:
    def autoscaler(file: str) -> Autoscaler | None:
        return autoscaler_of(prepare_config(yaml.safe_load((ROOT / file).read_text())))

    assert autoscaler("cluster.yaml") == Autoscaler(["head", "worker"])
    assert autoscaler("deploy/machines.yaml") is None


def test_the_choice_is_stored_but_does_not_follow_a_backup() -> None:
    chosen = ClusterSettings(hosts=(("disk", "ssd"),))
    assert decode_settings(encode_settings(chosen)) == chosen
    assert decode_settings(b'{"replicas": 3}').hosts is None  # as earlier releases wrote it
    assert settings_for_resume(chosen, ClusterSettings(), ()) == chosen
    assert settings_for_resume(chosen, ClusterSettings(), ["hosts"]).hosts is None
    assert settings_for_restore(chosen, {}).hosts is None


def test_of_two_nodes_on_one_host_the_one_that_may_hold_replicas_counts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def on_every_node(*asked: Any) -> dict[str, HostReport]:
        homes = {"cheap": "a", "head": "a", "burst": "b"}
        return {n: HostReport(host=h, node=n, hostname=n, root="/") for n, h in homes.items()}

    async def excluded_nodes(selector: None) -> dict[str, str]:
        return {"cheap": SPOT, "burst": SCALED}

    monkeypatch.setattr(hosts, "on_every_node", on_every_node)
    monkeypatch.setattr(hosts, "excluded_nodes", excluded_nodes)
    found = asyncio.run(hosts.inspect_hosts("prod", ClusterSettings()))
    assert usable(found) == ["a"]
    assert {each.host: each.node for each in found} == {"a": "head", "b": "burst"}


def test_nothing_is_created_without_a_host_that_may_hold_it() -> None:
    spec = ClusterSpec(name="prod", uuid="u", secret=b"s", settings=ClusterSettings())
    found = [HostReport(host=id, node=id, hostname=id, root="/", excluded=SPOT) for id in "abc"]
    with pytest.raises(MembersMissing, match=r"a \(like 2 more\) is a spot host.*hosts="):
        asyncio.run(create_cluster(spec, found))


@pytest.mark.parametrize(
    ("homes", "alive", "successor"),
    [
        (("a", "b"), ("a", "b", "spot-1", "z"), "z"),
        (("a", "b"), ("a", "b", "spot-1"), None),
        (("a", "spot-1"), ("a", "spot-1", "spot-2", "z"), "z"),
        (("a", "spot-1"), ("a", "spot-1", "spot-2"), "spot-2"),  # as an earlier release placed it
    ],
)
def test_a_successor_goes_to_a_spot_host_only_if_the_group_lives_on_such_hosts(
    homes: tuple[str, ...], alive: tuple[str, ...], successor: str | None
) -> None:
    spot = [host for host in alive if host.startswith("spot")]
    decided = plan_repair(
        configuration=configuration(*homes, "lost"),
        states={1: "serving", 2: "serving"},
        lost_since={3: 0.0},
        alive=alive,
        now=100.0,
        grace_s=30.0,
        excluded=spot,
        last_resort=spot,
    )
    assert [step.host for step in decided.steps] == ([successor] if successor else [])


def test_replicas_leave_for_free_hosts_and_those_on_draining_ones_first() -> None:
    def move(misplaced: dict[int, str], *allowed: str) -> tuple[int, str] | None:
        step = next_evacuation_step(configuration("a", "b", "c"), misplaced, allowed, leader=1)
        return step and (step.lost, step.host)

    assert move({}, "a", "b", "c", "d") is None
    assert move({1: SPOT, 2: SPOT}, "c", "d") == (2, "d")
    assert move({1: DRAINING, 2: SPOT}, "c", "d") == (1, "d")
    assert move({1: DRAINING}, "b", "c") is None  # no host gets a second voter
