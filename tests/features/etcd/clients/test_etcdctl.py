"""Every command of etcdctl. `ETCDCTL=/path/to/etcdctl pytest ...` tries another release."""

import signal
from pathlib import Path

import pytest

from tests.features.etcd.certificates import Authority
from tests.features.etcd.clients.programs import Etcdctl, until
from tests.features.etcd.gateway_cluster import GatewayCluster
from tests.safety.local_cluster import DEADLINE_S

# --- keys -----------------------------------------------------------------------------------------


def test_put_get_and_del(ctl: Etcdctl) -> None:
    first = ctl.put("k/a", "3")
    assert ctl("put", "k/b", stdin="1") == ctl("put", "k/c", "2") == ["OK"]
    assert ctl("put", "k/a", "4", "--prev-kv") == ["OK", "k/a", "3"]

    assert ctl("get", "k/a", f"--rev={first}") == ["k/a", "3"]
    assert ctl("get", "k/a", "k/c", "--consistency=s") == ["k/a", "4", "k/b", "1"]
    assert ctl("get", "k/b", "--from-key", "--limit=1", "--print-value-only") == ["1"]
    by_value = ("--sort-by=VALUE", "--order=DESCEND", "--keys-only")
    assert ctl("get", "k/", "--prefix", *by_value) == ["k/a", "k/c", "k/b"]
    page = ctl.json("get", "k/", "--prefix", "--limit=1")
    assert (page["count"], page["more"]) == (3, True)
    (pair,) = page["kvs"]
    assert (pair["create_revision"], pair["mod_revision"], pair["version"]) == (first, first + 3, 2)

    assert ctl("del", "k/a", "k/c", "--prev-kv") == ["2", "k/a", "4", "k/b", "1"]
    assert ctl("del", "k/", "--prefix") == ["1"]
    assert "etcdserver: key not found" in ctl.refused("put", "k/a", "--ignore-value")


def test_txn_takes_the_branch_that_its_comparisons_select(ctl: Etcdctl) -> None:
    script = 'create("t/a") = "0"\n\nput t/a 1\nput t/b 2\n\nget t/a\ndel t/b\n\n'
    assert ctl("txn", stdin=script) == ["SUCCESS", "OK", "OK"]
    assert ctl("txn", stdin=script) == ["FAILURE", "t/a", "1", "1"]
    script = 'value("t/a") < "2"\nmod("t/a") > "0"\nversion("t/a") != "2"\n\nget t/a\n\n\n'
    assert ctl("txn", stdin=script) == ["SUCCESS", "t/a", "1"]
    assert "duplicate key given" in ctl.refused("txn", stdin="\nput t/a 1\nput t/a 2\n\n\n")


def test_compaction_forgets_the_revisions_before_it(ctl: Etcdctl) -> None:
    old, kept = ctl.put("c", "1"), ctl.put("c", "2")
    assert ctl("compaction", "--physical", kept) == [f"compacted revision {kept}"]
    assert ctl("get", "c", f"--rev={kept}") == ["c", "2"]
    for command in (("get", "c", f"--rev={old}"), ("watch", "c", f"--rev={old}")):
        assert "required revision has been compacted" in ctl.refused(*command)
    assert "required revision is a future revision" in ctl.refused("compaction", kept + 100)
    assert ctl("defrag") == [f"Finished defragmenting etcd member[{ctl.url}]"]


def test_watch_shows_the_past_and_goes_on_under_the_next_leader(
    ctl: Etcdctl, shared: GatewayCluster
) -> None:
    first = ctl.put("w/a", "1")
    with ctl.start("watch", "w/", "--prefix", "--prev-kv", f"--rev={first}") as watch:
        assert watch.lines(3) == ["PUT", "w/a", "1"]
        shared.replace_leader()
        ctl("del", "w/a")
        assert watch.lines(5) == ["DELETE", "w/a", "1", "w/a", ""]


def test_an_interactive_watch_is_told_the_progress(ctl: Etcdctl) -> None:
    first = ctl.put("i/a", "1")
    with ctl.start("watch", "--interactive") as watch:
        watch.send(f"watch i/a --rev={first}")
        assert watch.lines(3) == ["PUT", "i/a", "1"]
        last = ctl.put("i/b", "2")
        watch.send("progress")
        assert watch.line() == f"progress notify: {last}"


def test_make_mirror_copies_keys_and_then_their_changes(ctl: Etcdctl) -> None:
    first = ctl.put("m/a", "1")
    mirror = ("make-mirror", "--prefix=m/", "--dest-prefix=n/", ctl.url)
    with ctl.start(*mirror), ctl.start("watch", "n/", "--prefix", f"--rev={first}") as watch:
        assert watch.lines(3) == ["PUT", "n/a", "1"]
        ctl("txn", stdin="\nput m/b 2\ndel m/a\n\n\n")
        changes = sorted([watch.lines(3), watch.lines(3)])
        assert changes == [["DELETE", "n/a", ""], ["PUT", "n/b", "2"]]


# --- leases, locks and elections ------------------------------------------------------------------


def test_a_lease_is_granted_listed_renewed_and_revoked_with_its_keys(ctl: Etcdctl) -> None:
    lease = ctl.grant(600)
    ctl("put", "l/a", "1", f"--lease={lease}")
    ctl("put", "l/a", "2", "--ignore-lease")
    assert lease in ctl("lease", "list")
    (told,) = ctl("lease", "timetolive", lease, "--keys")
    assert told.startswith(f"lease {lease} granted with TTL(600s), remaining(")
    assert told.endswith("attached keys([l/a])")
    renewed = f"lease {lease} keepalived with TTL(600)"
    assert ctl("lease", "keep-alive", "--once", lease) == [renewed]
    with ctl.start("lease", "keep-alive", lease) as keeper:
        assert keeper.line() == renewed

    assert ctl("lease", "revoke", lease) == [f"lease {lease} revoked"]
    assert ctl("get", "l/a") == []
    assert ctl("lease", "timetolive", lease) == [f"lease {lease} already expired"]
    for command in (("revoke", lease), ("keep-alive", "--once", lease)):
        assert "requested lease not found" in ctl.refused("lease", *command)


def test_lock_passes_to_the_next_when_its_holder_is_interrupted(ctl: Etcdctl) -> None:
    with ctl.start("lock", "door") as holder:
        key = holder.line()
        with ctl.start("lock", "door", "--", "sh", "-c", "echo $ETCD_LOCK_REV") as waiter:
            until(lambda: len(ctl("get", "door/", "--prefix", "--keys-only")) == 2, "a queue")
            before = ctl.put("before", "")
            holder.process.send_signal(signal.SIGINT)
            assert int(waiter.line()) > before
            assert waiter.process.wait(DEADLINE_S) == 0
    assert key.startswith("door/")
    assert ctl("get", "door/", "--prefix") == []


@pytest.mark.long
def test_lock_passes_to_the_next_when_its_holder_is_killed(ctl: Etcdctl) -> None:
    with ctl.start("lock", "--ttl=2", "gate") as holder:
        holder.line()
    assert ctl("lock", "gate", "echo", "mine") == ["mine"]


def test_elect_shows_each_leader_to_an_observer(ctl: Etcdctl) -> None:
    with ctl.start("elect", "mayor", "ann") as ann:
        elected = ann.lines(2)
        assert elected[1] == "ann"
        with (
            ctl.start("elect", "--listen", "mayor") as seen,
            ctl.start("elect", "mayor", "bo") as bo,
        ):
            assert seen.lines(2) == elected
            ann.process.send_signal(signal.SIGINT)
            elected = bo.lines(2)
            assert elected[1] == "bo"
            assert seen.lines(2) == elected


# --- the cluster ----------------------------------------------------------------------------------


def test_members_and_endpoints_are_described(ctl: Etcdctl, shared: GatewayCluster) -> None:
    members = ctl.json("member", "list")["members"]
    assert sorted(member["ID"] for member in members) == sorted(shared.local_cluster.members)
    assert {url for member in members for url in member["clientURLs"]} == {ctl.url}
    assert all(", started, member-" in line for line in ctl("member", "list"))

    revision = ctl.put("e", "1")
    (status,) = (each["Status"] for each in ctl.json("endpoint", "status"))
    assert (status["leader"], status["header"]["revision"]) == (
        shared.local_cluster.leader(),
        revision,
    )
    assert {each["health"] for each in ctl.json("endpoint", "health", "--cluster")} == {True}
    assert ctl("alarm", "list") == ctl("alarm", "disarm") == []


def test_hashkv_depends_on_the_revision_and_not_on_the_gateway(
    ctl: Etcdctl, shared: GatewayCluster
) -> None:
    def checksum(at: Etcdctl, revision: int) -> int:
        return at.json("endpoint", "hashkv", f"--rev={revision}")[0]["HashKV"]["hash"]

    other = Etcdctl(shared.gateway().url)
    one, two = ctl.put("h", "1"), ctl.put("h", "2")
    assert checksum(ctl, one) == checksum(other, one) != checksum(ctl, two)


def test_move_leader_moves_it(ctl: Etcdctl, shared: GatewayCluster) -> None:
    heir = next(id for id in shared.local_cluster.members if id != shared.local_cluster.leader())
    assert "Leadership transferred" in ctl("move-leader", f"{heir:x}")[0]
    assert shared.local_cluster.leader() == heir
    assert "bad leader transferee" in ctl.refused("move-leader", "ff")


URLS = "--peer-urls=http://127.0.0.1:1"
USERS = "users are given when the gateway starts"


@pytest.mark.parametrize(
    ("command", "instead"),
    [
        (f"member add four {URLS}", "use `raycons members`"),
        (f"member update 1 {URLS}", "use `raycons members`"),
        ("member remove 1", "use `raycons members`"),
        ("member promote 1", "use `raycons members`"),
        ("auth enable", USERS),
        ("auth disable", USERS),
        ("user add ann:secret", USERS),
        ("user delete ann", USERS),
        ("user passwd ann --interactive=false", USERS),
        ("user grant-role ann reader", USERS),
        ("user revoke-role ann reader", USERS),
        ("role add reader", USERS),
        ("role delete reader", USERS),
        ("role get reader", USERS),
        ("role list", USERS),
        ("role grant-permission reader read a", USERS),
        ("role revoke-permission reader a", USERS),
    ],
)
def test_a_refusal_says_what_to_do_instead(ctl: Etcdctl, command: str, instead: str) -> None:
    said = ctl.refused(*command.split(), stdin="secret\n")
    assert f"is not supported: {instead}" in said.splitlines()[-1]


def test_snapshot_save_points_to_backups_and_leaves_no_file(ctl: Etcdctl, tmp_path: Path) -> None:
    assert "use `raycons backup`" in ctl.refused("snapshot", "save", tmp_path / "etcd.db")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_check_perf_has_no_errors_and_removes_its_keys(ctl: Etcdctl) -> None:
    said = ctl.run("check", "perf", "--auto-compact", "--auto-defrag", timeout_s=120).stdout
    # Its verdict on speed depends on the host.
    assert "Throughput" in said
    assert "too many errors" not in said
    assert ctl("get", "/etcdctl-check-perf/", "--prefix") == []


@pytest.mark.long
def test_check_datascale_tells_the_memory(ctl: Etcdctl) -> None:
    done = ctl.run("check", "datascale", timeout_s=120)
    assert "PASS: Approximate system memory used" in done.stdout, done.stdout[-500:] + done.stderr


# --- users and TLS --------------------------------------------------------------------------------


@pytest.fixture
def users(tmp_path: Path) -> str:
    (tmp_path / "users").write_text("root:open sesame\nann:a:b\n")
    return str(tmp_path / "users")


def test_only_users_with_their_password_are_served(shared: GatewayCluster, users: str) -> None:
    nobody = Etcdctl(shared.gateway(users=users).url)
    ann = nobody.using("--user=ann", "--password=a:b")
    revision = ann.put("u", "1")
    assert "user name is empty" in nobody.refused("get", "u")
    assert "invalid user ID or password" in nobody.refused("--user=ann:c", "get", "u")
    with ann.start("watch", "u", f"--rev={revision}") as watch:
        assert watch.lines(3) == ["PUT", "u", "1"]
    assert ann("lock", "theirs", "echo", "held") == ["held"]
    assert ann.json("endpoint", "health")[0]["health"]
    assert ann("user", "list") == ["ann", "root"]
    assert ann("user", "get", "root") == ["User: root", "Roles: root"]
    if "auth status" in ann.run("help").stdout:  # from 3.5 on
        assert ann("auth", "status")[0] == "Authentication Status: true"


def test_a_password_is_ignored_where_there_are_no_users_as_by_etcd(ctl: Etcdctl) -> None:
    assert ctl("--user=ann:secret", "put", "anybody", "1") == ["OK"]


def test_tls_serves_a_client_that_trusts_the_certificate(
    shared: GatewayCluster, tmp_path: Path
) -> None:
    authority = Authority(tmp_path)
    url = shared.gateway(**authority.issue("gateway")._asdict()).url
    ctl = Etcdctl(url, f"--cacert={authority.certificate}")
    large = "x" * 1_000_000
    assert ctl("put", "tls", stdin=large) == ["OK"]
    assert ctl("get", "tls") == ["tls", large]


def test_a_client_certificate_names_the_user(
    shared: GatewayCluster, tmp_path: Path, users: str
) -> None:
    ours, foreign = Authority(tmp_path), Authority(tmp_path, "foreign")
    tls = {**ours.issue("gateway")._asdict(), "client_authority": ours.certificate}
    ctl = Etcdctl(shared.gateway(users=users, **tls).url, f"--cacert={ours.certificate}")

    def showing(authority: Authority, name: str) -> Etcdctl:
        certificate, key = authority.issue(name)
        return ctl.using(f"--cert={certificate}", f"--key={key}")

    for stranger in (ctl, showing(foreign, "ann")):  # etcdctl tries again until its time is over
        stranger.refused("--command-timeout=0.3s", "put", "certified", "stranger")
    assert "user name is empty" in showing(ours, "bo").refused("put", "certified", "bo")
    assert showing(ours, "ann")("put", "certified", "ann", "--prev-kv") == ["OK"]
