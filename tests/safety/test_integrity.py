"""`status --verify` with real members and stores, without Ray."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import Any

import psutil
import pytest

from raycons.cluster.integrity import IntegrityReport
from raycons.cluster.integrity_check import IntegrityCheck
from raycons.cluster.member_actors import ClusterSpec
from raycons.cluster.settings import WINDOW, ClusterSettings
from raycons.cluster.status import summarize
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.kv.handle import AsyncKv
from raycons.machines.contract import VERSION
from raycons.member.protocol import CheckStore
from tests.waiting import wait_until

from .local_cluster import CLUSTER, SECRET, UUID, LocalCluster, local_cluster, run_async

pytestmark = pytest.mark.usefixtures("processes")


async def verify(members: LocalCluster) -> IntegrityReport:
    spec = ClusterSpec(name=CLUSTER, uuid=UUID, secret=SECRET, settings=ClusterSettings())
    status = summarize(spec, {id: members.status(id) for id in members.members}, ())
    clients = {id: members.client(only_member=id) for id in members.members}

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
