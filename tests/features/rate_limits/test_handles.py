"""Limiters on a cluster in this process: threads, tasks, interrupts, forks and bad arguments."""

import asyncio
import enum
import itertools
import math
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

import pytest

from raycons import errors
from raycons.features.api.blocking import Cluster
from raycons.features.api.handle import AsyncCluster
from raycons.features.rate_limits import loans
from raycons.features.rate_limits.handles import AsyncLimiter
from raycons.runtime.client.background import background
from raycons.runtime.state_machines.contract import VERSION
from tests.features.api.test_deadlines import in_child
from tests.features.api.test_dropped_handles import handle_on, opened
from tests.runtime.client import cluster as fakes
from tests.runtime.client.test_interrupts import Strike
from tests.waiting import eventually

HOUR = 3600.0  # the time of this cluster hardly moves, so no permit returns
SOON_S = 10.0


@pytest.fixture
def members() -> fakes.Cluster:
    members = fakes.Cluster()
    members.version = VERSION
    return members


@pytest.fixture
def cluster(members: fakes.Cluster) -> Iterator[Cluster]:
    with handle_on(members) as cluster:
        yield cluster


def waiting(cluster: Cluster) -> int:
    own = cluster._process_pools()
    with own._mutex:
        return sum(len(account.pool._waiting) for account in own._accounts.values())


def test_many_threads_get_the_whole_limit_with_few_commands(
    cluster: Cluster, members: fakes.Cluster
) -> None:
    def work(_: int) -> int:
        limiter = cluster.limiter("llm", 5000, per=HOUR)
        return next(count for count in itertools.count() if not limiter.take(blocking=False))

    with ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(work, range(8))) == 5000
    assert members.commands < 500


def test_a_permit_from_the_pool_needs_no_other_thread(cluster: Cluster) -> None:
    limiter = cluster.limiter("llm", 10**6)
    for _ in range(100):
        limiter.take()
    goes_on, stands = threading.Event(), threading.Event()
    for _ in range(100):  # the pool may be empty at this moment
        goes_on.clear()
        stands.clear()
        limiter.take()
        background().loop.call_soon_threadsafe(lambda: (stands.set(), goes_on.wait(SOON_S)))
        assert stands.wait(SOON_S)
        taken = limiter.take(timeout=0.01)
        goes_on.set()
        cluster.kv().get("the loop runs again")
        if taken:
            return
    pytest.fail("no call returned while the loop stood still")


def test_a_call_that_times_out_leaves_its_permits_to_the_next(cluster: Cluster) -> None:
    limiter = cluster.limiter("llm", 5, per=HOUR)
    with limiter:
        pass
    assert not limiter.take(5, timeout=0.02)
    assert limiter.take(4, timeout=SOON_S)
    assert limiter.take(0)
    assert not limiter.take(timeout=0)


def test_refused_calls_that_do_not_wait_share_the_clusters_answer(
    cluster: Cluster, members: fakes.Cluster
) -> None:
    limiter = cluster.limiter("llm", 1, per=HOUR)
    assert sum(limiter.take(blocking=False) for _ in range(2000)) == 1
    assert members.commands < 200


def test_a_handle_that_closes_gives_its_pool_back_and_ends_calls(members: fakes.Cluster) -> None:
    with ThreadPoolExecutor(1) as pool:
        with handle_on(members) as first:
            limiter, full = first.limiter("llm", 1000, per=HOUR), first.limiter("full", 1, per=HOUR)
            assert all(each.take() for each in [full, *[limiter] * 100])
            call = pool.submit(full.take)
            eventually(lambda: waiting(first) == 1)
        assert isinstance(call.exception(SOON_S), errors.Closed)
    with pytest.raises(errors.Closed):
        limiter.take()
    with handle_on(members) as second:
        assert second.limiter("llm", 1000, per=HOUR).take(900, blocking=False)


@pytest.mark.slow
def test_an_interrupt_at_any_point_holds_up_no_other_call(cluster: Cluster) -> None:
    for at in itertools.count():
        limiter = cluster.limiter(f"llm {at}", 10, per=HOUR)
        strike = Strike(at)
        try:
            with strike:
                limiter.take()
                limiter.take(10, timeout=0.002)
        except KeyboardInterrupt:
            pass
        assert limiter.take(9, timeout=SOON_S), strike.struck
        if not strike.struck:
            break
    assert at > 20
    eventually(lambda: not waiting(cluster))


def test_tasks_are_served_in_order_and_a_cancelled_one_takes_nothing(
    members: fakes.Cluster,
) -> None:
    order: list[int] = []
    tasks: list[asyncio.Task[None]] = []

    async def work(limiter: AsyncLimiter, number: int) -> None:
        async with limiter:
            order.append(number)

    async def main() -> None:
        async with await opened(members) as cluster:
            limiter = cluster.limiter("llm", 500, per=HOUR)
            tasks.extend(asyncio.create_task(work(limiter, number)) for number in range(1200))
            await asyncio.sleep(0)
            for task in tasks[::2]:
                task.cancel()
            await asyncio.wait_for(tasks[999], SOON_S)
            assert not await limiter.take(timeout=0.01)
        await asyncio.wait(tasks)

    asyncio.run(main())
    assert order == [*range(1, 1000, 2)]
    assert all(isinstance(task.exception(), errors.Closed) for task in tasks[1001::2])
    assert members.commands < 20


def test_a_limiter_of_another_loop_is_refused(cluster: Cluster) -> None:
    with pytest.raises(errors.WrongEventLoop):
        asyncio.run(cluster._cluster.limiter("llm", 5).take())


@pytest.mark.usefixtures("processes")
def test_a_forked_child_does_not_use_the_pool_of_its_parent(cluster: Cluster) -> None:
    limiter = cluster.limiter("llm", 10**6)
    for _ in range(100):
        limiter.take()
    assert in_child(limiter.take).startswith("InsideForkedProcess")  # it cannot connect here


def test_a_call_waits_for_a_cluster_that_is_away(
    cluster: Cluster, members: fakes.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loans, "REPLY_TIMEOUT_S", 0.05)
    limiter, loop = cluster.limiter("llm", 5), background().loop
    loop.call_soon_threadsafe(members.kill, 1)
    assert not limiter.take(timeout=0.05)
    with pytest.raises(errors.Unavailable, match="whether permits are free"):
        limiter.take(blocking=False)
    loop.call_soon_threadsafe(members.elect, 2)
    assert limiter.take(5, timeout=SOON_S)


def test_a_process_forgets_names_that_it_no_longer_uses(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raycons.features.rate_limits.permit_pool.IDLE_S", 0.02)
    for user in range(50):
        cluster.limiter(f"user/{user}", 5).take()
    eventually(lambda: not cluster._process_pools()._accounts)


def test_whole_numbers_may_be_members_of_enums(cluster: Cluster) -> None:
    size = enum.IntEnum("size", {"SMALL": 2, "LARGE": 8})
    limiter = cluster.limiter("llm", size.LARGE, per=60, burst=size.SMALL)
    assert limiter.take(size.SMALL, timeout=math.inf)
    assert repr(limiter) == "Limiter('llm', 8, per=60, burst=2)"


def test_a_timeout_may_be_larger_than_any_float(cluster: Cluster) -> None:
    assert cluster.limiter("llm", 5).take(timeout=10**400)


@pytest.mark.parametrize("estimate", [0, 100, 900])
def test_a_reservation_counts_what_was_used(cluster: Cluster, estimate: int) -> None:
    limiter = cluster.limiter("llm", 1000, per=HOUR)
    reservation = limiter.reserve(estimate)
    reservation.correct(400)
    reservation.correct(400)
    assert repr(reservation) == "Reservation('llm', permits=400)"
    assert limiter.reserve(601, blocking=False) is None
    assert limiter.take(600, blocking=False)


def test_a_surplus_goes_to_a_call_that_waits_and_an_excess_may_pass_the_limit(
    members: fakes.Cluster,
) -> None:
    async def main() -> None:
        async with await opened(members) as cluster:
            limiter = cluster.limiter("llm", 1000, per=HOUR)
            first = await limiter.reserve(1000)
            waits = asyncio.create_task(limiter.reserve(700))
            assert not await limiter.take(blocking=False)
            await first.correct(0)
            second = await asyncio.wait_for(waits, SOON_S)
            await second.correct(5000)
            assert not await limiter.take(blocking=False)
            await second.correct(999)
            assert [await limiter.take(blocking=False) for _ in range(2)] == [True, False]

    asyncio.run(main())


def test_a_correction_that_failed_can_be_repeated(cluster: Cluster, members: fakes.Cluster) -> None:
    limiter, loop = cluster.limiter("llm", 10, per=HOUR), background().loop
    reservation = limiter.reserve(10)
    loop.call_soon_threadsafe(members.kill, 1)
    with pytest.raises(errors.Unavailable):
        reservation.correct(4, timeout=0.05)
    loop.call_soon_threadsafe(members.elect, 2)
    reservation.correct(4)
    assert [limiter.take(6, blocking=False) for _ in range(2)] == [True, False]
    with pytest.raises(errors.BadArgument, match="n=-1"):
        reservation.correct(-1)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("ending", ["closed", "closed with the handle", "stopped"])
def test_the_pool_returns_after_the_event_loop_has_ended(
    members: fakes.Cluster, ending: str
) -> None:
    handles = []

    async def main() -> None:
        limiter = (await opened(members)).limiter("llm", 1000, per=HOUR)
        if ending != "closed with the handle":
            handles.append(limiter)
        for _ in range(100):
            await limiter.take()

    with asyncio.Runner() as runner:
        runner.run(main())
        if ending != "stopped":
            runner.close()
        with handle_on(members) as cluster:
            assert cluster.limiter("llm", 1000, per=HOUR).take(900, timeout=SOON_S)


@pytest.mark.slow
def test_a_call_that_does_not_wait_for_permits_respects_its_timeout(
    cluster: Cluster, members: fakes.Cluster
) -> None:
    background().loop.call_soon_threadsafe(members.kill, 1)
    assert not cluster.limiter("llm", 5).take(blocking=False, timeout=0.05)


@pytest.mark.parametrize(
    ("made", "taken", "message"),
    [
        ({"name": ""}, {}, "the name of a limiter"),
        ({"name": "x" * 2000}, {}, "shorten or hash it"),
        ({"name": ["llm"]}, {}, "the name of a limiter"),
        ({"limit": 0}, {}, "limit=0"),
        ({"limit": 2.5}, {}, "limit=2.5"),
        ({"limit": 10**16}, {}, "expected a whole number from 1 to"),
        *(({"per": per}, {}, "per=") for per in (0, -1, math.nan, math.inf, 10**400, "1")),
        ({"burst": 0}, {}, "burst=0"),
        ({"burst": 50}, {}, "set a limit of 50 with per=5"),
        ({}, {"n": 11}, "only 10"),
        ({"burst": 2}, {"n": 3}, "only 2"),
        ({}, {"n": 2.5}, "round it, as with math.ceil"),
        ({}, {"n": -1}, "n=-1"),
        ({}, {"n": True}, "n=True"),
        *(({}, {"timeout": timeout}, "timeout is") for timeout in (-1, math.nan, "1")),
    ],
)
def test_bad_arguments_are_named(
    cluster: Cluster, made: dict[str, Any], taken: dict[str, Any], message: str
) -> None:
    with pytest.raises(errors.BadArgument, match=message):
        cluster.limiter(**{"name": "llm", "limit": 10, **made}).take(**taken)


def test_a_handle_follows_its_loop_to_another_thread(members: fakes.Cluster) -> None:
    async def use(cluster: AsyncCluster) -> None:
        async with cluster:
            assert await cluster.limiter("llm", 5).take(timeout=SOON_S)
            await cluster.kv().put("a", b"1")

    with closing(asyncio.new_event_loop()) as loop, ThreadPoolExecutor(1) as other:
        cluster = loop.run_until_complete(opened(members))
        other.submit(loop.run_until_complete, use(cluster)).result()
