"""Kubernetes' API server keeps its objects in raycons while members and gateways are killed."""

import contextlib
import http.client
import itertools
import json
import ssl
import subprocess
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from raycons.lab.bench.suite.peers.processes import free_ports
from tests.cli.sandbox import Sandbox
from tests.features.etcd.certificates import Authority
from tests.features.etcd.clients.deployment import PATIENCE_S, Deployment, deployed, server
from tests.features.etcd.clients.programs import bare_environment, find, until

# The server's cache answers for the first kind; each request for the second reaches the store.
KINDS = ("configmaps", "secrets")
SPACE = "/api/v1/namespaces/shop"
PAGE = 7
KEPT = [f"kept-{number:02}" for number in range(3 * PAGE)]


class Api:
    """A client of the API server."""

    def __init__(self, process: subprocess.Popen[bytes], port: int, authority: str) -> None:
        self._process = process
        self._port = port
        self._tls = ssl.create_default_context(cafile=authority)

    @contextlib.contextmanager
    def _response(self, method: str, path: str, body: Any) -> Iterator[http.client.HTTPResponse]:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": "Bearer secret", "Content-Type": kind}
        connection = http.client.HTTPSConnection(
            "127.0.0.1", self._port, timeout=PATIENCE_S, context=self._tls
        )
        with contextlib.closing(connection):
            connection.request(method, path, body and json.dumps(body), headers)
            yield connection.getresponse()

    def ask(self, method: str, path: str, body: Any = None, also: int = 200) -> Any:
        """Repeat a request while the server or its store is away. It succeeds, or ends `also`."""

        def attempt() -> tuple[int, bytes] | None:
            assert self._process.poll() is None, "the API server has ended"
            with contextlib.suppress(ConnectionError), self._response(method, path, body) as it:
                if it.status < 500 and it.status != 429:
                    return it.status, it.read()
            return None

        status, answer = until(attempt, f"{method} {path}", PATIENCE_S)
        assert status < 300 or status == also, answer
        return json.loads(answer) if answer.startswith(b"{") else answer

    def pages(self, kind: str, after_first: Callable[[], object]) -> list[list[Any]]:
        pages = [self.ask("GET", f"{SPACE}/{kind}?limit={PAGE}")]
        after_first()
        while token := pages[-1]["metadata"].get("continue"):
            pages.append(self.ask("GET", f"{SPACE}/{kind}?limit={PAGE}&continue={token}"))
        return [[item["metadata"] for item in page["items"]] for page in pages]

    def changes(self, kind: str, version: str) -> dict[str, list[str]]:
        """Watch until the object "last" appears; returns what happened to each of the others."""
        seen = defaultdict(list)
        while True:
            path = f"{SPACE}/{kind}?watch=1&resourceVersion={version}"
            with self._response("GET", path, None) as response:
                for event in map(json.loads, response):
                    if event.get("type", "ERROR") == "ERROR":
                        # As etcd does, a gateway ends watches after some seconds without a leader.
                        assert "etcdserver: no leader" in str(event), f"{kind}, {version}: {event}"
                        break
                    metadata = event["object"]["metadata"]
                    assert int(metadata["resourceVersion"]) > int(version)
                    version = metadata["resourceVersion"]
                    if metadata["name"] == "last":
                        return seen
                    seen[metadata["name"]].append(event["type"])


@contextlib.contextmanager
def api_server(store: Deployment, folder: Path, compaction_s: int) -> Iterator[Api]:
    authority, (port,) = Authority(folder), free_ports(1)
    certificate, key = authority.issue("apiserver")
    (folder / "tokens").write_text("secret,admin,1,system:masters\n")
    options = {
        "etcd-servers": ",".join(store.urls),
        "etcd-compaction-interval": f"{compaction_s}s",
        "watch-cache-sizes": "secrets#0",
        "bind-address": "127.0.0.1",
        "advertise-address": "127.0.0.1",
        "endpoint-reconciler-type": "none",  # it refuses to announce loopback
        "secure-port": port,
        "tls-cert-file": certificate,
        "tls-private-key-file": key,
        "token-auth-file": folder / "tokens",
        "service-account-issuer": "https://localhost",
        "service-account-key-file": certificate,
        "service-account-signing-key-file": key,
        "service-cluster-ip-range": "10.0.0.0/24",
        "event-ttl": "5s",
    }
    command = [find("kube-apiserver"), *(f"--{name}={value}" for name, value in options.items())]
    with server(command, folder / "apiserver.log", bare_environment()) as process:
        api = Api(process, port, authority.certificate)
        assert api.ask("GET", "/readyz") == b"ok"
        yield api


def named(name: str, **more: Any) -> dict[str, Any]:
    return {"metadata": {"name": name}, **more}


def live(api: Api, name: str) -> None:
    """Create, change and delete. An attempt that failed may have had its effect."""
    for kind in KINDS:
        api.ask("POST", f"{SPACE}/{kind}", named(name), also=409)
        api.ask("PATCH", f"{SPACE}/{kind}/{name}", {"metadata": {"labels": {"state": "changed"}}})
        api.ask("DELETE", f"{SPACE}/{kind}/{name}", also=404)


def pages_show_one_moment(api: Api, store: Deployment) -> None:
    for kind in KINDS:
        for name in KEPT:
            api.ask("POST", f"{SPACE}/{kind}", named(name))

        def disturb(path: str = f"{SPACE}/{kind}/{KEPT[-1]}") -> None:
            api.ask("DELETE", path)
            store.kill_leader()

        pages = [[each["name"] for each in page] for page in api.pages(kind, disturb)]
        assert pages == [KEPT[:PAGE], KEPT[PAGE : 2 * PAGE], KEPT[2 * PAGE :]]


def each_change_is_watched_once(api: Api, store: Deployment, pool: ThreadPoolExecutor) -> None:
    now = api.ask("GET", f"{SPACE}/configmaps")["metadata"]["resourceVersion"]
    watches = [pool.submit(api.changes, kind, now) for kind in KINDS]
    numbers, names = itertools.count(), []
    for fault in (store.kill_leader, store.kill_gateways, store.kill_leader):
        striking, afterwards = pool.submit(fault), 5
        while afterwards:
            afterwards -= striking.done()
            names.append(f"object-{next(numbers)}")
            live(api, names[-1])
        striking.result()
    for kind, watch in zip(KINDS, watches, strict=True):
        api.ask("POST", f"{SPACE}/{kind}", named("last"), also=409)
        lives = {name: ["ADDED", "MODIFIED", "DELETED"] for name in names}
        assert watch.result(PATIENCE_S) == lives


@pytest.mark.long
@pytest.mark.timeout(900)
def test_objects_are_paged_watched_and_kept_through_kills(sandbox: Sandbox, tmp_path: Path) -> None:
    find("kube-apiserver")
    with ThreadPoolExecutor() as pool, deployed(sandbox) as store:
        # No compaction yet: as with etcd, it would end the watches that are away at that moment.
        with api_server(store, tmp_path, compaction_s=0) as api:
            api.ask("POST", "/api/v1/namespaces", named("shop"))
            api.ask("POST", f"{SPACE}/events", named("brief", involvedObject={"namespace": "shop"}))
            first = api.ask("GET", f"{SPACE}/secrets")["metadata"]["resourceVersion"]
            pages_show_one_moment(api, store)
            each_change_is_watched_once(api, store, pool)

        with api_server(store, tmp_path, compaction_s=3) as api:
            old = f"{SPACE}/secrets?resourceVersion={first}&resourceVersionMatch=Exact"
            until(lambda: api.ask("GET", old, also=410).get("code"), "a compaction", PATIENCE_S)
            for kind in KINDS:
                listed = api.ask("GET", f"{SPACE}/{kind}")["items"]
                assert [each["metadata"]["name"] for each in listed] == [*KEPT[:-1], "last"]
            events = f"{SPACE}/events"
            until(lambda: not api.ask("GET", events)["items"], "the end of a lease", PATIENCE_S)
