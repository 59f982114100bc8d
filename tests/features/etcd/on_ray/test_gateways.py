"""Gateways for etcd's protocol run with their cluster."""

import os
import signal
import socket
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
import ray

import raycons
from raycons import EtcdSettings
from raycons.errors import ClusterError, Unsupported
from raycons.features.api.arguments import parse_etcd_argument
from raycons.features.etcd.hosting.actor import running_gateways
from raycons.features.etcd.hosting.gateway_config import GatewayConfig, gateway_urls
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.ray_support.lookup import actor_named
from raycons.runtime.member.ray_support.naming import supervisor_name
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.runtime.cluster.etcd_http import free_port, listens, post, value_at
from tests.waiting import eventually


def gateway_pid(cluster: str) -> int:
    (name,) = running_gateways(cluster)
    return int(ray.get(actor_named(name).report.remote(), timeout=30).pid)


@pytest.mark.parametrize(
    ("etcd", "text"),
    [
        ("2379", "expected a port"),
        (0, "all hosts need the same one"),
        (70_000, "expected a whole number from 0 to 65535"),
        (EtcdSettings(host="0.0.0.0"), "anyone who can reach the port"),
        (EtcdSettings(certificate="a.pem"), "both a certificate and its key"),
        (EtcdSettings(users=""), "users='': expected the path of a file"),
        (EtcdSettings(advertise=("http://[::1",)), "expected a URL"),
    ],
)
def test_bad_settings_are_refused_before_anything_starts(etcd: Any, text: str) -> None:
    with pytest.raises(raycons.BadArgument, match=text):
        raycons.start("never", etcd=etcd)


def test_a_new_cluster_without_a_log_is_refused_before_it_starts() -> None:
    with pytest.raises(raycons.BadArgument, match="which caspaxos does not have"):
        raycons.start("never", protocol="caspaxos", etcd=2379)


def test_files_are_named_from_the_root_and_lists_become_tuples() -> None:
    loose: Any = {"users": Path("users.txt"), "advertise": ["http://a:1"]}
    assert parse_etcd_argument(EtcdSettings(**loose), ClusterSettings()) == EtcdSettings(
        users=os.path.abspath("users.txt"), advertise=("http://a:1",)
    )


def test_the_newest_order_gives_one_url_for_each_host() -> None:
    def member(address: str, order: GatewayConfig) -> dict[str, Any]:
        said = {"state": "serving", "node": "n", "node_address": address}
        return said | {"gateways": order.encoded()}

    old, new = (
        GatewayConfig(1, EtcdSettings(port=1)),
        GatewayConfig(2, EtcdSettings(host="::", port=2)),
    )
    statuses = {1: member("a", old), 2: member("b", new), 3: member("b", new)}
    assert gateway_urls(statuses) == ("http://a:2", "http://b:2")
    assert gateway_urls({**statuses, 4: member("c", GatewayConfig(3))}) == ()


def test_the_port_answers_from_start_to_stop_also_after_a_kill(
    cluster_factory: ClusterFactory,
) -> None:
    port = free_port()
    cluster = cluster_factory.start(replicas=1, etcd=port)
    post(port, "kv/put", key=b"a", value=b"1")
    assert cluster.kv().get("a") == b"1"
    assert cluster.status().etcd == (f"http://127.0.0.1:{port}",)
    assert post(port, "kv/range", key=b"\0", range_end=b"\0")["count"] == "1"  # no key of ours

    killed = gateway_pid(cluster_factory.name)
    os.kill(killed, signal.SIGKILL)
    eventually(lambda: not Path(f"/proc/{killed}/fd/0").exists(), within_s=30, what="its end")
    eventually(lambda: value_at(port, b"a") == b"1", within_s=30, what="another gateway")

    raycons.stop(cluster_factory.name)
    assert not listens(port)
    assert not running_gateways(cluster_factory.name)


@pytest.mark.long
def test_the_last_change_lasts_through_stops(
    cluster_factory: ClusterFactory, transport: str
) -> None:
    first, second = free_port(), free_port()
    cluster_factory.start(transport=transport).kv().put("a", b"1")
    cluster_factory.start(etcd=first)
    pid = gateway_pid(cluster_factory.name)  # one for three members
    for same in ({}, {"etcd": first}):
        cluster_factory.start(**same)
        assert gateway_pid(cluster_factory.name) == pid
    cluster_factory.start(etcd=second)
    assert (listens(first), value_at(second, b"a")) == (False, b"1")

    raycons.stop(cluster_factory.name)
    cluster_factory.start()
    assert value_at(second, b"a") == b"1"

    assert cluster_factory.start(etcd=False).status().etcd == ()
    assert not listens(second)
    raycons.stop(cluster_factory.name)
    assert cluster_factory.start().status().etcd == ()
    assert not running_gateways(cluster_factory.name)


@pytest.mark.long
def test_a_change_that_fails_leaves_the_earlier_gateways(cluster_factory: ClusterFactory) -> None:
    port = free_port()
    cluster_factory.start(replicas=1, etcd=port).kv().put("a", b"1")
    missing = str(cluster_factory.root / "missing")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        for etcd, text in (
            (taken.getsockname()[1], "cannot listen on 127.0.0.1"),
            (EtcdSettings(port=port, users=missing), "cannot read the users in"),
            (EtcdSettings(port=port, certificate=missing, key=missing), missing),
        ):
            with pytest.raises(ClusterError, match=f"{text}.*were not changed"):
                cluster_factory.start(etcd=etcd)
            assert value_at(port, b"a") == b"1"


@pytest.mark.long
def test_a_resumed_cluster_reports_a_taken_port_and_takes_it_when_it_is_free(
    cluster_factory: ClusterFactory,
) -> None:
    port = free_port()
    cluster_factory.start(replicas=1, etcd=port).kv().put("a", b"1")
    raycons.stop(cluster_factory.name)
    with socket.create_server(("127.0.0.1", port)):
        with pytest.raises(ClusterError, match=r"cannot listen on .* etcd=False"):
            cluster_factory.start()
        with raycons.connect(cluster_factory.name) as cluster:
            assert "cannot listen on" in " ".join(cluster.status().notes)
        with pytest.warns(UserWarning, match="cannot listen on"):
            assert cluster_factory.start().kv().get("a") == b"1"  # a program that finds it running
    eventually(lambda: value_at(port, b"a") == b"1", within_s=30, what="the port is served")


@pytest.mark.long
@pytest.mark.parametrize("storage", ["disk", "memory"])
def test_a_new_supervisor_and_new_members_keep_the_gateway(
    cluster_factory: ClusterFactory, storage: str
) -> None:
    port = free_port()
    cluster = cluster_factory.start(replicas=1, storage=storage, etcd=port)
    cluster.kv().put("a", b"1")
    new = cluster.add_member()

    def has_order() -> bool:
        said = ray.get(
            actor_named(f"{cluster_factory.name}/replica-{new}").status.remote(), timeout=30
        )
        return bool(said["gateways"])

    eventually(has_order, within_s=30, what="the new member has the order")
    cluster.remove_member(1)
    ray.kill(actor_named(supervisor_name(cluster_factory.name)), no_restart=False)
    ray.kill(actor_named(*running_gateways(cluster_factory.name)), no_restart=True)
    eventually(lambda: not listens(port), within_s=30, what="its end")
    eventually(lambda: value_at(port, b"a") == b"1", within_s=60, what="another gateway")

    ray.kill(actor_named(supervisor_name(cluster_factory.name)), no_restart=True)
    raycons.stop(cluster_factory.name)
    assert not listens(port)


@pytest.mark.long
def test_the_list_of_members_names_their_hosts_also_without_sockets(
    cluster_factory: ClusterFactory,
) -> None:
    port = free_port()
    everywhere = EtcdSettings(host="0.0.0.0", port=port, insecure=True)
    cluster = cluster_factory.start(transport="actor", etcd=everywhere)
    members = post(port, "cluster/member/list")["members"]
    assert [member["clientURLs"] for member in members] == [list(cluster.status().etcd)] * 3
    assert not any("peerURLs" in member for member in members)


@pytest.mark.long
def test_a_start_with_the_same_settings_loads_changed_files(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    def admits(password: str) -> bool:
        return "token" in post(etcd.port, "auth/authenticate", name="ann", password=password)

    users = tmp_path / "users"
    users.write_text("ann:old")
    etcd = EtcdSettings(port=free_port(), users=str(users))
    cluster_factory.start(replicas=1)
    with closing(HTTPConnection("127.0.0.1", etcd.port, timeout=30)) as kept:
        for _ in range(2):  # without a change, no connection ends
            cluster_factory.start(etcd=etcd)
            kept.request("GET", "/version")
            assert b"etcdserver" in kept.getresponse().read()

    users.write_text("ann")
    with pytest.raises(ClusterError, match="line 1: expected a new name"):
        cluster_factory.start(etcd=etcd)
    assert admits("old")

    users.write_text("ann:new")
    cluster_factory.start(etcd=etcd)
    assert (admits("old"), admits("new")) == (False, True)


@pytest.mark.long
def test_a_running_cluster_without_a_log_refuses(cluster_factory: ClusterFactory) -> None:
    cluster_factory.start(replicas=1, protocol="caspaxos")
    with pytest.raises(Unsupported, match="which caspaxos does not have"):
        cluster_factory.start(etcd=free_port())
