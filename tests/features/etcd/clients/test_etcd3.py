"""`etcd3`, the blocking client.

Its stubs load only with protobuf in pure Python, so it runs in a process of its own. Nobody waits
for a lock here: with tenacity 8 or later that raises TypeError in `etcd3`, whatever the server.
"""

import inspect
import subprocess
import sys
from pathlib import Path

from tests.features.etcd.certificates import Authority
from tests.features.etcd.clients.programs import bare_environment
from tests.features.etcd.gateway_cluster import GatewayCluster


def use(port: str, leader: str, authority: str, certificate: str, key: str) -> None:
    import etcd3

    tls = {"ca_cert": authority, "cert_cert": certificate, "cert_key": key}
    client = etcd3.client("localhost", int(port), user="ann", password="secret", **tls)
    assert client.status().leader.id == int(leader)
    assert len(list(client.members)) == 3

    events, cancel = client.watch_prefix("p/", prev_kv=True)
    assert client.put_if_not_exists("p/a", "2") and not client.put_if_not_exists("p/a", "3")
    assert client.replace("p/a", "2", "4")
    lease = client.lease(600)
    t = client.transactions
    done, answers = client.transaction(
        [t.value("p/a") == "4", t.version("p/a") > 1], [t.put("p/b", "1", lease), t.get("p/b")], []
    )
    assert done and answers[1][0][1].lease_id == lease.id
    assert [value for value, _ in client.get_prefix("p/", sort_order="descend")] == [b"1", b"4"]
    assert (lease.refresh()[0].TTL, lease.keys) == (600, [b"p/b"])
    lease.revoke()
    seen = [next(events) for _ in range(4)]
    cancel()
    changes = [(event.key, event.prev_value, event.value) for event in seen]
    assert changes[:2] == [(b"p/a", b"", b"2"), (b"p/a", b"2", b"4")]
    assert changes[2:] == [(b"p/b", b"", b"1"), (b"p/b", b"1", b"")]
    assert isinstance(seen[3], etcd3.events.DeleteEvent)

    first, second = client.lock("door"), client.lock("door")
    with first:
        assert first.is_acquired() and not second.release()
        assert first.refresh()[0].TTL == 60
    assert second.acquire() and not first.is_acquired()

    client.compact(seen[3].mod_revision, physical=True)
    error = client.watch_once_response("p/a", start_revision=1)  # returned, not raised
    assert error.compacted_revision == seen[3].mod_revision


def test_keys_watches_leases_and_locks_for_a_user_over_tls(
    shared: GatewayCluster, tmp_path: Path
) -> None:
    (tmp_path / "users").write_text("ann:secret")
    authority = Authority(tmp_path)
    gateway = shared.gateway(
        users=str(tmp_path / "users"),
        client_authority=authority.certificate,
        **authority.issue("gateway")._asdict(),
    )
    program = f"import sys\n{inspect.getsource(use)}\nuse(*sys.argv[1:])"
    arguments = (
        gateway.port,
        shared.local_cluster.leader(),
        authority.certificate,
        *authority.issue("app"),
    )
    subprocess.run(
        [sys.executable, "-c", program, *map(str, arguments)],
        env=bare_environment() | {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"},
        timeout=60,
        check=True,
    )
