"""Runs of the shipped archiver in virtual time: what it asks of the bucket, and when."""

from collections import Counter

import msgspec
import pytest
from msgspec.structs import replace

from raycons.errors import ArchiveError, Unavailable
from raycons.features.archive.core.claims import SILENCE_S
from raycons.features.archive.core.format import Heartbeat, claim_name, heartbeat_name
from raycons.features.archive.core.takeover import mark_moved
from raycons.lab.simulation.world import World
from raycons.runtime.member.protocol import BackupChunk
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.member.storage.layout import EMPTY
from raycons.runtime.state_machines.kv.coordination import RenewLeases
from raycons.runtime.state_machines.sessions.commands import Execute, KeepAlive
from raycons.selftest.simulation.archive.auditor import Auditor
from raycons.selftest.simulation.archive.bucket import Objects, SimulatedBucket
from raycons.selftest.simulation.archive.disks import SimulatedDisks
from raycons.selftest.simulation.archive.sites import SLOW_HOSTS_S, Site
from raycons.selftest.simulation.campaign import simulate


class Sites:
    """Two sites without faults."""

    def __init__(self) -> None:
        self.world, self.events, auditor = World(1), Counter[str](), Auditor()
        self.objects = Objects(lambda: self.events.update(["write"]))
        self.first, self.second = (
            Site(
                id,
                self.world,
                SimulatedBucket(self.objects, self.world, id, Counter()),
                auditor,
                self.events,
            )
            for id in (1, 2)
        )

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def seconds_to_start(self, site: Site) -> float:
        began = self.world.now
        site.submit()
        self.world.run(began + 60, lambda: site.claim is not None or not site.archivers)
        return self.world.now - began

    def said(self) -> str:
        return "\n".join(self.world.event_log())


@pytest.mark.slow
def test_a_campaign_breaks_nothing() -> None:
    campaign = simulate("archive", seeds=8)
    assert campaign.violations == []
    assert all(campaign.coverage[each] for each in ("continued", "resumed", "superseded"))


@pytest.mark.long
def test_a_long_campaign_reaches_every_event_and_breaks_nothing() -> None:
    campaign = simulate("archive", seeds=150)
    assert (campaign.violations, campaign.never_reached) == ([], [])


def test_a_second_cluster_waits_while_the_first_lives_and_briefly_after_its_crash() -> None:
    sites = Sites()
    sites.seconds_to_start(sites.first)
    sites.first._clients.crash()  # so only heartbeats show that it lives
    sites.seconds_to_start(sites.second)
    assert "cluster 'sim' runs on site 1" in sites.said()
    assert claim_name(2) not in sites.objects.contents
    sites.first.crash()
    assert SILENCE_S < sites.seconds_to_start(sites.second) < 30
    sites.second.stop(destroys=False)
    sites.run(2)
    assert sites.seconds_to_start(sites.first) < 4
    assert sites.events["continued"] == 2


@pytest.mark.parametrize("returning", ["none", "the majority", "all"])
def test_after_a_crash_the_waits_for_the_owner_and_for_slow_hosts_overlap(returning: str) -> None:
    sites = Sites()
    site = sites.first
    sites.seconds_to_start(site)
    sites.run(3)
    site.crash()
    disks = site.disks
    if returning == "all":
        site.disks = None
        sites.world.after(10, lambda _: setattr(site, "disks", disks))
    else:
        disks.is_whole = False
        sites.world.after(10, lambda _: setattr(disks, "is_whole", returning != "none"))
    assert SILENCE_S < sites.seconds_to_start(site) < SILENCE_S + SLOW_HOSTS_S / 2
    assert sites.events["continued" if returning == "none" else "resumed"] == 1


def test_the_disks_of_another_cluster_are_refused_also_if_their_hosts_join_late() -> None:
    sites = Sites()
    sites.seconds_to_start(sites.first)
    sites.first.crash()
    disks = SimulatedDisks(sites.world, "another", 0, EMPTY, ())
    sites.world.after(10, lambda _: setattr(sites.second, "disks", disks))
    sites.seconds_to_start(sites.second)
    assert "the disks here to another" in sites.said() and not sites.events["disks set aside"]


def test_an_idle_cluster_writes_once_in_ten_seconds_though_it_renews_leases() -> None:
    sites = Sites()
    sites.seconds_to_start(sites.first)
    sites.first._clients.crash()
    sites.run(5)
    before, renewal = (
        sites.events["write"],
        msgspec.Raw(msgspec.msgpack.encode([RenewLeases((1,))])),
    )
    for _ in range(40):
        sites.first.disks.commit(KeepAlive(1, 0))
        sites.first.disks.commit(Execute(1, 1, 0, renewal))
        sites.run(1)
    assert sites.events["write"] - before == 4


def test_a_store_that_ignores_the_condition_of_a_write_is_refused() -> None:
    sites = Sites()
    sites.objects.create = lambda name, content: sites.objects.put(name, content) or True
    sites.seconds_to_start(sites.first)
    assert sites.first.claim is None and "cannot hold an archive" in sites.said()


def test_the_last_heartbeat_names_the_last_entry() -> None:
    sites = Sites()
    sites.seconds_to_start(sites.first)
    sites.run(3)
    sites.first.stop(destroys=False)
    sites.run(3)
    heartbeat = msgspec.json.decode(sites.objects.contents[heartbeat_name(1)], type=Heartbeat)
    assert heartbeat.complete and heartbeat.archived == sites.first.disks.applied


def test_a_cluster_whose_first_snapshot_fails_is_not_linked_to_the_archive() -> None:
    async def refuse(name: str, content: bytes) -> None:
        raise ArchiveError("the bucket is full")

    sites = Sites()
    sites.first.disks = disks = SimulatedDisks(sites.world, "uuid", 0, EMPTY, ())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sites.first.bucket, "put", refuse)
        sites.seconds_to_start(sites.first)
    assert "the bucket is full" in sites.said() and disks.link is None
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sites.second, "_free_address", lambda archiver: archiver.sleep(0))
        sites.seconds_to_start(sites.second)  # it would be an empty cluster with the same identity
    assert sites.second.claim is None and "has not finished its first snapshot" in sites.said()
    sites.seconds_to_start(sites.first)
    assert sites.events["resumed"] == 1 and disks.link is not None


def test_whole_disks_that_never_had_the_archive_are_not_set_aside() -> None:
    sites = Sites()
    sites.seconds_to_start(sites.first)
    sites.first.crash()
    sites.second.disks = SimulatedDisks(sites.world, sites.first.disks.uuid, 0, EMPTY, ())
    sites.seconds_to_start(sites.second)
    assert "belong to no archive" in sites.said() and not sites.events["disks set aside"]


def test_the_disks_of_a_later_run_rank_higher_also_after_a_move_that_they_have_not_seen() -> None:
    sites = Sites()
    sites.first.disks = moved = SimulatedDisks(sites.world, "uuid", 0, EMPTY, ())
    moved.link = Link(url="/former", run=7, token="0", serial=7, archiver="", max_lag_s=5.0)
    sites.first.has_moved = True
    sites.seconds_to_start(sites.first)
    sites.first.crash()
    sites.seconds_to_start(sites.second)
    assert [(it.link.run, it.link.serial) for it in (moved, sites.second.disks)] == [(1, 8), (2, 9)]


@pytest.mark.parametrize("is_same_folder", [True, False])
def test_a_move_closes_the_former_address_for_all_starts(is_same_folder: bool) -> None:
    sites = Sites()
    sites.seconds_to_start(sites.first)
    present = sites.first.claim
    if not is_same_folder:
        present = replace(present, url="sim://present", token="1f")
    archiver = sites.first.archivers[-1]
    archiver.start(mark_moved(sites.first.bucket, present, archiver))
    sites.run(20)
    assert bool(sites.events["superseded"]) != is_same_folder
    sites.second.has_moved = True
    sites.seconds_to_start(sites.second)
    assert ("has moved to sim://present" in sites.said()) != is_same_folder


def test_snapshots_that_fail_leave_no_parts() -> None:
    sites = Sites()
    sites.seconds_to_start(sites.first)
    sites.run(60)
    archiver = sites.first.archivers[-1]
    piece = archiver.piece

    async def all_but_the_last(copy: int, number: int) -> BackupChunk:
        if (found := await piece(copy, number)).final:
            sites.events["copy failed"] += 1
            raise Unavailable("the member has restarted")
        return found

    archiver.piece = all_but_the_last
    sites.run(60)
    copies = {name.split("-")[2] for name in sites.objects.contents if "part" in name}
    assert sites.events["copy failed"] > 5 and 1 <= len(copies) <= 2


def test_snapshots_go_on_if_the_bucket_refuses_deletions() -> None:
    async def refuse(names: object) -> None:
        raise ArchiveError("objects are locked")

    sites = Sites()
    sites.first.bucket.delete = refuse
    sites.seconds_to_start(sites.first)
    sites.run(30)
    assert sum("snapshot" in name for name in sites.objects.contents) > 2


@pytest.mark.slow
def test_snapshots_go_on_if_the_parts_of_a_failed_one_cannot_be_deleted() -> None:
    async def refuse(names: object) -> None:
        raise ArchiveError("objects are locked")

    async def fail_once(copy: int, number: int) -> BackupChunk:
        if (found := await piece(copy, number)).final:
            archiver.piece = piece
            raise Unavailable("the member has restarted")
        return found

    sites = Sites()
    sites.first.bucket.delete = refuse
    sites.seconds_to_start(sites.first)
    sites.run(60)
    archiver = sites.first.archivers[-1]
    piece, archiver.piece = archiver.piece, fail_once
    before = sum("snapshot" in name for name in sites.objects.contents)
    sites.run(120)
    assert archiver.piece is piece
    assert sum("snapshot" in name for name in sites.objects.contents) > before
