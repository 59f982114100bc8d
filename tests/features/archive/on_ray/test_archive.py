"""Clusters with an archive, as programs use them."""

import asyncio
import contextlib
import os
import pickle
import re
import shutil
import time
from pathlib import Path
from typing import Any

import pytest
import ray
from msgspec.structs import replace

import raycons
from raycons import aio
from raycons.config import MIB
from raycons.features.archive.core import format
from raycons.features.archive.running.actor import archiver_name
from raycons.runtime.client import syncing
from raycons.runtime.member.ray_support.naming import NAMESPACE
from raycons.runtime.system.processes import has_ended
from tests.disks import lose_store
from tests.features.archive.on_ray.losses import away, kill_everything, lose_everything
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.runtime.cluster.test_metrics import published
from tests.waiting import eventually

Capture = pytest.CaptureFixture[str]


def said(capsys: Capture) -> str:
    return "".join(line for line in capsys.readouterr().err.splitlines() if "raycons: " in line)


def claim_as_another(archive: Path, run: int) -> None:
    before = format.decode_claim((archive / format.claim_name(run - 1)).read_bytes(), "", run - 1)
    claim = replace(before, run=run, token="1f", hostname="another-host")
    (archive / format.claim_name(run)).write_bytes(format.encode_json(claim))


def test_a_cluster_continues_from_its_archive_when_all_its_disks_are_gone(
    cluster_factory: ClusterFactory, archive: Path, capsys: Capture
) -> None:
    first = cluster_factory.start(archive=archive, replicas=1)
    assert f"was created, with the archive {archive}" in said(capsys)
    first.kv().put("kept", b"1")
    first.queue("mails").put("hello")
    stored_handle, secret = pickle.dumps(first), first._cluster.cluster_spec.secret
    assert first.once("charge", lambda: "paid") == "paid"  # waits for the archive by itself
    assert not any(secret in each.read_bytes() for each in archive.glob("*/*"))
    with away(archive):
        first.kv().put("lost", b"1")
        with first.lock("report") as lock:
            token = lock.token
        ticket = first.queue("mails").put("lost")
        lose_everything(cluster_factory)

    now_us = time.time_ns() // 1000  # above the tokens of any cluster that was restored before
    second = cluster_factory.start(archive=archive, replicas=3)
    assert f"continued from the archive {archive}, as of 20" in said(capsys)
    assert (second.uuid, len(second.members())) == (first.uuid, 3)
    assert (second.kv().get("kept"), second.kv().get("lost")) == (b"1", None)
    assert second.once("charge", lambda: "twice") == "paid"
    with second.queue("mails").take(timeout=10) as item:
        assert item.value == "hello"
    with second.lock("report") as lock:
        assert lock.token > now_us > token
    assert second.queue("mails").put("new").id > ticket.id
    assert pickle.loads(stored_handle).kv().get("kept") == b"1"
    with pytest.raises(raycons.ClusterLost, match="has resumed from its archive"):
        first.sync()  # must not confirm the write that was lost

    second.kv().put("last", b"2")
    raycons.stop(cluster_factory.name)
    copy = f"{cluster_factory.name}-copy"
    try:
        with raycons.restore(archive, copy, replicas=1, path=cluster_factory.root) as restored:
            assert (restored.kv().get("last"), restored.status().archive) == (b"2", None)
            assert restored.uuid != first.uuid
    finally:
        raycons.stop(copy, destroy=True)
    raycons.stop(cluster_factory.name, destroy=True)
    assert [each.name for each in archive.iterdir()] == ["claims"]
    assert b'"destroyed": true' in (archive / format.claim_name(3)).read_bytes()


def test_an_archive_that_is_away_stops_writes_later_and_a_successor_stops_all_for_good(
    cluster_factory: ClusterFactory, archive: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(syncing, "ASK_S", 1.0)
    cluster = cluster_factory.start(replicas=1)
    kv = cluster.kv()
    kv.put("before", b"1")
    cluster.sync()  # without an archive, at once
    cluster_factory.start(archive=raycons.ArchiveSettings(str(archive), max_lag=5))
    assert "resumed from its disks" in said(capsys)
    runs: list[str] = []

    def step() -> str:
        return cluster.once("mail", lambda: runs.append("ran") or "sent")

    with away(archive):
        kv.put("meanwhile", b"1")
        with pytest.raises(raycons.ArchiveError, match="before the cluster stopped writing"):
            step()
        with pytest.raises(
            raycons.ArchiveError, match=r"did not confirm.*(No such file|is missing)"
        ) as raised:
            cluster.sync(timeout=0.5)
        assert isinstance(raised.value, TimeoutError)
        assert str(archive) in cluster.status().archive.trouble
        with pytest.raises(raycons.Unavailable, match="accepts no writes while its archive"):
            kv.put("refused", b"1", timeout=0.3)
        assert kv.get("meanwhile") == b"1"
    cluster.sync()
    assert (step(), runs) == ("sent", ["ran"])

    kv.put("after", b"1")
    claim_as_another(archive, 2)
    kv.put("too late", b"1")
    for call in (cluster.sync, lambda: raycons.connect(cluster_factory.name).kv().get("after")):
        with pytest.raises(raycons.ClusterLost, match="permanently: a program on another-host"):
            call()
    with pytest.raises(raycons.ArchiveHeld, match="on another-host"):
        cluster_factory.start(archive=archive, timeout=1)
    with pytest.warns(UserWarning, match="permanently: a program on another-host"):
        raycons.stop(cluster_factory.name)
    with pytest.warns(UserWarning, match="is kept"):
        raycons.stop(cluster_factory.name, destroy=True)
    assert list(archive.glob("*/snapshot-*"))


@pytest.mark.long
@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"protocol": "multipaxos"},
        {"protocol": "multipaxos", "roles": raycons.Roles(proposers=1, proxies=1, replicas=1)},
        {"transport": "actor"},
        {"storage": "memory"},
    ],
    ids=str,
)
def test_every_kind_of_cluster_with_a_log_continues_as_that_kind(
    cluster_factory: ClusterFactory, archive: Path, settings: dict[str, Any]
) -> None:
    async def write(value: bytes, **settings: Any) -> tuple[bytes | None, str, str, int]:
        starting = aio.start(
            cluster_factory.name, path=cluster_factory.root, archive=archive, **settings
        )
        async with await starting as cluster:
            before, status = await cluster.kv().get("key"), await cluster.status()
            await cluster.kv().put("key", value)
            await cluster.sync()
            return before, status.protocol, status.transport, len(status.replicas)

    _, *kind = asyncio.run(write(b"1", **settings))
    lose_everything(cluster_factory)
    assert asyncio.run(write(b"2")) == (b"1", *kind)


def test_disks_are_used_only_if_they_have_all_that_is_archived(
    cluster_factory: ClusterFactory, archive: Path, tmp_path: Path, capsys: Capture
) -> None:
    store, image = cluster_factory.store(1), tmp_path / "image"
    cluster_factory.start(archive=archive, replicas=1).kv().put("a", b"1")
    raycons.stop(cluster_factory.name)
    shutil.copytree(store, image)
    with away(archive), pytest.raises(raycons.ArchiveError, match="not mounted"):
        cluster_factory.start()
    cluster = cluster_factory.start()  # it keeps its archive
    assert "resumed from its disks" in said(capsys)
    assert not list(archive.glob("000002/snapshot-*"))
    cluster.kv().put("b", b"2")
    cluster.sync()
    kill_everything(cluster_factory)
    shutil.rmtree(store)
    image.rename(store)  # yesterday's snapshot of the volume, which looks whole
    kv = cluster_factory.start(archive=archive).kv()
    assert "continued from the archive" in said(capsys)
    assert (kv.get("a"), kv.get("b")) == (b"1", b"2")
    assert len(list(store.parent.glob("set-aside/replica-1-*/db"))) == 1


@pytest.mark.long
def test_a_minority_of_the_disks_is_set_aside_and_durable_actors_start_again(
    cluster_factory: ClusterFactory, archive: Path
) -> None:
    cluster = cluster_factory.start(archive=archive)

    @raycons.durable
    class Counter:
        def __init__(self) -> None:
            self.count = 0

        def add(self) -> int:
            self.count += 1
            return self.count

    counter = Counter.options(cluster=cluster.name, name="counter").remote()
    assert ray.get(counter.add.remote()) == 1
    cluster.sync()
    for id in (1, 2):  # with Ray, the supervisor and the archiver still there
        lose_store(cluster_factory.store(id))
        ray.kill(ray.get_actor(f"{cluster.name}/replica-{id}", NAMESPACE), no_restart=False)
    eventually(lambda: cluster.status().tolerates < 0, within_s=30, what="no quorum")
    cluster_factory.start(archive=archive)
    assert list(cluster_factory.store(3).parent.glob("set-aside/replica-3-*"))
    names = lambda: [each["name"] for each in ray.util.list_named_actors(True)]  # noqa: E731
    eventually(lambda: any("counter" in name for name in names()), within_s=30, what="it starts")
    counter = Counter.options(cluster=cluster.name, name="counter").remote()
    assert ray.get(counter.add.remote()) == 2


@pytest.mark.long
def test_a_restarted_archiver_and_new_members_go_on_with_the_run(
    cluster_factory: ClusterFactory, archive: Path
) -> None:
    cluster = cluster_factory.start(archive=archive, replicas=1)
    ray.kill(ray.get_actor(archiver_name(cluster.name), NAMESPACE), no_restart=False)
    cluster.kv().put("a", b"1")
    cluster.sync()
    cluster.transfer_leader(new := cluster.add_member())
    cluster.remove_member(1)
    cluster.kv().put("b", b"2")
    cluster.sync()
    pid = cluster.status().replica(new).pid
    ray.kill(ray.get_actor(f"{cluster.name}/replica-{new}", NAMESPACE), no_restart=False)
    eventually(lambda: has_ended(pid))  # `ray.kill` does not wait
    cluster.kv().put("c", b"3", timeout=30)
    cluster.sync()
    assert cluster.status().archive.run == 1
    lose_everything(cluster_factory)
    assert len(cluster_factory.start(archive=archive).kv().range(prefix="")) == 3


@pytest.mark.long  # Ray publishes every ten seconds
def test_the_lag_and_its_cause_reach_rays_endpoint(
    cluster_factory: ClusterFactory, archive: Path
) -> None:
    cluster = cluster_factory.start(archive=archive, replicas=1)

    def value(name: str, label: str = "") -> float:
        labels = rf'[^}}]*{label}[^}}]*cluster="{cluster.name}"[^}}]*'
        pattern = rf"^ray_raycons_archive_{name}\{{{labels}\}} (\S+)$"
        return sum(map(float, re.findall(pattern, published(), re.MULTILINE)))

    with away(archive):
        cluster.kv().put("a", b"1")
        eventually(lambda: value("lag_s") > 5, within_s=60, what="the lag")
        cause = 'cause="[^"]*(?:No such file|is missing)[^"]*"'
        eventually(lambda: value("trouble", cause) == 1, within_s=60, what="its cause")
    eventually(lambda: 0 < value("lag_s") < 5 and not value("trouble"), within_s=60, what="the end")


def size_mib(archive: Path) -> float:
    size_bytes = 0
    for file in archive.glob("*/*"):
        with contextlib.suppress(FileNotFoundError):
            size_bytes += file.stat().st_size
    return size_bytes / MIB


@pytest.mark.long
def test_the_archive_stays_within_three_times_the_data_while_that_changes_and_shrinks(
    cluster_factory: ClusterFactory, archive: Path
) -> None:
    cluster = cluster_factory.start(archive=archive, replicas=1)
    kv = cluster.kv()

    def write(data_mib: int) -> int:
        return max(kv.put(f"key/{n}", os.urandom(MIB // 4)) for n in range(4 * data_mib))

    def settles(revision: int, limit_mib: int) -> None:
        kv.compact(revision)
        cluster.sync()
        eventually(lambda: size_mib(archive) <= limit_mib, within_s=60, what=f"{limit_mib} MiB")

    for _ in range(6):
        settles(write(32), 3 * 32 + 20)
    settles(write(256), 3 * 256 + 20)
    assert size_mib(archive) > 256
    kv.delete_range(prefix="key/")
    settles(kv.put("last", b""), 128)  # a store does not free small amounts


@pytest.mark.long
def test_no_mistake_starts_an_empty_cluster(cluster_factory: ClusterFactory, archive: Path) -> None:
    def refused(match: str, address: object = archive) -> None:
        with pytest.raises(raycons.ArchiveError, match=match):
            cluster_factory.start(archive=address)
        assert not cluster_factory.store(1).exists()

    cluster_factory.start(archive=archive, replicas=1).kv().put("a", b"1")
    raycons.stop(cluster_factory.name)
    lose_everything(cluster_factory)
    refused("volume mounted", archive.parent / "unmounted" / "ml")
    with pytest.raises(raycons.ArchiveError, match="belongs to cluster"):
        raycons.start("another", archive=archive)
    for file in (next(archive.glob("*/snapshot-*")), next(archive.glob("*/log-*"))):
        whole = file.read_bytes()
        file.write_bytes(whole[:-9] + b"?" + whole[-8:])
        refused(f"{file.name} does not match its checksum")
        file.write_bytes(whole)
    moved = shutil.copytree(archive, archive.with_name("moved"))
    refused("moved=True", moved)
    cluster = cluster_factory.start(archive=raycons.ArchiveSettings(str(moved), moved=True))
    assert cluster.kv().get("a") == b"1"
    lose_everything(cluster_factory)
    refused(f"has moved to {moved}")
    raycons.stop(cluster_factory.name, destroy=True, archive=moved)
    again = cluster_factory.start(archive=moved, replicas=1)
    assert again.uuid != cluster.uuid and again.kv().get("a") is None
