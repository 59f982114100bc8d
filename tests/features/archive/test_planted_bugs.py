"""Two rules hold in code with asyncio or files, which the simulator does not run.

Each scenario here passes with the shipped code, and fails with a bug that is planted into it.
"""

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.recovery import FinishPrepared, Survey
from raycons.features.archive.core import format
from raycons.features.archive.core.claims import Superseded, check_claim, read_claims, write_claim
from raycons.features.archive.stores import folder
from raycons.features.archive.stores.folder import Folder
from raycons.features.once.handle import StepCall, StepResultStore
from raycons.features.transactions.other_clusters import OtherCluster
from raycons.features.transactions.records import TransactionRecords
from raycons.features.transactions.registration import CoordinatorRegistration
from raycons.features.transactions.resolver import RecoveryRounds
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.protocol import AwaitArchived, GetStatus, ReadLog, StatusReply
from raycons.runtime.state_machines.contract import VERSION
from raycons.selftest.mutants.patch import Patch
from tests.runtime.client.cluster import ADDRESSES, Cluster

# --- NFS remembers what is absent -----------------------------------------------------------------


class CachingHost:
    """Reads as a client of NFS does: it keeps each listing until it changes that directory."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._listings: dict[Path, list[os.DirEntry[str]]] = {}
        self._scandir, touch, read_bytes = os.scandir, Path.touch, Path.read_bytes

        def change(file: Path) -> None:
            touch(file)
            self._listings.pop(file.parent, None)

        def read(file: Path) -> bytes:
            if file.name not in (each.name for each in self._listing(file.parent)):
                raise FileNotFoundError(file)
            return read_bytes(file)

        patch.setattr(Path, "touch", change)
        patch.setattr(Path, "read_bytes", read)
        patch.setattr(os, "scandir", lambda at: contextlib.nullcontext(self._listing(at)))

    def _listing(self, directory: Path) -> list[os.DirEntry[str]]:
        if directory not in self._listings:
            self._listings[directory] = [*self._scandir(directory)]
        return self._listings[directory]


def claim(url: str, run: int) -> format.Claim:
    return format.Claim(
        version=format.VERSION,
        run=run,
        token=f"{run:x}",
        cluster="ml",
        uuid="uuid",
        url=url,
        since=1,
        hostname="host",
        made_at=0.0,
    )


async def check_finds_the_successor(bucket: Folder) -> bool:
    try:
        await check_claim(bucket, claim(bucket.url, 1))
    except Superseded:
        return True
    return False


async def listing_has_the_successor(bucket: Folder) -> bool:
    return (await read_claims(bucket)).next_run == 3


@pytest.mark.parametrize(
    ("looks", "function", "refresh"),
    [
        (check_finds_the_successor, Folder._read, "_refresh(file.parent)"),
        (listing_has_the_successor, folder._entries, "_refresh(folder)"),
    ],
    ids=["absent-claim-from-the-cache", "listing-from-the-cache"],
)
def test_a_host_with_a_cache_sees_the_claim_of_another(
    tmp_path: Path, looks: Callable[[Folder], Awaitable[bool]], function: Any, refresh: str
) -> None:
    async def sees(root: Path) -> bool:
        bucket = Folder(str(root))
        await write_claim(bucket, claim(bucket.url, 1))
        with pytest.MonkeyPatch.context() as patch:
            CachingHost(patch)
            assert not await looks(bucket)
            (root / format.claim_name(2)).write_bytes(format.encode_json(claim(bucket.url, 2)))
            return await looks(bucket)

    assert asyncio.run(sees(tmp_path / "shipped"))
    with Patch() as patch:
        patch.edit(function, refresh, "pass")
        assert not asyncio.run(sees(tmp_path / "mutant"))


# --- what leaves the cluster waits for the archive ------------------------------------------------

TRANSACTION = "transaction"


class LaggingCluster(Cluster):
    """A cluster whose archive gets only what somebody waits for."""

    def __init__(self) -> None:
        super().__init__()
        self.version, self.archived = VERSION, 0

    def carry_out(self, member: int, message: Any) -> Any:
        match message:
            case GetStatus(archive=ReadLog()):
                said = {"applied": self.index}
            case GetStatus(archive=AwaitArchived(index)):
                self.archived = max(self.archived, index)
                said = {"archived": self.archived}
            case _:
                return super().carry_out(member, message)
        return StatusReply(message.request, msgspec.msgpack.encode(said))


Leave = Callable[[], None]  # called at the moment when something leaves the cluster


async def step_returns(client: AsyncClient, leave: Leave) -> None:
    await StepResultStore(client).store("charge", StepCall(step_returns, {}), "paid", None, 0)
    leave()


async def step_of_another_program_returns(client: AsyncClient, leave: Leave) -> None:
    client.has_archive = False  # as if that program had died before the archive confirmed
    await StepResultStore(client).store("charge", StepCall(step_returns, {}), "paid", None, 0)
    client.has_archive = True
    assert await StepResultStore(client).find("charge", StepCall(step_returns, {})) is not None
    leave()


async def first_prepare(client: AsyncClient, leave: Leave) -> None:
    async def start_resolver() -> None: ...

    registration = CoordinatorRegistration(client, start_resolver)
    await registration.begin([], 30.0)
    leave()
    registration.unregister()


async def coordinator_commits(client: AsyncClient, leave: Leave) -> None:
    assert await TransactionRecords(client).decide(TRANSACTION, Outcome.COMMIT) is Outcome.COMMIT
    leave()


async def resolver_rolls_back(client: AsyncClient, leave: Leave) -> None:
    class Database:
        async def roll_back(self, name: str) -> None:
            leave()

    rounds = RecoveryRounds(client)
    rounds._reached["orders"] = b"", Database()
    outcome = await rounds.records.abort_if_undecided(TRANSACTION)
    await rounds._execute_step(Survey("", {}, {}), FinishPrepared("orders", "name", outcome))


async def participant_votes(client: AsyncClient, leave: Leave) -> None:
    participant = OtherCluster("other", client)
    participant.put("sold", b"1")
    await participant.prepare("name")
    leave()


async def participant_commits(client: AsyncClient, leave: Leave) -> None:
    await participant_votes(client, lambda: None)
    await OtherCluster("other", client).commit("name")
    leave()


WAITS = {
    step_returns: (StepResultStore.store, "await archived(self._client)"),
    step_of_another_program_returns: (StepResultStore.find, "await archived(self._client)"),
    first_prepare: (CoordinatorRegistration._announce, "await self.records.archived(timeout_s)"),
    coordinator_commits: (TransactionRecords.decide, "await self.archived(timeout_s)"),
    resolver_rolls_back: (RecoveryRounds._execute_step, "await self.records.archived(None)"),
    participant_votes: (OtherCluster.prepare, "await self._archived()"),
    participant_commits: (OtherCluster.commit, "await self._archived()"),
}


@pytest.mark.parametrize("scenario", WAITS, ids=lambda each: each.__name__)
def test_what_leaves_the_cluster_is_archived(
    scenario: Callable[[AsyncClient, Leave], Awaitable[None]],
) -> None:
    async def entries_at_risk() -> int:
        cluster, found = LaggingCluster(), list[int]()
        client = AsyncClient(cluster.transport, ADDRESSES)
        client.has_archive = True
        await scenario(client, lambda: found.append(cluster.index - cluster.archived))
        await client.close()
        (entries,) = found
        return entries

    assert asyncio.run(entries_at_risk()) == 0
    with Patch() as patch:
        patch.edit(*WAITS[scenario], "pass")
        assert asyncio.run(entries_at_risk()) > 0
