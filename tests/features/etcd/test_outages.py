"""What a gateway answers while the cluster has no quorum, and after it has a new leader."""

import contextlib
import time
import urllib.error
import urllib.request
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from aetcd.rpc import rpc_pb2 as pb
from grpc import StatusCode

from raycons.runtime.client.settings import ClientSettings
from tests.features.etcd.gateway_cluster import GatewayCluster, create, refused
from tests.safety import local_cluster
from tests.safety.local_cluster import DEADLINE_S
from tests.waiting import wait_until

NEEDS_LEADER = [("hasleader", "true")]
HEALTH = "/grpc.health.v1.Health/"
SERVING, SERVICE_UNKNOWN = b"\x08\x01", b"\x08\x03"


def page(port: int, path: str) -> tuple[int, str]:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        response = opener.open(f"http://127.0.0.1:{port}{path}", timeout=DEADLINE_S)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode()


@contextlib.contextmanager
def hanging(cluster: GatewayCluster, ids: Iterable[int]) -> Iterator[None]:
    """These members keep their connections, but neither send nor receive."""
    gates = [cluster.local_cluster.members[id].shell.gate for id in ids]

    async def lose(share: float) -> None:
        for gate in gates:
            gate.drop_messages(outward=share, inward=share)

    cluster.run(lose(1.0))
    yield
    cluster.run(lose(0.0))


@pytest.mark.parametrize("survivor", ["leader", "follower"])
@pytest.mark.slow
def test_without_a_quorum_a_put_that_needs_a_leader_is_refused_and_a_watch_begins(
    fresh: GatewayCluster, connect: Any, survivor: str
) -> None:
    etcd = connect(fresh.gateway().port)
    before, leader = etcd.put(b"a"), fresh.local_cluster.leader()
    with hanging(fresh, {1, 2, 3} - {leader if survivor == "leader" else leader % 3 + 1}):
        stream = etcd.watches()
        created = stream.ask(create(b"a", range_end=b"z"))
        assert (created.created, created.header.revision) == (True, before)
        with refused(StatusCode.UNAVAILABLE, "etcdserver: no leader"):
            etcd.kv.Put(pb.PutRequest(key=b"refused"), metadata=NEEDS_LEADER)
    after = etcd.put(b"b")
    assert [(each.kv.key, each.kv.mod_revision) for each in stream.next().events] == [(b"b", after)]
    assert after == before + 1
    fresh.run(wait_until(lambda: not fresh.gateways[0]._store.leaderless.is_set()))
    etcd.kv.Put(pb.PutRequest(key=b"c"), metadata=NEEDS_LEADER)


@pytest.mark.slow
def test_without_a_quorum_the_living_member_is_described_without_waiting_for_the_others(
    fresh: GatewayCluster, connect: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A request to a member that hangs is never repeated.
    patient = partial(ClientSettings, attempt_timeout_s=600.0, last_attempt_timeout_s=600.0)
    monkeypatch.setattr(local_cluster, "ClientSettings", patient)
    gateway = fresh.gateway(timeout_s=600.0)
    etcd, port, client = connect(gateway.port), gateway.port, gateway._store.client
    revision = etcd.put(b"a")
    fresh.run(wait_until(lambda: len(client.reachable) == 3))
    survivor = [id for id in client.reachable if id != fresh.local_cluster.leader()][-1]
    with hanging(fresh, {1, 2, 3} - {survivor}):
        fresh.run(wait_until(lambda: not fresh.local_cluster.status(survivor)["leader"]))
        status = etcd.maintenance.Status(pb.StatusRequest(), timeout=DEADLINE_S)
        assert (status.errors, status.header.revision) == (["etcdserver: no leader"], revision)
        assert len(etcd.cluster.MemberList(pb.MemberListRequest(), timeout=DEADLINE_S).members) == 3
        assert not etcd.maintenance.Alarm(pb.AlarmRequest(), timeout=DEADLINE_S).alarms
        metrics = page(port, "/metrics")[1]
        assert "etcd_server_has_leader 0\n" in metrics
        assert f"etcd_debugging_mvcc_current_revision {revision}\n" in metrics
        failed = "[-]linearizable_read failed: RAFT NO LEADER\n"
        assert page(port, "/readyz/linearizable_read") == (503, failed)
        assert page(port, "/readyz") == (
            503,
            f"[+]data_corruption ok\n[+]serializable_read ok\n{failed}",
        )
        for path in ("/readyz?exclude=linearizable_read", "/readyz/serializable_read", "/livez"):
            assert page(port, path) == (200, "ok\n")
        assert etcd.channel.unary_unary(HEALTH + "Check")(b"") == SERVING


@pytest.mark.slow
def test_probes_need_no_user(shared: GatewayCluster, connect: Any, tmp_path: Path) -> None:
    (tmp_path / "users").write_text("ada:1\n")
    port = shared.gateway(users=str(tmp_path / "users")).port
    for check in ("data_corruption", "serializable_read", "linearizable_read"):
        assert page(port, f"/readyz/{check}") == (200, "ok\n")
    assert page(port, "/livez/serializable_read") == (200, "ok\n")
    assert page(port, "/livez?verbose") == (200, "[+]serializable_read ok\nok\n")
    assert page(port, "/livez/linearizable_read")[0] == 404
    channel, other = connect(port).channel, b"\x0a\x05other"
    assert channel.unary_unary(HEALTH + "Check")(b"") == SERVING
    with refused(StatusCode.NOT_FOUND, "unknown service"):
        channel.unary_unary(HEALTH + "Check")(other)
    for request, status in ((b"", SERVING), (other, SERVICE_UNKNOWN)):
        watch = channel.unary_stream(HEALTH + "Watch")(request, timeout=DEADLINE_S)
        assert next(watch) == status
        assert watch.cancel()  # it was still open


@pytest.mark.slow
def test_a_new_leader_renews_the_leases(fresh: GatewayCluster, connect: Any) -> None:
    etcd = connect(fresh.gateway().port)
    asked = pb.LeaseTimeToLiveRequest(ID=etcd.grant(ttl=600))

    def wait_until(holds: Any) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while not holds(etcd.lease.LeaseTimeToLive(asked).TTL):
            assert time.monotonic() < deadline
            time.sleep(0.05)

    wait_until(lambda left_s: left_s < 598)
    fresh.run(fresh.local_cluster.stop(fresh.local_cluster.leader()))
    wait_until(lambda left_s: left_s >= 598)
