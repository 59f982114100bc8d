"""A cluster with nearly full disks refuses data, but accepts deletions, which free space."""

import asyncio
import os
from itertools import count
from pathlib import Path

import pytest
from msgspec.structs import replace

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import TransactionId
from raycons.errors import NoRoom
from raycons.features.durable_actors.storage import ActorMetadata, ActorStorage, WriteBatch
from raycons.features.kv.handle import AsyncKv
from raycons.features.transactions.records import TransactionRecords
from raycons.runtime.store.free_space import MIB, SpaceLevel, SpaceReserve
from tests.conftest import mounted
from tests.waiting import wait_until

from .local_cluster import local_cluster, run_async

HEAD = ActorMetadata(kind="A", version=0, parameters=[], epoch=1, made=True, host="here", pid=1)
PARTS = 40  # in which the keys are deleted


@pytest.mark.slow
def test_data_is_refused_and_deletions_go_on_until_there_is_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    left = dict.fromkeys((1, 2, 3), SpaceLevel.ENOUGH)

    def look(reserve: SpaceReserve) -> SpaceLevel:
        reserve.free_bytes = MIB
        return left[int(reserve._directory.parent.name.removeprefix("replica-"))]

    monkeypatch.setattr(SpaceReserve, "check_free_space", look)

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap()
            kv = AsyncKv(members.client())
            await kv.put("old", b"1")
            left[1] = SpaceLevel.NONE
            await kv.put("new", b"1")  # the other two are a quorum
            left[2] = SpaceLevel.NONE
            await wait_until(lambda: all(members.status(id)["refuses_data"] for id in left))
            # Together in one frame: the deletion is carried out, the put is not.
            put, deleted = await asyncio.gather(
                kv.put("new", b"2"), kv.delete("old"), return_exceptions=True
            )
            assert isinstance(put, NoRoom)
            assert "delete some keys" in str(put)
            assert deleted == 1
            assert await kv.get("new") == b"1"
            await kv.compact((await kv.range(prefix="new")).revision)
            left[2] = SpaceLevel.SCARCE
            await wait_until(lambda: not any(members.status(id)["refuses_data"] for id in left))
            await kv.put("new", b"3")
            assert await kv.get("old") is None

    run_async(story)


@pytest.mark.slow
def test_what_frees_space_may_store_small_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    left = [SpaceLevel.ENOUGH]

    def look(reserve: SpaceReserve) -> SpaceLevel:
        reserve.free_bytes = MIB
        return left[0]

    monkeypatch.setattr(SpaceReserve, "check_free_space", look)

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap()
            client = members.client()
            records, actor = TransactionRecords(client), ActorStorage(AsyncKv(client), "a")
            batch = WriteBatch()
            batch.change(actor.prefix + b"maps/m/1", b"1")
            assert await actor.begin_incarnation(HEAD, None)
            await actor.commit(batch)
            await records.last_deleted()  # as each program does before its first transaction
            left[0] = SpaceLevel.NONE
            await wait_until(lambda: all(members.status(id)["refuses_data"] for id in (1, 2, 3)))
            with pytest.raises(NoRoom):
                await actor.commit(batch)
            answers = WriteBatch()
            answers.change(actor.prefix + b"answers/0", None)
            answers.change(actor.prefix + b"answers/1", b"the answer")
            with pytest.raises(NoRoom):
                await actor.commit(answers)
            assert await actor.begin_incarnation(replace(HEAD, epoch=2), HEAD)  # it starts again
            batch.change(actor.prefix + b"maps/m/1", None)
            batch.change(actor.prefix + b"answers/1", b"the answer")
            await actor.commit(batch)
            with pytest.raises(NoRoom):
                await records.decide(TransactionId("1"), Outcome.COMMIT)
            assert await records.decide(TransactionId("1"), Outcome.ABORT) is Outcome.ABORT
            deletion = [records.kv.op.delete("old")]
            put, decided = await asyncio.gather(  # in one frame
                records.kv.put("new", b"1"),
                records.decide(TransactionId("2"), Outcome.COMMIT, steps=deletion),
                return_exceptions=True,
            )
            assert (type(put), decided) == (NoRoom, Outcome.COMMIT)
            assert await records.abort_if_undecided(TransactionId("3")) is Outcome.ABORT

    run_async(story)


@pytest.mark.long
@pytest.mark.timeout(200)
def test_a_disk_that_three_members_filled_is_freed_through_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ended: list[int] = []  # members whose disk had no room at all
    monkeypatch.setattr(os, "_exit", ended.append)
    monkeypatch.setattr(run_async.__module__ + ".DEADLINE_S", 80.0)  # for the whole of it, twice

    async def fill(kv: AsyncKv, first: int) -> int:
        for number in count(first):
            try:
                await kv.put(f"{number % PARTS}/{number}", number.to_bytes(4) + os.urandom(50_000))
            except NoRoom:
                return number
        raise AssertionError("unreachable")

    async def story(disk: Path) -> None:
        async with local_cluster(disk) as members:
            members.root = lambda id: disk  # type: ignore[method-assign]  # one host
            await members.bootstrap()
            kv = AsyncKv(members.client())
            put = await fill(kv, 0)
            for part in range(PARTS - 1):
                deleted = await kv.delete_range(prefix=f"{part}/")  # waits for room by itself
                assert deleted == len(range(part, put, PARTS))
                await kv.compact((await kv.range(prefix="none")).revision)
            await wait_until(
                lambda: not any(members.status(id)["refuses_data"] for id in (1, 2, 3))
            )
            again = await fill(kv, put)
            assert again > put + put // 2
            for number in range(PARTS - 1, again, PARTS):
                value = await kv.get(f"{PARTS - 1}/{number}")
                assert value is not None
                assert value[:4] == number.to_bytes(4)
        assert ended == []

    with mounted(tmp_path / "disk", size_mib=600) as disk:
        run_async(lambda: story(disk))
