"""`status --verify` with real members and stores, without Ray."""

import asyncio
import contextlib
import os
import shutil
from pathlib import Path
from typing import Any

import psutil
import pytest

from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster import integrity_check
from raycons.runtime.cluster.integrity import IntegrityReport
from raycons.runtime.cluster.integrity_check import IntegrityCheck
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.settings import WINDOW, ClusterSettings
from raycons.runtime.cluster.status import summarize
from raycons.runtime.member.protocol import CheckStore
from raycons.runtime.state_machines.contract import VERSION
from tests.waiting import wait_until

from .local_cluster import CLUSTER, SECRET, UUID, LocalCluster, local_cluster, run_async
from .process_cluster import Process, connect, found

pytestmark = pytest.mark.usefixtures("processes")


async def verify(members: LocalCluster) -> IntegrityReport:
    return await verify_through({id: members.client(only_member=id) for id in members.members})


async def verify_through(
    clients: dict[int, AsyncClient], protocol: Any = "raft"
) -> IntegrityReport:
    settings = ClusterSettings(protocol=protocol)
    spec = ClusterSpec(name=CLUSTER, uuid=UUID, secret=SECRET, settings=settings)
    status = summarize(spec, {id: await each.inspect(id) for id, each in clients.items()}, ())

    async def inspect(id: int, **asked: Any) -> dict[str, Any]:
        return await clients[id].inspect(id, **asked)

    return await IntegrityCheck(status, inspect).run(600)


async def write(members: LocalCluster, value: bytes, count: int) -> None:
    client = members.client()
    for _ in range(count):
        await AsyncKv(client).put("key", value)
    await client.close()


@pytest.mark.parametrize("later_writes", [1, 50], ids=["a shorter log", "a longer log"])
def test_a_member_that_returns_from_an_image_causes_a_disagreement(
    tmp_path: Path, later_writes: int
) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path, protocol="multipaxos") as members:
            made = [await members.open(id).create_store() for id in (1, 2, 3)]
            peers = tuple(Peer(each.id, each.nonce, Role.VOTER, host=each.host) for each in made)
            for member in members.members.values():
                await member.bootstrap(Configuration(peers, 4, window=WINDOW, version=VERSION), {})
            members.share_addresses()
            await write(members, b"old", 1)
            shutil.copytree(members.store_path(2), tmp_path / "image")
            await members.stop(3)
            await write(members, b"new", 20)
            await wait_until(lambda: members.status(1)["applied"] > 20)
            for id in (1, 2):
                await members.stop(id)
            shutil.rmtree(members.store_path(2))
            shutil.move(tmp_path / "image", members.store_path(2))
            for id in (2, 3):
                await members.reopen(id)
            await write(members, b"later", later_writes)
            await members.reopen(1)
            await wait_until(lambda: members.status(1)["leader"])
            report = await verify(members)
            assert (report.disagreement, report.damaged) == (((1,), (2, 3)), ()), report
            assert {members.status(id)["state"] for id in (1, 2, 3)} == {"serving"}

    run_async(story)


def test_a_majority_that_returns_from_images_does_not_pass_after_more_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap()
            await write(members, b"old", 1)
            for id in (2, 3):
                shutil.copytree(members.store_path(id), tmp_path / f"image-{id}")
            for id in (2, 3):
                await members.stop(id)
                await members.reopen(id)
                await members.connected(1, id)
            await write(members, b"lost", 1)
            for id in (1, 2, 3):
                await members.stop(id)
            for id in (2, 3):
                shutil.rmtree(members.store_path(id))
                shutil.move(tmp_path / f"image-{id}", members.store_path(id))
                await members.reopen(id)
            await write(members, b"later", 20)
            await members.reopen(1)
            await wait_until(lambda: len(members.status(1)["rejects"]) == 2)
            report = await verify(members)
            assert (report.ok, report.unfinished) == (False, (1,)), report
            assert "replica 1 against replicas 2 and 3" in report.advice[0]

    monkeypatch.setattr(integrity_check, "CATCH_UP_S", 1.0)
    run_async(story)


ROLES = (Duty.PROPOSER, Duty.ACCEPTOR, Duty.REPLICA, Duty.REPLICA)
# The protocol, the roles, and the results; replica 2 has a flipped bit.
FORMS = {
    "caspaxos": ("caspaxos", (), ["intact", "damaged", "intact"], []),
    "roles": ("multipaxos", ROLES, ["intact", "damaged", "intact", "intact"], [3, 4]),
}


@pytest.mark.long
@pytest.mark.parametrize("form", FORMS)
def test_who_reads_and_who_compares(tmp_path: Path, form: str) -> None:
    protocol, duties, stores, agreeing = FORMS[form]
    members = [Process(tmp_path, id + 1, protocol=protocol) for id in range(len(stores))]

    async def story() -> None:
        async with contextlib.AsyncExitStack() as stack:
            for member in members:
                stack.push_async_callback(member.kill)
            addresses = await found(members, version=6, duties=duties)
            clients = {id: connect({id: at}) for id, at in addresses.items()}
            writer = connect({id: at for id, at in addresses.items() if not duties or id > 2})
            for client in (writer, *clients.values()):
                stack.push_async_callback(client.close)
            await AsyncKv(writer).put("key", b"value")
            with (tmp_path / CLUSTER / "replica-2/db/wal/1").open("r+b") as segment:
                os.pwrite(segment.fileno(), bytes([segment.read(41)[40] ^ 1]), 40)
            report = await verify_through(clients, protocol)
            assert [each.store for each in report.members] == stores, report
            assert [each.id for each in report.members if each.comparison == "agrees"] == agreeing
            assert report.ok == (form == "0.7.0")
            assert (await members[1].ask("status"))["state"] == "serving"

    asyncio.run(story())


def test_a_changed_identity_is_damage(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            file = members.store_path(1) / "identity.json"
            file.write_text(file.read_text().replace(CLUSTER, "prof"))
            [member] = (await verify(members)).members
            assert (member.store, member.reason) == ("damaged", f"{file} has changed")

    run_async(story)


def test_a_check_ends_with_its_client(tmp_path: Path) -> None:
    def children() -> list[psutil.Process]:
        return [child for child in psutil.Process().children() if child not in others]

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            # Reading this file blocks, as a hung disk would.
            (file := members.store_path(1) / "identity.json").unlink()
            os.mkfifo(file)
            client = members.client()
            assert (await client.inspect(1, verify=CheckStore()))["check"] == "running"
            await wait_until(children)
            await write(members, b"meanwhile", 1)
            await client.close()
            await wait_until(lambda: not children())

    others = psutil.Process().children()
    run_async(story)
