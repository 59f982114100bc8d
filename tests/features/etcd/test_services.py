"""What the comparison with etcd leaves out: sizes, failures, leases, locks and users."""

from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest
from aetcd.rpc import rpc_pb2 as pb
from grpc import StatusCode

from raycons.errors import BadArgument
from raycons.features.etcd import leases
from raycons.features.etcd.schema import METHODS
from raycons.features.etcd.settings import EtcdSettings, check_etcd_settings
from raycons.features.etcd.store import EtcdStore
from raycons.features.etcd.users import read_users
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.state_machines.kv.commands import Put, Txn
from tests.features.etcd.gateway_cluster import EtcdClient, GatewayCluster, create, refused
from tests.safety.local_cluster import DEADLINE_S


def method(etcd: EtcdClient, name: str) -> Any:
    """A method for which the stubs have no messages."""
    it = METHODS[name]
    kind = etcd.channel.unary_stream if it.responses_stream else etcd.channel.unary_unary
    return kind(
        it.path, lambda fields: it.request(**fields).SerializeToString(), it.response.FromString
    )


def fill(shared: GatewayCluster, prefix: bytes, count: int) -> None:
    async def put() -> None:
        puts = tuple(Put(b"%s%05d" % (prefix, number), bytes(100)) for number in range(count))
        await shared.local_cluster.client().submit(Txn((), puts, ()))

    shared.run(put())


# --- keys -----------------------------------------------------------------------------------------


@pytest.mark.slow
def test_kv_and_clients_of_etcd_share_keys_and_revisions(
    shared: GatewayCluster, etcd: EtcdClient
) -> None:
    theirs = etcd.put(b"both", b"theirs")

    async def answer() -> int:
        kv = AsyncKv(shared.local_cluster.client())
        entry = await kv.get_entry("both")
        assert (entry.value, entry.mod_revision) == (b"theirs", theirs)
        return await kv.put("both", b"ours")

    ours = shared.run(answer())
    (pair,) = etcd.get(b"both").kvs
    assert (pair.value, pair.create_revision, pair.mod_revision) == (b"ours", theirs, ours)


@pytest.mark.slow
def test_long_ranges_are_answered_whole_also_in_transactions(
    shared: GatewayCluster, etcd: EtcdClient
) -> None:
    fill(shared, b"long/", 3000)
    span = {"key": b"long/", "range_end": b"long0"}
    page = etcd.get(**span, limit=1500, sort_order="DESCEND")
    assert (page.count, page.more, page.kvs[-1].key) == (3000, True, b"long/01500")
    assert etcd.get(**span, count_only=True).count == 3000
    steps = [{"request_range": span}, {"request_delete_range": {**span, "prev_kv": True}}]
    read, deleted = etcd.kv.Txn(pb.TxnRequest(success=steps)).responses
    assert read.response_range.kvs == deleted.response_delete_range.prev_kvs
    assert len(read.response_range.kvs) == deleted.response_delete_range.deleted == 3000
    fill(shared, b"long/", 3000)
    assert etcd.kv.DeleteRange(pb.DeleteRangeRequest(**span)).deleted == 3000


@pytest.mark.slow
def test_only_the_first_page_counts_the_keys_of_its_range(
    shared: GatewayCluster, etcd: EtcdClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    counted: list[Any] = []
    count = EtcdStore._read_count
    monkeypatch.setattr(EtcdStore, "_read_count", lambda *all: counted.append(all) or count(*all))
    fill(shared, b"paged/", 100)
    first = page = etcd.get(b"paged/", range_end=b"paged0", limit=30)
    etcd.put(b"paged/later")
    counts = [(page.count, page.more)]
    while page.more:
        rest = {"key": page.kvs[-1].key + b"\0", "range_end": b"paged0", "limit": 30}
        page = etcd.get(**rest, revision=first.header.revision)
        counts.append((page.count, page.more))
    assert (counts, len(counted)) == ([(100, True), (70, True), (40, True), (10, False)], 1)
    assert etcd.get(first.kvs[-1].key + b"\0", range_end=b"paged0", limit=30).count == 71


@pytest.mark.slow
def test_the_keys_of_raycons_itself_are_read_but_not_changed(
    fresh: GatewayCluster, connect: Any
) -> None:
    etcd = connect(fresh.gateway().port)
    for prefix in (b"a", b"raycons/once/", b"z"):
        fill(fresh, prefix, 1)
    with refused(StatusCode.PERMISSION_DENIED, "belong to raycons"):
        etcd.put(b"raycons/once/x")
    with refused(StatusCode.PERMISSION_DENIED, "belong to raycons"):
        etcd.kv.DeleteRange(pb.DeleteRangeRequest(key=b"raycons/", range_end=b"raycons0"))
    done = etcd.kv.DeleteRange(pb.DeleteRangeRequest(key=b"\0", range_end=b"\0", prev_kv=True))
    assert (done.deleted, [each.key[:1] for each in done.prev_kvs]) == (2, [b"a", b"z"])
    assert [each.key for each in etcd.get(b"\0", range_end=b"\0").kvs] == [b"raycons/once/00000"]


@pytest.mark.slow
def test_requests_above_the_limits_are_refused_with_the_texts_of_etcd(etcd: EtcdClient) -> None:
    with refused(StatusCode.INVALID_ARGUMENT, "etcdserver: request is too large"):
        etcd.put(b"large", bytes(1_100_000))
    with refused(StatusCode.INVALID_ARGUMENT, "etcdserver: too many operations in txn request"):
        etcd.kv.Txn(pb.TxnRequest(success=[{"request_range": {"key": b"a"}}] * 129))
    with refused(StatusCode.INTERNAL, "error unmarshalling request"):
        etcd.channel.unary_unary(METHODS["Put"].path)(b"\xff\xff")


@pytest.mark.slow
def test_without_a_quorum_errors_say_whether_a_write_may_happen(
    fresh: GatewayCluster, connect: Any
) -> None:
    etcd = connect(fresh.gateway(timeout_s=1.5).port)
    etcd.put(b"a", b"1")
    for id in {1, 2, 3} - {fresh.local_cluster.leader()}:
        fresh.run(fresh.local_cluster.stop(id))
    with refused(StatusCode.UNAVAILABLE, "etcdserver: request timed out"):
        etcd.put(b"a", b"2")
    waiting = etcd.kv.Put.future(pb.PutRequest(key=b"a"))
    assert etcd.get(b"a", serializable=True).kvs[0].value == b"1"
    with refused(StatusCode.UNAVAILABLE, "etcdserver: no leader"):
        waiting.result()


# --- leases ---------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_lease_ends_with_its_keys_unless_it_is_kept_alive(
    etcd: EtcdClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leases, "MIN_TTL_S", 1)
    kept, left = etcd.grant(ttl=1), etcd.grant(ttl=1)
    etcd.put(b"kept", lease=kept)
    etcd.put(b"left", lease=left)
    renewals = etcd.stream(etcd.lease.LeaseKeepAlive)
    while etcd.get(b"left").kvs:
        assert renewals.ask(pb.LeaseKeepAliveRequest(ID=kept)).TTL == 1
    assert etcd.get(b"kept").kvs[0].lease == kept
    assert renewals.ask(pb.LeaseKeepAliveRequest(ID=left)).TTL == 0


def test_a_former_holder_does_not_keep_the_next_lease_of_its_id_alive(
    shared: GatewayCluster, etcd: EtcdClient, connect: Any
) -> None:
    renewal = pb.LeaseKeepAliveRequest(ID=etcd.grant(id=57))
    former = etcd.stream(etcd.lease.LeaseKeepAlive)
    assert former.ask(renewal).TTL == 600
    other = connect(shared.gateways[0].port)
    later = other.stream(other.lease.LeaseKeepAlive)
    assert later.ask(renewal).TTL == 600
    other.lease.LeaseRevoke(pb.LeaseRevokeRequest(ID=57))
    other.grant(ttl=300, id=57)
    assert [former.ask(renewal).TTL for _ in range(2)] == [0, 0]
    assert later.ask(renewal).TTL == 300


def test_times_to_live_have_the_bounds_of_etcd(etcd: EtcdClient) -> None:
    assert etcd.lease.LeaseGrant(pb.LeaseGrantRequest(TTL=-1)).TTL == 2
    assert etcd.lease.LeaseGrant(pb.LeaseGrantRequest(TTL=9_000_000_000)).TTL == 9_000_000_000
    with refused(StatusCode.OUT_OF_RANGE, "etcdserver: too large lease TTL"):
        etcd.grant(ttl=9_000_000_001)


# --- locks and elections --------------------------------------------------------------------------


def test_a_lock_passes_in_order_over_waiters_that_left_or_lost_their_lease(
    etcd: EtcdClient,
) -> None:
    lock, keys = method(etcd, "Lock"), etcd.watches()
    keys.ask(create(b"lock/", range_end=b"lock0"))
    ids, calls = [etcd.grant() for _ in range(4)], []
    for id in ids:
        calls.append(lock.future({"name": b"lock", "lease": id}, timeout=DEADLINE_S))
        assert keys.next().events[0].kv.key == b"lock/%x" % id
    holder, leaves, loses, last = calls
    leaves.cancel()
    assert keys.next().events[0].kv.key == b"lock/%x" % ids[1]
    etcd.lease.LeaseRevoke(pb.LeaseRevokeRequest(ID=ids[2]))
    assert not last.done()
    unlocked = method(etcd, "Unlock")({"key": holder.result().key})
    assert last.result().header.revision >= unlocked.header.revision
    with refused(StatusCode.UNKNOWN, "mutex: session is expired"):
        loses.result()


@pytest.mark.slow
def test_a_call_that_was_cancelled_does_not_take_the_lock_from_its_repetition(
    etcd: EtcdClient,
) -> None:
    lock = method(etcd, "Lock")
    for number in range(40):
        asked = {"name": b"again/%d" % number, "lease": etcd.grant()}
        first = lock.future(asked)
        etcd.get(b"again")  # so that the first call is under way
        first.cancel()
        won = lock(asked, timeout=DEADLINE_S)
        etcd.put(b"again")  # and its withdrawal
        assert etcd.get(won.key).count == 1


@pytest.mark.slow
def test_a_waiter_that_leaves_in_an_outage_withdraws_after_it(
    fresh: GatewayCluster, connect: Any
) -> None:
    etcd = connect(fresh.gateway(timeout_s=0.5).port)
    lock, keys = method(etcd, "Lock"), etcd.watches()
    lock({"name": b"lock", "lease": etcd.grant()})
    keys.ask(create(b"lock/", range_end=b"lock0"))
    waiter = lock.future({"name": b"lock", "lease": etcd.grant()})
    (entered,) = keys.next().events
    for id in (1, 2, 3):
        fresh.run(fresh.local_cluster.stop(id))
    waiter.cancel()
    keys.send(create(b"other"))  # which waits, too
    for _ in range(2):
        with refused(StatusCode.UNAVAILABLE, "no leader"):
            etcd.get(b"a")
    fresh.reopen(1, 2)
    events = [event for _ in range(2) for event in keys.next().events]
    assert [(each.type, each.kv.key) for each in events] == [(1, entered.kv.key)]


def test_an_observer_sees_every_leader_and_value(etcd: EtcdClient) -> None:
    campaign, name = method(etcd, "Campaign"), {"name": b"vote"}
    with refused(StatusCode.UNKNOWN, "election: no leader"):
        method(etcd, "Leader")(name)
    first = campaign({**name, "lease": etcd.grant(), "value": b"1"}).leader
    observed = method(etcd, "Observe")(name, timeout=DEADLINE_S)
    assert next(observed).kv.value == b"1"
    second = campaign.future({**name, "lease": etcd.grant(), "value": b"3"})
    method(etcd, "Proclaim")({"leader": first, "value": b"2"})
    method(etcd, "Resign")({"leader": first})
    assert [next(observed).kv.value for _ in range(2)] == [b"2", b"3"]
    assert method(etcd, "Leader")(name).kv.key == second.result().leader.key
    with refused(StatusCode.UNKNOWN, "election: not leader"):
        method(etcd, "Proclaim")({"leader": first, "value": b"4"})
    observed.cancel()


# --- maintenance ----------------------------------------------------------------------------------


def test_the_leader_is_moved_and_reported(shared: GatewayCluster, etcd: EtcdClient) -> None:
    members = etcd.cluster.MemberList(pb.MemberListRequest()).members
    assert [(each.ID, [*each.clientURLs]) for each in members] == [
        (id, [shared.gateways[0].url]) for id in (1, 2, 3)
    ]
    target = shared.local_cluster.leader() % 3 + 1
    etcd.maintenance.MoveLeader(pb.MoveLeaderRequest(targetID=target))
    status = etcd.maintenance.Status(pb.StatusRequest())
    assert status.leader == status.header.member_id == target
    with refused(StatusCode.FAILED_PRECONDITION, "etcdserver: bad leader transferee"):
        etcd.maintenance.MoveLeader(pb.MoveLeaderRequest(targetID=9))


def test_a_hash_depends_on_the_keys_at_its_revision(etcd: EtcdClient) -> None:
    def hashed(revision: int) -> int:
        return etcd.maintenance.HashKV(pb.HashKVRequest(revision=revision)).hash

    revision = etcd.put(b"hash", b"1")
    before = hashed(0)
    etcd.put(b"hash", b"2")
    assert hashed(revision) == before != hashed(0)


def test_what_is_not_supported_says_what_to_do_instead(etcd: EtcdClient) -> None:
    with refused(StatusCode.UNIMPLEMENTED, "use `raycons backup`"):
        next(etcd.maintenance.Snapshot(pb.SnapshotRequest()))
    with refused(StatusCode.UNIMPLEMENTED, "use `raycons members`"):
        etcd.cluster.MemberRemove(pb.MemberRemoveRequest(ID=1))
    with refused(StatusCode.FAILED_PRECONDITION, "the only alarm is NOSPACE"):
        etcd.maintenance.Alarm(pb.AlarmRequest(action="ACTIVATE", alarm="CORRUPT"))


# --- users and settings ---------------------------------------------------------------------------


def test_a_token_opens_every_gateway_that_has_the_same_password(
    shared: GatewayCluster, connect: Any, tmp_path: Path
) -> None:
    def with_password(password: str) -> EtcdClient:
        (tmp_path / "users").write_text(f"ada:{password}\n")
        return connect(shared.gateway(users=str(tmp_path / "users")).port)

    one, same, changed = map(with_password, ("se:cret", "se:cret", "other"))
    token = one.auth.Authenticate(pb.AuthenticateRequest(name="ada", password="se:cret")).token
    read = pb.RangeRequest(key=b"a")
    same.kv.Range(read, metadata=[("token", token)])
    for client, wrong in ((changed, token), (same, token[:-1]), (same, "zz"), (same, "")):
        with refused(StatusCode.UNAUTHENTICATED, "etcdserver: invalid auth token"):
            client.kv.Range(read, metadata=[("token", wrong or "ff.")])
    with refused(StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty"):
        same.kv.Range(read)
    with refused(StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty"):
        same.watches().ask(create(b"a"))
    with refused(StatusCode.INVALID_ARGUMENT, "authentication failed"):
        one.auth.Authenticate(pb.AuthenticateRequest(name="ada:se", password="cret"))


def test_a_file_of_users_may_come_from_windows(tmp_path: Path) -> None:
    (tmp_path / "users").write_bytes(b"\xef\xbb\xbf# ours\r\nada:1\r\n\r\nbob:2 3\r\n")
    assert read_users(str(tmp_path / "users")) == {"ada": "1", "bob": "2 3"}


def test_spaces_around_a_name_or_a_password_are_no_part_of_it(tmp_path: Path) -> None:
    (tmp_path / "users").write_text("ada: 1\n  # eve:2\n bob\t:a: b \n")
    assert read_users(str(tmp_path / "users")) == {"ada": "1", "bob": "a: b"}


@pytest.mark.parametrize("text", ["", "ada", "ada:", "ada: ", "ada:1\nada :2"])
def test_a_file_without_proper_users_is_refused(tmp_path: Path, text: str) -> None:
    (tmp_path / "users").write_text(text)
    with pytest.raises(BadArgument, match="name"):
        read_users(str(tmp_path / "users"))


@pytest.mark.parametrize("host", ["0.0.0.0", "", "::", "192.0.2.1", "example"])
def test_another_address_than_loopback_needs_a_guard(host: str) -> None:
    tls = {"certificate": "a", "key": "b"}
    for unguarded in ({}, tls):
        with pytest.raises(BadArgument, match=r"anyone who can reach the port.* set users="):
            check_etcd_settings(EtcdSettings(host=host, **unguarded))
    for guard in ({"users": "file"}, tls | {"client_authority": "c"}, {"insecure": True}):
        check_etcd_settings(EtcdSettings(host=host, **guard))


def test_settings_take_numbers_of_any_type() -> None:
    given = EtcdSettings(port=Decimal(2380), max_txn_ops=1e3, progress_s=Fraction(1, 2))
    plain = EtcdSettings(port=2380, max_txn_ops=1000, progress_s=0.5)
    assert repr(check_etcd_settings(given)) == repr(plain)
    with pytest.raises(BadArgument, match="max_txn_ops"):
        check_etcd_settings(EtcdSettings(max_txn_ops=2.5))


def test_a_port_that_is_taken_is_named(shared: GatewayCluster) -> None:
    port = shared.gateways[0].port
    with pytest.raises(BadArgument, match=f"cannot listen on 127.0.0.1:{port}"):
        shared.gateway(port=port)
