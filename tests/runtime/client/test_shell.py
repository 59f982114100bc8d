"""The asyncio shell and the key-value handles, with real state machines in the same process."""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import msgspec
import pytest
import uvloop

from raycons import errors
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client import driver
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import Answer, LeaderHint, Submit
from raycons.runtime.serialization import codecs
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.kv.coordination import ListClaims
from raycons.runtime.state_machines.sessions import commands as sessions
from raycons.runtime.transport.contract import Address
from tests.work import counted_calls

from .cluster import ADDRESSES, Cluster


@asynccontextmanager
async def connected(cluster: Cluster, **settings: Any) -> AsyncIterator[AsyncClient]:
    client = AsyncClient(cluster.transport, ADDRESSES, settings=ClientSettings(**settings), seed=7)
    yield client
    await client.close()


def with_kv(
    test: Callable[[AsyncKv[bytes], Cluster], Awaitable[None]],
) -> Callable[[], None]:
    """Run the coroutine with a fresh cluster and a handle on it."""

    def run() -> None:
        async def main() -> None:
            cluster = Cluster()
            async with connected(cluster) as client:
                await test(AsyncKv(client), cluster)

        asyncio.run(main())

    run.__doc__ = test.__doc__
    return run


@with_kv
async def test_put_get_delete(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    assert await kv.put("a", b"1") == 1
    assert await kv.put(b"a", b"2") == 2
    assert await kv.get("a") == b"2"
    assert await kv.get("a", revision=1) == b"1"
    assert await kv.get("a", level="stale") == b"2"
    assert await kv.get("none") is None
    assert await kv.get("none", default=3) == 3
    entry = await kv.get_entry("a")
    assert entry is not None
    assert (entry.name, entry.create_revision, entry.mod_revision, entry.version) == ("a", 1, 2, 2)
    assert await kv.get_entry("none") is None
    assert await kv.delete("a") == 1
    assert await kv.delete("a") == 0


@with_kv
async def test_compare_and_swap(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    assert await kv.compare_and_swap("a", expect=None, value=b"1")
    assert not await kv.compare_and_swap("a", expect=None, value=b"2")
    assert await kv.compare_and_swap("a", expect=b"1", value=b"2")
    assert not await kv.compare_and_swap("a", expect=b"1", value=b"3")
    assert await kv.get("a") == b"2"


@with_kv
async def test_append(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    assert await kv.append("a", b"one") == 1
    assert await kv.append("a", b", two") == 2
    done = await kv.txn().then(kv.op.append("a", b"!"), kv.op.get("a")).commit()
    assert done.results[0] == 3
    assert await kv.get("a") == b"one, two!"
    await kv.put("full", b"x" * 1024 * 1024)
    for beyond in (
        kv.append("full", b"x"),
        kv.txn().then(kv.op.put("a", b""), kv.op.append("full", b"x")).commit(),
    ):
        with pytest.raises(errors.ValueTooLarge, match=r"'full'.*exceed the limit of 1048576.*key"):
            await beyond
    assert await kv.get("a") == b"one, two!"


@with_kv
async def test_range(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    for name in ("a/1", "a/2", "a/3", "b/1"):
        await kv.put(name, name.encode())
    found = await kv.range(prefix="a/")
    assert [entry.name for entry in found] == ["a/1", "a/2", "a/3"]
    assert (found.revision, found.count, found.more, len(found)) == (4, 3, False, 3)
    assert found[0].value == b"a/1"
    found = await kv.range(prefix="a/", limit=2, descending=True, keys_only=True)
    assert [(entry.name, entry.value) for entry in found] == [("a/3", None), ("a/2", None)]
    assert (found.count, found.more) == (3, True)
    assert [entry.name for entry in await kv.range(start="a/3")] == ["a/3", "b/1"]
    assert [entry.name for entry in await kv.range(end="a/2")] == ["a/1"]
    assert len(await kv.range()) == 4
    assert len(await kv.range(revision=2)) == 2
    stale = await kv.range(prefix="a/", level="stale")
    assert (len(stale), stale.lag_s) == (3, 0.25)
    assert await kv.delete_range(prefix="a/") == 3
    assert await kv.delete_range(start="b/1", end="c") == 1


@with_kv
async def test_a_range_beyond_one_answer_is_fetched_in_pages(
    kv: AsyncKv[bytes], cluster: Cluster
) -> None:
    value = b"x" * 1_000_000
    for number in range(12):
        await kv.put(f"k{number:02}", value)
    for descending in (False, True):
        found = await kv.range(prefix="k", descending=descending)
        names = [entry.name for entry in found]
        assert names == sorted((f"k{n:02}" for n in range(12)), reverse=descending)
        assert (found.count, found.more) == (12, False)
    found = await kv.range(prefix="k", limit=11)
    assert (len(found), found.count, found.more) == (11, 12, True)


@with_kv
async def test_a_scan_is_of_one_revision(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    for number in range(10):
        await kv.put(f"k{number}", b"old")
    seen = []
    async for entry in kv.scan("k", page=3):
        seen.append((entry.name, entry.value))
        await kv.put("k9", b"new")
        await kv.delete("k5")
    assert seen == [(f"k{number}", b"old") for number in range(10)]
    backwards = [entry.name async for entry in kv.scan("k", page=2, descending=True)]
    assert backwards == ["k9", "k8", "k7", "k6", "k4", "k3", "k2", "k1", "k0"]


@with_kv
async def test_transactions(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    absent = kv.key("a").version == 0
    draft = kv.txn().when(absent).then(kv.op.put("a", b"1")).otherwise(kv.op.get("a"))
    first = await draft.commit()
    assert (first.succeeded, first.revision, first.results) == (True, 1, (1,))
    second = await draft.commit()
    assert not second.succeeded
    [entry] = second.results
    assert entry == await kv.get_entry("a")
    steps = (kv.op.delete("a"), kv.op.range(prefix="a"), kv.op.get("none"), kv.op.put("b", b"2"))
    third = await kv.txn().when(kv.key("a").value == b"1").then(*steps).commit()
    assert third.succeeded
    assert third.results[0] == 1
    assert third.results[2:] == (None, 2)
    gone = await kv.txn().when(kv.key("a").value == None).then(kv.op.get("b")).commit()  # noqa: E711
    assert gone.succeeded


@with_kv
async def test_compaction_and_revisions_out_of_reach(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    for number in range(5):
        await kv.put("a", b"%d" % number)
    assert await kv.compact(4) == 4
    with pytest.raises(errors.Compacted) as compacted:
        await kv.get("a", revision=2)
    assert str(compacted.value) == (
        "revision 2 is compacted; the oldest is 4: read at revision 4 or later, or without"
        " `revision` for the current state"
    )
    with pytest.raises(errors.FutureRevision) as future:
        await kv.get("a", revision=9)
    assert str(future.value) == (
        "revision 9 has not happened yet; the newest is 5: expected at most 5; a read without"
        " `revision` returns the current state"
    )
    with pytest.raises(errors.FutureRevision, match=r"99.* newest is 5: expected at most 5"):
        await kv.compact(99)
    with pytest.raises(errors.BadArgument, match="twice"):
        await kv.txn().then(kv.op.put("a", b"1"), kv.op.put("a", b"2")).commit()


@with_kv
async def test_a_lost_answer_does_not_count_twice(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    await kv.put("a", b"1")
    cluster.drop_answers = 1
    put = asyncio.ensure_future(kv.put("a", b"2"))
    await cluster.answers_dropped()
    cluster.kill(1)
    cluster.elect(2)
    assert await put == 2
    assert (await kv.get_entry("a")).version == 2  # type: ignore[union-attr]


@with_kv
async def test_failover_takes_no_timer(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    await kv.put("a", b"1")
    cluster.kill(1)
    cluster.elect(3)
    loop = asyncio.get_running_loop()
    stopped = loop.time()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(loop, "time", lambda: stopped)  # no timer fires meanwhile
        assert await kv.put("a", b"2") == 2


@with_kv
async def test_concurrent_puts_share_frames(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    await kv.put("a", b"1")
    before = cluster.commands
    revisions = await asyncio.gather(*(kv.put(f"k{n}", b"v") for n in range(600)))
    assert sorted(revisions) == [*range(2, 602)]
    assert cluster.commands - before == 5


@with_kv
async def test_cancellation_reaches_the_core(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    await kv.put("a", b"1")
    task = asyncio.ensure_future(kv.put("a", b"2"))
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert kv._client._core.in_flight == 0
    assert await kv.put("b", b"3") == 3  # the cancelled put had left already


@with_kv
async def test_a_caller_that_leaves_before_the_frame_takes_its_operation_along(
    kv: AsyncKv[bytes], cluster: Cluster
) -> None:
    await kv.put("a", b"1")
    for member in (1, 2, 3):
        cluster.kill(member)
    puts = [asyncio.ensure_future(kv.put(f"k{n}", b"2")) for n in range(9)]
    gets = [asyncio.ensure_future(kv.get("a")) for _ in range(9)]
    await asyncio.sleep(0)
    for task in (*puts[1:8], *gets):
        task.cancel()
    await asyncio.wait([*puts[1:8], *gets])
    assert all(task.cancelled() for task in (*puts[1:8], *gets))
    assert kv._client._core.in_flight == 2
    cluster.alive = {1, 2, 3}
    cluster.transports[0].update_addresses(ADDRESSES)
    assert [await puts[0], await puts[8]] == [2, 3]
    assert [entry.name for entry in await kv.range()] == ["a", "k0", "k8"]


@with_kv
async def test_each_operation_keeps_its_own_timeout(kv: AsyncKv[bytes], cluster: Cluster) -> None:
    await kv.put("a", b"1")
    cluster.drop_answers = 1
    patient = [asyncio.ensure_future(kv.put(f"k{n}", b"2", timeout=5.0)) for n in range(3)]
    brief = asyncio.ensure_future(kv.put("b", b"3", timeout=0.05))
    unnamed = asyncio.ensure_future(kv.put("c", b"4"))
    with pytest.raises(errors.OutcomeUnknown):
        await brief
    assert not any(task.done() for task in (*patient, unnamed))
    cluster.kill(1)
    cluster.elect(2)
    assert await asyncio.gather(*patient, unnamed) == [2, 3, 4, 6]


@pytest.mark.slow
def test_close_fails_thousands_of_waiting_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "raycons.runtime.client.requests.outbox.MAX_LATE_FRAMES", 3000
    )  # all are sent

    async def main() -> None:
        cluster = Cluster()
        async with connected(cluster) as client:
            kv = AsyncKv(client)
            await kv.put("a", b"1")
            cluster.drop_answers = 12
            sent = [asyncio.ensure_future(kv.put("a", b"2")) for _ in range(3000)]
            await cluster.answers_dropped()
            cluster.kill(1)
            waiting = [asyncio.ensure_future(kv.get("a")) for _ in range(3000)]
            await asyncio.sleep(0)
        said = await asyncio.gather(*sent, *waiting, return_exceptions=True)
        assert {type(error) for error in said[:3000]} == {errors.OutcomeUnknown}
        assert {type(error) for error in said[3000:]} == {errors.Closed}
        assert client._core.in_flight == 0

    asyncio.run(main())


def test_a_timeout_says_what_is_certain() -> None:
    async def main() -> None:
        cluster = Cluster()
        async with connected(cluster) as client:
            kv = AsyncKv(client)
            await kv.put("a", b"1")
            cluster.drop_answers = 100
            with pytest.raises(errors.OutcomeUnknown):
                await kv.put("a", b"2", timeout=0.05)
            for member in (1, 2, 3):
                cluster.kill(member)
            with pytest.raises(errors.Unavailable, match="no member could be reached"):
                await kv.put("a", b"3", timeout=0.05)

    asyncio.run(main())


@pytest.mark.parametrize(
    "reason",
    [
        errors.Unavailable("cluster 'prod' was stopped; raycons.start resumes it"),
        # what Python says once the main thread has ended
        RuntimeError("cannot schedule new futures after shutdown"),
    ],
    ids=["stopped", "no more threads"],
)
def test_a_timeout_says_why_no_member_can_be_found(reason: Exception) -> None:
    async def main() -> None:
        cluster = Cluster()

        async def rediscover() -> dict[int, Address]:
            raise reason

        settings = ClientSettings(rediscovery_interval_s=0.02)
        client = AsyncClient(cluster.transport, ADDRESSES, rediscover, settings)
        kv = AsyncKv(client)
        await kv.put("a", b"1")
        for member in (1, 2, 3):
            cluster.kill(member)
        with pytest.raises(errors.Unavailable, match=re.escape(str(reason))):
            await kv.put("a", b"2", timeout=0.1)
        cluster.alive = {1, 2, 3}
        cluster.transports[0].update_addresses(ADDRESSES)
        assert await kv.put("a", b"3") == 2
        assert client._core.absence == ""
        await client.close()

    asyncio.run(main())


def test_members_are_found_again() -> None:
    async def main() -> None:
        cluster = Cluster()
        asked = 0

        async def rediscover() -> dict[int, Address]:
            nonlocal asked
            asked += 1
            if asked == 1:
                raise errors.ClusterNotFound("not now")
            return ADDRESSES

        settings = ClientSettings(rediscovery_interval_s=0.02)
        client = AsyncClient(cluster.transport, {}, rediscover, settings)
        await asyncio.sleep(0.03)
        assert asked == 0  # nobody waits for a member
        assert await AsyncKv(client).put("a", b"1") == 1
        assert asked == 2
        await client.close()

    asyncio.run(main())


def test_failures_of_a_clients_background_work_are_silent(caplog: pytest.LogCaptureFixture) -> None:
    """A worker still renews its lease when the program stops the cluster."""
    caplog.set_level("INFO")

    async def main() -> None:
        async def rediscover() -> dict[int, Address]:
            raise errors.Unavailable("the cluster was stopped")

        client = AsyncClient(Cluster().transport, {}, rediscover)
        with pytest.raises(errors.Unavailable, match="the cluster was stopped"):
            await client.ask(ListClaims(b""), 0.02)
        await client.close()

    asyncio.run(main())
    assert [each.levelname for each in caplog.records if "was stopped" in each.message] == ["INFO"]


def test_members_are_found_though_outdated_ones_answer() -> None:
    async def main() -> None:
        cluster = Cluster()
        cluster.leader = 3
        cluster.listed = outdated = {id: ADDRESSES[id] for id in (1, 2)}

        async def rediscover() -> dict[int, Address]:
            return {3: ADDRESSES[3]}

        settings = ClientSettings(attempt_timeout_s=0.05)
        client = AsyncClient(cluster.transport, outdated, rediscover, settings)
        assert await AsyncKv(client).put("a", b"1") == 1
        assert client.members == ADDRESSES
        await client.close()

    asyncio.run(main())


def test_after_close_operations_raise_closed() -> None:
    async def main() -> None:
        cluster = Cluster()
        async with connected(cluster) as client:
            kv = AsyncKv(client)
            await kv.put("a", b"1")
            cluster.drop_answers = 1
            waiting = asyncio.ensure_future(kv.put("a", b"2"))
            await cluster.answers_dropped()
        with pytest.raises(errors.OutcomeUnknown):
            await waiting
        with pytest.raises(errors.Closed):
            await kv.put("a", b"3")
        with pytest.raises(errors.Closed):
            await kv.get("a")
        assert cluster.transports[0].closed
        assert len(cluster.machine) == 0  # the session is ended, not left to expire

    asyncio.run(main())


def test_inspect_addresses_a_member() -> None:
    async def main() -> None:
        async with connected(Cluster()) as client:
            assert await client.inspect(3) == {"id": 3}
            assert await client.inspect() == {"id": 1}
            assert client.leader == 1
            assert set(client.reachable) == {1, 2, 3}
            assert client.members == ADDRESSES

    asyncio.run(main())


def test_typed_values() -> None:
    class Job(msgspec.Struct):
        state: str
        tries: int = 0

    async def main() -> None:
        async with connected(Cluster()) as client:
            kv: AsyncKv[Any] = AsyncKv(client, "msgpack")
            await kv.put("a", {"b": [1, 2.5, None], "a": "x"})
            assert await kv.get("a") == {"a": "x", "b": [1, 2.5, None]}
            swapped = await kv.compare_and_swap(
                "a", expect={"a": "x", "b": [1, 2.5, None]}, value=7
            )
            assert swapped  # whatever the order in which a dict was filled
            assert await kv.txn().when(kv.key("a").value == 7).then(kv.op.put("b", 8)).commit()
            assert [entry.value for entry in await kv.range()] == [7, 8]
            jobs = AsyncKv(client, codecs.msgpack(Job))
            await jobs.put("job", Job("queued"))
            job = await jobs.get("job")
            assert job == Job("queued")
            with pytest.raises(errors.BadArgument, match="not msgpack"):
                await jobs.get("b")
            pickled: AsyncKv[Any] = AsyncKv(client, "cloudpickle")
            await pickled.put("f", lambda x: x + 1)
            assert (await pickled.get("f"))(2) == 3
            with pytest.raises(errors.BadArgument, match="cannot be compared"):
                await pickled.compare_and_swap("f", expect=None, value=1)

    asyncio.run(main())


@with_kv
async def test_transactions_of_one_turn_may_read_more_than_an_answer_holds(
    kv: AsyncKv[bytes], cluster: Cluster
) -> None:
    await kv.put("a", bytes(2**20))
    reads = (kv.txn().then(kv.op.get("a"), kv.op.append("n", b".")) for _ in range(20))
    read = await asyncio.gather(*(one.commit() for one in reads))
    assert all(len(one.results[0].value) == 2**20 for one in read)
    with pytest.raises(errors.Refused, match=r"the limit is \d+.*outside the transaction"):
        await kv.txn().then(kv.op.append("n", b"."), *[kv.op.get("a")] * 20).commit()
    assert await kv.get("n") == b"." * 20


@pytest.mark.parametrize("reading", [True, False])
def test_a_full_frame_leaves_before_the_turn_ends(reading: bool) -> None:
    """What follows in the turn takes time, in which the leader can work already."""

    async def main() -> None:
        cluster = Cluster()
        async with connected(cluster, max_frame_operations=3) as client:
            kv = AsyncKv(client)
            await kv.put("a", b"1")
            transport = cluster.transports[0]
            await asyncio.sleep(0.01)  # the turn of that answer ends
            sent, flushed, flushes = len(transport.sent), [], len(transport.flushes)

            async def asker(ask: Callable[[], Awaitable[Any]]) -> None:
                asked = asyncio.ensure_future(ask())
                await asyncio.sleep(0)
                flushed.append(len(transport.sent) - sent)
                await asked

            ask = partial(kv.get, "a") if reading else partial(kv.put, "a", b"2")
            await asyncio.gather(*(asker(ask) for _ in range(7)))
            assert flushed == [0, 0, 1, 1, 1, 2, 2]
            in_turn_and_at_its_end = transport.flushes[flushes : flushes + 3]
            assert in_turn_and_at_its_end == [sent + 1, sent + 2, sent + 3]

    asyncio.run(main())


class Work:
    """A clock that moves on by itself, and when somebody works."""

    def __init__(self) -> None:
        self.worked_s = 0.0

    def __call__(self) -> float:
        return boottime() + self.worked_s


def test_work_between_two_operations_takes_no_time_from_the_second(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Though it asks in the turn that its answer began: its deadline and patience count anew."""
    work = Work()
    monkeypatch.setattr(driver, "boottime", work)

    async def main() -> None:
        cluster = Cluster()
        async with connected(cluster, timeout_s=5.0) as client:
            kv = AsyncKv(client)
            for timeout_s in (None, 5.0):
                await kv.put("a", b"1")
                work.worked_s += 60.0
                pending = client.begin(commands.Put(b"a", b"2"), timeout_s)
                assert pending.deadline_group.deadline > work() + 4.9
                work.worked_s += 60.0  # before the turn ends
                monkeypatch.setattr(cluster.transports[0], "send", lambda *_: None)
                await asyncio.sleep(0.001)
                assert pending.call is not None
                assert client._core._attempts.next_deadline() > work()
                monkeypatch.undo()
                monkeypatch.setattr(driver, "boottime", work)
                client._core.cancel(pending)

    asyncio.run(main())


def test_a_caller_submits_again_in_the_turn_of_its_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else every answer would cost a turn in which nothing is to be done."""

    async def main() -> None:
        cluster = Cluster()
        async with connected(cluster) as client:
            kv = AsyncKv(client)
            await kv.put("a", b"1")
            turns, end_of_turn = [], client._core.end_of_turn

            def counting(now: float) -> Any:
                turns.append(now)
                return end_of_turn(now)

            monkeypatch.setattr(client._core, "end_of_turn", counting)
            for _ in range(10):
                await kv.put("a", b"2")
            assert len(turns) == 10

    asyncio.run(main())


class InstantTransport:
    """Answers every frame at once, with the least work: what remains is the client's own cost."""

    def __init__(self, handler: Any) -> None:
        self.handler = handler
        self.cluster = Cluster()
        self.replies: dict[int, bytes] = {}
        self.loop = asyncio.get_running_loop()

    def send(self, member: int, message: Any) -> None:
        self.loop.call_soon(self._answer, member, message)

    def flush(self) -> None:
        pass

    def update_addresses(self, addresses: Any) -> None:
        self.loop.call_soon(self.handler.connected, 1)

    async def close(self) -> None:
        pass

    def _answer(self, member: int, message: Submit) -> None:
        if len(message.payload) < 200:  # opens the session, or is not worth remembering
            self.handler.received(member, self.cluster.carry_out(member, message))
            return
        count = 128
        if count not in self.replies:
            results = tuple(commands.PutDone(n + 1_000_000) for n in range(count))
            body = msgspec.Raw(msgspec.msgpack.encode(results))
            self.replies[count] = msgspec.msgpack.encode(sessions.Executed(body))
        self.handler.received(member, Answer(message.request, self.replies[count]))


MOST_CALLS = 55  # of functions, for one write; 47 are usual


@pytest.mark.slow
def test_a_write_takes_the_client_few_calls() -> None:
    """256 coroutines that write one after the other."""

    async def main() -> float:
        client = AsyncClient(InstantTransport, ADDRESSES)
        kv = AsyncKv(client)
        await kv.put("a", b"1")

        async def writer(rounds: int) -> None:
            for _ in range(rounds):
                await kv.put("jobs/42", b"x" * 64)

        with counted_calls() as calls:
            await asyncio.gather(*(writer(20) for _ in range(256)))
        await client.close()
        return calls.count / (20 * 256)

    assert asyncio.run(main()) < MOST_CALLS


class RepeatingTransport(InstantTransport):
    """A leader that repeats its third answer, which costs no calls."""

    def _answer(self, member: int, message: Submit) -> None:
        if message.request <= 3:
            self.handler.received(member, LeaderHint(1, member, ()))
            self.replies[1] = self.cluster.carry_out(member, message).body
        self.handler.received(member, Answer(message.request, self.replies[1]))


@pytest.mark.parametrize(("method", "bound"), [("put", 135), ("get", 115)])
def test_a_lone_operation_takes_few_calls(method: str, bound: int) -> None:
    """It shares the cost of its frame and its turn with no other."""

    async def main() -> int:
        client = AsyncClient(RepeatingTransport, ADDRESSES)
        kv, counts = AsyncKv(client), []
        for _ in range(30):
            with counted_calls() as calls:
                await (kv.put(b"key", b"value") if method == "put" else kv.get(b"key"))
            counts.append(calls.count)
        await client.close()
        return min(counts)

    assert uvloop.run(main()) <= bound
