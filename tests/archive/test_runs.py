"""Runs of the shipped archiver in virtual time: what it asks of the bucket, and when."""

from __future__ import annotations

from collections import Counter

import msgspec
import pytest

from raycons.archive.core.claims import SILENCE_S
from raycons.archive.core.format import Heartbeat, claim_name, heartbeat_name
from raycons.errors import ArchiveError
from raycons.machines.kv.coordination import RenewLeases
from raycons.machines.sessions.commands import Execute, KeepAlive
from raycons.member.storage.layout import EMPTY
from raycons.simulation.archive.auditor import Auditor
from raycons.simulation.archive.bucket import Objects, SimulatedBucket
from raycons.simulation.archive.disks import SimulatedDisks
from raycons.simulation.archive.sites import Site
from raycons.simulation.campaign import simulate
from raycons.simulation.world import World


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
    sites.seconds_to_start(sites.first)
    assert sites.events["resumed"] == 1 and disks.link is not None


def test_snapshots_go_on_if_the_bucket_refuses_deletions() -> None:
    async def refuse(names: object) -> None:
        raise ArchiveError("objects are locked")

    sites = Sites()
    sites.first.bucket.delete = refuse
    sites.seconds_to_start(sites.first)
    sites.run(30)
    assert sum("snapshot" in name for name in sites.objects.contents) > 2
