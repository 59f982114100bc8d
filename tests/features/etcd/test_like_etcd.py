"""The same random requests go to a real etcd and to a gateway, and the answers must be equal.

Left out are the ids of cluster and members, terms, the time that a lease has left, and how a watch
divides revisions among responses.
"""

import contextlib
import os
import random
import subprocess
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from aetcd.rpc import rpc_pb2 as pb

from raycons.lab.bench.suite.peers.processes import find_program, free_ports
from tests.features.etcd.gateway_cluster import EtcdClient, GatewayCluster, create
from tests.safety.local_cluster import DEADLINE_S

KEYS = [b"a", b"a\0", b"a/1", b"a/2", b"b", b"\xff"]  # older builds of etcd sort only six stably
ENDS = [b"", b"", b"", b"\0", b"a0", b"b", b"c", b"a/2"]
LEASES = [0, 0, 0, 1, 2, 2**62, -5]
LAST = b"a/last"  # ends every watch


@contextlib.contextmanager
def real_etcd(path: Path) -> Iterator[int]:
    """One member; gives its port."""
    port, peer_port = free_ports(2)
    url, peer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{peer_port}"
    command = (
        *(find_program("etcd", "etcd-server"), "--data-dir", str(path / "etcd")),
        *("--listen-client-urls", url, "--advertise-client-urls", url),
        *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
        *("--initial-cluster", f"default={peer}"),
        *("--heartbeat-interval", "10", "--election-timeout", "100"),
    )
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            yield port
        finally:
            server.kill()


class Requests:
    """Draws requests, most of them valid."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.revision = 1

    def chance(self, of: float) -> bool:
        return self.random.random() < of

    def some_revision(self, of: float = 1.0) -> int:
        recent = self.revision + 1 - int(self.random.expovariate(0.1))
        return max(1, recent) if self.chance(of) else 0

    def span(self) -> dict[str, bytes]:
        key = b"" if self.chance(0.01) else self.random.choice(KEYS)
        return {"key": key, "range_end": self.random.choice(ENDS)}

    def value(self) -> bytes:
        return self.random.choice([b"", b"x", b"y", b"z"])

    def range(self) -> Any:
        order = self.random.choice([0, 0, 1, 2])
        return pb.RangeRequest(
            **self.span(),
            limit=self.random.choice([0, 0, 1, 2, 5, -1]),
            revision=self.some_revision(0.3),
            sort_order=order,
            sort_target=self.random.randrange(5) if order else 0,
            serializable=self.chance(0.2),
            keys_only=self.chance(0.2),
            count_only=self.chance(0.1),
            min_mod_revision=self.some_revision(0.1),
            max_mod_revision=self.some_revision(0.1),
            min_create_revision=self.some_revision(0.1),
            max_create_revision=self.some_revision(0.1),
        )

    def put(self) -> Any:
        keeps_value, keeps_lease = self.chance(0.1), self.chance(0.1)
        return pb.PutRequest(
            key=self.span()["key"],
            value=b"" if keeps_value and self.chance(0.9) else self.value(),
            lease=0 if keeps_lease and self.chance(0.9) else self.random.choice(LEASES),
            prev_kv=self.chance(0.4),
            ignore_value=keeps_value,
            ignore_lease=keeps_lease,
        )

    def delete(self) -> Any:
        return pb.DeleteRangeRequest(**self.span(), prev_kv=self.chance(0.5))

    def compare(self) -> Any:
        target, operand = self.random.choice(
            [
                (0, {"version": self.random.randrange(3)}),
                (1, {"create_revision": self.some_revision(0.6)}),
                (2, {"mod_revision": self.some_revision(0.8)}),
                (3, {"value": self.value()}),
                (4, {"lease": self.random.choice(LEASES)}),
            ]
        )
        return pb.Compare(**self.span(), result=self.random.randrange(4), target=target, **operand)

    def txn(self, depth: int = 0) -> Any:
        def step() -> Any:
            which = self.random.choices(["put", "range", "delete", "txn"], [5, 4, 1, depth < 2])[0]
            if which == "txn":
                return pb.RequestOp(request_txn=self.txn(depth + 1))
            field = "request_delete_range" if which == "delete" else f"request_{which}"
            return pb.RequestOp(**{field: getattr(self, which)()})

        def steps() -> list[Any]:
            return [step() for _ in range(self.random.randrange(5 - depth))]

        while True:
            compares = [self.compare() for _ in range(self.random.randrange(3))]
            txn = pb.TxnRequest(compare=compares, success=steps(), failure=steps())
            if not any(map(escapes_the_check, (txn.success, txn.failure))):
                return txn

    def next(self) -> tuple[str, str, Any]:
        lease = self.random.choice(LEASES[3:])
        draws: list[tuple[float, str, str, Callable[[], Any]]] = [
            (25, "kv", "Put", self.put),
            (25, "kv", "Range", self.range),
            (3, "kv", "DeleteRange", self.delete),
            (30, "kv", "Txn", self.txn),
            (1, "kv", "Compact", lambda: pb.CompactionRequest(revision=self.some_revision())),
            (10, "lease", "LeaseGrant", lambda: pb.LeaseGrantRequest(ID=lease, TTL=600)),
            (2, "lease", "LeaseRevoke", lambda: pb.LeaseRevokeRequest(ID=lease)),
            (3, "lease", "LeaseTimeToLive", lambda: pb.LeaseTimeToLiveRequest(ID=lease, keys=True)),
            (1, "lease", "LeaseLeases", pb.LeaseLeasesRequest),
        ]
        _, service, method, draw = self.random.choices(draws, [each[0] for each in draws])[0]
        return service, method, draw()


def flat(ops: Any) -> Iterator[Any]:
    for op in ops:
        if op.HasField("request_txn"):
            yield from flat([*op.request_txn.success, *op.request_txn.failure])
        else:
            yield op


def escapes_the_check(ops: Any) -> bool:
    """Whether etcd may overlook that a key is both set and deleted, which a gateway refuses."""
    if not any(op.HasField("request_put") for op in flat(ops)):
        return False
    inner = flat(op for op in ops if op.HasField("request_txn"))
    return any(op.HasField("request_delete_range") for op in inner) or any(
        op.request_delete_range.range_end == b"\0" for op in ops
    )


def answer(client: EtcdClient, service: str, method: str, request: Any) -> Any:
    try:
        response = getattr(getattr(client, service), method)(request, timeout=DEADLINE_S)
    except grpc.RpcError as error:
        if method == "Put" and request.ignore_value and error.details().endswith("not found"):
            return None, "not found"  # if both key and lease are missing, either may be named
        return error.code(), error.details()
    for field in ("cluster_id", "member_id", "raft_term"):
        response.header.ClearField(field)
    if method == "LeaseTimeToLive":
        response.TTL = min(response.TTL, 1)
        response.keys.sort()
    if method == "LeaseLeases":
        response.leases.sort(key=lambda lease: lease.ID)
    return response


WATCHES = [
    create(b"\0", range_end=b"\0"),
    create(b"a/", range_end=b"a0", prev_kv=True),
    create(b"a", range_end=b"c", filters=["NODELETE"], watch_id=7),
    create(b"a\0", range_end=b"b/1", filters=["NOPUT"], prev_kv=True),
]


def watched(stream: Any, watches: int) -> dict[int, list[Any]]:
    """The events of each watch up to its first one about LAST."""
    events: dict[int, list[Any]] = defaultdict(list)
    while sum(any(each.kv.key == LAST for each in own) for own in events.values()) < watches:
        response = stream.next()
        assert not response.canceled
        events[response.watch_id] += response.events
    return {
        id: own[: next(place for place, each in enumerate(own) if each.kv.key == LAST)]
        for id, own in events.items()
    }


def end_watches(client: EtcdClient) -> None:
    client.put(LAST)
    client.kv.DeleteRange(pb.DeleteRangeRequest(key=LAST))


def compare(ours: EtcdClient, theirs: EtcdClient, seed: int, count: int) -> Counter[Any]:
    both, requests, seen = (ours, theirs), Requests(seed), Counter[Any]()
    compacted = 1
    for _ in range(count // 100):
        streams = [client.watches() for client in both]
        for request in WATCHES:
            assert len({stream.ask(request).watch_id for stream in streams}) == 1
        compactions = []
        for _ in range(100):
            service, method, request = drawn = requests.next()
            if method == "Compact":  # later: it would race with the previous values of watches
                compactions.append(drawn)
                continue
            found, expected = (answer(client, service, method, request) for client in both)
            assert found == expected, f"seed {seed}: {method} {request}"
            seen[expected[1] if isinstance(expected, tuple) else method] += 1
            if not isinstance(expected, tuple):
                requests.revision = expected.header.revision
        for client in both:
            end_watches(client)
        found, expected = (watched(stream, len(WATCHES)) for stream in streams)
        assert found == expected, f"seed {seed}"
        seen["events"] += sum(map(len, expected.values()))
        for stream in streams:
            stream.close()
        for drawn in compactions:
            found, expected = (answer(client, *drawn) for client in both)
            assert found == expected, f"seed {seed}: {drawn}"
            compacted = compacted if isinstance(expected, tuple) else drawn[2].revision
    # Old releases of etcd lose the deletions of the revision that was compacted.
    again = create(b"\0", range_end=b"\0", start_revision=compacted + 1, prev_kv=True)
    too_old = create(b"a", start_revision=max(1, compacted - 1))
    outcomes = []
    for client in both:
        stream = client.watches()
        stream.ask(again)
        outcome: list[Any] = [watched(stream, 1)]
        if compacted > 1:
            stream = client.watches()
            stream.ask(too_old)
            ended = stream.next()
            outcome += [ended.canceled, ended.compact_revision]
        outcomes.append(outcome)
    assert outcomes[0] == outcomes[1], f"seed {seed}"
    return seen


def against_etcd(
    fresh: GatewayCluster, connect: Any, path: Path, seed: int, count: int
) -> Counter[Any]:
    with real_etcd(path) as port:
        ours = connect(fresh.gateway().port)
        theirs = connect(port, ("grpc.initial_reconnect_backoff_ms", 100))
        theirs.kv.Range(pb.RangeRequest(key=b"a"), timeout=DEADLINE_S, wait_for_ready=True)
        return compare(ours, theirs, seed, count)


@pytest.mark.usefixtures("processes")
def test_answers_are_those_of_etcd(fresh: GatewayCluster, connect: Any, tmp_path: Path) -> None:
    seen = against_etcd(fresh, connect, tmp_path, seed=4, count=600)
    assert min(seen["Txn"], seen["Put"], seen["Range"], seen["events"]) > 50
    assert sum(kind.startswith("etcdserver:") for kind in seen) >= 8


@pytest.mark.long
@pytest.mark.parametrize("offset", range(10))
def test_answers_are_those_of_etcd_with_other_seeds(
    fresh: GatewayCluster, connect: Any, tmp_path: Path, offset: int
) -> None:
    against_etcd(fresh, connect, tmp_path, int(os.environ.get("FIRST_SEED", "2")) + offset, 2000)
