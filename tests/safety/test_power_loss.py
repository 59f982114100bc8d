"""A start after a power failure has the settings that it needs, if necessary from the stores."""

import os
import shutil
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raycons.config import Roles
from raycons.consensus.configuration import Configuration, Peer, Role, duties
from raycons.consensus.shapes import Rows, Shape, Sizes, renumbered
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.cluster.hosts import encode_settings, look_here
from raycons.runtime.cluster.markers import ClusterMarker, read_marker, write_marker
from raycons.runtime.cluster.settings import BOUND_TO_DATA, ClusterSettings, differences
from raycons.runtime.cluster.supervision.lost_settings import origins_here, settings_from_origin
from raycons.runtime.member.opening import bootstrap
from raycons.runtime.member.origin import StoreOrigin, read_origin
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.store.directory import DATABASE, SETTINGS
from raycons.runtime.store.memory import MemoryStore

from .local_cluster import CLUSTER, UUID, local_cluster, run_async


class Power:
    """Remembers what was synced; when it fails, files and names that were not are gone.

    RocksDB syncs by calls of its own, so what lies in its directories stays.
    """

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._synced: dict[int, object] = {}  # by inode: a file's size and time, a directory's list
        for name in ("fsync", "fdatasync"):
            patch.setattr(os, name, self._watched(getattr(os, name)))

    def _watched(self, sync: Callable[[int], None]) -> Callable[[int], None]:
        def watched(descriptor: int) -> None:
            sync(descriptor)
            self._synced[os.fstat(descriptor).st_ino] = _content(descriptor)

        return watched

    def fail(self, place: Path) -> None:
        """Leave of `place` what the disk holds for certain."""
        listed: Any = self._synced.get(place.stat().st_ino, {})
        for path in place.iterdir():
            if listed.get(path.name) != path.stat().st_ino:
                shutil.rmtree(path) if path.is_dir() else path.unlink()
            elif path.is_dir():
                if path.name != DATABASE:
                    self.fail(path)
            elif self._synced.get(path.stat().st_ino) != _content(path):
                os.truncate(path, 0)


def _content(place: int | Path) -> object:
    status = os.stat(place)
    if stat.S_ISDIR(status.st_mode):
        return {entry.name: entry.inode() for entry in os.scandir(place)}
    return status.st_size, status.st_mtime_ns


@pytest.mark.slow
def test_a_cluster_outlives_a_power_loss_right_after_its_first_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    power = Power(monkeypatch)
    home = tmp_path / "new" / "home"
    monkeypatch.setenv("RAYCONS_HOME", str(home))
    settings = ClusterSettings(replicas=1)
    marker = ClusterMarker(name=CLUSTER, uuid=UUID)

    async def before() -> None:
        async with local_cluster(tmp_path, settings=encode_settings(settings)) as members:
            await members.bootstrap([1])
            assert write_marker(marker) == ""
            await AsyncKv(members.client()).put(b"a", b"1")

    async def after() -> None:
        async with local_cluster(tmp_path) as members:
            await members.reopen(1)
            assert await AsyncKv(members.client()).get(b"a") == b"1"

    run_async(before)
    power.fail(tmp_path)
    assert read_marker(CLUSTER) == marker
    (store,) = look_here(CLUSTER, str(tmp_path / "host-1"), "n1").stores
    assert store.settings == settings
    run_async(after)


@pytest.mark.slow
def test_a_member_writes_lost_settings_again(tmp_path: Path) -> None:
    settings = encode_settings(ClusterSettings(replicas=1))

    async def story() -> None:
        async with local_cluster(tmp_path, settings=settings) as members:
            await members.bootstrap([1])
            file = members.store_path(1) / SETTINGS
            for lost in (b"", bytes(100)):  # ext4 leaves the one, xfs the other
                await members.stop(1)
                file.write_bytes(lost)
                await members.reopen(1)
                assert file.read_bytes() == settings

    run_async(story)


ASKED = ClusterSettings()
ROLES = Roles(proposers=2, proxies=1, acceptors=3, replicas=2)


@pytest.mark.parametrize(
    "settings",
    [
        ClusterSettings(),
        ClusterSettings(replicas=5, reads="lease"),
        ClusterSettings(replicas=4, protocol="multipaxos", quorums=Sizes(3, 2)),
        ClusterSettings(protocol="multipaxos", roles=ROLES),
        ClusterSettings(
            protocol="multipaxos", roles=Roles(acceptors=4), quorums=Rows(((1, 3), (2, 4)))
        ),
        ClusterSettings(replicas=4, protocol="caspaxos", quorums=Rows(((1, 2), (3, 4)))),
    ],
    ids=lambda settings: f"{settings.protocol}-{settings.replicas}",
)
def test_settings_are_rebuilt_from_the_records_of_a_store(settings: ClusterSettings) -> None:
    store = MemoryStore()
    assert read_origin(store) is None
    founders = enumerate(duties(settings.roles, settings.replicas), 1)
    peers = tuple(
        Peer(id, 7, Role.VOTER if duty.accepts else Role.LEARNER, duty=duty)
        for id, duty in founders
    )
    configuration = Configuration(
        peers,
        len(peers) + 1,
        lease_s=settings.lease_s,
        window=settings.window,
        shape=renumbered(settings.quorums, [peer.id for peer in peers if peer.duty.accepts]),
    )
    bootstrap(store, GROUP, 1, 7, configuration, settings.protocol, peers[0].duty)
    origin = read_origin(store)
    assert origin is not None
    rebuilt = settings_from_origin(origin, ASKED)
    assert differences(rebuilt, settings, BOUND_TO_DATA) == ""


@pytest.mark.parametrize(("shape", "known"), [(Rows(((1, 2), (3, 4))), True), (Sizes(3, 2), False)])
def test_quorums_that_name_replaced_members_are_as_asked_for(shape: Shape, known: bool) -> None:
    peers = tuple(Peer(id, 7, Role.VOTER) for id in (1, 3, 4, 5))
    now = Configuration(peers, 6, shape=Rows(((1, 5), (3, 4))))
    asked = ClusterSettings(replicas=4, protocol="multipaxos", quorums=shape)
    rebuilt = settings_from_origin(StoreOrigin("multipaxos", 9, now), asked)
    assert (rebuilt.quorums == shape) is known


@pytest.mark.slow
def test_a_store_that_is_held_says_so_and_the_others_speak(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            root = str(members.root(1))
            (held,) = origins_here(CLUSTER, root, UUID, "n1")
            assert "held by process" in str(held)
            await members.stop(1)
            (origin,) = origins_here(CLUSTER, root, UUID, "n1")
            assert isinstance(origin, StoreOrigin)
            assert origin.configuration.voters == {1}
            assert origins_here(CLUSTER, root, "another", "n1") == []

    run_async(story)
