"""Backups of running clusters, and clusters that are made of them."""

import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import ray

import raycons
from raycons.errors import QueueEmpty, Unsupported
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import PAUSED, ROOT, running_programs
from raycons.runtime.state_machines.restored import SKIPPED_REVISIONS
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.runtime.cluster.test_interrupted_starts import found_until
from tests.waiting import eventually

# Made by the release that introduced backups. Later ones must read it: never replace it.
FIRST_BACKUP = Path(__file__).parent / "first.backup"


@pytest.fixture
def copies(cluster_factory: ClusterFactory) -> Iterator[ClusterFactory]:
    """A place for the cluster that is made of a backup."""
    copies = ClusterFactory(cluster_factory.root)
    yield copies
    copies.clear()


def restored(copies: ClusterFactory, file: Path) -> Cluster:
    return raycons.restore(file, copies.name, path=copies.root)


def test_a_cluster_is_restored_with_everything_as_of_one_moment(
    cluster_factory: ClusterFactory, copies: ClusterFactory, tmp_path: Path
) -> None:
    @raycons.durable(num_cpus=0)
    class Budget:  # here, because workers cannot import this module
        def __init__(self) -> None:
            self.left = 100

        def spend(self, amount: int) -> int:
            self.left -= amount
            return self.left

    cluster = cluster_factory.start()
    kv, queue = cluster.kv(), cluster.queue("jobs")
    kv.put("for an hour", b"1", ttl=3600)
    assert cluster.once("step", lambda: 42) == 42
    queue.put_all(range(3))
    taken = queue.take()
    later = cluster.queue("later").put("mail", priority=1, after=3600)
    cluster.queue("later").every("0 0 1 1 *", "new year")
    budget = Budget.options(name="budget", cluster=cluster_factory.name).remote()
    assert ray.get(budget.spend.remote(3)) == 97

    over = threading.Event()

    def write() -> None:  # the two keys are equal at every revision
        number = 0
        while not over.is_set():
            number += 1
            kv.txn().then(kv.op.put("x", b"%d" % number), kv.op.put("y", b"%d" % number)).commit()

    writer = threading.Thread(target=write)
    writer.start()
    try:
        last = kv.put("last", b"1")
        copied: list[int] = []
        made = cluster.backup(
            tmp_path / "prod.backup", progress=lambda done, total: copied.append(done)
        )
    finally:
        over.set()
        writer.join()
    taken.done()
    assert made.revision >= last
    assert copied == sorted(copied) != []

    copy = restored(copies, tmp_path / "prod.backup")
    there = copy.kv()
    assert there.get("last") == b"1"
    assert there.get("x") == there.get("y")
    entry = there.get_entry("last")
    assert entry is not None and entry.mod_revision == last
    assert there.put("next", b"") > kv.put("next", b"") + SKIPPED_REVISIONS // 2
    assert copy.once("step", lambda: 43) == 42
    budget = Budget.options(name="budget", cluster=copies.name).remote()
    assert ray.get(budget.spend.remote(1)) == 96
    found = []
    for _ in range(3):  # the item that was taken returns with the end of its worker's lease
        with copy.queue("jobs").take(timeout=30) as item:
            found.append(item.value)
    assert sorted(found) == [0, 1, 2]
    with pytest.raises(QueueEmpty):
        copy.queue("jobs").take(timeout=0)
    assert copy.queue("later").ticket(later.id).state() == "delayed"
    assert [each.when for each in copy.schedules()] == ["0 0 1 1 *"]
    after_backup = max(cluster.queue("jobs").put(number).id for number in range(100))
    assert copy.queue("jobs").put(3).id > after_backup


@pytest.mark.long
@pytest.mark.timeout(180)
def test_only_a_cluster_of_the_old_name_goes_on_by_itself(
    cluster_factory: ClusterFactory, copies: ClusterFactory, tmp_path: Path
) -> None:
    gate = tmp_path / "gate"

    @raycons.durable(num_cpus=0)
    class Idle:
        def ping(self) -> None: ...

    def work(number: int) -> int:
        while not gate.exists():
            time.sleep(0.05)
        return -number

    cluster = cluster_factory.start(replicas=1)
    ray.get(Idle.options(name="idle", cluster=cluster_factory.name).remote().ping.remote())
    cluster.queue("reports").every(3600, "report", name="hourly")
    cluster.map("numbers", work, range(3), parallel=1)
    cluster.backup(tmp_path / "prod.backup")
    raycons.stop(cluster_factory.name, destroy=True, path=cluster_factory.root)
    gate.touch()

    copy = restored(copies, tmp_path / "prod.backup")
    same = restored(cluster_factory, tmp_path / "prod.backup")
    assert [*same.job("numbers")] == [0, -1, -2]
    assert [each.paused for each in same.schedules()] == [False]
    eventually(
        lambda: "idle" in running_programs(cluster_factory.name), within_s=60, what="it is revived"
    )

    assert running_programs(copies.name) == {}
    progress = copy.job("numbers").progress()
    assert progress.done == 0 and f"backup of cluster {cluster_factory.name!r}" in progress.trouble
    assert [each.paused for each in copy.schedules()] == [True]
    copy.queue("reports").resume("hourly")
    assert [each.paused for each in copy.schedules()] == [False]
    assert [*copy.map("numbers", work, range(3), parallel=1)] == [0, -1, -2]
    ray.get(Idle.options(name="idle", cluster=copies.name).remote().ping.remote())
    assert not any(each.value.endswith(PAUSED) for each in copy.kv().range(prefix=ROOT))


def test_a_name_that_exists_is_refused(cluster_factory: ClusterFactory, tmp_path: Path) -> None:
    file = tmp_path / "prod.backup"
    cluster_factory.start(replicas=1).backup(file)
    with pytest.raises(raycons.ClusterExists, match="is running"):
        restored(cluster_factory, file)
    raycons.stop(cluster_factory.name)
    with pytest.raises(raycons.ClusterExists, match="was stopped"):
        restored(cluster_factory, file)
    assert cluster_factory.start().kv().get("x") is None  # it is as it was


@pytest.mark.timeout(120)
@pytest.mark.parametrize("actors_live", [True, pytest.param(False, marks=pytest.mark.long)])
def test_what_an_interrupted_restore_left_is_replaced(
    copies: ClusterFactory, monkeypatch: pytest.MonkeyPatch, actors_live: bool
) -> None:
    found_until("create_store", copies, "disk", monkeypatch)
    if not actors_live:
        raycons.stop(copies.name)
    assert restored(copies, FIRST_BACKUP).kv().get("a") == b"2"


def test_the_first_backup_can_still_be_restored(copies: ClusterFactory) -> None:
    cluster = restored(copies, FIRST_BACKUP)
    kv = cluster.kv()
    assert (kv.get("a"), kv.get("b"), kv.get("for a year")) == (b"2", None, b"3")
    assert cluster.once("step", int, "42") == 42
    with cluster.queue("jobs").take(timeout=30) as item:
        assert item.value == {"to": "ada"}


def test_registers_have_no_common_moment(cluster_factory: ClusterFactory, tmp_path: Path) -> None:
    cluster = cluster_factory.start(protocol="caspaxos", storage="memory")
    with pytest.raises(Unsupported, match="copy the keys one by one"):
        cluster.backup(tmp_path / "prod.backup")


@pytest.mark.long
@pytest.mark.parametrize("roles", [None, raycons.Roles(proposers=2, acceptors=3, replicas=2)])
def test_multipaxos_is_restored_too(
    cluster_factory: ClusterFactory,
    copies: ClusterFactory,
    tmp_path: Path,
    roles: raycons.Roles | None,
) -> None:
    cluster = cluster_factory.start(protocol="multipaxos", roles=roles)
    cluster.kv().put("a", b"1")
    cluster.backup(tmp_path / "prod.backup")
    copy = restored(copies, tmp_path / "prod.backup")
    assert copy.kv().get("a") == b"1"
    copy.kv().put("a", b"2")
    raycons.stop(copies.name)
    assert copies.start().kv().get("a") == b"2"
