"""Locks, elections, leases and watches on a real Ray, and holders that are killed."""

import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest
import ray

import raycons
from raycons import errors
from raycons.features.api.blocking import Cluster
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

SOON_S = 8.0  # less than the time to live of what a process holds


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One cluster for all of them; each test uses names of its own."""
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("coordination"))
    yield cluster_factory.start(storage="memory", replicas=3)
    cluster_factory.clear()


def test_a_held_claim_guards_writes(cluster: Cluster) -> None:
    kv = cluster.kv()
    lock = cluster.lock("guard")
    with lock:
        first = lock.token
        assert lock.locked()
        assert not cluster.lock("guard").acquire(blocking=False)
        assert not cluster.lock("guard").acquire(timeout=0.05)
        kv.put("guarded", b"1", holding=lock)
        assert kv.txn().then(kv.op.put("guarded", b"2")).commit(holding=lock).succeeded
    assert not lock.locked()
    with pytest.raises(errors.NotHeld, match="'guard' is not held"):
        kv.put("guarded", b"3", holding=lock)
    with lock:
        assert lock.token > first
    assert kv.get("guarded") == b"2"


def test_a_lock_taken_from_a_stuck_holder_refuses_its_writes(cluster: Cluster) -> None:
    reasons: list[str] = []
    stuck = cluster.lock("stuck", at_most=0.3, on_lost=reasons.append)
    kv = cluster.kv()
    stuck.acquire()
    assert stuck.lost.wait(SOON_S)
    with pytest.raises(errors.LockLost, match=r"held for more than 0\.3 s"):
        kv.put("late", b"1", holding=stuck)
    with pytest.raises(errors.LockLost):
        stuck.release()
    eventually(lambda: reasons, within_s=SOON_S, what="the callback is called")
    assert kv.get("late") is None


def test_threads_of_one_program_exclude_each_other(cluster: Cluster) -> None:
    kv = cluster.kv("json")
    kv.put("sum", 0)
    seats = cluster.semaphore("seats", 2)
    most, present = [0], [0]

    def work() -> None:
        for _ in range(5):
            with seats:
                present[0] += 1
                most[0] = max(most[0], present[0])
                with cluster.lock("sum"):
                    kv.put("sum", kv.get("sum") + 1)
                present[0] -= 1

    threads = [threading.Thread(target=work) for _ in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert kv.get("sum") == 30
    assert most[0] <= 2


def test_a_writer_is_alone_and_not_starved_by_readers(cluster: Cluster) -> None:
    table = cluster.rwlock("table")
    first, second, writer = table.read(), table.read(), table.write()
    with first, second:
        assert not writer.acquire(blocking=False)
        waiting = threading.Thread(target=writer.acquire)
        waiting.start()
        eventually(lambda: len(writer.claimants()) == 3, within_s=SOON_S, what="the writer waits")
        assert not table.read().acquire(blocking=False)
    waiting.join()
    assert not table.read().acquire(blocking=False)
    writer.release()


def test_keys_end_with_their_lease_or_time(cluster: Cluster) -> None:
    kv = cluster.kv()
    with cluster.lease(ttl=5) as lease:
        kv.put("workers/7", b"up", lease=lease)
        kv.put("cache/7", b"page", ttl=0.2)
        assert kv.get("workers/7") == b"up"
    assert kv.get("workers/7") is None
    eventually(lambda: kv.get("cache/7") is None, within_s=SOON_S, what="it is deleted")
    with pytest.raises(errors.LeaseEnded):
        kv.put("workers/7", b"up", lease=lease)


def keep_the_interpreter(seconds: float) -> None:
    """As a long call into C code does."""
    ctypes.PyDLL(None).usleep(ctypes.c_uint(round(seconds * 1e6)))


def test_a_program_in_c_code_is_not_dead(cluster: Cluster) -> None:
    kv = cluster.kv()
    with cluster.lease(ttl=2) as lease:
        kv.put("workers/8", b"up", lease=lease)
        created = kv.range(prefix="workers/8")[0].create_revision
        keep_the_interpreter(4.5)
        assert kv.range(prefix="workers/8")[0].create_revision == created
        time.sleep(1.0)  # the lease would be lost by now
        assert not lease.lost.is_set()
        assert kv.get("workers/8") == b"up"


@pytest.mark.long
def test_work_counts_that_was_finished_without_a_network(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory.start(storage="memory", replicas=1, fault_injection=True)
    queue = cluster.queue("jobs")
    queue.put("a")
    runs: list[int] = []

    def step() -> int:
        runs.append(1)
        cluster.fault(1, isolate=True)
        time.sleep(12)
        cluster.fault(1, isolate=False)
        return 7

    assert cluster.once("step", step) == 7
    with cluster.lock("late"), queue.take() as item:
        step()
        assert item.lost.is_set()
        cluster.kv().put("late", b"1", holding=item)
    assert len(runs) == 2
    assert queue.length().free == 0


def test_a_watch_gives_every_change_once_and_resumes(cluster: Cluster) -> None:
    kv = cluster.kv()
    watch = kv.watch("jobs/", timeout=SOON_S)
    kv.put("jobs/1", b"a")
    kv.put("elsewhere", b"x")
    kv.txn().then(kv.op.put("jobs/2", b"b"), kv.op.delete("jobs/1")).commit()
    told = [(change.name, change.value, change.last) for change in islice(watch, 3)]
    assert told == [("jobs/1", b"a", True), ("jobs/1", None, False), ("jobs/2", b"b", True)]
    kv.put("jobs/3", b"c")
    cluster.transfer_leader()
    kv.put("jobs/4", b"d")
    resumed = kv.watch("jobs/", after=watch.revision, timeout=SOON_S)
    assert [change.name for change in islice(resumed, 2)] == ["jobs/3", "jobs/4"]
    with pytest.raises(errors.FutureRevision, match="the newest is"):
        kv.watch("jobs/", after=10**9)


def test_a_counter_counts_each_addition_once(cluster: Cluster) -> None:
    kv = cluster.kv()
    assert [kv.add("counter"), kv.add("counter", 9), kv.add("counter", -20)] == [1, 10, -10]
    kv.put("text", b"ten")
    with pytest.raises(errors.Refused, match="is not an integer"):
        kv.add("text")


def test_a_lock_is_free_at_once_when_its_actor_is_killed(cluster: Cluster) -> None:
    kill_a_holder(cluster)


def test_a_killed_holder_frees_its_lock_with_separate_roles_too(
    cluster_factory: ClusterFactory,
) -> None:
    roles = raycons.Roles(proposers=1, proxies=0, acceptors=1, replicas=1)
    kill_a_holder(cluster_factory.start(storage="memory", protocol="multipaxos", roles=roles))


def kill_a_holder(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0)
    class Holder:
        def hold(self, name: str) -> int:
            self.lock = raycons.connect(name).lock("actor")
            self.lock.acquire()
            return self.lock.token

    holder = Holder.remote()  # type: ignore[attr-defined]
    token = ray.get(holder.hold.remote(cluster.name))
    office = cluster.lock("actor")
    assert not office.acquire(blocking=False)
    ray.kill(holder)
    assert office.acquire(timeout=SOON_S)
    assert office.token > token
    office.release()


def test_a_task_that_ends_without_a_release_gives_back_what_it_held(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0, max_retries=0)
    def die_with_a_lock(name: str) -> None:
        with raycons.connect(name).election("task"):
            os.kill(os.getpid(), signal.SIGKILL)

    with pytest.raises(ray.exceptions.WorkerCrashedError):
        ray.get(die_with_a_lock.remote(cluster.name))
    with cluster.election("task") as office:
        leader = office.leader()
        assert leader is not None
        assert leader.pid == os.getpid()


DRIVER = """
import multiprocessing, sys, time
import raycons
lock = raycons.connect(sys.argv[1]).lock("driver")
lock.acquire()

def child():
    try:
        lock.release()
    except raycons.errors.NotHeld:
        print("held by my parent", flush=True)
    time.sleep(600)

forked = multiprocessing.get_context("fork").Process(target=child)
forked.start()
print(forked.pid, flush=True)
time.sleep(600)
"""


def test_a_driver_that_is_killed_holds_nothing_though_its_child_lives(
    cluster: Cluster, tmp_path: Path
) -> None:
    address = ray.get_runtime_context().gcs_address
    driver = subprocess.Popen(
        [sys.executable, "-c", DRIVER, cluster.name],
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "RAY_ADDRESS": address},
    )
    assert driver.stdout is not None
    said = {driver.stdout.readline().strip(), driver.stdout.readline().strip()}
    child = int(next(line for line in said if line.isdigit()))
    try:
        assert "held by my parent" in said
        lock = cluster.lock("driver")
        assert not lock.acquire(blocking=False)
        driver.kill()
        began = time.monotonic()
        assert lock.acquire(timeout=SOON_S)
        assert time.monotonic() - began < SOON_S
        lock.release()
    finally:
        driver.kill()
        driver.wait()
        os.kill(child, signal.SIGKILL)
        driver.stdout.close()


@pytest.mark.parametrize(
    ("misuse", "reason"),
    [
        (lambda cluster: cluster.lock(""), "name of a lock"),
        (lambda cluster: cluster.lock("a", at_most=0), "at_most=0"),
        (lambda cluster: cluster.semaphore("a", 0), "capacity=0"),
        (lambda cluster: cluster.lease(ttl=0), "expected seconds above 0"),
        (lambda cluster: cluster.lease(ttl=0.1), "elect another leader"),
        (lambda cluster: cluster.kv().put("a", b"1", ttl=0), "ttl=0"),
        (lambda cluster: cluster.kv().put("a", b"1", holding="a"), "holding= takes a lock"),
        (lambda cluster: cluster.kv().put("a", b"1", lease="a"), "lease= takes"),
        (lambda cluster: cluster.kv("msgpack").add("a"), "add stores numbers as digits"),
    ],
)
def test_misuse_is_named(cluster: Cluster, misuse: object, reason: str) -> None:
    with pytest.raises(raycons.BadArgument, match=reason):
        misuse(cluster)  # type: ignore[operator]


def test_a_lock_guards_writes_to_its_own_cluster_only(
    cluster: Cluster, cluster_factory: ClusterFactory
) -> None:
    other = cluster_factory.start(storage="memory", replicas=1)
    with cluster.lock("here") as lock, other.lock("there"):
        with pytest.raises(raycons.BadArgument, match="'here' is held in another cluster"):
            other.kv().put("a", b"1", holding=lock)
        with raycons.connect(cluster.name) as again:
            again.kv().put("a", b"1", holding=lock)


def test_a_semaphore_has_one_capacity(cluster: Cluster) -> None:
    with (
        cluster.semaphore("llm", 10),
        pytest.raises(raycons.BadArgument, match="capacity of 10, not 5; the capacity can't"),
    ):
        cluster.semaphore("llm", 5).acquire()


def test_a_cluster_of_registers_has_none_of_it(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory.start(storage="memory", replicas=1, protocol="caspaxos")
    with pytest.raises(errors.Unsupported, match="CASPaxos has no log"):
        cluster.lock("a").acquire()
    with pytest.raises(errors.Unsupported, match="CASPaxos has no log"):
        next(cluster.kv().watch("a"))
