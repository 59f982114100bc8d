"""A removed member on real sockets: it keeps its links until its part is done, and no longer."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from raycons.config import RaftSettings
from raycons.consensus.configuration import Configuration
from raycons.runtime.member.protocol import RemoveReplica
from tests.waiting import wait_until

from .local_cluster import DEADLINE_S, LocalCluster, local_cluster, run_async

NEVER_TIMES_OUT = RaftSettings(election_timeout_s=10 * DEADLINE_S, heartbeat_interval_s=0.05)


def configurations(members: LocalCluster) -> list[Configuration]:
    statuses = map(members.status, members.members)
    return [msgspec.convert(status["configuration"], Configuration) for status in statuses]


def is_committed(status: dict[str, Any]) -> bool:
    return bool(status["commit"] >= status["configuration_index"])


@pytest.mark.slow
@pytest.mark.parametrize("leads", [True, False])
def test_a_removal_needs_no_timeout_and_ends_the_links(tmp_path: Path, leads: bool) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path, raft=NEVER_TIMES_OUT) as members:
            await members.bootstrap()
            client = members.client()
            await wait_until(lambda: all(each.version > 1 for each in configurations(members)))
            await wait_until(lambda: is_committed(members.status(members.leader())))
            leader = members.leader()
            gone = leader if leads else leader % 3 + 1
            status = await client.inspect(timeout_s=DEADLINE_S)
            await client.change_members(
                RemoveReplica(gone), status["configuration_index"], DEADLINE_S
            )
            await wait_until(lambda: members.leader() not in (0, gone))
            await wait_until(lambda: not members.status(gone)["connections"])
            assert all(gone not in each.ids for each in configurations(members))

    run_async(story)
