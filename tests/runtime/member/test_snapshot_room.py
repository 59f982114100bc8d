"""A snapshot never fills a disk: a member without room declines it, and keeps its old state."""

import os
import shutil
from pathlib import Path

import pytest

from raycons.config import KIB, MIB, MemberSettings
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import SnapshotMeta
from raycons.consensus.messages import SnapshotChunk
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.member.storage.log_size import LogSize, NeededLog
from raycons.runtime.member.storage.snapshot_room import RETRY_S, SnapshotRoom
from tests.conftest import mounted
from tests.safety.local_cluster import leave_ray_out, local_cluster, run_async
from tests.waiting import wait_until

from .test_catching_up import far_behind, from_piece, has_all

META = SnapshotMeta((1, 1), 0, Configuration((), 1), 0)


def admitted(room: SnapshotRoom, size_kib: int, announced_kib: int, now: float = 0.0) -> int:
    """How many KiB of a snapshot are staged."""
    for sequence in range(size_kib):
        if not room.admit(
            SnapshotChunk(1, 1, META, sequence, bytes(KIB), False, announced_kib * KIB), now
        ):
            return sequence
    return size_kib


@pytest.mark.parametrize(
    ("size_kib", "free_kib", "fits"), [(100, 120, True), (100, 119, False), (2, 4, True)]
)
def test_a_snapshot_needs_its_size_and_a_margin(size_kib: int, free_kib: int, fits: bool) -> None:
    room = SnapshotRoom()
    room.measured(free_kib * KIB, 20 * KIB)
    assert admitted(room, size_kib, size_kib) == size_kib * fits


def test_a_snapshot_of_unknown_size_is_abandoned_in_time_and_rarely_retried() -> None:
    room = SnapshotRoom()
    for now, free_kib, staged_kib in (
        (0, 60, 50),
        (1, 60, 0),
        (RETRY_S, 60, 50),
        (RETRY_S, 120, 100),
    ):
        room.measured(free_kib * KIB, 20 * KIB)
        assert admitted(room, 100, 0, now) == staged_kib


def test_a_member_whose_disk_fills_midway_discards_the_pieces_and_still_votes() -> None:
    world, follower, store = far_behind(8)
    world.loses = from_piece(20)
    engine = world.open(follower, store).engine
    engine.set_free_space(100 * MIB, 2 * MIB)
    world.run(0.5)
    assert store.size_bytes() > 2 * MIB
    engine.set_free_space(MIB, 2 * MIB)
    world.loses = lambda message: False
    world.run(1.0)
    assert store.size_bytes() < 10 * KIB

    world.crash(world.leader())
    world.run(2.0)
    assert engine.replica.leader == world.leader()
    engine.set_free_space(100 * MIB, 2 * MIB)
    world.run(1.0)
    assert has_all(world, follower)


@pytest.mark.parametrize("scarce", [False, True])
def test_a_sender_keeps_extra_log_only_while_its_own_disk_has_room(scarce: bool) -> None:
    size = LogSize(10 * MIB, MIB)
    size.note_flushed(9)
    size.set_disk_pressure(scarce=scarce)
    assert (size.truncation_point(9, NeededLog(1, 100 * MIB)) is not None) == scarce


@pytest.mark.usefixtures("processes")
def test_a_member_on_a_small_disk_stays_up_and_catches_up_once_there_is_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    leave_ray_out(monkeypatch)

    async def story() -> None:
        async with local_cluster(tmp_path, member=MemberSettings(log_limit_bytes=MIB)) as cluster:
            await cluster.bootstrap()
            cluster.members[3].faults.isolate(clients=True)
            kv = AsyncKv(cluster.client())
            for number in range(120):
                await kv.put(b"k%d" % number, os.urandom(MIB // 4))
            missed = cluster.status(1)["commit"]
            (disk / "other").write_bytes(bytes(shutil.disk_usage(disk).free - 20 * MIB))
            room = cluster.members[3].shell.engine._room
            await wait_until(lambda: room.missing_bytes(30 * MIB), "it measures the disk")
            cluster.members[3].faults.heal()
            await wait_until(lambda: cluster.status(3)["declines_snapshot"], "it declines")
            assert shutil.disk_usage(disk).free > 10 * MIB
            # Half as much again as the snapshot is enough.
            os.truncate(disk / "other", (disk / "other").stat().st_size - 25 * MIB)
            await wait_until(lambda: cluster.status(3)["applied"] >= missed, "it catches up")

    with mounted(tmp_path / "host-3", size_mib=160) as disk:
        run_async(story)
