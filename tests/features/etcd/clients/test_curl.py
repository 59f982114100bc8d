"""The JSON gateway and the pages for probes, with curl as in etcd's manual."""

import base64
import json
import subprocess
from pathlib import Path
from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from raycons.features.etcd.gateway import Gateway
from tests.features.etcd.certificates import Authority
from tests.features.etcd.clients.programs import find, running
from tests.features.etcd.gateway_cluster import GatewayCluster
from tests.safety.local_cluster import DEADLINE_S


def command(url: str, *options: str) -> list[str]:
    quiet = ("--disable", "--silent", "--show-error", "--noproxy", "*")
    return [find("curl"), *quiet, "--max-time", str(DEADLINE_S), *options, url]


def curl(url: str, *options: str) -> tuple[int, str]:
    """The status and the body."""
    said = subprocess.check_output(command(url, "--write-out", "%{http_code}", *options), text=True)
    return int(said[-3:]), said[:-3]


def post(gateway: Gateway, path: str, *options: str, status: int = 200, **fields: Any) -> Any:
    answered, body = curl(f"{gateway.url}/v3/{path}", "--data", json.dumps(fields), *options)
    assert answered == status, body
    return json.loads(body)


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def test_keys_are_base64_and_large_numbers_are_strings(gateway: Gateway) -> None:
    key, value = b64("foo"), b64("bar" * 1000)
    revision = post(gateway, "kv/put", key=key, value=value)["header"]["revision"]
    assert isinstance(revision, str)
    pair = {"key": key, "value": value, "version": "1"}
    found = post(gateway, "kv/range", key=key, range_end=b64("fop"))
    assert found["kvs"] == [{**pair, "create_revision": revision, "mod_revision": revision}]

    compare = {"target": "CREATE", "key": key, "createRevision": revision}
    done = post(
        gateway, "kv/txn", compare=[compare], success=[{"requestDeleteRange": {"key": key}}]
    )
    assert done["succeeded"] is True
    assert done["responses"][0]["response_delete_range"]["deleted"] == "1"


def test_a_lock_is_held_under_a_lease(gateway: Gateway) -> None:
    assert post(gateway, "lease/grant", TTL=600, ID=77)["ID"] == "77"
    key = post(gateway, "lock/lock", name=b64("hatch"), lease=77)["key"]
    assert key == b64("hatch/4d")
    assert post(gateway, "lease/keepalive", ID=77)["result"]["TTL"] == "600"
    assert post(gateway, "kv/lease/timetolive", ID=77, keys=True)["keys"] == [key]
    post(gateway, "lock/unlock", key=key)
    post(gateway, "lease/revoke", ID=77)
    error = post(gateway, "lease/revoke", ID=77, status=404)
    assert (error["code"], error["message"]) == (5, "etcdserver: requested lease not found")


def test_a_watch_prints_a_line_for_each_change(gateway: Gateway) -> None:
    request = json.dumps({"create_request": {"key": b64("seen")}})
    with running(command(f"{gateway.url}/v3/watch", "--no-buffer", "--data", request)) as watch:
        assert json.loads(watch.line())["result"]["created"] is True
        post(gateway, "kv/put", key=b64("seen"), value=b64("1"))
        post(gateway, "kv/deleterange", key=b64("seen"))
        put, deleted = (json.loads(line)["result"]["events"][0] for line in watch.lines(2))
    assert (put["kv"]["value"], "type" in put, deleted["type"]) == (b64("1"), False, "DELETE")


def test_a_token_opens_the_keys_and_probes_need_none(
    shared: GatewayCluster, tmp_path: Path
) -> None:
    (tmp_path / "users").write_text("root:secret")
    authority = Authority(tmp_path)
    gateway = shared.gateway(users=str(tmp_path / "users"), **authority.issue("gateway")._asdict())
    trust = ("--cacert", authority.certificate)
    assert "user name is empty" in post(gateway, "kv/put", *trust, key="YQ==", status=400)["error"]
    token = post(gateway, "auth/authenticate", *trust, name="root", password="secret")["token"]
    for version in ("--http1.1", "--http2"):
        post(gateway, "kv/put", *trust, version, "--header", f"Authorization: {token}", key="YQ==")
        assert curl(f"{gateway.url}/health", *trust, version)[0] == 200


def test_probes_and_prometheus_read_their_pages(gateway: Gateway) -> None:
    assert curl(f"{gateway.url}/health") == (200, '{"health":"true","reason":""}')
    assert json.loads(curl(f"{gateway.url}/version")[1])["etcdcluster"] == "3.5.0"
    assert curl(f"{gateway.url}/v2/keys/a")[0] == 404

    revision = post(gateway, "kv/put", key=b64("counted"))["header"]["revision"]
    families = text_string_to_metric_families(curl(f"{gateway.url}/metrics")[1])
    values = {sample.name: sample.value for family in families for sample in family.samples}
    assert values["etcd_server_has_leader"] == 1
    assert values["etcd_debugging_mvcc_current_revision"] == int(revision)
