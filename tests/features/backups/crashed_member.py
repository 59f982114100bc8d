"""A program: one member acknowledges writes, and dies before its state has the last of them.

Its arguments are a directory and a protocol. It also runs with the package of an earlier release.
"""

import os
import sys
from pathlib import Path

import pytest

from raycons.config import MemberSettings
from raycons.consensus.configuration import Configuration, Peer, Role
from tests.safety.local_cluster import LocalCluster, leave_ray_out, run_async

try:
    from raycons.features.kv.handle import AsyncKv
    from raycons.runtime.cluster.settings import WINDOW
    from raycons.runtime.state_machines.contract import VERSION
except ImportError:  # 0.7.0
    from raycons.cluster.settings import WINDOW
    from raycons.kv.handle import AsyncKv
    from raycons.machines.contract import VERSION

WRITTEN = {b"key %d" % number: b"value %d" % number for number in range(20)}


async def write_and_die(path: Path, protocol: str) -> None:
    cluster = LocalCluster(path, protocol=protocol, member=MemberSettings(write_behind_s=3600))
    made = await cluster.open(1).create_store()
    window = WINDOW if protocol == "multipaxos" else 0
    alone = Configuration((Peer(1, made.nonce, Role.VOTER),), 2, version=VERSION, window=window)
    await cluster.members[1].bootstrap(alone, {})
    for number, (key, value) in enumerate(WRITTEN.items()):
        if number == len(WRITTEN) // 2:
            await cluster.stop(1)  # writes the state
            await cluster.reopen(1)
        await AsyncKv(cluster.client(timeout_s=30)).put(key, value)
    os._exit(0)


if __name__ == "__main__":
    leave_ray_out(pytest.MonkeyPatch())
    run_async(lambda: write_and_die(Path(sys.argv[1]), sys.argv[2]))
