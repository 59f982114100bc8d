"""Queues on a real Ray, while workers are killed."""

import asyncio
import enum
import os
import pickle
import queue
import signal
import threading
import time
from collections.abc import Iterator
from itertools import pairwise

import pytest
import ray

import raycons
import raycons.aio
from raycons import errors
from raycons.features.api.blocking import Cluster
from raycons.features.queues import Length
from raycons.runtime.member.ray_support.naming import NAMESPACE, supervisor_name
from tests.runtime.cluster.cluster_factory import ClusterFactory

SOON_S = 8.0  # less than the time to live of what a process holds


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One cluster for all of them; each test uses names of its own."""
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("queues"))
    yield cluster_factory.start(storage="memory", replicas=3)
    cluster_factory.clear()


def test_items_come_in_order_and_back_where_the_work_raises(cluster: Cluster) -> None:
    jobs = cluster.queue("order")
    jobs.put({"url": "a"})
    jobs.put_all([{"url": "b"}, {"url": "c"}])
    with jobs.take() as item:
        assert (item.value, item.deliveries) == ({"url": "a"}, 1)
        assert jobs.length() == Length("order", 2, 1, 0)
        with pytest.raises(TypeError), jobs.take() as other:
            other.value["url"] / 0
    with jobs.take() as item:
        assert (item.value, item.deliveries) == ({"url": "b"}, 2)
    jobs.take().done()
    with pytest.raises(queue.Empty, match="'order' has no free item"):
        jobs.take(blocking=False)
    with pytest.raises(raycons.errors.QueueEmpty):
        jobs.take(timeout=0.05)
    assert cluster.queues() == []


def test_whoever_waits_gets_an_item_as_it_comes(cluster: Cluster) -> None:
    jobs = cluster.queue("waiting", codec="json")
    threading.Timer(0.2, jobs.put, [7]).start()
    with jobs.take(timeout=SOON_S) as item:
        assert item.value == 7


def test_many_items_are_taken_together_and_each_is_finished_once(cluster: Cluster) -> None:
    jobs = cluster.queue("many")
    jobs.put_all(range(10))
    with jobs.take_many(4) as items:
        assert [item.value for item in items] == [0, 1, 2, 3]
        items[1].give_back()
        with items[2] as item:
            item.done()
    with jobs.take_many(100) as items:  # the one that returned comes alone
        assert [(item.value, item.deliveries) for item in items] == [(1, 2)]
    items = jobs.take_many(100)
    assert [item.value for item in items] == [4, 5, 6, 7, 8, 9]
    with pytest.raises(TypeError), items:
        items[1].value["url"]
    assert jobs.length() == Length("many", 6, 0, 0)
    while jobs.length().free:
        jobs.take_many(100).done()
    assert cluster.queues() == []
    with pytest.raises(queue.Empty):
        jobs.take_many(5, timeout=0.05)
    threading.Timer(0.1, jobs.put_all, ["ab"]).start()
    with jobs.take_many(5, timeout=SOON_S) as items:
        assert items[0].value == "a"
        if len(items) == 1:  # "b" came later
            jobs.take(timeout=SOON_S).done()
    with pytest.raises(raycons.BadArgument, match="most=0: expected a whole number from 1"):
        jobs.take_many(0)


def test_the_item_of_a_killed_worker_goes_to_the_next_at_once(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0, max_retries=0)
    def die_at_work(name: str) -> None:
        with raycons.connect(name).queue("killed").take():
            os.kill(os.getpid(), signal.SIGKILL)

    jobs = cluster.queue("killed", attempts=2)
    jobs.put("dangerous")
    with pytest.raises(ray.exceptions.WorkerCrashedError):
        ray.get(die_at_work.remote(cluster.name))
    began = time.monotonic()
    item = jobs.take(timeout=SOON_S)
    assert time.monotonic() - began < SOON_S
    assert (item.value, item.deliveries) == ("dangerous", 2)
    item.give_back()
    assert jobs.length().failed == 1
    assert [(each.value, each.deliveries) for each in jobs.failed()] == [("dangerous", 2)]
    assert (jobs.retry(), jobs.retry()) == (1, 0)
    jobs.take().done()


class Size(enum.Enum):
    SMALL = 1


def test_tasks_know_the_classes_of_their_program_in_items(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(globals(), "Size", enum.Enum("Size", "SMALL", module="__main__"))

    @ray.remote(num_cpus=0)
    def is_small(name: str) -> bool:
        with raycons.connect(name).queue("classes").take(timeout=SOON_S) as item:
            return item.value is Size.SMALL  # type: ignore[no-any-return]

    cluster.queue("classes").put(Size.SMALL)
    assert ray.get(is_small.remote(cluster.name))


def test_an_item_that_is_taken_away_guards_its_writes(cluster: Cluster) -> None:
    jobs, kv = cluster.queue("slow", at_most=0.3), cluster.kv()
    jobs.put(b"work")
    item = jobs.take()
    kv.put("slow", b"1", holding=item)
    assert item.lost.wait(SOON_S)
    with pytest.raises(errors.LockLost):
        kv.put("slow", b"2", holding=item)
    with pytest.raises(errors.LockLost, match="'slow' was lost before its work was done"), item:
        pass
    assert kv.get("slow") == b"1"
    jobs.take().done()


def test_what_a_queue_cannot_take_is_named(cluster: Cluster) -> None:
    with pytest.raises(raycons.BadArgument, match="name of a queue"):
        cluster.queue("")
    with pytest.raises(raycons.BadArgument, match="attempts=-1"):
        cluster.queue("a", attempts=-1)
    with pytest.raises(raycons.BadArgument, match="at most 1048576 are allowed"):
        cluster.queue("a", codec="bytes").put(bytes(2**20 + 1))
    with pytest.raises(raycons.BadArgument, match="lock"):
        cluster.queue("a").put(threading.Lock())


def test_a_ticket_can_be_the_answer_of_a_step_and_the_argument_of_a_task(cluster: Cluster) -> None:
    jobs = cluster.queue("tickets", codec="json")
    tickets = [cluster.once("put", lambda: jobs.put(21, after=0.05)) for _ in range(2)]
    assert tickets[0] == tickets[1]
    waiting = ray.remote(num_cpus=0)(lambda ticket: ticket.result(timeout=60)).remote(tickets[1])
    jobs.take(timeout=SOON_S).done(42)
    assert ray.get(waiting) == 42

    async def passed_on() -> object:
        handle = await raycons.aio.connect(cluster.name)
        ticket = pickle.loads(pickle.dumps(handle.queue("tickets", "json").ticket(tickets[0].id)))
        await handle.close()
        return await ticket.result(timeout=SOON_S)

    assert asyncio.run(passed_on()) == 42


@pytest.mark.long
def test_each_tick_enters_once_without_its_program_though_supervisor_and_leader_die(
    cluster: Cluster,
) -> None:
    @ray.remote(num_cpus=0, max_retries=0)
    def schedule_and_die(name: str) -> None:
        raycons.connect(name).queue("ticks").every(0.1, "tick", missed="all")
        os.kill(os.getpid(), signal.SIGKILL)

    with pytest.raises(ray.exceptions.WorkerCrashedError):
        ray.get(schedule_and_die.remote(cluster.name))
    ticks = cluster.queue("ticks")
    seen: list[float] = []

    def follow() -> None:
        until = time.time() + 0.5
        while not seen or seen[-1] < until:
            with ticks.take(timeout=90) as item:
                assert item.tick is not None
                seen.append(item.tick.timestamp())

    follow()
    ray.kill(ray.get_actor(supervisor_name(cluster.name), NAMESPACE), no_restart=False)
    follow()
    status = cluster.status()
    os.kill(next(each.pid for each in status.replicas if each.id == status.leader), signal.SIGKILL)
    follow()
    assert {round(later - earlier, 3) for earlier, later in pairwise(seen)} == {0.1}
    assert ticks.unschedule("0.1")
    ticks.work(str, timeout=0)
