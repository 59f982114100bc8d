"""Watches through a gateway: no gap and no repetition, whatever happens to members and clients."""

import asyncio
import random
from typing import Any

import grpc
import pytest
from aetcd.rpc import rpc_pb2 as pb

from raycons.features.etcd import hub
from raycons.runtime.state_machines.kv.commands import Put, Txn
from tests.features.etcd.gateway_cluster import (
    PROGRESS,
    EtcdClient,
    GatewayCluster,
    Stream,
    create,
    refused,
)
from tests.waiting import wait_until

SMALL_WINDOW = ("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 65535)


def events_up_to(stream: Stream, revision: int) -> list[Any]:
    events: list[Any] = []
    while not events or events[-1].kv.mod_revision < revision:
        response = stream.next()
        assert not response.canceled
        events += response.events
    return events


def revisions(events: list[Any]) -> list[int]:
    return [each.kv.mod_revision for each in events]


@pytest.mark.slow
def test_a_watch_begins_after_the_revision_in_its_first_answer(etcd: EtcdClient) -> None:
    before = etcd.put(b"begin")
    stream = etcd.watches()
    assert stream.ask(create(b"begin")).header.revision == before
    after = etcd.put(b"begin")
    assert revisions(stream.next().events) == [after]


@pytest.mark.slow
def test_a_watch_for_a_future_revision_waits_for_it(etcd: EtcdClient) -> None:
    start = etcd.put(b"future") + 3
    stream = etcd.watches()
    stream.ask(create(b"future", start_revision=start))
    written = [etcd.put(b"future") for _ in range(4)]
    assert revisions(events_up_to(stream, written[-1])) == [start, start + 1]


@pytest.mark.slow
def test_ids_are_chosen_refused_and_cancelled_as_in_etcd(etcd: EtcdClient) -> None:
    stream = etcd.watches()
    ids = [stream.ask(create(b"ids", watch_id=id)).watch_id for id in (0, 1, 0)]
    twice, empty = stream.ask(create(b"ids", watch_id=1)), stream.ask(create(b"b", range_end=b"a"))
    assert ids == [0, 1, 2]
    assert (twice.watch_id, twice.created, twice.canceled) == (-1, True, True)
    assert twice.cancel_reason == "mvcc: duplicate watch ID provided on the WatchStream"
    assert empty.cancel_reason == "mvcc: watcher range is empty"
    for id in (0, 2):
        assert stream.ask(pb.WatchRequest(cancel_request={"watch_id": id})).canceled
    etcd.put(b"ids")
    assert stream.next().watch_id == 1
    assert stream.ask(PROGRESS).watch_id == -1


def test_the_answer_to_a_request_for_progress_follows_all_events_before_it(
    etcd: EtcdClient,
) -> None:
    first = etcd.put(b"progress/a")
    for _ in range(5):
        last = etcd.put(b"progress/b")
    elsewhere = etcd.put(b"elsewhere")
    stream = etcd.watches()
    stream.send(create(b"progress/", range_end=b"progress0", start_revision=first))
    stream.send(PROGRESS)
    assert stream.next().created
    assert revisions(events_up_to(stream, last)) == [*range(first, last + 1)]
    notice = stream.next()
    assert (notice.watch_id, notice.header.revision, [*notice.events]) == (-1, elsewhere, [])


def test_only_watches_that_asked_get_progress_notices(shared: GatewayCluster, connect: Any) -> None:
    etcd = connect(shared.gateway(progress_s=0.1).port)
    stream = etcd.watches()
    stream.ask(create(b"quiet"))
    stream.ask(create(b"quiet", progress_notify=True))
    revision = etcd.put(b"other")
    while (notice := stream.next()).header.revision < revision:
        assert notice.watch_id == 1
    assert (notice.watch_id, [*notice.events]) == (1, [])


@pytest.mark.slow
@pytest.mark.parametrize("fragment", [False, True])
def test_a_large_revision_comes_whole_or_in_fragments(etcd: EtcdClient, fragment: bool) -> None:
    for number in range(5):
        etcd.put(b"large/%d" % number, bytes(900_000))
    stream = etcd.watches()
    stream.ask(create(b"large/", range_end=b"large0", prev_kv=True, fragment=fragment))
    etcd.kv.DeleteRange(pb.DeleteRangeRequest(key=b"large/", range_end=b"large0"))
    responses = [stream.next()]
    while responses[-1].fragment:
        responses.append(stream.next())
    assert [len(each.events) for each in responses] == ([2, 2, 1] if fragment else [5])
    assert {len(event.prev_kv.value) for each in responses for event in each.events} == {900_000}


@pytest.mark.slow
def test_a_client_that_does_not_read_holds_up_nobody_and_misses_nothing(
    shared: GatewayCluster, connect: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hub, "RECENT_BYTES", 10_000_000)  # so that it needs the history, too
    gateway = shared.gateway()
    etcd = connect(gateway.port)
    slow, quick = connect(gateway.port, *SMALL_WINDOW).watches(), etcd.watches()
    for stream in (slow, quick):
        stream.ask(create(b"slow"))
    written = []
    for _ in range(60):
        written.append(etcd.put(b"slow", bytes(200_000)))
        assert revisions(quick.next().events) == written[-1:]
    assert len(gateway._hub._current.under[b"slow", None]) == 1
    assert revisions(events_up_to(slow, written[-1])) == written


@pytest.mark.slow
def test_a_watch_that_is_too_far_behind_ends_as_compacted(
    fresh: GatewayCluster, connect: Any
) -> None:
    etcd = connect(fresh.gateway().port)
    etcd.put(b"a")
    deleted = etcd.kv.DeleteRange(pb.DeleteRangeRequest(key=b"a")).header.revision
    etcd.kv.Compact(pb.CompactionRequest(revision=deleted, physical=True))
    stream = etcd.watches()
    assert stream.ask(create(b"a", start_revision=deleted - 1)).created
    ended = stream.next()
    assert (ended.canceled, ended.compact_revision) == (True, deleted)
    stream.ask(create(b"a", start_revision=ended.compact_revision))
    assert [each.type for each in stream.next().events] == [1]


@pytest.mark.slow
def test_a_quiet_watch_outlives_a_compaction_and_a_failover(
    fresh: GatewayCluster, connect: Any
) -> None:
    gateway = fresh.gateway()
    etcd = connect(gateway.port)
    stream = etcd.watches()
    stream.ask(create(b"quiet"))
    for _ in range(11):  # more than members keep in memory
        revision = etcd.put(b"loud", bytes(1_000_000))
    etcd.kv.Compact(pb.CompactionRequest(revision=revision))
    fresh.run(wait_until(lambda: gateway._hub.revision == revision, seconds=5.0))
    fresh.replace_leader()
    assert stream.ask(PROGRESS).header.revision == revision
    revision = etcd.put(b"quiet")
    assert revisions(stream.next().events) == [revision]


@pytest.mark.slow
def test_watches_that_have_ended_leave_no_questions_at_the_leader(
    fresh: GatewayCluster, connect: Any
) -> None:
    etcd = connect(fresh.gateway().port)
    stream = etcd.watches()
    for _ in range(20):
        id = stream.ask(create(b"a")).watch_id
        etcd.put(b"b")
        stream.ask(PROGRESS)
        stream.ask(pb.WatchRequest(cancel_request={"watch_id": id}))
    watches = fresh.local_cluster.members[
        fresh.local_cluster.leader()
    ].shell.engine._service.watches
    fresh.run(wait_until(lambda: not watches.in_use, seconds=5.0))


@pytest.mark.slow
def test_watches_that_come_and_go_under_load_and_failovers_get_whole_transactions_once(
    fresh: GatewayCluster, connect: Any
) -> None:
    gateway = fresh.gateway()
    etcd, draw = connect(gateway.port), random.Random(1)
    keys = [b"%c/%d" % (letter, number) for letter in b"abc" for number in range(3)]
    history: dict[int, list[bytes]] = {}
    stop = asyncio.Event()

    async def write() -> None:
        client = fresh.local_cluster.client(timeout_s=30.0)
        while not stop.is_set():
            chosen = sorted(draw.sample(keys, 3))
            done = await client.submit(Txn((), tuple(Put(key, b"") for key in chosen), ()))
            history[done.revision] = chosen
            await asyncio.sleep(0.002)
        history[
            (await client.submit(Txn((), tuple(Put(key, b"") for key in keys), ()))).revision
        ] = keys

    writing = asyncio.run_coroutine_threadsafe(write(), fresh.loop)
    watches = []
    for number, span in enumerate(
        [(b"b/1", b""), (b"b/", b"b0"), (b"a/1", b"c/1"), (b"a", b"\0")] * 3
    ):
        stream = etcd.watches()
        start = 2 if number % 3 == 1 else 0
        asked = create(span[0], range_end=span[1], start_revision=start, prev_kv=number > 5)
        watches.append((stream, span, start or stream.ask(asked).header.revision + 1))
        if start:
            stream.ask(asked)
        if number % 5 == 4:
            fresh.replace_leader()
    fresh.loop.call_soon_threadsafe(stop.set)
    writing.result(60)
    for stream, (key, end), start in watches:
        wanted = [
            (revision, each)
            for revision, changed in history.items()
            for each in changed
            if revision >= start and (key <= each < end.replace(b"\0", b"z") or each == key)
        ]
        events: list[Any] = []
        while len(events) < len(wanted):
            response = stream.next()
            assert not events or response.events[0].kv.mod_revision > events[-1].kv.mod_revision
            events += response.events
        assert [(each.kv.mod_revision, each.kv.key) for each in events] == wanted
        assert all(each.prev_kv.version in (0, each.kv.version - 1) for each in events)
        stream.close()
    fresh.run(wait_until(lambda: gateway._hub.watchers == 0, "the end of all watchers"))


@pytest.mark.slow
def test_a_watch_that_requires_a_leader_ends_without_one(
    fresh: GatewayCluster, connect: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raycons.features.etcd.monitor.LEADERLESS_S", 0.3)
    etcd = connect(fresh.gateway().port)
    strict, patient = etcd.watches(metadata=[("hasleader", "true")]), etcd.watches()
    for stream in (strict, patient):
        stream.ask(create(b"a"))
    for id in (1, 2):
        fresh.run(fresh.local_cluster.stop(id))
    with refused(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader"):
        strict.next()
    fresh.run(fresh.local_cluster.reopen(1))

    async def put() -> int:
        return (await fresh.local_cluster.client(timeout_s=30.0).submit(Put(b"a", b""))).revision

    revision = fresh.run(put())
    assert revisions(patient.next().events) == [revision]
