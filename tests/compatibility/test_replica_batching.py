"""With separate roles, a leader of the last release orders the batches of a newer replica."""

import asyncio
import os
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from raycons.consensus.configuration import Duty
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.state_machines.sessions.commands import SHARED_FORMAT
from tests import releases
from tests.recording import Recordings
from tests.safety.process_cluster import Process, connect, found

DUTIES = (Duty.PROPOSER, Duty.PROXY, Duty.ACCEPTOR, Duty.REPLICA)
CLIENTS = 16
ROUNDS = 30


@pytest.mark.long
@pytest.mark.usefixtures("processes")
def test_each_client_gets_its_own_answer_under_a_released_leader(
    tmp_path: Path, recordings: Recordings
) -> None:
    release = releases.check_out(releases.RELEASES[-1], tmp_path / "release")
    with_release = "env", f"PYTHONPATH={release}{os.pathsep}{releases.ROOT}"
    members = [
        Process(tmp_path / str(id), id, protocol="multipaxos", launcher=launcher)
        for id, launcher in enumerate([with_release, with_release, with_release, ()], 1)
    ]

    async def run() -> None:
        async with AsyncExitStack() as stack:
            for member in members:
                stack.push_async_callback(member.kill)
            addresses = await found(members, SHARED_FORMAT, DUTIES)
            assert Path(await members[0].ask("package")).is_relative_to(release)
            clients = [connect(addresses) for _ in range(CLIENTS)]
            for client in clients:
                stack.push_async_callback(client.close)
            handles = [recordings.wrap(AsyncKv(client)) for client in clients]
            for number in range(ROUNDS):
                key = b"key %d" % number
                swaps = [
                    kv.compare_and_swap(key, expect=None, value=b"%d" % id)
                    for id, kv in enumerate(handles)
                ]
                winners = [b"%d" % id for id, won in enumerate(await asyncio.gather(*swaps)) if won]
                assert winners == [await handles[0].get(key)]
            assert (await members[-1].ask("status"))["applied"] < CLIENTS * ROUNDS

    asyncio.run(run())
