"""No value below `raycons/` reaches a client of etcd, neither in a response nor by inference."""

import base64
import http.client
import json
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from aetcd.rpc import rpc_pb2 as pb
from grpc import StatusCode

from raycons.runtime.client.names import INTERNAL
from raycons.runtime.client.requests.routing import Router
from raycons.runtime.state_machines.kv.commands import Delete, Put
from raycons.runtime.state_machines.kv.etcd.messages import HIDDEN
from tests.features.etcd.gateway_cluster import (
    EtcdClient,
    GatewayCluster,
    create,
    gateway_cluster,
    refused,
)
from tests.features.etcd.test_services import method
from tests.safety.local_cluster import DEADLINE_S

KEY = b"raycons/transactions/databases/a"
ALL = {"key": b"\0", "range_end": b"\0"}
SECRET = b"password=secret"
BY_VALUE = 3


def submit(cluster: GatewayCluster, *operations: Any) -> int:
    async def each() -> int:
        client = cluster.local_cluster.client()
        return [await client.submit(operation) for operation in operations][-1].revision

    return cluster.run(each())


def holds(etcd: EtcdClient, result: str, value: bytes, **span: bytes) -> bool:
    """Whether a comparison of values holds, in an inner transaction."""
    inner = {"compare": [{"target": BY_VALUE, "result": result, "value": value, **span}]}
    done = etcd.kv.Txn(pb.TxnRequest(success=[{"request_txn": inner}]))
    return done.responses[0].response_txn.succeeded


def test_all_keys_of_raycons_are_hidden() -> None:
    assert HIDDEN == INTERNAL


@pytest.mark.slow
def test_reads_give_the_keys_without_their_values(shared: GatewayCluster, etcd: EtcdClient) -> None:
    old = submit(shared, Put(KEY, SECRET))
    submit(shared, Put(KEY, SECRET + b"2"))
    steps = [{"request_range": {"key": KEY}}, {"request_range": {**ALL, "revision": old}}]
    ranges = [
        etcd.get(KEY),
        etcd.get(KEY, revision=old),
        etcd.get(KEY, serializable=True),
        etcd.get(**ALL, limit=100, sort_order="DESCEND"),
        etcd.get(**ALL, min_mod_revision=old),
        *(each.response_range for each in etcd.kv.Txn(pb.TxnRequest(success=steps)).responses),
    ]
    for found in ranges:
        assert [pair.value for pair in found.kvs if pair.key == KEY] == [b""]
    assert (
        SECRET
        not in etcd.kv.DeleteRange(pb.DeleteRangeRequest(**ALL, prev_kv=True)).SerializeToString()
    )


@pytest.mark.slow
def test_watches_give_the_changes_without_their_values(
    shared: GatewayCluster, etcd: EtcdClient
) -> None:
    current, late = etcd.watches(), etcd.watches()
    first = submit(shared, Put(KEY, SECRET)) + 1
    current.ask(create(KEY, prev_kv=True))
    submit(shared, Put(KEY, SECRET), Delete(KEY))
    late.ask(create(**ALL, prev_kv=True, start_revision=first))
    for stream in (current, late):
        events: list[Any] = []
        while len(events) < 2:
            events += stream.next().events
        assert [(each.prev_kv.key, each.prev_kv.value, each.kv.value) for each in events] == [
            (KEY, b"", b"")
        ] * 2


@pytest.mark.slow
def test_an_election_does_not_give_a_value_as_that_of_its_leader(
    shared: GatewayCluster, etcd: EtcdClient
) -> None:
    submit(shared, Put(b"raycons/revive/a", SECRET))
    name = {"name": b"raycons/revive"}
    observed = method(etcd, "Observe")(name, timeout=DEADLINE_S)
    for leader in (method(etcd, "Leader")(name).kv, next(observed).kv):
        assert (leader.key, leader.value) == (b"raycons/revive/a", b"")
    observed.cancel()


def test_neither_json_nor_a_user_gets_a_value(shared: GatewayCluster, tmp_path: Path) -> None:
    submit(shared, Put(KEY, SECRET))
    (tmp_path / "users").write_text("root:1\n")
    port = shared.gateway(users=str(tmp_path / "users")).port
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as web:

        def post(path: str, body: Any, **headers: str) -> Any:
            web.request("POST", f"/v3/{path}", json.dumps(body), headers)
            return json.load(web.getresponse())

        token = post("auth/authenticate", {"name": "root", "password": "1"})["token"]
        found = post("kv/range", {"key": base64.b64encode(KEY).decode()}, Authorization=token)
    assert [*found["kvs"][0]] == ["key", "create_revision", "mod_revision", "version"]


def test_the_order_by_value_does_not_depend_on_hidden_values(
    shared: GatewayCluster, etcd: EtcdClient
) -> None:
    submit(shared, Put(b"raycons/z", b"m"))
    etcd.put(b"raycons0", b"a")
    order = {"sort_target": "VALUE", "sort_order": "ASCEND"}
    found = etcd.get(b"raycons/z", range_end=b"raycons1", **order)
    assert [pair.key for pair in found.kvs] == [b"raycons/z", b"raycons0"]


@pytest.mark.slow
def test_a_hash_does_not_depend_on_hidden_values(tmp_path: Path, connect: Any) -> None:
    hashes = set()
    for password in ("a", "b"):
        with gateway_cluster(tmp_path / password) as cluster:
            etcd = connect(cluster.gateway().port)
            submit(cluster, Put(KEY, password.encode()))
            hashes.add(etcd.maintenance.HashKV(pb.HashKVRequest()).hash)
    assert len(hashes) == 1


def test_comparisons_see_empty_values(shared: GatewayCluster, etcd: EtcdClient) -> None:
    submit(shared, Put(KEY, SECRET))
    for span in ({"key": KEY}, {"key": b"r", "range_end": b"raycons0"}):
        assert holds(etcd, "EQUAL", b"", **span)
        assert not holds(etcd, "EQUAL", SECRET, **span)
        assert not holds(etcd, "GREATER", b"a", **span)


def test_members_that_would_compare_the_real_values_are_not_asked(
    etcd: EtcdClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Router, "version", 4)
    for span in ({"key": KEY}, ALL, {"key": KEY, "range_end": b"z"}):
        with refused(StatusCode.PERMISSION_DENIED, "until all members run this release"):
            holds(etcd, "EQUAL", SECRET, **span)
    etcd.put(b"plain", b"1")
    assert holds(etcd, "EQUAL", b"1", key=b"plain", range_end=HIDDEN)
