"""With leases, the leader answers reads alone, and no other leader exists before its lease ends.

These are the promises of `reads="lease"`, tested with real sockets and a real clock.
"""

import asyncio
from pathlib import Path

import pytest

from raycons.config import RaftSettings
from raycons.consensus.raft.replica import RaftReplica
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.member.clock import boottime
from tests.recording import Recordings
from tests.waiting import wait_until

from .local_cluster import LocalCluster, local_cluster, run_async

LEASE_S = 0.2
READS = 100


def leading(members: LocalCluster) -> RaftReplica:
    """The core of the member that leads."""
    shell = members.members[members.leader()].shell
    assert shell is not None
    return shell.engine.replica


def holds_lease(replica: RaftReplica) -> bool:
    leader = replica.leadership
    return leader is not None and leader.reads.lease_holds(boottime())


@pytest.mark.slow
def test_a_leader_with_a_lease_asks_nobody_before_it_answers(
    recordings: Recordings, tmp_path: Path
) -> None:
    """Without a lease a read begins a round of heartbeats; with one, only their timer does."""

    async def rounds(lease_s: float) -> tuple[int, float]:
        async with local_cluster(tmp_path / f"lease-{lease_s}") as members:
            await members.bootstrap(lease_s=lease_s)
            kv = recordings.wrap(AsyncKv(members.client()), of=f"lease-{lease_s}")
            await kv.put("a", b"1")
            if lease_s:
                await wait_until(lambda: holds_lease(leading(members)), "a lease")
            replica = leading(members)
            before, began = replica.rounds.newest, boottime()
            for _ in range(READS):
                assert await kv.get("a") == b"1"
            timer = (boottime() - began) / RaftSettings().heartbeat_interval_s
            return replica.rounds.newest - before, timer

    async def story() -> None:
        asked, timer = await rounds(0.0)
        assert asked > READS / 2 + timer  # a round that began late may serve two
        asked, timer = await rounds(LEASE_S)
        assert asked <= timer + 5

    run_async(story)


@pytest.mark.slow
def test_nobody_else_leads_while_a_cut_off_leader_holds_its_lease(
    recordings: Recordings, tmp_path: Path
) -> None:
    """Its dropped connections let the others ask for a new leader at once; their promise binds."""

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap(lease_s=LEASE_S)
            kv = recordings.wrap(AsyncKv(members.client()))
            await kv.put("a", b"1")
            await wait_until(lambda: holds_lease(leading(members)), "a lease")
            before, former = members.leader(), leading(members)
            await members.members[before].transports.transport.close()
            held = 0
            while members.leader() == before:
                held += holds_lease(former)
                await asyncio.sleep(0.002)
            assert held > 0
            assert not holds_lease(former)
            await kv.put("a", b"2")
            assert await kv.get("a") == b"2"

    run_async(story)
