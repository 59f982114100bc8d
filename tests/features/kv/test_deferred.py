"""Operations that members carry out after they have answered."""

import asyncio
from typing import Any

import pytest

from raycons.errors import OutcomeUnknown
from raycons.features.jobs.maps.storage.catalogue import NAMES, BatchCatalog
from raycons.features.jobs.maps.storage.keys import DATA
from raycons.features.kv import deferred
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.protocol import AWAITED, Read
from raycons.runtime.state_machines.contract import VERSION, Command
from raycons.runtime.state_machines.kv import KeyValueMachine, KeyValueSettings
from raycons.runtime.state_machines.kv.keys import BULK
from raycons.runtime.state_machines.sessions.table import SessionTable
from tests.runtime.client.cluster import ADDRESSES, Cluster
from tests.runtime.state_machines.dict_state import DictState


class WorkingCluster(Cluster):
    """Its leader proposes what is due before it answers."""

    def __init__(self) -> None:
        super().__init__()
        state = DictState()
        limits = KeyValueSettings(short_range=3, carried_records=4)
        self.machine = SessionTable(KeyValueMachine(state, limits), state)
        self.machine.load()

    def carry_out(self, member: int, message: Any) -> Any:
        due = self.machine.due_command(0)
        if due is not None:
            self.index += 1
            self.machine.apply(Command(self.index, self.term, 0, self.version, due))
        return super().carry_out(member, message)


@pytest.mark.parametrize("version", [1, VERSION])
def test_the_number_of_deleted_keys_and_what_was_set_since(version: int) -> None:
    async def use() -> None:
        cluster = WorkingCluster()
        cluster.version = version
        client = AsyncClient(cluster.transport, ADDRESSES)
        kv = AsyncKv(client)
        for number in range(30):
            await kv.put(f"k{number:02}", b"old")
        deleting = asyncio.create_task(kv.delete_range(prefix="k"))
        while await kv.get("k20") is not None:  # noqa: ASYNC110 - each turn is progress
            await asyncio.sleep(0)
        assert len(await kv.range(prefix="k")) == 0
        await kv.put("k20", b"new")
        assert await deleting == 30
        assert [entry.value for entry in await kv.range(prefix="k")] == [b"new"]
        for number in range(9):
            await kv.put(f"k{number:02}", b"old")
        txn = kv.txn().then(kv.op.put("m", b"1"), kv.op.delete_range(prefix="k"))
        done = await txn.commit()
        assert done.results == (done.revision, 10)
        await client.close()

    asyncio.run(use())


class FullCluster(Cluster):
    """Its members have no room to remove the records of a long range."""

    def __init__(self, answers: bool) -> None:
        super().__init__()
        self.version = VERSION
        self.answers = answers  # whether it answers that it has counted nothing

    def carry_out(self, member: int, message: Any) -> Any:
        if isinstance(message, Read) and message.level == AWAITED and not self.answers:
            return None
        return super().carry_out(member, message)


@pytest.mark.parametrize(("answers", "timeout"), [(True, None), (False, 0.05)])
def test_a_deletion_does_not_wait_for_its_number_for_ever(
    answers: bool, timeout: float | None
) -> None:
    async def use() -> None:
        client = AsyncClient(FullCluster(answers).transport, ADDRESSES)
        kv = AsyncKv(client)
        await kv.put("k", bytes(300_000))
        async with asyncio.timeout(20):
            with pytest.raises(OutcomeUnknown, match="deleted, but their number is unknown"):
                await kv.delete_range(prefix="k", timeout=timeout)
        assert await kv.get("k") is None
        await client.close()

    asyncio.run(use())


@pytest.mark.slow
def test_a_deletion_asks_for_its_number_until_its_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    class Silent(WorkingCluster):
        ignored = 0

        def carry_out(self, member: int, message: Any) -> Any:
            if isinstance(message, Read) and message.level == AWAITED and self.ignored < 3:
                self.ignored += 1
                return None
            return super().carry_out(member, message)

    async def use() -> None:
        cluster = Silent()
        cluster.version = VERSION
        client = AsyncClient(cluster.transport, ADDRESSES)
        kv = AsyncKv(client)
        await kv.put("k", bytes(300_000))
        assert await kv.delete_range(prefix="k", timeout=100) == 1
        await client.close()

    monkeypatch.setattr(deferred, "QUESTION_S", 0.05)
    asyncio.run(use())


def test_the_deletion_of_a_batch_does_not_wait_for_its_space() -> None:
    async def use() -> None:
        client = AsyncClient(FullCluster(answers=False).transport, ADDRESSES)
        kv = AsyncKv(client)
        await kv.put(NAMES + b"large", b"id")
        await kv.put(DATA + b"id/out/0", bytes(300_000))
        assert DATA == BULK, "the state machine recognizes the data of batches by their keys"
        assert await BatchCatalog(client).delete("large", "id")
        assert not await kv.range(prefix="")
        assert not await BatchCatalog(client).delete("large", "id")
        await client.close()

    asyncio.run(use())


def test_long_transactions_do_not_share_a_frame() -> None:
    async def use() -> None:
        cluster = WorkingCluster()
        cluster.version = VERSION
        client = AsyncClient(cluster.transport, ADDRESSES)
        kv = AsyncKv(client)
        await kv.put("a", b"")
        before = cluster.commands
        value = bytes(client.settings.max_frame_bytes // 1000)
        puts = [[kv.op.put(f"{number}/{key}", value) for key in range(1001)] for number in (1, 2)]
        await asyncio.gather(*(kv.txn().then(*steps).commit() for steps in puts))
        assert cluster.commands == before + 2
        await client.close()

    asyncio.run(use())
